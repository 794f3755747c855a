//! Templates: steps with parameters that workflows use by name (ADR 0115).
//!
//! A stored workflow has a copy of each template that it uses, so it can be planned without any other definition.
//!
//! - `library` finds shared templates, and copies them into a workflow. `shipped` has those that come with Quorus.
//!   `sql` warns of values that a use of `quorus/sql` makes into code.
//! - `expand` turns each `use` into a group before the workflow is planned. `parameters` checks its `with`, and `fixed` puts the
//!   values that are known already into the steps. `fields` does so for fields that take no text.
//! - `origins` leads each mistake back to the template and to its use.

pub(crate) mod expand;
mod fields;
pub(crate) mod fixed;
pub(crate) mod library;
pub(crate) mod origins;
mod parameters;
mod reads;
pub(crate) mod shipped;
pub(crate) mod sql;

use quorus_proto::v1::{Step, step::Kind};

/// The `kind` of a shared template.
pub const TEMPLATE_KIND: &str = "Template";

/// The steps inside of a container, with the name of its kind.
pub(crate) fn inner_steps(step: &mut Step) -> Option<(&'static str, &mut Vec<Step>)> {
    match step.kind.as_mut()? {
        Kind::Group(group) => Some(("group", &mut group.steps)),
        Kind::ForEach(each) => Some(("for_each", &mut each.steps)),
        Kind::Repeat(repeat) => Some(("repeat", &mut repeat.steps)),
        _ => None,
    }
}

/// Calls `visit` for each step at any depth, containers first.
pub(crate) fn each_step(steps: &mut [Step], visit: &mut impl FnMut(&mut Step)) {
    for step in steps {
        visit(step);
        if let Some((_, inner)) = inner_steps(step) {
            each_step(inner, visit);
        }
    }
}
