//! Finds the cause for which one attempt has lost its lease. There are two:
//!
//! - The process of its worker ended, or was drained. The worker of a built-in step is a node.
//! - The lease could not be renewed for at least half a `lease`, within the life of one renewal. Faults of the worker's
//!   connections and measured outages of the shard add up. The other half is for the distance between two probes (a fifth),
//!   and for the worker's search for a node that answers (up to a third).
//!
//! An outage counts only during a fault of nodes and shortly after it. So a cluster that stands still by itself has no excuse.

use crate::{
    joined::{Attempt, Joined, RunView, Window},
    record::MISBEHAVING_PREFIX,
    testimony::signed,
};

/// For how long a node may take a dead connection for alive.
const DEAD_CONNECTION_US: i64 = 30_000_000;

/// How long nodes may need after a fault to start, connect and elect.
pub(super) const RECOVERY_US: i64 = 15_000_000;

/// How long a node may need to stop in order.
const STOP_US: i64 = 10_000_000;

/// A begin and an end on the experiment's clock.
type Period = (i64, i64);

/// What a fault can do to leases.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Harm {
    None,
    /// Its targets can't lead.
    Leadership,
    /// Its targets are slow, or can't be reached.
    Targets,
    /// It breaks links of nodes that it does not name.
    Network,
    /// A worker can't reach one of the nodes.
    OneGateway,
    /// Its targets die, stop or are drained.
    Process,
}

fn harm(window: &Window<'_>) -> Harm {
    match window.fault.kind.as_str() {
        "clock-offset" | "join" | "start" | "resume" => Harm::None,
        kind if kind.starts_with("storage-") || kind.starts_with("service-") => Harm::None,
        "clock-jump" | "overload" | "disk-full" => Harm::Leadership,
        "pause" | "slow" | "isolate" | "isolate-leader" | "one-way" | "partial" | "mute" | "deaf" | "disk-slow" | "disk-hangs" => {
            Harm::Targets
        }
        "latency" | "bandwidth" | "stall" | "unplug" | "refuse" | "reset" | "half-close" => Harm::Targets,
        "worker-cut" | "worker-pause" | "region-cut" | "region-slow" => Harm::Targets,
        kind if kind.starts_with("partition") || kind == "cut-from-one" => Harm::Network,
        "worker-cut-from" => Harm::OneGateway,
        _ => Harm::Process,
    }
}

/// The lease of an attempt, from its grant to its recorded end.
pub(super) struct Lease<'j, 'e> {
    joined: &'j Joined<'e>,
    attempt: &'j Attempt<'e>,
    shard: u32,
    /// The worker or, for a built-in attempt, the node, as faults name it.
    holder: &'e str,
    held: Period,
    /// When the worker began the attempt, if a ledger says so.
    begun_us: Option<i64>,
}

impl<'j, 'e> Lease<'j, 'e> {
    pub(super) fn of(joined: &'j Joined<'e>, run: &RunView<'e>, attempt: &'j Attempt<'e>) -> Self {
        let (clock, holder) = (joined.clock, joined.host_of(&attempt.leased.worker));
        let ended_us = attempt.ended.map_or(i64::MAX, |ended| clock.at_us(ended) + clock.slack_us);
        let begun_us = joined.execution(run, attempt).map(|execution| execution.begun_us());
        Self { joined, attempt, shard: run.shard, holder, held: (clock.at_us(attempt.leased) - clock.slack_us, ended_us), begun_us }
    }

