//! The place of a child run below the runs that started it: how deep it is, and whose stop reaches it.

use crate::{OnParentClose, Phase, Plan, PlannedKind, RunHead, RunInfo, RunStatus, RunUid, StepId, goes_forward};

/// How many runs may be above a child run, if its step has no `max_depth`.
pub const DEPTH_MAX_DEFAULT: u32 = 1_000;

/// The place of a child run below the runs that started it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ancestry {
    /// Number of runs above this one.
    pub depth: u32,
    /// The highest run whose stop is passed on to this one. `None` if the parent's is not.
    pub root: Option<RootRun>,
    /// The first ancestor, which has no parent. `None` before format 5.
    pub first: Option<RootRun>,
}

/// A run above a child run, in the same namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RootRun {
    /// Run id of the run.
    pub run_id: String,
    /// Uid of the run.
    pub uid: RunUid,
}

impl RunInfo {
    /// Number of runs above this one. 0 for a run without a parent, and for one that was started before format 4.
    pub fn depth(&self) -> u32 {
        self.ancestry.as_ref().map_or(0, |ancestry| ancestry.depth)
    }

    /// Id and uid of the highest known run above this one. Its own if it has no parent.
    pub fn first_ancestor(&self) -> (&str, RunUid) {
        let first = self.ancestry.as_ref().and_then(|ancestry| ancestry.first.as_ref()).map(|first| (first.run_id.as_str(), first.uid));
        first.or(self.parent.as_ref().map(|parent| (parent.run_id.as_str(), parent.uid))).unwrap_or((&self.run_id, self.uid))
    }
}

impl Ancestry {
    /// The place of the child run that a step of this run starts now.
    pub fn of_child(info: &RunInfo, head: &RunHead, plan: &Plan, step: &StepId) -> Self {
        let is_cancelled_with_it = plan
            .planned(step)
            .is_some_and(|step| !matches!(&step.kind, PlannedKind::Workflow(child) if child.on_parent_close != OnParentClose::Cancel));
        // A cancellation stops neither compensations nor the steps of `finally`.
        let is_ordinary = head.status == RunStatus::Running && head.phase() == Phase::Forward && goes_forward(plan, step);
        let root = (is_cancelled_with_it && is_ordinary).then(|| {
            // A run that was repaired continues although the runs above it may have ended.
            let above = info.ancestry.as_ref().filter(|_| head.generation == 0).and_then(|ancestry| ancestry.root.clone());
            above.unwrap_or_else(|| RootRun { run_id: info.run_id.clone(), uid: info.uid })
        });
        let (run_id, uid) = info.first_ancestor();
        Self { depth: info.depth().saturating_add(1), root, first: Some(RootRun { run_id: run_id.to_owned(), uid }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ChildDefinition, Definition, Kind, StepDefinition, plan};

    #[test]
    fn a_child_has_the_root_of_its_parent_unless_a_stop_of_that_would_not_reach_it() {
        let above = RootRun { run_id: "top".into(), uid: RunUid(1) };
        let ancestry = Some(Box::new(Ancestry { depth: 4, root: Some(above), ..Ancestry::default() }));
        let info = RunInfo { run_id: "parent".into(), uid: RunUid(2), ancestry, ..RunInfo::default() };
        let root = |head: RunHead, on_parent_close| {
            let kind = Some(Kind::Workflow(ChildDefinition { name: "child".into(), on_parent_close, ..ChildDefinition::default() }));
            let steps = vec![StepDefinition { id: "c".into(), kind, ..StepDefinition::default() }];
            let plan = plan(&Definition { name: "w".into(), steps, ..Definition::default() }).unwrap();
            let child = Ancestry::of_child(&info, &head, &plan, &"c".into());
            assert_eq!(child.depth, 5);
            child.root.map(|root| root.run_id)
        };
        assert_eq!(root(RunHead::default(), OnParentClose::Cancel).as_deref(), Some("top"));
        assert_eq!(root(RunHead { generation: 1, ..RunHead::default() }, OnParentClose::Cancel).as_deref(), Some("parent"));
        assert_eq!(root(RunHead::default(), OnParentClose::Abandon), None);
        assert_eq!(root(RunHead { phase: Phase::Finally, ..RunHead::default() }, OnParentClose::Cancel), None);
    }
}
