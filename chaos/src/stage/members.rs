//! Nodes that join a running stage, and nodes that leave it.
//!
//! A node that joins gets everything that the first nodes have: ports, links, a clock, a disk, a
//! folder and a log. All lists of the stage's nodes follow. Clients and workers use the new
//! addresses from their next start on.

use anyhow::bail;

use super::{
    Stage,
    play::{LinkSource, connect, endpoints, label},
};

impl Stage {
    /// Starts a node that joins the cluster. Returns its number.
    pub async fn join(&mut self) -> anyhow::Result<u64> {
        let node = self.cluster.add()?;
        self.places.add(node);
        if let Some(cables) = &mut self.cables {
            cables.add(node, &self.folder.join("network.log"))?;
            self.cluster.settle(node, cables.home(node)?);
        }
        let port = self.advertised.open(node, self.cluster.home(node).others)?;
        self.cluster.advertise(node, port);
        self.begin(node).await
    }

    /// Starts a node with an empty data folder at the addresses of one that was killed. It joins the cluster. Returns its
    /// number.
    ///
    /// The old data folder is not deleted. All nodes share one file system, and deleting some GiB can block their fsyncs for
    /// 20 s (measured on ext4 with `discard`). The loss of a real disk does not affect other machines.
    pub async fn wipe(&mut self, lost: u64) -> anyhow::Result<u64> {
        if self.cables.is_some() {
            bail!("a node at the end of a cable can't be wiped, since the cable has its number; use `replace`");
        }
        let node = self.cluster.succeed(lost)?;
        self.advertised.pass_on(lost, node);
        self.places.pass_on(lost, node);
        let links = std::mem::take(&mut self.links);
        self.links = links.into_iter().map(|(name, link)| (name.with_successor(lost, node), link)).collect();
        self.clocks.forget(lost);
        self.begin(node).await
    }

    /// Forgets a node that has left the cluster, or is lost for ever. Its log stays.
    pub fn forget(&mut self, node: u64) {
        self.cluster.forget(node);
        self.clocks.forget(node);
        self.advertised.close(node);
        self.places.forget(node);
        self.links.retain(|name, _| !name.touches(node));
        self.tell_nodes();
    }

    async fn begin(&mut self, node: u64) -> anyhow::Result<u64> {
        if let Some(disks) = &mut self.disks {
            disks.add(node).await?;
        }
        self.clocks.add(node, &mut self.cluster)?;
        label(&mut self.cluster, node, &self.places);
        connect(&mut self.links, &mut self.cluster, node, &self.workers.numbers(), &self.places, self.seed)?;
        self.tell_nodes();
        self.cluster.start_node(node)?;
        Ok(node)
    }

    /// Gives the current list of nodes to every part of the stage that has one.
    fn tell_nodes(&mut self) {
        self.advertised.connect(&self.links);
        for worker in self.workers.numbers() {
            self.workers.set_endpoints(worker, endpoints(&self.links, &self.places, LinkSource::Worker(worker)));
        }
    }
}
