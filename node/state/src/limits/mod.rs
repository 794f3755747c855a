//! Limits of the whole cluster: how many attempts may run at a time, how fast they may begin, how
//! much they may use, and breakers that stop attempts which keep failing.
//!
//! The limit coordinator grants permits. It runs on the node that leads group 0.
//!
//! Reading order:
//! - [`spec`]: the definition of a limit.
//! - [`permit`]: what nodes report about tasks that count against limits.
//! - [`rules`]: which limits a task counts against.
//! - [`breaker`]: stops attempts after failures.
//! - [`adaptive`]: lowers and raises a concurrency.
//! - [`rates`]: counts the tokens of rates, across elections.
//! - [`meter`]: names what a budget counts.
//! - [`coordinator`]: grants permits.
//!
//! The permits that a node's leaders hold, and the connection of nodes to the coordinator, are in
//! `dispatch`.

mod adaptive;
mod attempts;
mod breaker;
mod coordinator;
mod meter;
mod permit;
mod rates;
mod rules;
mod spec;

pub use adaptive::{Lowered, LoweredBy};
pub use breaker::{Breaker, BreakerState};
pub use coordinator::{BreakerChanges, CoordinatorTimes, Grant, LimitCoordinator, LimitUse, NodeReport};
pub use meter::{Meter, MeterOwner};
pub use permit::{EndedPermits, LimitRef, LimitRefs, PermitGroup};
pub use rates::Reservations;
pub use rules::{LimitRules, hosts, hosts_by_step};
pub use spec::{BreakerSpec, LimitSpec, LimitTarget, OnExceeded, RateSpec};
