//! Builds a [`Worker`] and checks its configuration.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    sync::Arc,
    time::Duration,
};

use data_encoding::BASE64URL_NOPAD;
use quorus_secrets::Secrets;
use tokio::sync::Semaphore;

use super::{
    Output, Price, TaskContext, TaskError, WorkerState,
    attempt::Shared,
    driver::{Driver, Identity},
    link::Link,
    registry::Registry,
};
use crate::{
    ApiError, Connect, Encryption, Error, Ledger,
    credential::Credential,
    nodes::{Nodes, region_from_environment},
};

/// Largest concurrency of a worker. It is far above what one process can handle.
const CONCURRENCY_MAX: usize = 100_000;

/// Why a worker could not be built, or could not work.
#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    /// The configuration is not valid.
    #[error("{0}")]
    Invalid(String),
    /// The address of a node is malformed. Or the worker has just started, and its endpoints belong to different clusters, or
    /// it does not trust the certificate of any node.
    #[error(transparent)]
    Endpoint(#[from] Error),
    /// The first node that answered refused the worker, and would refuse it again.
    #[error("the node refused the worker: {0}")]
    Refused(Box<ApiError>),
}

/// A worker: executes tasks of a cluster in this process.
#[derive(Debug)]
pub struct Worker {
    nodes: Arc<Nodes>,
    shared: Arc<Shared>,
    identity: Identity,
    shutdown_grace: Duration,
}

/// Configures and builds a [`Worker`].
#[derive(Debug)]
pub struct WorkerBuilder {
    endpoints: Vec<String>,
    region: Option<String>,
    name: Option<String>,
    queues: Vec<String>,
    concurrency: usize,
    labels: BTreeMap<String, String>,
    prices: Vec<Price>,
    registry: Registry,
    ledger: Option<Ledger>,
    secrets: Secrets,
    encryption: Option<Encryption>,
    shutdown_grace: Duration,
    connector: Option<Arc<dyn Connect>>,
    credential: Option<Credential>,
    state: Option<WorkerState>,
}

impl Worker {
    /// Begins to configure a worker. `endpoints` are the addresses of nodes. One is enough; with
    /// more, the worker can fail over. An empty list means [`crate::DEFAULT_ENDPOINT`].
    pub fn builder<S: Into<String>>(endpoints: impl IntoIterator<Item = S>) -> WorkerBuilder {
        WorkerBuilder {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            region: region_from_environment(),
            name: None,
            queues: Vec::new(),
            concurrency: 1,
            labels: BTreeMap::new(),
            prices: Vec::new(),
            registry: Registry::default(),
            ledger: None,
            secrets: Secrets::from_environment(),
            encryption: None,
            shutdown_grace: Duration::from_secs(30),
            connector: None,
            credential: None,
            state: None,
        }
    }

    /// The worker's name.
    pub fn name(&self) -> &str {
        &self.identity.name
    }

    /// Executes tasks until `shutdown` completes. Then the worker takes no new tasks, and lets
    /// running attempts finish for the time of the shutdown grace. After that it releases the
    /// remaining tasks and returns.
    pub async fn run(self, shutdown: impl Future<Output = ()> + Send + 'static) -> Result<(), WorkerError> {
        self.nodes.check_cluster().await?;
        self.nodes.learn_first().await;
        let view = self.nodes.view();
        // Begin with a random node, so that workers that start together spread over all nodes. Those of
        // a region are in a random order already.
        let first = if view.has_near() { 0 } else { rand::random_range(0..view.nodes.len()) };
        let (driver, reports) = Driver::new(self.shared, self.identity, self.shutdown_grace);
        let link = Link::new(Arc::clone(&self.nodes), first);
        tokio::select! {
            biased;
            result = driver.run(link, reports, Box::pin(shutdown)) => result,
            never = self.nodes.keep_learning() => match never {},
        }
    }
}

impl WorkerBuilder {
    /// Sets the region of the worker. It then learns the nodes of the cluster from the cluster, and
    /// connects to one whose label `region` has this value. The endpoints are used if none of those
    /// answers. It is also the worker's label `region`, unless that is set. Default: `QUORUS_REGION` in the environment, or none.
    pub fn region(mut self, region: impl Into<String>) -> Self {
        self.region = Some(region.into());
        self
    }

    /// Sets the worker's name. If a worker is started again under its old name, the tasks of its
    /// last process are released before their leases end. Several processes may
    /// run under one name at the same time; each keeps its own tasks. Default: the process id and a
    /// random part.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Adds a queue from which the worker takes tasks. Default: only `default`.
    pub fn queue(mut self, queue: impl Into<String>) -> Self {
        self.queues.push(queue.into());
        self
    }

    /// Sets the worker's slots: how many attempts it executes at the same time, unless their steps take several slots.
    /// Default: 1.
    pub fn concurrency(mut self, concurrency: usize) -> Self {
        self.concurrency = concurrency;
        self
    }

    /// Adds a label, which people see and selectors match.
    pub fn label(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.labels.insert(name.into(), value.into());
        self
    }

    /// Adds a price of the whole worker, at most one for each unit. Each slot of [`Self::concurrency`] costs an equal part.
    /// The time for which an attempt has its slots is added to its usage, as by [`TaskContext::add_usage`]. Default: none.
    pub fn price(mut self, price: Price) -> Self {
        self.prices.push(price);
        self
    }

