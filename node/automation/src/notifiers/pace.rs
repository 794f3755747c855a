//! Spaces out the messages to a channel of Slack, which takes one a second. It may lose those that come faster.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorus_proto::v1::{NotifierReceiver, notifier_receiver::Receiver};
use tokio::time::{Instant, sleep_until};

/// Time between two messages of the cluster to one channel.
const SLACK_EVERY: Duration = Duration::from_secs(1);

/// The time from which this node may send again, by address and channel. Several notifiers can have the same channel. Cheap
/// to clone.
#[derive(Clone, Default)]
pub(super) struct Pace(Arc<Mutex<BTreeMap<(String, String), Instant>>>);

impl Pace {
    /// Waits until a receiver may get the next message. Each of the `nodes` of the cluster sends messages of its own, so each
    /// takes its share of the rate.
    pub(super) async fn turn(&self, receiver: &NotifierReceiver, nodes: usize) {
        let Some(Receiver::Slack(slack)) = &receiver.receiver else { return };
        let turn = {
            let (now, mut channels) = (Instant::now(), self.0.lock());
            channels.retain(|_, next| *next > now);
            let next = channels.entry((slack.url.clone(), slack.channel.clone())).or_insert(now);
            let turn = *next;
            *next += SLACK_EVERY * u32::try_from(nodes).unwrap_or(1);
            turn
        };
        sleep_until(turn).await;
    }
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{HttpReceiver, SlackReceiver};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_nodes_together_send_one_message_a_second_to_a_channel() {
        let slack = |channel: &str| Receiver::Slack(SlackReceiver { channel: channel.to_owned(), ..SlackReceiver::default() });
        let http = || Receiver::Http(HttpReceiver::default());
        let (pace, began) = (Pace::default(), Instant::now());
        let mut seconds = Vec::new();
        for receiver in [slack("#a"), slack("#b"), http(), http(), slack("#a"), slack("#b"), slack("#a")] {
            pace.turn(&NotifierReceiver { receiver: Some(receiver) }, 3).await;
            seconds.push(began.elapsed().as_secs());
        }
        assert_eq!(seconds, [0, 0, 0, 0, 3, 3, 6]);
    }
}
