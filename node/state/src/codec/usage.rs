//! Converts the usage of attempts, and budgets that are used up.

use quorus_engine::{Spent, StepUsage, Timestamp};
use quorus_proto::log;

pub(super) fn step_usage_to_proto(usage: &StepUsage) -> log::StepUsage {
    log::StepUsage { total: usage.total.clone(), attempt: usage.attempt, of_attempt: usage.of_attempt.clone() }
}

pub(super) fn step_usage_from_proto(proto: log::StepUsage) -> StepUsage {
    StepUsage { total: proto.total, attempt: proto.attempt, of_attempt: proto.of_attempt }
}

pub(super) fn spent_to_proto(spent: &Spent) -> log::Spent {
    log::Spent { unit: spent.unit.clone(), used: spent.used, limit: spent.limit, since_ms: spent.since.0 }
}

pub(super) fn spent_from_proto(proto: log::Spent) -> Spent {
    Spent { unit: proto.unit, used: proto.used, limit: proto.limit, since: Timestamp(proto.since_ms) }
}
