//! Triggers: events that start runs or send signals.
//!
//! An event is the end of a run ([`follow`]), is fetched by a run ([`poll`]), or comes as `POST /hooks/{namespace}/{name}` to the HTTP port of any node. It passes these
//! modules:
//! - [`hook`]: finds the trigger, and [`refresh`] lets it wait for news of one that is unknown here.
//! - [`body`]: reads and unpacks the body, up to a limit.
//! - [`auth`]: checks who sends the event.
//! - [`event`]: splits the request into events.
//! - [`map`]: makes the request to start a run or to send a signal. [`deliver`] carries it out.
//! - [`answer`]: tells the sender whether to repeat the event.
//!
//! The definitions of triggers are in [`quorus_node_request::definitions`].
//!
//! The request id of a start is computed from the event's id. So if an event is sent again, to any
//! node, the run that it has started is found. The run's shard remembers request ids for 7 days.

mod answer;
pub mod auth;
mod body;
mod compiled;
mod deliver;
pub mod event;
mod follow;
pub mod hook;
pub mod map;
pub mod poll;
pub mod post;
mod refresh;
pub mod secret;

pub use hook::Hooks;
use quorus_node_base::tasks::Restartable;

/// Handles the ends of the runs of the shards that this node leads, and polls while it leads group 0, until `stop` is cancelled.
pub(crate) fn start(context: &std::sync::Arc<quorus_node_service::ServiceContext>, stop: &tokio_util::sync::CancellationToken) {
    context.host.tasks().restartable(Restartable::AfterTriggers, stop, context.clone(), |context| Box::pin(follow::run(context.clone())));
    context.host.tasks().restartable(Restartable::Polls, stop, context.clone(), |context| Box::pin(poll::run(context.clone())));
}
