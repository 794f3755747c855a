//! Reads, checks and prints definitions in the form that people write.
//!
//! [`fn@read`] converts a text to the message `quorus.v1.Workflow`, and [`fn@compile`] converts the
//! message to the engine's [`quorus_engine::Definition`]. All mistakes are reported together, with
//! line, column and a hint how to repair them. [`fn@load`] does all this for the command line and
//! the server. [`to_yaml`] and [`to_json_value`] convert a message back to its written form.
//!
//! ```
//! let text = r#"
//! api_version: quorus/v1
//! kind: Workflow
//! metadata: {name: hello}
//! spec:
//!   steps:
//!     - id: greet
//!       task: {type: exec}
//!       with: {command: [echo, "hello ${input.name}"]}
//! "#;
//! let loaded = quorus_language::load(text, "hello.yaml").unwrap();
//! assert_eq!(loaded.workflow.metadata.unwrap().name, "hello");
//!
//! let diagnostics = quorus_language::load(&text.replace("task:", "taks:"), "hello.yaml").unwrap_err();
//! assert_eq!(diagnostics[0].to_string(), "hello.yaml:8:7: error[unknown-field]: unknown field `taks` in `spec.steps[0]`");
//! println!("{}", diagnostics[0].render(text, false));
//! ```
//!
//! | folder | what it does |
//! |---|---|
//! | `document` | parses YAML and JSON to a tree with positions |
//! | `reader` | converts that tree to a protobuf message, or to a JSON value for importers ([`foreign`]) |
//! | `workflow` | checks a workflow, and converts it to a plan |
//! | `templates` | copies templates into workflows, and expands their uses |
//! | `resources` | checks the other kinds of definitions, such as limits and calendars |
//! | [`applying`] | has the rules for applying a text with several definitions |
//! | `values` | reads durations, sizes and `${...}`, and applies JSON Schemas to values |
//! | `diagnostics` | reports mistakes at their places in the text |
//! | `language` | describes the fields of definitions, for the reader, for people and for editors |
//! | `output` | prints definitions, and has [`render`] for messages of the API |
//! | [`json`] | reads and writes requests and answers of the API as JSON, and describes them in OpenAPI |
//! | `tests` | compares the lists of the manual with the source code |
//!
//! Invariants: reading a text takes bounded time, depth and memory, and no text causes a panic. The
//! output of [`to_yaml`] reads back as the same message. Names and types of fields come only from
//! the protobuf descriptors, so a new field needs no code here.

#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

pub mod applying;
mod diagnostics;
mod document;
pub mod json;
mod language;
mod output;
mod reader;
mod resources;
pub mod scale;
mod templates;
#[cfg(test)]
mod tests;
mod values;
mod workflow;

pub use diagnostics::{
    diagnostic::{Diagnostic, Related, Severity, render_all},
    span::Span,
};
pub use document::{parse::TEXT_BYTES_MAX, source_map::SourceMap};
pub use language::{
    explain::{ExplainError, Explanation, Member, about, explain, members, messages},
    json_schema::json_schema,
    schema::kind_name,
};
pub use output::{
    print::{to_json_value, to_yaml, value_to_yaml},
    render,
};
pub use quorus_engine::DurationError;
pub use quorus_engine::{has_write_only, redact, without_write_only};
pub use reader::{
    foreign,
    read::{Read, read, read_all},
    resource::{ReadResource, read_resources},
    typed::{defined_twice, place, read_resource},
    walk::WRITTEN_STEPS_MAX,
};
pub use resources::{
    access::{CLAIMS, access_problems, login_scopes},
    calendar::{calendar_day, calendar_days, calendar_problems},
    limit::{KeyTemplate, limit_problems},
    notifier::{NOTIFIER_ROOTS, notifier_problems, secrets_in},
    policy::{POLICY_TEXT_BYTES_MAX, applied_workflow, compile_policy, stored_policy},
    run_match::{compile_match, matched_run},
    slo::{Objective, slo_problems},
};
pub use templates::{
    TEMPLATE_KIND,
    library::{Library, canonical_template, copy_digest, copy_of},
    shipped::{SHIPPED, SHIPPED_NAMESPACE, shipped_templates},
};
pub use values::{
    duration::{format_duration, parse_duration},
    schema_defaults::{with_defaults, with_integers},
    validate::{Schema, Violation},
};
pub use workflow::{
    canonical::canonical,
    check::{check, check_new},
    compile::{DEFAULT_NAMESPACE, compile, expanded},
    engine::{Plan, Problem},
    header::{API_VERSION, KIND},
    item::{ItemWorkflow, item_workflow},
    load::{Loaded, diagnose, load, load_all, syntax},
    planned::{has_effect, planned_step},
};
