//! Finds the expired child runs that have to stay, because an open run above them may still compensate them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use quorus_engine::RunUid;
use quorus_node_request::wire::to_proto;
use quorus_node_state::store::RemovableRun;
use quorus_proto::peer::{LookAtRunRequest, look_at_run_response::ChildNeed};
use tonic::Status;

use crate::actors::RunMessages;

/// How long the removal waits for an answer. The shard of a parent may have no leader.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// The uid of a run, and one of its steps.
type Subject = (Bytes, String);

/// Returns those of the runs that a run above them may compensate. If a leader does not answer, its run counts as one that may.
pub(super) async fn needed(runs: &[RemovableRun], messages: &dyn RunMessages) -> BTreeSet<RunUid> {
    // Each child, with the question to the next run above it.
    let mut open: Vec<_> = runs.iter().filter_map(|run| Some((run.uid, to_proto::question_to_parent(run.parent.as_ref()?)))).collect();
    // The children of a loop or of a recursion have the same questions. Each is asked once.
    let mut answers: BTreeMap<Subject, Result<Option<ChildNeed>, Status>> = BTreeMap::new();
    let mut needed = BTreeSet::new();
    while !open.is_empty() {
        let mut new: BTreeMap<_, _> = open.iter().map(|(_, question)| (subject(question), question.clone())).collect();
        new.retain(|subject, _| !answers.contains_key(subject));
        answers.extend(join_all(new.into_iter().map(|(subject, question)| async move { (subject, ask(messages, question).await) })).await);
        open.retain_mut(|(uid, question)| match answers.get(&subject(question)) {
            Some(Ok(Some(ChildNeed::AskParent(next)))) => {
                question.clone_from(next);
                true
            }
            Some(Ok(None | Some(ChildNeed::MayCompensate(false)))) => false,
            Some(Ok(Some(ChildNeed::MayCompensate(true))) | Err(_)) | None => {
                needed.insert(*uid);
                false
            }
        });
    }
    if let Some(status) = answers.values().find_map(|answer| answer.as_ref().err()) {
        tracing::warn!(error = status.message(), "expired child runs are kept for now, since a run above them can't be read");
    }
    needed
}

fn subject(question: &LookAtRunRequest) -> Subject {
    (question.run_uid.clone(), question.child_step.clone())
}

async fn ask(messages: &dyn RunMessages, question: LookAtRunRequest) -> Result<Option<ChildNeed>, Status> {
    let answer = tokio::time::timeout(ANSWER_WITHIN, messages.look_at_run(question)).await;
    Ok(answer.map_err(|_| Status::deadline_exceeded("the leader of its shard has not answered"))??.child_need)
}
