//! Before a held cluster is released, the schedules that were paused meanwhile skip the nominal times before their pause.
//!
//! Nothing fires while the cluster is held, so times from before such a pause are not decided yet. Without this step, the
//! schedules would start runs for them after the release, although they are paused.

use quorus_engine::Timestamp;
use quorus_node_request::wire::{RequestContext, errors};
use quorus_node_service::ServiceContext;
use quorus_node_state::system::SystemAnswer;
use tonic::Status;

use super::{decide, driver};

/// Records for each schedule that was paused since `held` that it skips the times before its pause. This node's replica of
/// group 0 must be up to date.
pub async fn skip_paused(context: &ServiceContext, request_context: &RequestContext, held: Timestamp) -> Result<(), Status> {
    let system = &context.system;
    for key in system.schedule_keys().map_err(|error| errors::internal(&error))? {
        let mut stored = system.schedule(&key).map_err(|error| errors::internal(&error))?;
        // One decision handles a limited number of times, so there can be several.
        while let Some(state) = stored.take() {
            // If this version can't read the definition, the schedule does not fire.
            let Ok((_, definition)) = system.schedule_definition(state.definition.clone()) else { break };
            let Some(record) = decide::skip_held(&key.name, &definition, &state, held) else { break };
            driver::count(&record);
            match context.port.propose_for(request_context, &driver::recorded(&key, record)).await? {
                SystemAnswer::Schedule(changed) => stored = changed.state,
                _ => return Err(errors::outcome_unknown()),
            }
        }
    }
    Ok(())
}
