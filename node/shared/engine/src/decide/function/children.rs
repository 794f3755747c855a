//! The child runs that a function starts with a `Begin`. They run beside it, and their ends are kept until it waits for them.

use crate::{
    ChildNews, Failure, FunctionChange, FunctionChild, JOURNAL_BYTES_MAX, Payload, RunStatus, RunUid,
    decide::{Decider, child::Ended, permanent},
    failure_type,
    run::{Instance, States},
};

impl Ended<'_> {
    /// What a function gets: the output of a child run, or a failure.
    pub(super) fn for_function(&self) -> (Option<Payload>, Option<Failure>) {
        if self.status == RunStatus::Succeeded {
            return (self.output.cloned(), None);
        }
        let unexplained = || crate::decide::reserved(failure_type::CHILD_FAILED, format!("the child run ended as {}", self.status.name()));
        (None, Some(self.failure.clone().unwrap_or_else(unexplained)))
    }
}

impl<'d> Decider<'_, 'd, '_> {
    /// The child with this uid. The entry of the step may be outdated, because a terminated run does not wait for its children.
    pub(in crate::decide) fn begun_child(&self, instance: &Instance<'d>, uid: RunUid) -> Option<FunctionChild> {
        let children = self.draft.entry(&instance.id)?.function_children();
        children.iter().find(|child| child.run.as_ref().is_some_and(|run| run.uid == uid)).cloned()
    }

    pub(super) fn begun_children(&self, instance: &Instance<'d>, is_wanted: impl Fn(&FunctionChild) -> bool) -> Vec<FunctionChild> {
        let children = self.draft.current(instance).map_or(&[][..], |state| state.function_children());
        children.iter().filter(|child| is_wanted(child)).cloned().collect()
    }

    fn objection_to_start(&self, instance: &Instance<'d>, child: &FunctionChild) -> Option<String> {
        let entry = Some(&child.entry).filter(|entry| child.run.is_none() && entry.repairable)?;
        self.objection_to_child(instance, &entry.child, entry.value.as_ref(), true)
    }

    /// Why a child run that has its `Begin` can't start. That blocks the function at its next wait.
    pub(super) fn held_child(&self, instance: &Instance<'d>) -> Option<String> {
        self.draft.current(instance)?.function_children().iter().find_map(|child| self.objection_to_start(instance, child))
    }

    /// Requests the child runs that wait for their start, under the rules for an attempt. Returns false if none waits.
    pub(in crate::decide) fn start_children(&mut self, instance: &Instance<'d>) -> bool {
        let waiting = self.begun_children(instance, |child| child.run.is_none() && self.objection_to_start(instance, child).is_none());
        if waiting.is_empty() || !self.may_go_on(instance) {
            return false;
        }
        if let Some(spent) = self.spent(instance) {
            self.hold_for_budget(spent);
            return true;
        }
        for child in waiting {
            let uid = self.request_begun_child(instance, &child);
            if let Some(failure) = self.too_deep(&child.entry.child) {
                let news = ChildNews::Ended { status: RunStatus::Failed, output: None, failure: Some(failure), unknown_result: false };
                self.tell_of_child(instance, &child, uid, news);
            }
        }
        self.wake_if_over(instance);
        true
    }

    fn request_begun_child(&mut self, instance: &Instance<'d>, child: &FunctionChild) -> RunUid {
        let uid = self.child_uid(instance, child.entry.begin);
        self.tell_of_child(instance, child, uid, ChildNews::Requested);
        uid
    }

    /// Cancels the child run whose `Begin` has this position. The function still gets its end.
    pub(super) fn cancel_begun_child(&mut self, instance: &Instance<'d>, begin: u32) {
        for child in self.begun_children(instance, |child| begin > 0 && child.entry.begin == begin && child.ended().is_none()) {
            let uid = match &child.run {
                Some(run) if run.cancel.is_some() => continue,
                Some(run) => run.uid,
                None => self.request_begun_child(instance, &child),
            };
            self.tell_of_child(instance, &child, uid, ChildNews::CancelRequested("the parent's function has cancelled it".to_owned()));
        }
    }

    /// Cancels all child runs that were requested.
    pub(in crate::decide) fn cancel_begun_children(&mut self, instance: &Instance<'d>, reason: &str) {
        for child in self.begun_children(instance, |child| child.open_run().is_some_and(|run| run.cancel.is_none())) {
            let Some(run) = &child.run else { continue };
            self.tell_of_child(instance, &child, run.uid, ChildNews::CancelRequested(reason.to_owned()));
        }
    }

    pub(in crate::decide) fn begun_child_started(&mut self, instance: &Instance<'d>, child: &FunctionChild) {
        if let Some(run) = child.open_run().filter(|run| !run.started && !self.draft.head().status.is_final()) {
            self.tell_of_child(instance, child, run.uid, ChildNews::Started);
        }
    }

    pub(in crate::decide) fn begun_child_ended(&mut self, instance: &Instance<'d>, child: &FunctionChild, ended: &Ended<'_>) {
        let Some(run) = child.open_run() else { return };
        let (output, failure) = match ended.for_function() {
            (_, failure) if child.entry.begin == 0 => (None, failure),
            (Some(output), _) if !self.has_room_for_output(instance, &output) => {
                let message = "the child run has succeeded, but its output does not fit into the journal; return a reference in its place";
                (None, Some(permanent(failure_type::OUTPUT_TOO_LARGE, message)))
            }
            answer => answer,
        };
        let news = ChildNews::Ended { status: ended.status, output, failure, unknown_result: ended.unknown_result };
        self.tell_of_child(instance, child, run.uid, news);
        if ended.no_return {
            self.pass_no_return(instance);
        }
        self.wake_if_over(instance);
        self.end_if_closed(instance);
        if !self.draft.head().status.is_final() {
            self.settle();
        }
    }

    /// The outputs that the function has not got yet must fit into one journal.
    fn has_room_for_output(&self, instance: &Instance<'d>, output: &Payload) -> bool {
        let children = self.draft.current(instance).map_or(&[][..], |state| state.function_children());
        let kept: u64 = children.iter().map(|child| child.entry.bytes()).sum();
        self.can_keep(Some(output)) && kept + output.data.len() as u64 <= JOURNAL_BYTES_MAX
    }

    fn tell_of_child(&mut self, instance: &Instance<'d>, child: &FunctionChild, uid: RunUid, news: ChildNews) {
        let (seq, name, run_id) = (child.seq, child.entry.name.clone(), format!("child-{uid}"));
        self.change_function(instance, FunctionChange::Child { seq, name, uid, run_id, news });
    }
}
