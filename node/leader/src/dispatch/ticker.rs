//! The actor that makes the dispatcher check its deadlines at a fixed interval.

use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::Dispatcher;

/// Time between two checks. A deadline is noticed at most this late, and never early.
const TICK: Duration = Duration::from_millis(50);

/// The actor that calls the dispatcher at each tick. Its state is the dispatcher.
pub struct Ticker;

#[expect(clippy::manual_async_fn, reason = "the trait declares functions that return futures")]
impl Actor for Ticker {
    type Msg = ();
    type State = Dispatcher;
    type Arguments = Dispatcher;

    fn pre_start(
        &self,
        myself: ActorRef<()>,
        dispatcher: Dispatcher,
    ) -> impl Future<Output = Result<Dispatcher, ActorProcessingErr>> + Send {
        async move {
            myself.send_interval(TICK, || ());
            Ok(dispatcher)
        }
    }

    fn handle(
        &self,
        _myself: ActorRef<()>,
        (): (),
        dispatcher: &mut Dispatcher,
    ) -> impl Future<Output = Result<(), ActorProcessingErr>> + Send {
        async move {
            dispatcher.tick();
            Ok(())
        }
    }
}
