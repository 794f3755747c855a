//! Meters. Each one identifies a total: the usage of a shared budget in one hour, day or month, or the number of runs
//! that count for an objective.

use quorus_engine::{Budget, RunInfo, Timestamp};
use quorus_proto::log;

use super::LimitRef;

/// The name of a meter, which is a total that shards and group 0 store.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Meter {
    /// The end of the hour, day or month in which usage is added up. For an objective: the time at which the counted
    /// runs leave its window.
    pub until: Timestamp,
    /// The budget or objective that the meter belongs to.
    pub owner: MeterOwner,
    /// The unit of the usage, as attempts report it. For an objective: the result of the runs that are counted.
    pub unit: String,
}

/// The owner of a meter: a budget or an objective.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MeterOwner {
    /// A limit, for one value of its key. Each value has a budget of its own.
    Limit(LimitRef),
    /// Counts all runs of a workflow.
    Workflow {
        /// Namespace of the workflow.
        namespace: String,
        /// Name of the workflow.
        workflow: String,
    },
    /// Counts the runs of an objective. Since format 3.
    Slo {
        /// Namespace of the objective.
        namespace: String,
        /// Name of the objective.
        slo: String,
    },
}

impl Meter {
    /// The meter for the budget of a run's workflow. `None` if the budget is for each run alone.
    pub fn of_workflow(info: &RunInfo, budget: &Budget, time: Timestamp) -> Option<Self> {
        let owner = MeterOwner::Workflow { namespace: info.namespace.clone(), workflow: info.workflow.clone() };
        Some(Self { until: budget.per.ends_after(time)?, owner, unit: budget.unit.clone() })
    }

    /// The meter with an amount, as it is stored and sent to other nodes.
    pub fn to_proto(&self, amount: f64) -> log::MeteredUsage {
        let meter = log::Meter { until_ms: self.until.0, unit: self.unit.clone(), ..log::Meter::default() };
        let meter = match self.owner.clone() {
            MeterOwner::Limit(LimitRef { limit, key }) => log::Meter { limit, key, ..meter },
            MeterOwner::Workflow { namespace, workflow } => log::Meter { namespace, workflow, ..meter },
            MeterOwner::Slo { namespace, slo } => log::Meter { namespace, slo, ..meter },
        };
        log::MeteredUsage { meter: Some(meter), amount }
    }

    /// Reads a meter and its amount. `None` if the message has no meter.
    pub fn from_proto(proto: log::MeteredUsage) -> Option<(Self, f64)> {
        let log::Meter { until_ms, limit, key, namespace, workflow, unit, slo } = proto.meter?;
        let owner = if !slo.is_empty() {
            MeterOwner::Slo { namespace, slo }
        } else if limit.is_empty() {
            MeterOwner::Workflow { namespace, workflow }
        } else {
            MeterOwner::Limit(LimitRef { limit, key })
        };
        Some((Self { until: Timestamp(until_ms), owner, unit }, proto.amount))
    }
}
