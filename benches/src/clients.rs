//! The connections to the cluster, spread over its nodes.
//!
//! Many concurrent clients share a few connections, as in a real service. One connection would not
//! be enough: a node accepts a bounded number of streams on each connection, and every run that a
//! client waits for takes one stream.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use quorus_sdk::{Client, OnRetry, Options};

/// The largest number of clients that share a connection: half of the streams that a node allows on
/// one.
const CLIENTS_PER_CONNECTION: usize = 64;

/// The connections of all clients, and a count of their repeated calls.
#[derive(Debug)]
pub(crate) struct Clients {
    clients: Vec<Client>,
    retries: Arc<Mutex<BTreeMap<String, u64>>>,
}

impl Clients {
    /// Prepares `connections` connections, or, if that is None, enough for `at_a_time` open runs.
    /// The first call on each connection opens it.
    pub(crate) fn new(endpoints: &[String], namespace: &str, at_a_time: usize, connections: Option<usize>) -> anyhow::Result<Self> {
        let count = connections.unwrap_or_else(|| at_a_time.div_ceil(CLIENTS_PER_CONNECTION).max(endpoints.len().min(at_a_time)));
        let retries: Arc<Mutex<BTreeMap<String, u64>>> = Arc::default();
        let clients = (0..count.max(1)).map(|index| {
            let mut endpoints = endpoints.to_vec();
            // Calls go to the first endpoint. The others are for failover.
            let first = index % endpoints.len().max(1);
            endpoints.rotate_left(first);
            let retries = retries.clone();
            let on_retry: OnRetry = Arc::new(move |retrying| {
                let error = retrying.error;
                let reason = if error.reason.is_empty() { format!("{:?}", error.code) } else { error.reason.clone() };
                *retries.lock().entry(reason).or_default() += 1;
            });
            let namespace = namespace.to_owned();
            Client::new(Options { endpoints, namespace, on_retry: Some(on_retry), ..Options::default() })
        });
        Ok(Self { clients: clients.collect::<Result<_, _>>()?, retries })
    }

    /// The connection that client number `client` uses.
    pub(crate) fn of(&self, client: usize) -> &Client {
        &self.clients[client % self.clients.len()]
    }

    /// How often the client library repeated calls, by the reason of the error that caused it.
    pub(crate) fn retries(&self) -> BTreeMap<String, u64> {
        self.retries.lock().clone()
    }

    /// Resets the counts of repeated calls.
    pub(crate) fn forget_retries(&self) {
        self.retries.lock().clear();
    }
}
