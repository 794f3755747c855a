//! Batches on the stream of a worker. They exist only on the wire: sessions send and take single messages,
//! in the same order.
//!
//! They are for the Python library: `grpcio` passes each message between its threads, which costs more than a short
//! task.

use std::time::Duration;

use futures::Stream;
use prost::Message as _;
use quorus_node_request::wire::errors;
use quorus_proto::v1::{WorkRequest, WorkResponse, WorkResponseBatch, work_request, work_response};
use tokio::{sync::mpsc::UnboundedReceiver, time::Instant};
use tonic::Status;

/// The bytes of all messages of a batch. With its frame, it is shorter than the least `max_message_bytes` of a worker.
const BATCH_BYTES_MAX: usize = 60 * 1024;
/// The most that the tag and the length of a message add to a batch.
const FRAME_BYTES: usize = 4;
/// The average time between two batches of a busy stream. Without it, a fast node would send each message alone.
const GAP: Duration = Duration::from_millis(1);
/// How far a stream may be ahead of that pace. So the few messages of a single task never wait.
const AHEAD_MAX: Duration = Duration::from_millis(4);

type Item = Result<WorkResponse, Status>;

/// Passes the message of a request to `handle`, or each message of its batch. Stops at one that is not allowed.
pub(super) fn unpack(request: WorkRequest, mut handle: impl FnMut(work_request::Message)) -> Result<(), Status> {
    use work_request::Message;
    let refused = |why: &str| Err(errors::invalid_field("message", why));
    let mut pass_on = |request: WorkRequest| match request.message {
        Some(Message::Register(_)) | None => refused("is missing, or registers a second time"),
        Some(Message::Batch(_)) => refused("is a batch inside of a batch"),
        Some(message) => {
            handle(message);
            Ok(())
        }
    };
    match request.message {
        Some(Message::Batch(batch)) => batch.requests.into_iter().try_for_each(pass_on),
        message => pass_on(WorkRequest { message }),
    }
}

/// The stream to a worker that takes batches. Messages that wait together leave together.
pub(super) fn packed(responses: UnboundedReceiver<Item>) -> impl Stream<Item = Item> + Send + 'static {
    let packer = Packer { responses, left_over: None, paced_until: Instant::now() };
    futures::stream::unfold(packer, |mut packer| async move {
        let item = packer.next().await?;
        Some((item, packer))
    })
}

struct Packer {
    responses: UnboundedReceiver<Item>,
    /// What did not fit into the last batch.
    left_over: Option<Item>,
    /// When the batches so far would have left, each a [`GAP`] after the other.
    paced_until: Instant,
}

impl Packer {
    async fn next(&mut self) -> Option<Item> {
        let first = match self.left_over.take() {
            // A full batch is followed at once, so the pace does not limit the bytes a second.
            Some(item) => item,
            None => {
                let item = self.responses.recv().await?;
                self.keep_pace().await;
                item
            }
        };
        Some(first.map(|first| self.fill(first)))
    }

    async fn keep_pace(&mut self) {
        let now = Instant::now();
        self.paced_until = self.paced_until.max(now) + GAP;
        let pause = self.paced_until.saturating_duration_since(now + AHEAD_MAX);
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }

    /// Adds the waiting messages that fit. A message without others stays as it is.
    fn fill(&mut self, first: WorkResponse) -> WorkResponse {
        let mut bytes = FRAME_BYTES + first.encoded_len();
        let mut responses = vec![first];
        while let Ok(item) = self.responses.try_recv() {
            bytes += FRAME_BYTES + item.as_ref().map_or(0, |response| response.encoded_len());
            match item {
                Ok(response) if bytes <= BATCH_BYTES_MAX => responses.push(response),
                other => {
                    self.left_over = Some(other);
                    break;
                }
            }
        }
        if responses.len() == 1 {
            return responses.remove(0);
        }
        WorkResponse { message: Some(work_response::Message::Batch(WorkResponseBatch { responses })) }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::StreamExt;
    use quorus_node_request::wire::limits;
    use quorus_proto::v1::{RegisterWorker, SetCapacity, Task, WorkRequestBatch};
    use tokio::sync::mpsc::unbounded_channel;

    use super::*;

    fn task(token: u64, bytes: usize) -> WorkResponse {
        WorkResponse { message: Some(work_response::Message::Task(Task { token, step: "x".repeat(bytes), ..Task::default() })) }
    }

    fn contents(response: WorkResponse) -> Vec<WorkResponse> {
        match response.message {
            Some(work_response::Message::Batch(batch)) => batch.responses,
            message => vec![WorkResponse { message }],
        }
    }

    #[tokio::test(start_paused = true)]
    async fn batches_keep_the_order_fit_every_worker_and_come_before_an_error() {
        let (sender, receiver) = unbounded_channel();
        let sent: Vec<WorkResponse> = (0..1000).map(|token| task(token, if token == 500 { 100_000 } else { 200 })).collect();
        for response in &sent {
            sender.send(Ok(response.clone())).unwrap();
        }
        sender.send(Err(Status::aborted("the end"))).unwrap();
        drop(sender);
        let mut items: Vec<Item> = packed(receiver).collect().await;
        assert_eq!(items.pop().unwrap().unwrap_err().message(), "the end");
        let messages: Vec<WorkResponse> = items.into_iter().map(Result::unwrap).collect();
        let room = usize::try_from(limits::WORKER_ROOM_MIN).unwrap();
        let long: Vec<&WorkResponse> = messages.iter().filter(|message| message.encoded_len() >= room).collect();
        assert!(long == [&sent[500]], "only the long task is too long for a batch, and it comes alone");
        assert_eq!(messages.len(), 5);
        assert!(messages.into_iter().flat_map(contents).eq(sent));
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_messages_of_a_busy_stream_wait_for_others() {
        let (sender, receiver) = unbounded_channel();
        let mut stream = pin!(packed(receiver));
        let mut time_for = async |count: u64| {
            let began = Instant::now();
            for token in 0..count {
                sender.send(Ok(task(token, 1))).unwrap();
                assert_eq!(stream.next().await.unwrap().unwrap(), task(token, 1));
            }
            began.elapsed()
        };
        assert_eq!(time_for(4).await, Duration::ZERO);
        assert!(time_for(100).await >= GAP * 100);
        tokio::time::sleep(AHEAD_MAX).await;
        assert_eq!(time_for(4).await, Duration::ZERO);
    }

    #[test]
    fn a_batch_is_handled_in_order_up_to_a_message_that_is_not_allowed() {
        use work_request::Message;
        let capacity = |capacity| Some(Message::Capacity(SetCapacity { capacity }));
        let batch = |messages: Vec<Option<Message>>| {
            Some(Message::Batch(WorkRequestBatch { requests: messages.into_iter().map(|message| WorkRequest { message }).collect() }))
        };
        let unpacked = |message: Option<Message>| {
            let mut handled = Vec::new();
            let refusal = unpack(WorkRequest { message }, |message| handled.push(Some(message))).err();
            (handled, refusal.map(|refusal| refusal.code()))
        };
        assert_eq!(unpacked(capacity(1)), (vec![capacity(1)], None));
        assert_eq!(unpacked(batch(vec![capacity(1), capacity(2)])), (vec![capacity(1), capacity(2)], None));
        for wrong in [None, Some(Message::Register(RegisterWorker::default())), batch(Vec::new())] {
            assert_eq!(unpacked(batch(vec![capacity(1), wrong, capacity(2)])), (vec![capacity(1)], Some(tonic::Code::InvalidArgument)));
        }
    }
}
