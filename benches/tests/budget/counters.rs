//! The counters of the budget: metrics of the nodes, traffic between the nodes, and allocations.

use quorus_sim::Traffic;

use crate::allocations::Allocated;

/// The names of all counters, in the order of the table. Counters of nodes are sums over all three
/// nodes.
pub(crate) const NAMES: [&str; 10] = [
    "records",
    "decisions",
    "fsyncs",
    "log-bytes",
    "state-bytes",
    "raft-messages",
    "peer-packets",
    "peer-bytes",
    "allocations",
    "allocated-bytes",
];

/// The values of all counters.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Counts(pub(crate) [f64; NAMES.len()]);

impl Counts {
    pub(crate) fn since(mut self, before: &Self) -> Self {
        self.0.iter_mut().zip(before.0).for_each(|(now, before)| *now -= before);
        self
    }

    pub(crate) fn each(self, units: usize) -> Self {
        Self(self.0.map(|count| count / units as f64))
    }
}

/// Reads the current values of all counters.
pub(crate) struct Reader(Box<dyn Fn() -> String + Send>);

impl Reader {
    /// Installs the metrics of the nodes. Call it before the nodes start, because their earlier
    /// counts are lost.
    pub(crate) fn install() -> anyhow::Result<Self> {
        let metrics = quorus_node_base::observe::metrics::install()?;
        Ok(Self(Box::new(move || metrics.render())))
    }

    pub(crate) fn read(&self) -> Counts {
        // Reading the other counters allocates a little, the same amount each time.
        let allocated = Allocated::so_far();
        let text = (self.0)();
        let metric = |name: &str| sum(&text, name);
        let traffic = Traffic::so_far();
        Counts([
            metric("quorus_record_batches_count"),
            metric("quorus_record_batches_sum"),
            metric("quorus_raft_fsyncs_total"),
            metric("quorus_raft_log_bytes_total"),
            metric("quorus_raft_state_bytes_total"),
            metric("quorus_raft_messages_total"),
            traffic.packets as f64,
            traffic.bytes as f64,
            allocated.count as f64,
            allocated.bytes as f64,
        ])
    }
}

/// The value of a metric in the text of `/metrics`, summed over its labels.
fn sum(text: &str, name: &str) -> f64 {
    let value = |line: &str| {
        let rest = line.strip_prefix(name)?;
        rest.starts_with([' ', '{']).then(|| rest.rsplit(' ').next()?.parse::<f64>().ok())?
    };
    text.lines().filter_map(value).sum()
}
