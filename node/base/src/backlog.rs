//! Reads a channel whose messages belong to many runs.
//!
//! Tokio lets a task take 128 messages in a row, and then runs all other tasks that are ready. On a busy node these are
//! thousands, one for each call and each run. A task that passes on the outcomes of all runs would fall behind the calls
//! that start new ones. And its backlog would be missing in the waits by which the node notices an overload.

use std::task::Poll;

use futures::Stream;
use tokio::sync::mpsc::UnboundedReceiver;

/// The messages of a channel. The reading task gives way only when none is left, so something else must bound their
/// number, such as the slots of workers.
pub fn without_yield<T>(mut receiver: UnboundedReceiver<T>) -> impl Stream<Item = T> + Unpin {
    futures::stream::poll_fn(move |cx| receiver.try_recv().map_or_else(|_| receiver.poll_recv(cx), |message| Poll::Ready(Some(message))))
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, StreamExt as _};

    use super::*;

    #[tokio::test]
    async fn a_backlog_is_read_in_one_turn_of_its_task() {
        let (sender, receiver) = tokio::sync::mpsc::unbounded_channel();
        (0..5_000).for_each(|number| sender.send(number).unwrap());
        drop(sender);
        let read = tokio::spawn(async { without_yield(receiver).count().now_or_never() });
        assert_eq!(read.await.unwrap(), Some(5_000));
    }
}
