//! Compiles the descriptions of approvals.
//!
//! A description is free text, and stored definitions may have any `${` in it. So a mistake in it is only a warning, and
//! such a description is shown as it is written.

use std::collections::BTreeMap;

use super::Problem;
use super::build::reading;
use super::expressions::{Compiler, ExpressionPosition};
use super::flatten::Vertex;
use super::reads::Reader;
use super::types::PlannedDescription;
use crate::Kind;

const FIELD: &str = ".description";

/// The descriptions of the approvals, by the path of their step.
pub(super) struct Descriptions(BTreeMap<String, PlannedDescription>);

impl Compiler<'_> {
    pub(super) fn descriptions(&mut self) -> Descriptions {
        let (flat, mut found) = (self.flat, BTreeMap::new());
        for (index, vertex) in flat.vertices.iter().enumerate() {
            let approval = vertex.step().filter(|step| matches!(step.kind, Some(Kind::Approval(_))));
            let Some(text) = approval.map(|step| &step.description).filter(|text| !text.is_empty()) else { continue };
            let at = ExpressionPosition { path: vertex.path.clone(), reader: Reader::Ready(index), reading: reading(flat, index) };
            let template = Some(self.text(&at, FIELD, text));
            found.insert(at.path, PlannedDescription { text: text.clone(), template });
        }
        Descriptions(found)
    }
}

impl Descriptions {
    /// Turns the errors in descriptions into warnings, and drops the templates that have them.
    pub(super) fn tolerate_mistakes(&mut self, problems: &mut [Problem]) {
        for problem in problems.iter_mut().filter(|problem| !problem.warning) {
            if let Some(description) = problem.path.strip_suffix(FIELD).and_then(|step| self.0.get_mut(step)) {
                description.template = None;
                problem.warning = true;
                problem.message.push_str("; approvers will see the description as it is written");
            }
        }
    }

    /// Removes and returns the description of a step.
    pub(super) fn take(&mut self, vertex: &Vertex<'_>) -> Option<Box<PlannedDescription>> {
        self.0.remove(&vertex.path).map(Box::new)
    }
}