    /// Registers a function for a type of tasks. If it panics, the attempt fails.
    pub fn register<F, Fut, O>(mut self, task_type: impl Into<String>, function: F) -> Self
    where
        F: Fn(TaskContext) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<O, TaskError>> + Send + 'static,
        O: Into<Output>,
    {
        self.registry.insert(task_type.into(), function);
        self
    }

    /// Writes the beginning and the end of each attempt to this ledger.
    pub fn ledger(mut self, ledger: Ledger) -> Self {
        self.ledger = Some(ledger);
        self
    }

    /// Sets where the values of secrets come from. Default: `QUORUS_SECRET_<NAME>` in the
    /// environment, and Vault if the environment has its settings.
    ///
    /// A function finds the values in its input. They are masked again in its output, checkpoints,
    /// log lines and errors.
    pub fn secrets(mut self, secrets: Secrets) -> Self {
        self.secrets = secrets;
        self
    }

    /// Decrypts the inputs and checkpoints of tasks, and encrypts what functions return. Default:
    /// neither; a function finds encrypted values as texts.
    ///
    /// Log lines and the messages of failures are not encrypted.
    pub fn encryption(mut self, encryption: Encryption) -> Self {
        self.encryption = Some(encryption);
        self
    }

    /// Sets how long running attempts may continue when the worker stops. Default: 30 s.
    pub fn shutdown_grace(mut self, grace: Duration) -> Self {
        self.shutdown_grace = grace;
        self
    }

    /// Uses another network than TCP, or other certificates than those of the environment ([`crate::Tls`]).
    pub fn connector(mut self, connector: Arc<dyn Connect>) -> Self {
        self.connector = Some(connector);
        self
    }

    /// Sets the key that proves who the worker is. Default: `QUORUS_KEY` in the environment, or the content of the file
    /// `QUORUS_KEY_FILE`; otherwise none.
    pub fn credential(mut self, credential: &str) -> Self {
        self.credential = Some(Credential::new(Some(credential)));
        self
    }

    /// Makes the worker the same one as the last that had this state and this name. It then gets the attempts of that
    /// process again, so its functions must find what they had begun. Default: each process is a new worker.
    pub fn state(mut self, state: WorkerState) -> Self {
        self.state = Some(state);
        self
    }

    /// Checks the configuration and creates the worker. It does not connect yet.
    pub fn build(self) -> Result<Worker, WorkerError> {
        if self.concurrency == 0 || self.concurrency > CONCURRENCY_MAX {
            return Err(WorkerError::Invalid(format!("the concurrency is {}, expected 1 to {CONCURRENCY_MAX}", self.concurrency)));
        }
        if let Some(why) = self.secrets.mistake() {
            return Err(WorkerError::Invalid(why.to_owned()));
        }
        let mut units = BTreeSet::new();
        if let Some(unit) = self.prices.iter().map(Price::unit).find(|unit| !units.insert(*unit)) {
            return Err(WorkerError::Invalid(format!("there are two prices in `{unit}`, expected one for each unit")));
        }
        if self.registry.task_types().is_empty() {
            return Err(WorkerError::Invalid("no function is registered".to_owned()));
        }
        // Short, because it is stored several times with each step. But whoever knows it can take the
        // worker's tasks, and a hash of it is shown to people, so it must be too long to be guessed.
        let incarnation = BASE64URL_NOPAD.encode(&rand::random::<[u8; 12]>());
        let name = self.name.unwrap_or_else(|| format!("worker-{}-{:06x}", std::process::id(), rand::random::<u32>() >> 8));
        if name.is_empty() {
            return Err(WorkerError::Invalid("the name is empty".to_owned()));
        }
        let (incarnation, last_session) = match &self.state {
            Some(state) => state.start(&name, incarnation).map_err(|error| {
                WorkerError::Invalid(format!("the state of the worker can't be saved in {}: {error}", state.folder().display()))
            })?,
            None => (incarnation, 0),
        };
        let mut queues = self.queues;
        if queues.is_empty() {
            queues.push("default".to_owned());
        }
        let concurrency = u32::try_from(self.concurrency).unwrap_or(u32::MAX);
        let mut labels = self.labels;
        if let Some(region) = self.region.as_ref().filter(|region| !region.is_empty()) {
            labels.entry(quorus_proto::REGION_LABEL.to_owned()).or_insert_with(|| region.clone());
        }
        if !self.prices.is_empty() {
            labels.insert(quorus_proto::PRICES_LABEL.to_owned(), self.prices.iter().map(Price::unit).collect::<Vec<_>>().join(" "));
        }
        Encryption::warn_if_missing(self.encryption.as_ref());
        let shared = Shared {
            registry: self.registry,
            ledger: self.ledger,
            secrets: self.secrets,
            encryption: self.encryption,
            worker: format!("{name}/{incarnation}"),
            prices: self.prices,
            permits: Arc::new(Semaphore::new(self.concurrency)),
            slots: concurrency,
        };
        let credential = self.credential.unwrap_or_else(|| Credential::new(None));
        Ok(Worker {
            nodes: Arc::new(Nodes::new(&self.endpoints, self.region, self.connector, &credential)?),
            shared: Arc::new(shared),
            identity: Identity { name, incarnation, queues, concurrency, labels, last_session, state: self.state },
            shutdown_grace: self.shutdown_grace,
        })
    }
}
