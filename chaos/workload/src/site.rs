//! The interface through which a workload reaches connections, workers and time.
//!
//! There is an implementation for real nodes and one for a simulation. The workload uses network,
//! clocks and threads only through this interface.

use std::{fmt, sync::Arc};

use quorus_sdk::{Worker, WorkerBuilder, monotonic_us};
use tonic::transport::{Channel, Endpoint};

/// The cluster on which a workload runs.
pub trait Site: Send + Sync + 'static {
    /// Number of nodes.
    fn nodes(&self) -> usize;
    /// A lazy connection to one node. Each call on it is sent exactly once.
    fn channel(&self, node: usize) -> anyhow::Result<Channel>;
    /// Builds a worker with this name that knows all nodes.
    fn worker(&self, name: &str) -> WorkerBuilder;
    /// The key for calls on [`Site::channel`]; None if the cluster needs none.
    fn key(&self) -> Option<&str> {
        None
    }
}

/// A request for a plain channel, with a key if one is given.
pub fn request<T>(message: T, key: Option<&str>) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    if let Some(shown) = key.and_then(|key| format!("Bearer {key}").parse().ok()) {
        request.metadata_mut().insert("authorization", shown);
    }
    request
}

type Now = Arc<dyn Fn() -> u64 + Send + Sync>;

/// The clock that stamps records.
#[derive(Clone)]
pub struct Clock {
    monotonic_us: Now,
    wall_ms: Now,
}

impl Clock {
    /// A clock from two functions. The first returns monotonic microseconds, which must be the same
    /// for all processes of an experiment. The second returns milliseconds since 1970.
    pub fn new(monotonic_us: impl Fn() -> u64 + Send + Sync + 'static, wall_ms: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        Self { monotonic_us: Arc::new(monotonic_us), wall_ms: Arc::new(wall_ms) }
    }

    /// The clocks of this machine.
    pub fn of_machine() -> Self {
        let wall = || std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default().as_millis();
        Self::new(monotonic_us, move || u64::try_from(wall()).unwrap_or(u64::MAX))
    }

    /// Monotonic microseconds.
    pub fn now_us(&self) -> u64 {
        (self.monotonic_us)()
    }

    /// Milliseconds since 1970.
    pub fn wall_ms(&self) -> u64 {
        (self.wall_ms)()
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clock").finish_non_exhaustive()
    }
}

/// A cluster of real nodes.
#[derive(Debug)]
pub struct RealSite {
    endpoints: Vec<String>,
    channels: Vec<Channel>,
}

impl RealSite {
    /// Connects lazily to nodes at these addresses. Must be called inside of a tokio runtime.
    pub fn new(endpoints: &[String]) -> anyhow::Result<Self> {
        anyhow::ensure!(!endpoints.is_empty(), "no endpoints are given, for example 127.0.0.1:7401,127.0.0.1:7402");
        let channels = endpoints.iter().map(|address| connect(address)).collect::<anyhow::Result<_>>()?;
        Ok(Self { endpoints: endpoints.to_vec(), channels })
    }
}

fn connect(address: &str) -> anyhow::Result<Channel> {
    Ok(endpoint(address)?.connect_lazy())
}

/// The connection settings for a node at this address.
pub fn endpoint(address: &str) -> anyhow::Result<Endpoint> {
    use std::time::Duration;
    let url = if address.contains("://") { address.to_owned() } else { format!("http://{address}") };
    let endpoint = Endpoint::from_shared(url).map_err(|error| anyhow::anyhow!("`{address}` is no address of a node: {error}"))?;
    // With keep-alive pings, a call on a node that hangs ends with an error.
    Ok(endpoint
        .connect_timeout(Duration::from_secs(2))
        .tcp_nodelay(true)
        .http2_keep_alive_interval(Duration::from_secs(3))
        .keep_alive_timeout(Duration::from_secs(3))
        .keep_alive_while_idle(true))
}

impl Site for RealSite {
    fn nodes(&self) -> usize {
        self.endpoints.len()
    }

    fn channel(&self, node: usize) -> anyhow::Result<Channel> {
        self.channels.get(node).cloned().ok_or_else(|| anyhow::anyhow!("there is no node {node}"))
    }

    fn worker(&self, name: &str) -> WorkerBuilder {
        Worker::builder(self.endpoints.clone()).name(name)
    }
}
