//! Dead letters: runs that need attention from a person, and items of a `for_each` that failed for
//! good while their run went on.

use std::{sync::Arc, time::Duration};

use quorus_engine::{
    AttentionCause, DeadLetterCause, Failure, OnItemFailure, Plan, PlannedKind, RunStatus, StepId, StepState, StepStatus, Timestamp,
};
use quorus_node_base::observe::names;
use quorus_node_state::store::{RunPlace, RunSummary, ShardStore, StoreError, digest};

use super::{PlanCache, PlanError};

/// Maximum number of index entries that are read at a time.
const PART: usize = 500;
/// Counting stops at this number: operators react to a larger backlog in the same way.
const COUNTED_MAX: usize = 10_000;

/// A run or an item that needs attention from a person.
pub struct DeadLetter {
    /// The run, without its payloads and steps.
    pub run: RunSummary,
    /// The failed item, or the step that a run needs attention for; `None` if no step caused the dead letter.
    pub step: Option<StepId>,
    /// The cause, as the API reports it.
    pub cause: &'static str,
    /// The last error, if one was recorded.
    pub failure: Option<Failure>,
    /// When the item failed, or when the run began to need attention.
    pub since: Timestamp,
}

impl DeadLetter {
    /// Reads the dead letter that an index entry refers to. Returns `None` if the item did not fail
    /// for good, if its workflow does not keep failed items, if an operator discarded it, or if its run is a dry run.
    pub fn at(store: &ShardStore, plans: &PlanCache, place: &RunPlace) -> Result<Option<Self>, PlanError> {
        let Some(run) = store.shown_summary(place.uid)?.filter(|run| !run.info.dry_run) else { return Ok(None) };
        let Some(item) = &place.step else {
            // The head keeps its `attention` after a person has settled the run, so the status
            // decides.
            let needs = run.head.status == RunStatus::NeedsAttention;
            let Some(attention) = run.head.attention.clone().filter(|_| needs) else { return Ok(None) };
            let cause = match attention.cause {
                AttentionCause::Hold => DeadLetterCause::Hold,
                AttentionCause::NoReturn => DeadLetterCause::NoReturn,
                AttentionCause::CompensationFailed => DeadLetterCause::CompensationFailed,
                AttentionCause::CompensationTimeout => DeadLetterCause::CompensationTimeout,
            };
            let failure = attention.failure.or_else(|| run.head.failure.clone());
            return Ok(Some(Self { run, step: attention.step, cause: cause.name(), failure, since: attention.since }));
        };
        // An operator terminated the run, which settles its failed items, too.
        if run.head.status == RunStatus::Terminated {
            return Ok(None);
        }
        // A caller may name any item, not only one from the index: check that it failed.
        let failed = |state: &StepState| state.handled && state.status == StepStatus::Failed;
        let state = match store.step(place.uid, item) {
            Err(error) if error.is_damage() => {
                store.load_without_values(place.uid)?.and_then(|run| run.steps.get(item).map(|state| (**state).clone()))
            }
            state => state?,
        };
        let Some(state) = state.filter(failed) else { return Ok(None) };
        if store.discarded_generation(place.uid, item)? == Some(state.generation) {
            return Ok(None);
        }
        let plan: Arc<Plan> = plans.get(store, digest(&run.info, &run.head))?;
        if !keeps_failed_items(&plan, item) {
            return Ok(None);
        }
        let since = state.ended_at.unwrap_or(run.head.started_at);
        Ok(Some(Self { run, step: Some(item.clone()), cause: DeadLetterCause::ItemFailed.name(), failure: state.failure, since }))
    }
}

/// Returns true if the container of this item keeps failed items as dead letters.
fn keeps_failed_items(plan: &Plan, item: &StepId) -> bool {
    let container = item.as_item().and_then(|(container, _)| plan.planned(&container));
    container.is_some_and(|step| match &step.kind {
        PlannedKind::ForEach(each) => each.on_item_failure == OnItemFailure::DeadLetter,
        _ => false,
    })
}

/// Sets the metrics of a shard: the number of its dead letters and the age of the oldest one. Returns that number.
pub(crate) fn measure(store: &ShardStore, plans: &PlanCache, now: Timestamp) -> Result<usize, StoreError> {
    let (mut count, mut oldest, mut after) = (0, None::<Timestamp>, None);
    while count < COUNTED_MAX {
        let places = store.dead_letters_after(after.as_ref(), PART)?;
        let Some(last) = places.last().cloned() else { break };
        for place in &places {
            match DeadLetter::at(store, plans, place) {
                Ok(Some(letter)) => {
                    count += 1;
                    oldest = Some(oldest.map_or(letter.since, |known| known.min(letter.since)));
                }
                Ok(None) => {}
                Err(PlanError::Store(error)) => return Err(error),
                // The plan can't be used, which the leader logged when it loaded the run.
                Err(_) => count += 1,
            }
        }
        after = Some(last);
    }
    let age = oldest.map_or(0, |oldest| u64::try_from(now.0.saturating_sub(oldest.0)).unwrap_or(0));
    set_metrics(store.group(), count, Duration::from_millis(age));
    Ok(count)
}

/// Sets the metrics of a shard. A node that stops leading the shard sets them to 0.
pub(crate) fn set_metrics(shard: u32, count: usize, oldest: Duration) {
    metrics::gauge!(names::DEAD_LETTERS, "shard" => shard.to_string()).set(count as f64);
    metrics::gauge!(names::DEAD_LETTERS_OLDEST, "shard" => shard.to_string()).set(oldest.as_secs_f64());
}
