//! Collects all reasons why something is not converted.
//!
//! Invariant: the result of a conversion that has added an obstacle is thrown away. So code that adds one goes on with any value, only to
//! find the further obstacles.

use std::{cell::RefCell, rc::Rc};

use quorus_language::{Diagnostic, Span};

use super::Refusal;

/// The code of an obstacle in a template that mounts a volume which it does not have.
pub(super) const NO_VOLUME: &str = "no-volume";
/// The code of each other obstacle that only a shared template has, and not a workflow's copy of it. It is not shown.
const NEEDS_WORKFLOW: &str = "needs-workflow";
const NOT_CONVERTED: &str = "not-converted";

/// The obstacles that the running conversions have found. All documents share one list.
#[derive(Clone, Default)]
pub(super) struct Obstacles(Rc<RefCell<Vec<Diagnostic>>>);

impl Obstacles {
    pub(super) fn add(&self, refusal: Refusal) {
        self.0.borrow_mut().push(*refusal);
    }

    /// The result of a conversion, or all its obstacles. They don't count for the conversion around it.
    pub(super) fn collect<T>(&self, convert: impl FnOnce() -> Result<T, Refusal>) -> Result<T, Vec<Diagnostic>> {
        let earlier = self.0.take();
        let result = convert();
        let mut found = self.0.replace(earlier);
        match result {
            Ok(value) if found.is_empty() => return Ok(value),
            Ok(_) => {}
            Err(last) => found.push(*last),
        }
        Err(in_order(found))
    }
}

/// Diagnostics in the order of their texts, each once.
pub(super) fn in_order(mut all: Vec<Diagnostic>) -> Vec<Diagnostic> {
    all.sort_by(|one, two| (&one.source, one.span, &one.message).cmp(&(&two.source, two.span, &two.message)));
    all.dedup_by(|one, two| (&one.source, one.span, &one.message) == (&two.source, two.span, &two.message));
    all
}

pub(super) fn with_code(refusal: &Diagnostic, code: &str) -> Refusal {
    Box::new(Diagnostic { code: code.to_owned(), ..refusal.clone() })
}

/// Marks an obstacle that a workflow's copy of the template may not have.
pub(super) fn unless_copied(refusal: &Diagnostic) -> Refusal {
    with_code(refusal, NEEDS_WORKFLOW)
}

pub(super) fn needs_workflow(obstacle: &Diagnostic) -> bool {
    [NO_VOLUME, NEEDS_WORKFLOW].contains(&obstacle.code.as_str())
}

/// Like [`Diagnostic::render`] with colours. That reads the whole text, which takes long for each obstacle in a large export.
pub fn render_obstacle(obstacle: &Diagnostic, text: &str) -> String {
    let Span { start, end } = obstacle.span;
    let (Some(before), Some(after), None) = (text.get(..start), text.get(end..), &obstacle.related) else {
        return obstacle.render(text, true);
    };
    let (first, last) = (before.rfind('\n').map_or(0, |at| at + 1), end + after.find('\n').unwrap_or(after.len()));
    let empty_lines = obstacle.line.saturating_sub(1) as usize;
    let span = Span::new(empty_lines + start - first, empty_lines + end - first);
    Diagnostic { span, ..obstacle.clone() }.render(&("\n".repeat(empty_lines) + &text[first..last]), true)
}

/// An obstacle with the code that people see.
pub(super) fn shown(obstacle: Diagnostic) -> Diagnostic {
    if obstacle.code == NEEDS_WORKFLOW { *with_code(&obstacle, NOT_CONVERTED) } else { obstacle }
}
