//! Judges starts and steps with the policies that this node knows, and counts the verdicts.

use quorus_engine::{Judge, PolicySubject, Timestamp, Verdicts};
use quorus_node_state::system::PolicyBook;

/// The policies of the cluster, for one decision.
pub(super) struct LeaderJudge<'a> {
    pub(super) book: &'a PolicyBook,
    /// The verdicts about the start, if it was judged before the decision.
    pub(super) of_start: Option<&'a Verdicts>,
}

impl Judge for LeaderJudge<'_> {
    fn judge(&self, subject: &PolicySubject<'_>, now: Timestamp) -> Verdicts {
        if let (PolicySubject::Start { .. }, Some(verdicts)) = (subject, self.of_start) {
            return verdicts.clone();
        }
        let verdicts = self.book.policies().judge(subject, now);
        // People make dry runs to find denials, which should not raise an alert.
        if !matches!(subject, PolicySubject::Start { run } | PolicySubject::Step { run, .. } if run.info().dry_run) {
            self.book.count(&verdicts);
        }
        verdicts
    }

    fn judge_attempt(&self, step: &PolicySubject<'_>, now: Timestamp) -> Verdicts {
        self.book.policies().judge_attempt(step, now)
    }
}
