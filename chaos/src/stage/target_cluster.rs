//! The cluster on which faults act: a stage, or a cluster of `quorusd dev`.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};
use quorus_chaos_base::process::Signal;

use super::{Stage, card::NodeCard, dev::Dev, disks::Disks};

/// A cluster on which faults act.
#[derive(Debug)]
pub enum TargetCluster {
    /// A stage that this process owns.
    Stage(Box<Stage>),
    /// A cluster that `quorusd dev` started.
    Dev(Dev),
}

impl TargetCluster {
    /// The name of the kind in the catalogue of faults.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Stage(_) => "stage",
            Self::Dev(_) => "dev",
        }
    }

    /// The features that the cluster offers, as the catalogue of faults names them. Some faults
    /// need one of them.
    pub fn offers(&self) -> Vec<&'static str> {
        let Self::Stage(stage) = self else { return vec!["dev"] };
        let lossy = stage.disks.is_some().then_some("lossy");
        let cables = stage.cables.is_some().then_some("namespaces");
        let programs = (!stage.versions.older.is_empty()).then_some("programs");
        let regions = (!stage.places.is_empty()).then_some("regions");
        ["stage"].into_iter().chain(lossy).chain(cables).chain(programs).chain(regions).collect()
    }

    /// The folder of the cluster.
    pub fn folder(&self) -> &Path {
        match self {
            Self::Stage(stage) => stage.folder(),
            Self::Dev(dev) => dev.folder(),
        }
    }

    /// All nodes, running or not.
    pub fn nodes(&self) -> anyhow::Result<Vec<NodeCard>> {
        match self {
            Self::Stage(stage) => Ok(stage.card().nodes),
            Self::Dev(dev) => Ok(dev.card()?.nodes),
        }
    }

    /// Endpoints for clients. Faults that create load, such as overload, use them, too.
    pub fn endpoints(&self) -> anyhow::Result<Vec<String>> {
        match self {
            Self::Stage(stage) => Ok(stage.endpoints()),
            Self::Dev(dev) => Ok(dev.card()?.nodes.iter().map(|node| format!("http://{}", node.grpc)).collect()),
        }
    }

    /// The numbers of all workers; a cluster of `quorusd dev` has none.
    pub fn workers(&self) -> Vec<u64> {
        match self {
            Self::Stage(stage) => stage.workers.numbers(),
            Self::Dev(_) => Vec::new(),
        }
    }

    /// Kills a node with SIGKILL.
    pub async fn kill(&mut self, id: u64) -> anyhow::Result<()> {
        match self {
            Self::Stage(stage) => stage.cluster.kill(id).await,
            Self::Dev(dev) => dev.end(id, Signal::Kill),
        }
    }

    /// Asks a node to shut down.
    pub fn ask_to_stop(&mut self, id: u64) -> anyhow::Result<()> {
        match self {
            Self::Stage(stage) => stage.cluster.ask_to_stop(id),
            Self::Dev(dev) => dev.end(id, Signal::Stop),
        }
    }

    /// Makes sure that a node is running again. A node of a stage is started; for one of `quorusd
    /// dev` this waits until it was restarted. Returns an observation as text, which may be empty.
    pub async fn start(&mut self, id: u64) -> anyhow::Result<String> {
        let stage = match self {
            Self::Stage(stage) => stage,
            Self::Dev(dev) => return dev.must_come_back(id).await,
        };
        let left = match stage.cluster.left(id).await {
            Some(true) => format!("node {id} had stopped in order"),
            Some(false) => format!("node {id} HAD NOT STOPPED IN ORDER"),
            None => String::new(),
        };
        if !stage.cluster.pids().contains_key(&id) {
            stage.cluster.start_node(id)?;
        }
        Ok(left)
    }

    /// True if a node was asked to stop and is still running.
    pub fn is_leaving(&self, id: u64) -> bool {
        matches!(self, Self::Stage(stage) if stage.cluster.is_leaving(id))
    }

    /// Sends a signal to a node.
    pub fn signal(&self, id: u64, signal: Signal) -> anyhow::Result<()> {
        match self {
            Self::Stage(stage) => stage.cluster.signal(id, signal),
            Self::Dev(dev) => dev.signal(id, signal),
        }
    }

    /// The process id of a node; None if it is not running.
    pub fn pid_of(&self, id: u64) -> anyhow::Result<Option<u32>> {
        match self {
            Self::Stage(stage) => Ok(stage.cluster.pids().get(&id).copied()),
            Self::Dev(dev) => dev.pid_of(id),
        }
    }

    /// The stage. Fails for a cluster of `quorusd dev`, for faults that need proxies.
    pub fn stage(&mut self) -> anyhow::Result<&mut Stage> {
        match self {
            Self::Stage(stage) => Ok(stage),
            Self::Dev(_) => bail!("this fault needs a cluster with proxies; make one with: quorus-chaos cluster up"),
        }
    }

    /// The simulated disks. Fails if the cluster has none.
    pub fn disks(&mut self) -> anyhow::Result<&mut Disks> {
        let disks = self.stage()?.disks.as_mut();
        disks.context("this fault needs disks that can be broken; make such a cluster with: quorus-chaos cluster up --disks lossy")
    }

    /// Forgets processes that ended by themselves; returns their exit statuses by name.
    pub fn bury(&mut self) -> BTreeMap<String, String> {
        let Self::Stage(stage) = self else { return BTreeMap::new() };
        let nodes = stage.cluster.bury().into_iter().map(|(id, how)| (format!("node-{id}"), how));
        let workers = stage.workers.bury().into_iter().map(|(number, how)| (format!("worker-{number}"), how));
        let disks = stage.disks.iter_mut().flat_map(Disks::bury).map(|(id, how)| (format!("disk-{id}"), how));
        nodes.collect::<Vec<_>>().into_iter().chain(workers).chain(disks).collect()
    }

    /// Updates `stage.json` with the present process ids. Does nothing for a cluster of `quorusd
    /// dev`.
    pub fn publish(&self) -> anyhow::Result<()> {
        match self {
            Self::Stage(stage) => stage.card().write(stage.folder()).context("writing the card of the stage"),
            Self::Dev(_) => Ok(()),
        }
    }

    /// Path of the record of faults.
    pub fn nemesis(&self) -> PathBuf {
        self.folder().join(super::card::NEMESIS)
    }
}
