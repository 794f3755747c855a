//! Checks and compiles the parts of a step that belong to its kind. Each file has one family of
//! kinds.

mod child;
mod command;
mod containers;
mod emit;
mod errors;
mod gate;
mod http;
mod http_auth;
mod image;
mod people;
mod script;
mod simple;
mod task;

use std::collections::BTreeMap;

pub use command::COMMAND_MEMBERS;
pub(crate) use errors::ErrorRule;
pub use image::{STDIN_VARIABLE, container_cpu, container_memory};

use super::expressions::{Compiler, ExpressionPosition};
use super::task::{PlannedPool, PlannedTask, RetryPolicy};
use super::types::PlannedKind;
use super::{BUILTIN_QUEUE, BuiltIn};
use crate::{Kind, Millis, expr::Template};

/// Default time limit of an attempt by a worker.
const TASK_ATTEMPT: Millis = Millis(60 * 60 * 1_000);
/// Default time limit of an attempt to send a request.
const CALL_ATTEMPT: Millis = Millis(30 * 1_000);
/// Default time limit of an `http` or `emit` step, with all its attempts.
const CALL: Millis = Millis(60 * 60 * 1_000);
/// Default time limit of a `gate` step.
const GATE: Millis = Millis(24 * 60 * 60 * 1_000);
/// Default time that a task waits for a worker. A queue without workers is a mistake, and a day is
/// enough to notice it.
const SCHEDULE: Millis = Millis(24 * 60 * 60 * 1_000);
const PRIORITY: u8 = 3;

/// The fields around a kind that executes attempts, from a step or a compensation.
#[derive(Default)]
pub(super) struct AttemptFields<'d> {
    pub(super) with: Option<&'d serde_json::Value>,
    pub(super) retry: RetryPolicy,
    pub(super) timeout: Option<Millis>,
    pub(super) attempt_timeout: Option<Millis>,
    pub(super) schedule_timeout: Option<Millis>,
    pub(super) heartbeat_timeout: Option<Millis>,
}

impl Compiler<'_> {
    /// Compiles a kind. Returns `None` after reporting why that is impossible. `vertex` is the
    /// index of the step.
    pub(super) fn kind(&mut self, at: &ExpressionPosition, vertex: usize, kind: &Kind, around: &AttemptFields<'_>) -> Option<PlannedKind> {
        match kind {
            Kind::Task(task) => Some(PlannedKind::Task(Box::new(self.task(at, task, around)))),
            Kind::Http(http) => {
                let with = self.http(at, http);
                Some(PlannedKind::Task(Box::new(PlannedTask {
                    only_reads: http::only_reads(http),
                    fail_on_crash: http.fail_on_crash,
                    ..self.builtin(at, BuiltIn::Http, with, &http.selectors, around)
                })))
            }
            Kind::Gate(gate) => {
                let with = self.gate(at, "gate", gate, None);
                Some(PlannedKind::Task(Box::new(self.builtin(at, BuiltIn::Gate, with, &gate.selectors, around))))
            }
            Kind::Emit(emit) => {
                let with = self.emit(at, emit);
                let starts = emit.signal.as_ref().map(|signal| signal.workflow.clone()).unwrap_or_default();
                Some(PlannedKind::Task(Box::new(PlannedTask { starts, ..self.builtin(at, BuiltIn::Emit, with, &emit.selectors, around) })))
            }
            Kind::Wait(wait) => self.wait(at, wait).map(PlannedKind::Wait),
            Kind::Set(value) => Some(PlannedKind::Set(super::PlannedTemplate(self.template(at, ".set", value)))),
            Kind::Signal(signal) => Some(PlannedKind::Signal(self.signal(at, vertex, signal))),
            Kind::Approval(approval) => Some(PlannedKind::Approval(self.approval(at, vertex, approval))),
            Kind::Group(group) => Some(PlannedKind::Group(self.group(at, vertex, group, around.with))),
            Kind::ForEach(each) => self.for_each(at, vertex, each).map(|each| PlannedKind::ForEach(Box::new(each))),
            Kind::Repeat(repeat) => self.repeat(at, vertex, repeat).map(|repeat| PlannedKind::Repeat(Box::new(repeat))),
            Kind::Workflow(child) => Some(PlannedKind::Workflow(self.child(at, child, around.with))),
            Kind::Fail(fail) => Some(PlannedKind::Fail(self.fail(at, fail))),
        }
    }

    /// Plans a task that nodes execute themselves.
    pub(super) fn builtin(
        &mut self,
        at: &ExpressionPosition,
        builtin: BuiltIn,
        with: Template,
        selectors: &BTreeMap<String, String>,
        around: &AttemptFields<'_>,
    ) -> PlannedTask {
        let attempt = match builtin {
            BuiltIn::Http | BuiltIn::Emit => CALL_ATTEMPT,
            BuiltIn::Gate => around.timeout.unwrap_or(GATE),
        };
        PlannedTask {
            task_type: builtin.task_type().to_owned(),
            queue: BUILTIN_QUEUE.to_owned(),
            priority: PRIORITY,
            retry: around.retry.clone(),
            attempt_timeout: around.attempt_timeout.unwrap_or(attempt),
            schedule_timeout: around.schedule_timeout.unwrap_or(SCHEDULE),
            heartbeat_timeout: None,
            cancel_grace: None,
            selectors: selectors.clone(),
            route: self.route(at, builtin.kind(), &[], selectors),
            pools: Vec::<PlannedPool>::new(),
            slots: 1,
            children: Vec::new(),
            fail_on_crash: false,
            starts: String::new(),
            builtin: Some(builtin),
            only_reads: builtin == BuiltIn::Gate,
            secrets: std::mem::take(&mut self.secrets),
            with: Some(with),
        }
    }
}

/// The default `timeout` of a step of this kind.
pub(super) fn default_timeout(kind: &Kind) -> Option<Millis> {
    match kind {
        Kind::Http(_) | Kind::Emit(_) => Some(CALL),
        Kind::Gate(_) => Some(GATE),
        Kind::Task(_)
        | Kind::Wait(_)
        | Kind::Set(_)
        | Kind::Signal(_)
        | Kind::Approval(_)
        | Kind::Group(_)
        | Kind::ForEach(_)
        | Kind::Repeat(_)
        | Kind::Workflow(_)
        | Kind::Fail(_) => None,
    }
}
