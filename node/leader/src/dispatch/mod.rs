//! Dispatch: hands ready tasks to workers. Runs on the nodes that lead shards.
//!
//! Reading order:
//! - [`name`]: the name of a lease.
//! - [`sub_queue`]: which waiting tasks can be taken by the same workers.
//! - [`sessions`]: workers and their free capacity (credits).
//! - [`waiting`]: tasks that wait for a worker or for permits.
//! - [`permits`]: permits of the cluster's limits that this node's leaders hold.
//! - [`permit_port`]: connects the node to the limit coordinator.
//! - [`leases`]: what workers execute, and until when.
//! - [`stopping`], [`terminated`]: attempts that have to stop before anything is undone.
//! - [`dispatcher`]: all of these tables behind one lock.
//! - [`serving`]: matches waiting tasks with free workers.
//! - [`credits`]: credits that a decision takes and may give back.
//! - [`flow`]: pauses and limits.
//! - [`linked`], [`link`], [`service`]: links from gateways.
//! - [`ticker`]: checks deadlines at a fixed interval.
//! - [`bound`]: workers that are bound to an identity.
//! - [`presence`]: which workers are connected, for users who ask why a run waits.
//!
//! The workers' side is `gateway`.
//!
//! Invariants: only the shard's leader renews a lease, and only while a quorum has confirmed that it leads. A
//! new leader expires nothing before it has led for longer than a lease.

mod bound;
mod credits;
mod dispatcher;
mod flow;
mod leases;
mod link;
mod linked;
mod name;
mod permit_port;
mod permits;
mod presence;
mod service;
mod serving;
mod sessions;
mod shares;
mod stopping;
mod sub_queue;
mod tables;
mod terminated;
mod ticker;
mod waiting;

pub use bound::bound_incarnation;
pub use credits::CreditDraw;
pub use dispatcher::{Dispatcher, Times};
pub use flow::PermitReport;
pub use leases::{LeaseEntry, Leases, Overdue};
pub use link::serve as serve_link;
pub use linked::OutcomeAction;
pub use name::LeaseName;
pub use permit_port::{PermitPort, PermitPortParts};
pub use permits::{PermitEnd, Permits};
pub use presence::{Absence, QueueWorkers};
pub use service::LinkService;
pub use sessions::{LinkSender, Session, Sessions};
pub use stopping::StopRequest;
pub use sub_queue::{NAMESPACES, READS_JOURNALS, Selectors, SubQueue, fits, knows, may_serve, with_journal};
pub use terminated::StillExecuted;
pub use ticker::Ticker;
pub use waiting::{AGE, Depth, PRIORITIES, Waiting, WaitingTask};
