//! The stream of a worker. The worker's session is in the registry until the stream ends.

use quorus_proto::v1::{RegisterWorker, WorkResponse, work_request::Message, work_response};

use super::{Gateway, WorkerSender, validation};

/// The session of a worker that is connected to this node. Dropping it closes the session, so that leaders get to
/// know that the stream has ended.
pub struct WorkerSession {
    gateway: Gateway,
    number: u64,
    worker: WorkerSender,
}

impl Drop for WorkerSession {
    fn drop(&mut self) {
        self.gateway.close(self.number);
    }
}

impl WorkerSession {
    /// Opens the session of a worker whose stream has begun. `register` is the worker's first message: its name, queues,
    /// labels and capacity, and the leases that it holds. `worker` sends messages to the worker.
    pub fn open(gateway: Gateway, register: RegisterWorker, worker: WorkerSender) -> Self {
        tracing::info!(worker = %register.name, queues = ?register.queues, capacity = register.capacity, held = register.held.len(), "worker connected");
        let number = gateway.open(register, worker.clone());
        Self { gateway, number, worker }
    }

    /// Checks a message from the worker, and passes it to the gateway.
    pub fn handle(&self, message: Message) {
        let (message, refused) = match message {
            Message::Outcome(outcome) => {
                let (outcome, refused) = validation::outcome(outcome);
                (Message::Outcome(outcome), refused.into_iter().collect())
            }
            Message::Heartbeat(mut heartbeat) => {
                let refused = validation::heartbeat(&mut heartbeat);
                (Message::Heartbeat(heartbeat), refused)
            }
            other => (other, Vec::new()),
        };
        // Send the refusals of checkpoints before the heartbeat is forwarded. Otherwise the worker would take
        // the acknowledgement of the heartbeat for that of the checkpoints.
        for one in refused {
            tracing::warn!(reason = one.reason, why = one.message, "a checkpoint of the worker is refused");
            // An error means that the stream has closed, which its reader notices.
            self.worker.send(Ok(WorkResponse { message: Some(work_response::Message::CheckpointRefused(one)) })).ok();
        }
        self.gateway.received(self.number, message);
    }
}
