//! The definition of a limit.

use std::{collections::BTreeMap, ops::RangeInclusive};

use bytes::Bytes;
use prost::Message;
use quorus_engine::{ATTEMPTS_UNIT, Budget, BudgetPer, Millis, Timestamp};
use quorus_node_request::wire::SameName;
use quorus_proto::v1::{self, limit_spec::Target};

use super::{LimitRef, Meter, MeterOwner};
use crate::codec::{self, CodecError};

/// A limit, as users define it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LimitSpec {
    /// Name of the limit, unique in the cluster.
    pub name: String,
    /// Which attempts count against the limit, beside those of steps that name it.
    pub target: LimitTarget,
    /// The namespaces whose attempts count, or `*` for all. Since format 5.
    pub namespaces: Vec<String>,
    /// A template with `${...}`. Each of its values has a limit of its own. If the template is
    /// empty, all tasks share one limit. See [`quorus_language::KeyTemplate`].
    pub key: String,
    /// How often attempts may begin. `None`: at any rate.
    pub rate: Option<RateSpec>,
    /// How many attempts may be under way at a time. `None`: any number.
    pub concurrency: Option<u32>,
    /// If set, the concurrency adapts between this number and `concurrency`. Since format 6.
    pub min_concurrency: Option<u32>,
    /// Stops attempts for a while if too many fail.
    pub breaker: Option<BreakerSpec>,
    /// What a task does if the limit allows no further attempt.
    pub on_exceeded: OnExceeded,
    /// How much all attempts together may use in an hour, a day or a month.
    pub budget: Option<Budget>,
    /// Description of the limit, for people.
    pub description: String,
    /// Labels for people and their tools.
    pub labels: BTreeMap<String, String>,
}

/// Which attempts count against a limit, beside those of steps that name it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum LimitTarget {
    /// No attempts but those of steps that name the limit.
    #[default]
    Named,
    /// All attempts with this task type.
    TaskType(String),
    /// All attempts of built-in steps that call this host.
    Host(String),
    /// All attempts of `task` steps in the runs for which this condition holds. Since format 4.
    Match(String),
}

/// How often attempts may begin: a bucket of at most `burst` tokens, which gets `count` tokens in
/// the time `per`. Each attempt takes one token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateSpec {
    /// Tokens that the bucket gets in the time `per`. At least 1.
    pub count: u32,
    /// The time in which the bucket gets `count` tokens. At least 1 ms.
    pub per: Millis,
    /// The capacity of the bucket in tokens: how many attempts may begin at once after a quiet time. At least 1.
    pub burst: u32,
}

/// When a breaker stops attempts, and for how long.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct BreakerSpec {
    /// The breaker opens after this many failures within the window. 0: the number does not matter.
    pub failures: u32,
    /// The breaker opens when this part of the attempts within the window has failed, for example
    /// 0.5. 0: the part does not matter.
    pub ratio: f64,
    /// The breaker counts the attempts that ended within this time.
    pub window: Millis,
    /// How long the breaker stays open.
    pub open_for: Millis,
    /// How many attempts must succeed before a half-open breaker closes. This is also the largest number of attempts
    /// at the same time. At least 1.
    pub probes: u32,
}

/// What a task does if a limit allows no further attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnExceeded {
    /// The task waits for a permit.
    #[default]
    Wait,
    /// The task fails if the limit is exhausted.
    Fail,
}

impl RateSpec {
    /// How long an empty bucket takes to become full.
    pub(crate) fn time_to_fill(self) -> Millis {
        Millis(self.per.0.saturating_mul(u64::from(self.burst)).div_ceil(u64::from(self.count.max(1))))
    }
}

impl BreakerSpec {
    /// Default of [`BreakerSpec::window`].
    pub const WINDOW: Millis = Millis(60_000);
    /// Default of [`BreakerSpec::open_for`].
    pub const OPEN_FOR: Millis = Millis(30_000);
    /// `ratio` only matters with at least this many attempts in the breaker's window: with few attempts, a single
    /// failure means nothing.
    pub const RATIO_FROM: usize = 10;
}

impl LimitSpec {
    /// The limit as a message of the API.
    pub fn to_proto(&self) -> v1::Limit {
        let target = match &self.target {
            LimitTarget::Named => None,
            LimitTarget::TaskType(task_type) => Some(Target::TaskType(task_type.clone())),
            LimitTarget::Host(host) => Some(Target::Host(host.clone())),
            LimitTarget::Match(condition) => Some(Target::Match(condition.clone())),
        };
        let spec = v1::LimitSpec {
            target,
            namespaces: self.namespaces.clone(),
            key: self.key.clone(),
            rate: self.rate.map(|rate| v1::Rate { count: rate.count, per: Some(duration(rate.per)), burst: rate.burst }),
            concurrency: self.concurrency.unwrap_or(0),
            min_concurrency: self.min_concurrency.unwrap_or(0),
            breaker: self.breaker.map(|breaker| v1::Breaker {
                failures: breaker.failures,
                ratio: breaker.ratio,
                window: Some(duration(breaker.window)),
                open_for: Some(duration(breaker.open_for)),
                probes: breaker.probes,
            }),
            on_exceeded: match self.on_exceeded {
                OnExceeded::Wait => v1::OnLimit::Wait,
                OnExceeded::Fail => v1::OnLimit::Fail,
            }
            .into(),
            budget: self.budget.as_ref().map(budget_to_proto),
        };
        let (name, description, labels) = (self.name.clone(), self.description.clone(), self.labels.clone());
        v1::Limit {
            api_version: "quorus/v1".to_owned(),
            kind: "Limit".to_owned(),
            metadata: Some(v1::Metadata { name, description, labels, ..v1::Metadata::default() }),
            spec: Some(spec),
        }
    }

