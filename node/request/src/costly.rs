//! Runs the methods that decode, check or compile definitions in [`aside`], with all layers below this one.

use std::task::{Context, Poll};

use futures::future::{BoxFuture, Either, FutureExt as _};
use quorus_node_base::aside::{self, Turns};
use tonic::{body::Body, codegen::http::Request};
use tower::{Layer, Service};

use crate::wire::step_count;

/// The layer. It comes before the access rules, which read a definition to find its namespace.
#[derive(Clone, Copy)]
pub struct BoundCostly;

/// A service behind [`BoundCostly`].
#[derive(Clone)]
pub struct Bounded<S>(S);

impl<S> Layer<S> for BoundCostly {
    type Service = Bounded<S>;

    fn layer(&self, inner: S) -> Bounded<S> {
        Bounded(inner)
    }
}

impl<S> Service<Request<Body>> for Bounded<S>
where
    S: Service<Request<Body>>,
    S::Future: Send + 'static,
    S::Response: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<S::Response, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let method = request.uri().path().rsplit('/').next().unwrap_or_default();
        let Some(turns) = turns_of(method) else { return Either::Left(self.0.call(request)) };
        let message = format!("quorus.v1.{method}Request");
        let answer = self.0.call(request.map(|body| step_count::limited(message, body))).boxed();
        Either::Right(turns.run_stoppable(answer).boxed())
    }
}

/// The turns that a method takes. `None` if it needs none.
pub fn turns_of(method: &str) -> Option<&'static Turns> {
    match method {
        "GetWorkflow"
        | "ListWorkflows"
        | "ListWorkflowVersions"
        | "ListTemplates"
        | "GetSchedule"
        | "ListSchedules"
        | "BackfillSchedule"
        | "GetTrigger"
        | "ListTriggers"
        | "GetRestoreReport" => Some(&aside::READS),
        // A deletion compiles the definitions that may use the deleted one.
        _ => ["Apply", "Plan", "Delete", "TestTrigger"].iter().any(|verb| method.starts_with(verb)).then_some(&aside::CHECKS),
    }
}