    /// Why the lease may have been lost.
    pub(super) fn cause_of_loss(&self) -> Option<&'static str> {
        if self.holder.contains(MISBEHAVING_PREFIX) {
            return Some("its worker misbehaves on purpose");
        }
        self.end_of_holder().or_else(|| {
            let (cuts, outages) = (self.cuts(), self.outages());
            if self.prevent_renewal(&outages) {
                Some("a measured outage of its shard")
            } else {
                let cause = if self.attempt.is_builtin() { "its node was cut off or frozen" } else { "its worker was cut off or frozen" };
                self.prevent_renewal(&[cuts, outages].concat()).then_some(cause)
            }
        })
    }

    /// The only cause for which a lease may end before its time.
    pub(super) fn end_of_holder(&self) -> Option<&'static str> {
        let (granted_us, ended_us) = self.held;
        let is_in_time = |window: &Window<'_>| match self.begun_us {
            // A removed node leaves whenever its replicas have moved.
            _ if window.fault.kind == "remove" => true,
            // The process that began the attempt was alive then.
            Some(begun_us) if window.fault.kind.contains("kill") => begun_us - self.joined.clock.slack_us <= window.from_us,
            Some(_) => granted_us <= window.to_us,
            // A task can be granted to a dead process.
            None => granted_us <= window.to_us.max(window.from_us + DEAD_CONNECTION_US),
        };
        let mut ends = self.joined.windows.iter().filter(|window| harm(window) == Harm::Process && window.hits(self.holder));
        let cause = if self.attempt.is_builtin() { "its node died or was drained" } else { "its worker died or was drained" };
        // A node may stop itself long after its fault. It gives its tasks back before that.
        let stopping = self.begun_us.unwrap_or(granted_us - DEAD_CONNECTION_US)..=ended_us.saturating_add(STOP_US);
        let mut stops = self.joined.evidence.ends.seen.iter().filter(|end| end.who == self.holder && end.cause.is_some());
        let has_stopped = stops.any(|end| stopping.contains(&signed(end.at_us)));
        (has_stopped || ends.any(|window| window.from_us <= ended_us && is_in_time(window))).then_some(cause)
    }

    /// The periods in which faults may have kept the holder from the leader.
    fn cuts(&self) -> Vec<Period> {
        let windows = &self.joined.windows;
        let node = self.holder.strip_prefix("node-");
        let is_own_link = |target: &String| target.strip_prefix("link-").is_some_and(|ends| ends.split('-').any(|end| Some(end) == node));
        let mut cuts = Vec::new();
        for window in windows {
            let (is_hit, period) =
                (window.hits(self.holder) || window.fault.targets.iter().any(is_own_link), (window.from_us, window.to_us));
            match harm(window) {
                Harm::Targets | Harm::Process if is_hit => cuts.push(period),
                Harm::Network if node.is_some() => cuts.push(period),
                // The worker can use the other nodes, unless something is wrong there, too.
                Harm::OneGateway if is_hit => {
                    let others =
                        windows.iter().filter(|other| other.fault.id != window.fault.id && (harms_nodes(other) || other.hits(self.holder)));
                    cuts.extend(others.filter_map(|other| common(period, (other.from_us, other.to_us))));
                }
                _ => {}
            }
        }
        cuts
    }

    /// The periods in which probes waited for the shard for longer than a worker waits for the answer to a heartbeat.
    fn outages(&self) -> Vec<Period> {
        waits(self.joined, self.shard).into_iter().map(|(period, _)| period).collect()
    }

    /// True if the periods cover half a `lease` within the life of one renewal, which is a third longer than `lease`.
    fn prevent_renewal(&self, periods: &[Period]) -> bool {
        let lease_us = self.joined.lease_us();
        let mut periods: Vec<Period> = periods.iter().filter_map(|period| common(*period, self.held)).collect();
        periods.sort_unstable();
        periods.iter().any(|&(first_us, _)| {
            let (mut covered_us, mut rest) = (0, (first_us, first_us + self.joined.granted_lease_us()));
            for period in &periods {
                if let Some((from_us, to_us)) = common(*period, rest) {
                    covered_us += to_us - from_us;
                    rest.0 = to_us;
                }
            }
            covered_us >= lease_us / 2
        })
    }
}

/// By when a record of a shard with this time was committed. During an outage, a leader decides long before that.
pub(super) fn committed_by(joined: &Joined<'_>, shard: u32, decided_us: i64) -> i64 {
    let mut waits = waits(joined, shard);
    waits.sort_unstable();
    // After a probe without an answer, the outage goes on with the next probe.
    let (mut committed_us, mut unanswered_us) = (decided_us, decided_us);
    for ((from_us, to_us), answered) in waits {
        if from_us <= unanswered_us + joined.clock.slack_us {
            committed_us = committed_us.max(to_us);
            if !answered {
                unanswered_us = unanswered_us.max(to_us);
            }
        }
    }
    committed_us
}

/// The outages of a shard, each with whether its probe got an answer in the end.
fn waits(joined: &Joined<'_>, shard: u32) -> Vec<(Period, bool)> {
    let probes = joined.evidence.probes.iter().filter(|probe| probe.shards.contains(&shard));
    let waits = probes.filter_map(|probe| {
        let (sent_us, ended_us) = (signed(probe.sent_us), signed(probe.ended_us));
        // A client gives up before its timeout if there is no time for another try.
        let ended_us = if probe.answered { ended_us } else { ended_us.max(sent_us + joined.lease_us() / 5) };
        (ended_us - sent_us > joined.lease_us() / 12).then_some(((sent_us, ended_us), probe.answered))
    });
    waits.filter(|((from_us, to_us), _)| nodes_were_hit(joined, *from_us, *to_us)).collect()
}

fn harms_nodes(window: &Window<'_>) -> bool {
    harm(window) != Harm::None && !window.fault.kind.starts_with("worker-") && window.fault.kind != "task-ends"
}

/// True if nodes had a fault between the two times, or were recovering from one.
pub(super) fn nodes_were_hit(joined: &Joined<'_>, from_us: i64, to_us: i64) -> bool {
    joined.windows.iter().any(|window| harms_nodes(window) && window.overlaps(from_us - RECOVERY_US, to_us))
}

fn common(one: Period, two: Period) -> Option<Period> {
    Some((one.0.max(two.0), one.1.min(two.1))).filter(|(from_us, to_us)| from_us < to_us)
}
