//! Tells the person who repairs a child run what its parent needs.

use quorus_sdk::{
    Client,
    v1::{CompensationState, GetRunRequest, Run, RunParent, RunStatus, StepStatus},
};

use crate::{
    base::Globals,
    output::{
        term,
        text::{namespace_option, plural, shell_word},
    },
};

/// Says what the parent of a repaired run needs. Says nothing if it has none, or if the parent waits for it.
pub(crate) async fn tell(client: &Client, globals: &Globals, child: &Run) {
    let Some(link) = parent_of(child).filter(|_| !globals.quiet) else { return };
    let (namespace, run_id, run_uid) = (link.namespace.clone(), link.run_id.clone(), link.run_uid.clone());
    let text = match client.run_outline(GetRunRequest { namespace, run_id, run_uid, ..Default::default() }).await {
        Ok(parent) => needs(&parent, child),
        // The repair itself was carried out, so this is no error.
        Err(error) => Some(format!("its parent {} can't be read, and may need a retry, too: {error}", link.run_id)),
    };
    if let Some(text) = text {
        term::remark(globals, &text);
    }
}

/// Like [`tell`], for many runs. Their parents are not read.
pub(crate) fn of_many(runs: &[Run]) -> Option<String> {
    let children = runs.iter().filter_map(parent_of).count();
    (children > 0).then(|| {
        let children = plural(children, "child run");
        format!(
            "{children} among them: a parent that has failed does not go on by itself; retry it after its child, whose result it then takes"
        )
    })
}

/// The step that started a run. A run that redrives an item tells its parent by itself.
fn parent_of(run: &Run) -> Option<&RunParent> {
    run.parent.as_ref().filter(|parent| !parent.step.ends_with(']'))
}

fn needs(parent: &Run, child: &Run) -> Option<String> {
    let id = &parent.run_id;
    let step = parent.steps.iter().find(|step| step.child.as_ref().is_some_and(|known| known.run_uid == child.run_uid));
    let unused = || format!("its parent {id} has gone on without it, and does not take its result");
    let Some(step) = step else { return Some(unused()) };
    let was_stopped =
        step.child.as_ref().is_some_and(|known| matches!(known.status(), RunStatus::Failed | RunStatus::Cancelled | RunStatus::Terminated));
    match step.status() {
        StepStatus::Pending | StepStatus::Waiting | StepStatus::Running => None,
        _ if step.compensation() == CompensationState::Running => None,
        StepStatus::Failed | StepStatus::Cancelled
            if was_stopped && !matches!(parent.status(), RunStatus::Running | RunStatus::Succeeded) =>
        {
            let retry = format!("`quorus runs retry {}{}`", shell_word(id), namespace_option(&parent.namespace));
            let has_undone = parent.steps.iter().any(|step| step.compensation() == CompensationState::Completed);
            let unless = if has_undone {
                format!(". But the parent has undone steps: if {} is or needs one of them, the retry starts a new child run", step.step)
            } else {
                String::new()
            };
            Some(format!("its parent {id} does not go on by itself: {retry} lets it continue with the result of this run{unless}"))
        }
        // The run has ended since its repair, and the parent has taken the result.
        StepStatus::Succeeded if step.child.as_ref().is_some_and(|known| known.status() == RunStatus::Succeeded) => None,
        _ if step.compensation() == CompensationState::Completed => None,
        _ => Some(unused()),
    }
}

#[cfg(test)]
mod tests {
    use quorus_sdk::v1::{ChildState, StepState};

    use super::*;

    #[test]
    fn the_person_learns_whether_the_parent_waits_needs_a_retry_or_has_gone_on() {
        let told = |status: RunStatus, of_step: StepStatus, uid: &str| {
            let child = Some(ChildState { run_uid: uid.into(), status: RunStatus::Failed.into(), ..ChildState::default() });
            let steps = vec![StepState { step: "part".into(), status: of_step.into(), child, ..StepState::default() }];
            let parent = Run { namespace: "shop".into(), run_id: "p".into(), status: status.into(), steps, ..Run::default() };
            needs(&parent, &Run { run_uid: "1".into(), ..Run::default() }).unwrap_or_default()
        };
        assert_eq!(told(RunStatus::Running, StepStatus::Running, "1"), "");
        assert!(told(RunStatus::NeedsAttention, StepStatus::Failed, "1").contains("`quorus runs retry p -n shop`"));
        assert!(told(RunStatus::Succeeded, StepStatus::Failed, "1").contains("has gone on without it"));
        assert!(told(RunStatus::Failed, StepStatus::Failed, "2").contains("has gone on without it"), "it has started another child");
    }

    #[test]
    fn nothing_is_said_if_the_parent_has_taken_the_result_already() {
        let told = |of_child: RunStatus, compensation: CompensationState| {
            let child = Some(ChildState { status: of_child.into(), ..ChildState::default() });
            let step = StepState { status: StepStatus::Succeeded.into(), compensation: compensation.into(), child, ..StepState::default() };
            needs(&Run { steps: vec![step], ..Run::default() }, &Run::default())
        };
        assert_eq!(told(RunStatus::Succeeded, CompensationState::default()), None);
        assert_eq!(told(RunStatus::Running, CompensationState::Completed), None);
        assert!(told(RunStatus::Running, CompensationState::default()).is_some(), "the parent has not waited for it");
    }
}
