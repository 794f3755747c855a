//! Connects the relay to the node, by a Unix socket.

use std::{path::PathBuf, sync::Arc, time::Instant};

use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _};
use parking_lot::Mutex;
use prost::Message as _;
use quorus_proto::peer::Relayed;
use tempfile::TempDir;
use tokio::{
    net::UnixListener,
    sync::{
        Notify,
        mpsc::{UnboundedSender, unbounded_channel},
    },
};
use tokio_util::codec::LengthDelimitedCodec;

use super::relay::Relay;
use crate::base::Failure;

/// A socket that only this user can reach. It is removed once the node has connected.
pub(super) struct Listener {
    folder: TempDir,
    socket: UnixListener,
}

/// The relay, and its connection to the node.
#[derive(Clone)]
pub(super) struct Link {
    relay: Arc<Mutex<Relay>>,
    to_node: UnboundedSender<Relayed>,
    /// Notified when the relay has a wish.
    pub(super) wished: Arc<Notify>,
}

impl Listener {
    pub(super) fn bind() -> Result<Self, Failure> {
        let bind = |parent: PathBuf| {
            let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
            let folder = tempfile::Builder::new().permissions(private).tempdir_in(parent)?;
            std::io::Result::Ok(Self { socket: UnixListener::bind(folder.path().join("drill"))?, folder })
        };
        // The path of a socket has at most about 100 bytes.
        let bound = bind(std::env::temp_dir()).or_else(|_| bind("/tmp".into()));
        bound.map_err(|error| Failure::error(format!("can't make a socket in the temporary folder: {error}")))
    }

    pub(super) fn path(&self) -> PathBuf {
        self.folder.path().join("drill")
    }

    /// Relays messages from now on, until the node ends.
    pub(super) async fn accept(self) -> Result<Link, Failure> {
        let framed = LengthDelimitedCodec::builder().max_frame_length(usize::MAX).new_framed(self.socket.accept().await?.0);
        let ((mut sink, mut frames), (to_node, mut waiting)) = (framed.split(), unbounded_channel::<Relayed>());
        tokio::spawn(async move {
            while let Some(relayed) = waiting.recv().await
                && sink.send(Bytes::from(relayed.encode_to_vec())).await.is_ok()
            {}
        });
        let link = Link { relay: Arc::default(), to_node, wished: Arc::default() };
        let reader = link.clone();
        tokio::spawn(async move {
            while let Some(Ok(frame)) = frames.next().await
                && let Ok(relayed) = Relayed::decode(frame.freeze())
            {
                reader.with(|relay| relay.receive(relayed, Instant::now()));
            }
        });
        Ok(link)
    }
}

impl Link {
    /// Uses the relay, and sends what it has to send afterwards.
    pub(super) fn with<T>(&self, action: impl FnOnce(&mut Relay) -> T) -> T {
        let mut relay = self.relay.lock();
        let result = action(&mut relay);
        for relayed in relay.outbox.drain(..) {
            // The end of the node is noticed elsewhere.
            self.to_node.send(relayed).ok();
        }
        if relay.wish().is_some() {
            self.wished.notify_one();
        }
        result
    }
}
