//! Passes the messages between the gateway and its workers through `quorus drill`, which may hold, change or add some.
//!
//! Only the node that a drill starts does this. The built-in worker is one of the workers.

use std::{collections::BTreeMap, io, os::unix::net::UnixStream, path::Path, sync::Arc};

use futures::{SinkExt as _, StreamExt as _};
use parking_lot::Mutex;
use prost::Message as _;
use quorus_proto::{
    peer::{Relayed, relayed::Message},
    v1::{WorkRequest, WorkResponse, work_request},
};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio_util::codec::LengthDelimitedCodec;
use tonic::Status;

use super::WorkerSender;

/// The connection to a drill. Cheap to clone.
#[derive(Clone)]
pub(super) struct Drill {
    to_drill: UnboundedSender<Relayed>,
    workers: Arc<Mutex<BTreeMap<u64, WorkerSender>>>,
}

impl Drill {
    /// Connects to the drill. `deliver` gets the messages that it sends in the name of workers.
    pub(super) fn connect(socket: &Path, deliver: impl Fn(u64, work_request::Message) + Send + 'static) -> io::Result<Self> {
        let socket = UnixStream::connect(socket)?;
        socket.set_nonblocking(true)?;
        let framed = LengthDelimitedCodec::builder().max_frame_length(usize::MAX).new_framed(tokio::net::UnixStream::from_std(socket)?);
        let ((mut sink, mut frames), (to_drill, mut waiting)) = (framed.split(), unbounded_channel::<Relayed>());
        let drill = Self { to_drill, workers: Arc::default() };
        quorus_tasks::short("drill-writer", async move {
            while let Some(relayed) = waiting.recv().await
                && sink.send(bytes::Bytes::from(relayed.encode_to_vec())).await.is_ok()
            {}
        });
        let workers = drill.workers.clone();
        quorus_tasks::short("drill-reader", async move {
            while let Some(Ok(frame)) = frames.next().await
                && let Ok(Relayed { session, message }) = Relayed::decode(frame.freeze())
            {
                match message {
                    Some(Message::Request(WorkRequest { message: Some(message) })) => deliver(session, message),
                    Some(Message::Response(response)) => {
                        // The worker may have left.
                        workers.lock().get(&session).and_then(|worker| worker.send(Ok(response)).ok());
                    }
                    _ => {}
                }
            }
        });
        Ok(drill)
    }

    /// Sends the `responses` of a session to the drill, and those of the drill to the `worker`.
    pub(super) fn open(&self, session: u64, mut responses: UnboundedReceiver<Result<WorkResponse, Status>>, worker: WorkerSender) {
        self.workers.lock().insert(session, worker.clone());
        let drill = self.clone();
        quorus_tasks::short("drill-session", async move {
            while let Some(response) = responses.recv().await {
                match response {
                    Ok(response) => drill.send(session, Message::Response(response)),
                    Err(status) => drop(worker.send(Err(status))),
                }
            }
            drill.workers.lock().remove(&session);
        });
    }

    /// Sends a message of a worker to the drill.
    pub(super) fn received(&self, session: u64, message: work_request::Message) {
        self.send(session, Message::Request(WorkRequest { message: Some(message) }));
    }

    fn send(&self, session: u64, message: Message) {
        // Without its drill, the node is about to be killed.
        self.to_drill.send(Relayed { session, message: Some(message) }).ok();
    }
}
