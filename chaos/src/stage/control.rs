//! The protocol between commands and the process that owns a cluster. It uses a unix socket in the
//! cluster's folder, with one JSON value per line and one reply per request, in order.
//!
//! ```text
//! {"do": "make", "kind": "pause", "target": "leader:3", "for_ms": 10000, "seed": 7}
//! {"ok": true, "value": {"fault": 12, "targets": ["node-2"], …}}
//! ```

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use quorus_check::record::Fault;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{
        UnixStream,
        unix::{OwnedReadHalf, OwnedWriteHalf},
    },
};

use crate::fault::{InjectedFault, Order, Report};

/// A request to the process that owns a cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
pub enum Request {
    /// Injects a fault.
    Make(Order),
    /// Heals a fault.
    Heal {
        /// Id of the fault.
        fault: u64,
    },
    /// Heals all faults.
    HealAll,
    /// Replies when a fault is over, with an error if it could not be carried out to its end.
    Wait {
        /// Id of the fault.
        fault: u64,
    },
    /// Returns the state of the processes and the faults in force.
    Report,
    /// Records a fault that another program injects.
    Note {
        /// The record. Its id is 0 for a new fault.
        line: Fault,
    },
    /// Stops the cluster.
    Down,
}

/// The reply to a request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Reply {
    /// True if the request was carried out.
    pub ok: bool,
    /// The result; null if the request has none or failed.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub value: Value,
    /// The error message; empty if the request was carried out.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
}

impl Reply {
    /// The reply for a result.
    pub fn of(result: anyhow::Result<Value>) -> Self {
        match result {
            Ok(value) => Self { ok: true, value, error: String::new() },
            Err(error) => Self { ok: false, value: Value::Null, error: format!("{error:#}") },
        }
    }
}

/// A client's connection to the process that owns a cluster.
#[derive(Debug)]
pub struct Remote {
    socket: PathBuf,
    lines: tokio::io::Lines<BufReader<OwnedReadHalf>>,
    write: OwnedWriteHalf,
}

impl Remote {
    /// Connects to a control socket.
    pub async fn connect(socket: &Path) -> anyhow::Result<Self> {
        let stream = UnixStream::connect(socket).await.with_context(|| format!("reaching {}: is the stage up?", socket.display()))?;
        let (read, write) = stream.into_split();
        Ok(Self { socket: socket.to_owned(), lines: BufReader::new(read).lines(), write })
    }

    /// Injects a fault.
    pub async fn make(&mut self, order: &Order) -> anyhow::Result<InjectedFault> {
        self.ask(&Request::Make(order.clone())).await
    }

    /// Heals a fault.
    pub async fn heal(&mut self, fault: u64) -> anyhow::Result<InjectedFault> {
        self.ask(&Request::Heal { fault }).await
    }

    /// Heals all faults, and returns those that were in force.
    pub async fn heal_all(&mut self) -> anyhow::Result<Vec<InjectedFault>> {
        self.ask(&Request::HealAll).await
    }

    /// Waits until a fault is over. Fails if it could not be carried out to its end.
    pub async fn wait(&mut self, fault: u64) -> anyhow::Result<()> {
        self.ask::<Value>(&Request::Wait { fault }).await.map(|_| ())
    }

    /// Returns the state of the processes and the faults in force.
    pub async fn report(&mut self) -> anyhow::Result<Report> {
        self.ask(&Request::Report).await
    }

    /// Records a fault that another program injects. Returns its id, which the record of its end
    /// needs.
    pub async fn note(&mut self, line: Fault) -> anyhow::Result<u64> {
        self.ask(&Request::Note { line }).await
    }

    /// Stops the cluster.
    pub async fn down(&mut self) -> anyhow::Result<()> {
        self.ask::<Value>(&Request::Down).await.map(|_| ())
    }

    async fn ask<T: DeserializeOwned>(&mut self, request: &Request) -> anyhow::Result<T> {
        let lost = || format!("{}: the stage is gone", self.socket.display());
        self.write.write_all((serde_json::to_string(request)? + "\n").as_bytes()).await.with_context(lost)?;
        let line = self.lines.next_line().await.with_context(lost)?.with_context(lost)?;
        let reply: Reply = serde_json::from_str(&line).with_context(|| format!("not an answer: {line}"))?;
        if !reply.ok {
            bail!(anyhow!(reply.error));
        }
        Ok(serde_json::from_value(reply.value)?)
    }
}
