//! YAML or JSON with definitions of any kind.
//!
//! Each mistake has a position within the text, and can be shown. A valid workflow is printed so that it reads back as the
//! same. A valid schedule or trigger can be read from its stored bytes.

use quorus_language::{Diagnostic, ReadResource, Schema};
use quorus_node_request::definitions::{calendar::Calendar, maintenance, notifier::Notifier, schedule, trigger};
use quorus_proto::v1;
use serde_json::Value;

use crate::{NOW, Target, seeds};

pub(super) const TARGET: Target = Target { name: "definitions", check, seeds: || seeds::bytes(seeds::definitions()), words };

const NAME: &str = "input.yaml";

fn words() -> Vec<String> {
    let mut words = seeds::words(
        "\n---\n -␣ :␣ ?␣ ,␣ &a␣ *a <<:␣ !!str␣ !!int␣ !!binary␣ |- >+ |2 %YAML␣1.2 ␣# \r\n \t \u{feff} \u{2028} “ ä \\u00e4 \\x00 ~ null true \
         .inf .nan 0x1f 0o7 1e999 -1 4294967296 18446744073709551616 1.5s 99999d 1MiB ${ $${ ${input.a} ${steps.a.output} ${item} \
         ${secrets.a} $ref #/$defs/a",
    );
    let members = quorus_language::messages().into_iter().flat_map(|message| quorus_language::members(&message).unwrap_or_default());
    words.extend(members.map(|member| member.name));
    words.sort();
    words.dedup();
    words
}

fn check(input: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(input) else { return false };
    let resources = quorus_language::read_resources(text, NAME);
    resources.iter().for_each(|resource| check_diagnostics(&resource.diagnostics, text));
    let mut is_valid = resources.iter().filter(|resource| check_resource(resource).unwrap_or(false)).count() > 0;
    if resources.iter().any(|resource| resource.kind == quorus_language::KIND) {
        for loaded in quorus_language::load_all(text, NAME) {
            check_diagnostics(loaded.as_ref().map_or_else(|mistakes| mistakes, |loaded| &loaded.warnings), text);
            match loaded {
                Ok(loaded) => {
                    check_workflow(&loaded.workflow);
                    loaded.plan.input_schema.iter().for_each(check_schema);
                    is_valid = true;
                }
                Err(mistakes) => assert!(mistakes.iter().any(Diagnostic::is_error), "a workflow is refused without an error"),
            }
        }
    }
    is_valid
}

fn check_diagnostics(diagnostics: &[Diagnostic], text: &str) {
    for diagnostic in diagnostics {
        let spans = diagnostic.related.iter().map(|related| related.span).chain([diagnostic.span]);
        spans.for_each(|span| assert!(text.get(span.range()).is_some(), "not within the text: {diagnostic:?}"));
    }
    // It takes long to draw one, and there may be hundreds.
    for diagnostic in diagnostics.first().into_iter().chain(diagnostics.iter().skip(1).next_back()) {
        assert!(diagnostic.render(text, false).contains(&diagnostic.code));
    }
}

fn check_workflow(workflow: &v1::Workflow) {
    let printed = quorus_language::to_yaml(workflow);
    let read = quorus_language::read(&printed, NAME);
    assert!(read.is_ok(), "what was printed can't be read: {:?}\n{printed}", read.diagnostics);
    assert!(
        quorus_language::canonical(&read.workflow.unwrap()) == quorus_language::canonical(workflow),
        "this is another workflow:\n{printed}"
    );
}

/// Applies the schema of the input to its own defaults, as a start without an input does.
fn check_schema(schema: &Value) {
    let mut input = quorus_language::with_defaults(schema, &Value::Null).unwrap_or_default();
    Schema::compile(schema).unwrap().violations(&input);
    quorus_language::redact(schema, &mut input);
}

/// Checks a definition that is no workflow, as a node does. True if it is valid, `None` if it can't be read.
fn check_resource(resource: &ReadResource) -> Option<bool> {
    Some(match resource.kind.as_str() {
        schedule::KIND => {
            let message = resource.decode().ok()?;
            let next = schedule::compile(&message).ok()?.timing.after(NOW);
            assert!(next.is_none_or(|next| next > NOW));
            assert_eq!(schedule::decode(schedule::canonical(&message).0).unwrap().1.timing.after(NOW), next);
            true
        }
        trigger::KIND => {
            let message = resource.decode().ok()?;
            trigger::compile(&message).ok()?;
            trigger::decode(trigger::canonical(&message).0).unwrap();
            true
        }
        "Maintenance" => {
            let definition = maintenance::compile(&resource.decode().ok()?).ok()?;
            assert!([definition.until(NOW), definition.next(NOW)].into_iter().flatten().all(|time| time >= NOW));
            true
        }
        "Calendar" => {
            let message = resource.decode().ok()?;
            let is_valid = quorus_language::calendar_problems(&message).is_empty();
            assert!(!is_valid || Calendar::new(message).left_out_until(NOW).is_none_or(|end| end > NOW));
            is_valid
        }
        "Notifier" => {
            let message = resource.decode().ok()?;
            let is_valid = quorus_language::notifier_problems(&message).is_empty();
            assert!(!is_valid || !Notifier::new(message).receivers().is_empty());
            is_valid
        }
        "Policy" => quorus_language::compile_policy(&resource.decode().ok()?).is_ok(),
        "Limit" => quorus_language::limit_problems(&resource.decode().ok()?).is_empty(),
        "Slo" => quorus_language::slo_problems(&resource.decode().ok()?).is_empty(),
        "Access" => quorus_language::access_problems(&resource.decode().ok()?).is_empty(),
        _ => false,
    })
}
