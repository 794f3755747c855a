//! The services outside of the cluster, as a simulation provides them.
//!
//! Only the exchange of one request and its response is replaced. Executors, notifiers, redirects, time limits and the
//! reading of answers are those of production.

use std::io;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorus_proto::v1::{Task, task_outcome};
use tonic::codegen::http::{Request, Response};

/// Answers the HTTP requests of built-in steps and notifiers, in place of the machine's network.
pub trait Outside: Send + Sync {
    /// Answers a request. [`io::ErrorKind::ConnectionRefused`] means that no server has seen it.
    fn exchange(&self, request: Request<Bytes>) -> BoxFuture<'_, io::Result<Response<Bytes>>>;

    /// Awaits the `work` of an attempt, which makes all requests of that attempt. A request does not name its attempt.
    fn witness<'a>(&'a self, task: &'a Task, work: BoxFuture<'a, task_outcome::Result>) -> BoxFuture<'a, task_outcome::Result>;
}