    /// Reads a limit from a message, and fills in defaults.
    ///
    /// # Errors
    /// If the message has a value that this version does not know.
    pub fn from_proto(proto: v1::Limit) -> Result<Self, CodecError> {
        let metadata = proto.metadata.unwrap_or_default();
        let spec = proto.spec.unwrap_or_default();
        let on_exceeded = match v1::OnLimit::try_from(spec.on_exceeded) {
            Ok(v1::OnLimit::Unspecified | v1::OnLimit::Wait) => OnExceeded::Wait,
            Ok(v1::OnLimit::Fail) => OnExceeded::Fail,
            Err(_) => return Err(CodecError::UnknownValue { what: "limit", value: spec.on_exceeded }),
        };
        let target = match spec.target {
            None => LimitTarget::Named,
            Some(Target::TaskType(task_type)) => LimitTarget::TaskType(task_type),
            Some(Target::Host(host)) => LimitTarget::Host(host),
            Some(Target::Match(condition)) => LimitTarget::Match(condition),
        };
        Ok(Self {
            name: metadata.name,
            target,
            namespaces: spec.namespaces,
            key: spec.key,
            rate: spec.rate.map(|rate| RateSpec {
                count: rate.count.max(1),
                per: millis(rate.per).filter(|per| per.0 > 0).unwrap_or(Millis(1_000)),
                burst: if rate.burst == 0 { rate.count.max(1) } else { rate.burst },
            }),
            concurrency: Some(spec.concurrency).filter(|most| *most > 0),
            min_concurrency: Some(spec.min_concurrency).filter(|least| *least > 0),
            breaker: spec.breaker.map(|breaker| BreakerSpec {
                failures: breaker.failures,
                ratio: breaker.ratio,
                window: millis(breaker.window).unwrap_or(BreakerSpec::WINDOW),
                open_for: millis(breaker.open_for).unwrap_or(BreakerSpec::OPEN_FOR),
                probes: breaker.probes.max(1),
            }),
            on_exceeded,
            budget: spec.budget.map(budget_from_proto).transpose()?,
            description: metadata.description,
            labels: metadata.labels,
        })
    }

    /// Encodes the limit as it is stored.
    pub fn encode(&self) -> Bytes {
        self.to_proto().encode_to_vec().into()
    }

    /// Decodes a stored limit.
    pub fn decode(bytes: Bytes) -> Result<Self, CodecError> {
        Self::from_proto(codec::decode("limit", bytes)?)
    }

    /// True if the attempts of this namespace can count against the limit.
    pub fn is_for(&self, namespace: &str) -> bool {
        self.namespaces.is_empty() || self.namespaces.iter().any(|own| own == namespace || own == "*")
    }

    /// Why steps of a namespace may not name the limit. `None` if they may.
    pub fn refusal(&self, namespace: &str, strict_rules: bool) -> Option<String> {
        let name = &self.name;
        if self.namespaces.is_empty() {
            return strict_rules
                .then(|| format!("limit `{name}` names no `namespaces`, so no step can name it while the rules are strict"));
        }
        (!self.is_for(namespace)).then(|| format!("limit `{name}` is not for runs of namespace `{namespace}`"))
    }

    /// The bounds of the concurrency, if it adapts.
    pub fn adapts_within(&self) -> Option<RangeInclusive<u32>> {
        Some(self.min_concurrency?..=self.concurrency?)
    }

    /// True if the limit has a budget of attempts.
    pub fn counts_attempts(&self) -> bool {
        self.budget.as_ref().is_some_and(|budget| budget.unit == ATTEMPTS_UNIT)
    }

    /// The meter of the limit's budget at this time. `None` if the limit has no budget.
    pub fn meter(&self, of: &LimitRef, time: Timestamp) -> Option<Meter> {
        let budget = self.budget.as_ref()?;
        Some(Meter { until: budget.per.ends_after(time)?, owner: MeterOwner::Limit(of.clone()), unit: budget.unit.clone() })
    }
}

fn budget_to_proto(budget: &Budget) -> v1::Budget {
    let per: v1::BudgetPer = budget.per.to_proto();
    let on_exceeded = if budget.fail { v1::budget::OnExceeded::Fail } else { v1::budget::OnExceeded::Pause };
    v1::Budget { unit: budget.unit.clone(), limit: budget.limit, per: per.into(), on_exceeded: on_exceeded.into() }
}

fn budget_from_proto(proto: v1::Budget) -> Result<Budget, CodecError> {
    Ok(Budget {
        per: per(proto.per).ok_or(CodecError::UnknownValue { what: "budget", value: proto.per })?,
        fail: proto.on_exceeded() == v1::budget::OnExceeded::Fail,
        unit: proto.unit,
        limit: proto.limit,
    })
}

fn per(value: i32) -> Option<BudgetPer> {
    v1::BudgetPer::try_from(value).ok().map(|per| BudgetPer::from_proto(per).unwrap_or(BudgetPer::Run))
}

fn millis(duration: Option<prost_types::Duration>) -> Option<Millis> {
    let duration = std::time::Duration::try_from(duration?).ok()?;
    u64::try_from(duration.as_millis()).ok().map(Millis)
}

fn duration(millis: Millis) -> prost_types::Duration {
    let seconds = i64::try_from(millis.0 / 1000).unwrap_or(i64::MAX);
    prost_types::Duration { seconds, nanos: i32::try_from(millis.0 % 1000).unwrap_or(0) * 1_000_000 }
}
