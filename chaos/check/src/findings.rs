//! The findings of one checker: counts of examined and violating facts, and the first
//! counterexamples.

use std::collections::BTreeMap;

use super::verdict::{Counterexample, InvariantResult, Verdict};

/// How many counterexamples and reasons are kept for each invariant. Further violations are only
/// counted.
const KEPT_MAX: usize = 10;

/// An invariant and its checker.
#[derive(Clone, Copy)]
pub(super) struct Invariant {
    /// Such as `I7`.
    pub(super) id: &'static str,
    /// The invariant in a few words.
    pub(super) title: &'static str,
    /// Examines the joined evidence and reports to the findings.
    pub(super) check: fn(&super::joined::Joined<'_>, &mut Findings),
}

impl Invariant {
    /// Runs the checker.
    pub(super) fn judge(&self, joined: &super::joined::Joined<'_>) -> InvariantResult {
        let mut findings = Findings::default();
        (self.check)(joined, &mut findings);
        findings.into_result(self, joined.evidence.setup.expects.get(self.id).copied())
    }
}

/// The findings of one checker.
#[derive(Debug, Default)]
pub(super) struct Findings {
    checked: u64,
    violated: u64,
    excused: BTreeMap<&'static str, u64>,
    kept: Vec<Counterexample>,
    unknown: Vec<String>,
    not_applicable: String,
}

impl Findings {
    /// Counts a fact that was examined.
    pub(super) fn look(&mut self) {
        self.checked += 1;
    }

    /// Counts a violation, and keeps its counterexample if there is room.
    pub(super) fn violated(&mut self, make: impl FnOnce() -> Counterexample) {
        self.violated += 1;
        if self.kept.len() < KEPT_MAX {
            self.kept.push(make());
        }
    }

    /// Counts a fact that was examined; if it does not hold, also a violation.
    pub(super) fn expect(&mut self, holds: bool, make: impl FnOnce() -> Counterexample) {
        self.look();
        if !holds {
            self.violated(make);
        }
    }

    /// Counts a fact that would be a violation without this cause. It does not count as checked.
    pub(super) fn excused(&mut self, cause: &'static str) {
        *self.excused.entry(cause).or_default() += 1;
    }

    /// Like [`Self::expect`], but a fact that does not hold is excused if `cause` finds one.
    pub(super) fn expect_or_excuse(
        &mut self,
        holds: bool,
        cause: impl FnOnce() -> Option<&'static str>,
        make: impl FnOnce() -> Counterexample,
    ) {
        match (!holds).then(cause).flatten() {
            Some(cause) => self.excused(cause),
            None => self.expect(holds, make),
        }
    }

    /// True if no violation was found.
    pub(super) fn is_clean(&self) -> bool {
        self.violated == 0
    }

    /// Adds the counts and counterexamples of other findings. Their reasons for `unknown` are not
    /// taken over.
    pub(super) fn absorb(&mut self, other: Self) {
        self.checked += other.checked;
        self.violated += other.violated;
        for (cause, count) in other.excused {
            *self.excused.entry(cause).or_default() += count;
        }
        let room = KEPT_MAX.saturating_sub(self.kept.len());
        self.kept.extend(other.kept.into_iter().take(room));
    }

    /// Records why the invariant can't be decided.
    pub(super) fn unknown(&mut self, reason: impl Into<String>) {
        let reason = reason.into();
        if self.unknown.len() < KEPT_MAX && !self.unknown.contains(&reason) {
            self.unknown.push(reason);
        }
    }

    /// Records why the invariant does not apply to this experiment.
    pub(super) fn not_applicable(&mut self, reason: impl Into<String>) {
        self.not_applicable = reason.into();
    }

    /// Derives the verdict. `wanted` is how many examined facts the experiment promised.
    pub(super) fn into_result(self, invariant: &Invariant, wanted: Option<u64>) -> InvariantResult {
        self.into_named(invariant.id, invariant.title, wanted)
    }

    /// The same for an invariant that needs more than the evidence of an experiment.
    pub(super) fn into_named(self, id: &str, title: &str, wanted: Option<u64>) -> InvariantResult {
        let short = wanted.filter(|wanted| self.checked < *wanted);
        let (verdict, reason) = if self.violated > 0 {
            (Verdict::Violated, String::new())
        } else if let Some(wanted) = short {
            let why = if self.not_applicable.is_empty() { String::new() } else { format!(": {}", self.not_applicable) };
            (Verdict::Unknown, format!("{} facts were looked at, the experiment promised {wanted}{why}", self.checked))
        } else if !self.unknown.is_empty() {
            (Verdict::Unknown, self.unknown.join("; "))
        } else if !self.not_applicable.is_empty() {
            (Verdict::NotApplicable, self.not_applicable)
        } else if self.checked == 0 && !self.excused.is_empty() {
            (Verdict::NotApplicable, "each fact was excused".to_owned())
        } else if self.checked == 0 {
            (Verdict::NotApplicable, "there was nothing to look at".to_owned())
        } else {
            (Verdict::Valid, String::new())
        };
        InvariantResult {
            id: id.to_owned(),
            title: title.to_owned(),
            verdict,
            reason,
            checked: self.checked,
            excused: self.excused.into_iter().map(|(cause, count)| (cause.to_owned(), count)).collect(),
            violated: self.violated,
            violations: self.kept,
        }
    }
}
