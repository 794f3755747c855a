//! Nodes whose addresses change.

use std::sync::{
    Arc,
    atomic::{AtomicU16, Ordering},
};

use tokio::{
    net::{TcpListener, TcpStream},
    sync::Notify,
};

use super::Cluster;

/// A port that works like a host name: each new connection goes to the current target, and open ones stay where they are.
pub struct Name {
    pub address: String,
    target: Arc<AtomicU16>,
    cut: Arc<Notify>,
}

impl Name {
    /// Makes a name that leads nowhere.
    async fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let name = Self { address: listener.local_addr().unwrap().to_string(), target: Arc::default(), cut: Arc::default() };
        let (target, cut) = (name.target.clone(), name.cut.clone());
        tokio::spawn(async move {
            while let Ok((mut caller, _)) = listener.accept().await {
                let port = target.load(Ordering::Relaxed);
                if port == 0 {
                    continue;
                }
                let cut = cut.clone().notified_owned();
                tokio::spawn(async move {
                    let mut node = TcpStream::connect(("127.0.0.1", port)).await?;
                    caller.set_nodelay(true)?;
                    node.set_nodelay(true)?;
                    tokio::select! {
                        copied = tokio::io::copy_bidirectional(&mut caller, &mut node) => copied.map(drop),
                        () = cut => Ok(()),
                    }
                });
            }
        });
        name
    }

    pub fn lead_to(&self, cluster: &Cluster, id: u64) {
        self.target.store(cluster.nodes.address_of(id).port(), Ordering::Relaxed);
    }

    pub fn lead_nowhere(&self) {
        self.target.store(0, Ordering::Relaxed);
    }

    /// Leads nowhere, and closes the open connections. The node can still call the others.
    pub fn cut(&self) {
        self.lead_nowhere();
        self.cut.notify_waiters();
    }
}

impl Cluster {
    /// Starts three nodes that know each other by names, and waits until they are ready.
    pub async fn start_named() -> (Self, [Name; 3]) {
        Self::start_named_with(&[]).await
    }

    /// Like [`Self::start_named`], with settings for every node.
    pub async fn start_named_with(settings: &[(&str, &str)]) -> (Self, [Name; 3]) {
        let names = [Name::new().await, Name::new().await, Name::new().await];
        let peers: Vec<_> = (1..).zip(&names).map(|(id, name): (u64, _)| format!("{id}={}", name.address)).collect();
        let mut cluster = Self::plan(tempfile::tempdir().unwrap(), 3, &[&[("QUORUS_PEERS", peers.join(",").as_str())], settings].concat());
        for (id, name) in (1..).zip(&names) {
            cluster.restart(id);
            name.lead_to(&cluster, id);
        }
        cluster.ready().await;
        (cluster, names)
    }

    /// Kills all nodes. Each starts again on a new port, with the new addresses of the others in `join`.
    pub fn move_all(&mut self) {
        let ids = self.nodes.ids();
        self.nodes.expect(None);
        self.settings.clear();
        for id in &ids {
            self.kill(*id);
            self.nodes.relocate(*id).unwrap();
        }
        for id in ids {
            self.restart(id);
        }
    }
}
