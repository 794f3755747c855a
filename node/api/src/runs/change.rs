//! Changes a run, and converts the changed run for the client.

use quorus_engine::Command;
use quorus_node_request::wire::RequestContext;
use quorus_node_service::{Answered, Change, ChangeRun, RunChange, ServiceContext, change_run};
use quorus_proto::v1;
use tonic::{Request, Status};

use super::run_view;
use crate::Reply;

/// Signals, cancels or terminates a run, and returns it.
pub(crate) async fn change_and_show(
    context: &ServiceContext,
    request_context: &RequestContext,
    mut request: ChangeRun,
) -> Result<Option<v1::Run>, Status> {
    let size_limit = request_context.size_limit()?;
    match change_run(context, request_context, &mut request).await? {
        Answered::Here(shard) if matches!(request.change, Change::Terminate { .. }) => {
            // A run with a damaged value is terminated now, too.
            run_view::read_run(context, shard, &request.namespace, &request.run_id, size_limit)
                .or_else(|error| run_view::summary(context, shard, &request.namespace, &request.run_id).map(Some).ok_or(error))
        }
        Answered::Here(shard) => run_view::read_run(context, shard, &request.namespace, &request.run_id, size_limit),
        Answered::Elsewhere(run) => Ok(run),
    }
}

/// Changes a run once, however often the request is repeated. `command` translates the request, and
/// `answer` builds the response from the changed run.
pub(crate) async fn change_once<M: RunChange>(
    context: &ServiceContext,
    request: Request<M>,
    command: impl FnOnce(&M) -> Command,
    answer: impl FnOnce(Option<v1::Run>) -> M::Answer,
) -> Reply<M::Answer> {
    let request_context = RequestContext::of(&request);
    let size_limit = request_context.size_limit()?;
    let mut message = request.into_inner();
    let command = command(&message);
    let changed = match quorus_node_service::change_once(context, &request_context, &mut message, &command).await? {
        Answered::Here(shard) => {
            let (namespace, run_id) = message.run();
            answer(run_view::read_run(context, shard, namespace, run_id, size_limit)?)
        }
        Answered::Elsewhere(answer) => answer,
    };
    Ok(request_context.answer(changed))
}
