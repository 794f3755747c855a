//! Warns of steps that can be executed twice, although their definition seems to forbid that. The same pass over the steps
//! collects the warnings of `sql`, `text_answer`, `failures` and `private`.

use quorus_engine::Problem;
use quorus_proto::v1::{EmitStep, HttpStep, OnCrash, OnStepFailure, RetryPolicy, Step, TaskStep, Workflow, compensation, step::Kind};

use super::{
    failures, private,
    size::{Age, Size},
};
use crate::templates::{
    expand, inner_steps,
    origins::{Origins, Traced},
    sql,
};

pub(crate) fn warnings(workflow: &Workflow) -> Vec<Traced> {
    let mut spec = workflow.spec.clone().unwrap_or_default();
    let origins = expand::resolve(&mut spec, &Size::new(Age::New), &mut Vec::new());
    let failure_cancels = matches!(spec.on_step_failure(), OnStepFailure::Unspecified | OnStepFailure::Cancel);
    let mut found = Warnings { problems: Vec::new(), origins: &origins, failure_cancels };
    for (path, steps) in
        [("spec.steps", &mut spec.steps), ("spec.finally", &mut spec.finally), ("spec.on_attention", &mut spec.on_attention)]
    {
        found.steps(path, steps);
    }
    origins.trace(found.problems)
}

struct Warnings<'o> {
    problems: Vec<Problem>,
    origins: &'o Origins,
    /// True if the failure of a step cancels the other steps.
    failure_cancels: bool,
}

impl Warnings<'_> {
    /// Returns true if one of the steps, at any depth, has `on_crash: fail` and nothing that undoes it.
    fn steps(&mut self, path: &str, steps: &mut [Step]) -> bool {
        let mut has_once = false;
        for (index, step) in steps.iter_mut().enumerate() {
            let path = format!("{path}[{index}]");
            if let (Some(used), Some(with)) = (self.origins.uses.get(&path), &step.with) {
                self.problems.extend(sql::warning(&path, &used.template, &serde_json::from_str(&with.json).unwrap_or_default()));
            }
            let contains_once = inner_steps(step).is_some_and(|(kind, inner)| self.steps(&format!("{path}.{kind}.steps"), inner));
            self.problems.extend(super::text_answer::warning(&path, step));
            self.problems.extend(failures::warnings(&path, step));
            if let Some(Kind::ForEach(each)) = step.kind.as_ref().filter(|_| self.failure_cancels) {
                self.problems.extend(failures::cancelled_cleanup(&path, each));
            }
            let retry = step.retry.as_ref();
            let is_once = match &step.kind {
                _ if step.read_only => false,
                Some(Kind::Task(task)) => {
                    self.task(&path, task, retry);
                    task.on_crash() == OnCrash::Fail
                }
                Some(Kind::Http(http)) => {
                    self.http(&path, http, retry);
                    http.on_crash() == OnCrash::Fail
                }
                Some(Kind::Emit(emit)) => {
                    self.emit(&path, emit, retry);
                    false
                }
                _ => contains_once,
            };
            if let Some(undo) = &mut step.compensate {
                let (path, retry) = (format!("{path}.compensate"), undo.retry.as_ref());
                match &mut undo.kind {
                    Some(compensation::Kind::Group(group)) => _ = self.steps(&format!("{path}.group.steps"), &mut group.steps),
                    Some(compensation::Kind::Task(task)) => self.task(&path, task, retry),
                    Some(compensation::Kind::Http(http)) => self.http(&path, http, retry),
                    Some(compensation::Kind::Emit(emit)) => self.emit(&path, emit, retry),
                    Some(compensation::Kind::Gate(_) | compensation::Kind::Use(_)) | None => {}
                }
                continue;
            }
            has_once |= is_once;
            if contains_once && retry.is_some() && !is_single(retry) {
                let message = "this `retry` executes all steps inside again, also one with `on_crash: fail` that has had its effect";
                self.warn(format!("{path}.retry"), message, "retry the other steps by themselves, or add a `compensate`");
            }
        }
        has_once
    }

    fn task(&mut self, path: &str, task: &TaskStep, retry: Option<&RetryPolicy>) {
        if is_single(retry) && task.on_crash() == OnCrash::Unspecified {
            let message = "if its worker is lost, the task is executed again in spite of `max_attempts: 1`";
            let hint = "in `task`, write `on_crash: fail` for at most once, or `on_crash: retry` if twice does no harm";
            self.warn(format!("{path}.retry.max_attempts"), message, hint);
        }
    }

    fn http(&mut self, path: &str, http: &HttpStep, retry: Option<&RetryPolicy>) {
        self.problems.extend(private::of_http(path, http));
        let only_reads = match http.method.to_ascii_uppercase().as_str() {
            "" => http.body.is_none() && http.form.is_none(),
            method => matches!(method, "GET" | "HEAD" | "OPTIONS"),
        };
        match http.on_crash() {
            _ if only_reads => {}
            OnCrash::Unspecified if is_single(retry) => {
                let message = "if its node stops, the request is sent again in spite of `max_attempts: 1`";
                let hint = "in `http`, write `on_crash: fail` for at most once, or `on_crash: retry` if twice does no harm";
                self.warn(format!("{path}.retry.max_attempts"), message, hint);
            }
            OnCrash::Fail if retry.is_none() => {
                let message = "after a timeout or a status such as 500, the request is sent again in spite of `on_crash: fail`";
                let hint = "write `retry: {max_attempts: 1}` for at most once, or the number that you want";
                self.warn(format!("{path}.http.on_crash"), message, hint);
            }
            OnCrash::Unspecified | OnCrash::Fail | OnCrash::Retry => {}
        }
    }

    fn emit(&mut self, path: &str, emit: &EmitStep, retry: Option<&RetryPolicy>) {
        self.problems.extend(private::of_emit(path, emit));
        if is_single(retry) {
            let message = "if its node stops, the event is sent again in spite of `max_attempts: 1`";
            let hint = "receivers recognise it by its id; for at most once, use `http` with `on_crash: fail`";
            self.warn(format!("{path}.retry.max_attempts"), message, hint);
        }
    }

    fn warn(&mut self, path: String, message: &str, hint: &str) {
        self.problems.push(Problem::error(path, "may-repeat", message).with_hint(hint).as_warning());
    }
}

fn is_single(retry: Option<&RetryPolicy>) -> bool {
    retry.is_some_and(|retry| retry.max_attempts == 1)
}
