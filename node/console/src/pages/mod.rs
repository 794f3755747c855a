//! One module for each page. It calls the API, and turns the responses into HTML.

mod across;
pub(crate) mod approvals;
pub(crate) mod audit;
pub(crate) mod bulk;
pub(crate) mod change;
pub(crate) mod cluster;
pub(crate) mod costs;
pub(crate) mod deadletters;
pub(crate) mod editor;
pub(crate) mod failures;
pub(crate) mod login;
pub(crate) mod now;
pub(crate) mod objectives;
pub(crate) mod policies;
pub(crate) mod queues;
pub(crate) mod run;
pub(crate) mod runs;
pub(crate) mod schedules;
pub(crate) mod start;
pub(crate) mod workflow;
pub(crate) mod workflows;
