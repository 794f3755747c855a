//! Plans `task` steps.

use super::{AttemptFields, PRIORITY, SCHEDULE, TASK_ATTEMPT};
use crate::plan::check_fields::zero;
use crate::plan::check_names::{name, word};
use crate::plan::expressions::{Compiler, ExpressionPosition};
use crate::plan::route::is_computed;
use crate::plan::task::{COMMAND_TASK, CONTAINER_TASK, PlannedPool, PlannedTask, SLOTS_MAX};
use crate::{Millis, Problem, TaskDefinition};

const QUEUE: &str = "default";
/// Maximum number of pools of a task.
const POOLS_MAX: usize = 16;
/// Longest `cancel_grace`. The setting has the same limit.
const CANCEL_GRACE_MAX: Millis = Millis(60 * 60 * 1_000);
/// Default number of preemptions per pool. The same as for a step without pools.
const POOL_PREEMPTIONS: u32 = 10;

impl Compiler<'_> {
    pub(super) fn task(&mut self, at: &ExpressionPosition, task: &TaskDefinition, around: &AttemptFields<'_>) -> PlannedTask {
        let path = format!("{}.task", at.path);
        self.check_task(&path, task);
        match task.task_type.as_str() {
            COMMAND_TASK => self.problems.extend(super::command::check(&at.path, around.with)),
            CONTAINER_TASK => self.problems.extend(super::image::check(&at.path, around.with)),
            other => self.problems.extend(mistaken_type(&path, other, around.with)),
        }
        let schedule_timeout = around.schedule_timeout.unwrap_or(SCHEDULE);
        let with = around.with.map(|with| match task.task_type.as_str() {
            COMMAND_TASK | CONTAINER_TASK => self.command(&at.with_secrets(), ".with", with),
            _ => self.template(&at.with_secrets(), ".with", with),
        });
        let pools: Vec<PlannedPool> = task
            .pools
            .iter()
            .map(|pool| PlannedPool {
                queue: pool.queue.clone(),
                max_preemptions: if pool.max_preemptions == 0 { POOL_PREEMPTIONS } else { pool.max_preemptions },
                max_wait: pool.max_wait.unwrap_or(schedule_timeout),
                move_when_remaining: pool.move_when_remaining,
            })
            .collect();
        let queue = pools.first().map(|pool| pool.queue.as_str()).unwrap_or(&task.queue);
        let queue = if queue.is_empty() { QUEUE } else { queue };
        let of_pools = task.pools.iter().enumerate().map(|(index, pool)| (format!("task.pools[{index}].queue"), pool.queue.as_str()));
        let queues: Vec<_> = if pools.is_empty() { vec![("task.queue".to_owned(), queue)] } else { of_pools.collect() };
        PlannedTask {
            route: self.route(at, "task", &queues, &task.selectors),
            task_type: task.task_type.clone(),
            queue: queue.to_owned(),
            priority: u8::try_from(task.priority).ok().filter(|priority| *priority > 0).unwrap_or(PRIORITY),
            retry: around.retry.clone(),
            attempt_timeout: around.attempt_timeout.unwrap_or(TASK_ATTEMPT),
            schedule_timeout,
            heartbeat_timeout: around.heartbeat_timeout,
            cancel_grace: task.cancel_grace,
            selectors: task.selectors.clone(),
            pools,
            slots: task.slots.unwrap_or(1),
            children: task.children.clone(),
            fail_on_crash: task.fail_on_crash,
            starts: String::new(),
            builtin: None,
            only_reads: false,
            secrets: std::mem::take(&mut self.secrets),
            with,
        }
    }

    fn check_task(&mut self, path: &str, task: &TaskDefinition) {
        if task.cancel_grace.is_some_and(|grace| grace.0 > CANCEL_GRACE_MAX.0) {
            self.error(format!("{path}.cancel_grace"), "invalid-grace", format!("`cancel_grace` is at most {CANCEL_GRACE_MAX}"), "");
        }
        if task.task_type.is_empty() {
            self.error(format!("{path}.type"), "missing-task-type", "a task needs the type of function that executes it", "");
        } else if task.task_type != CONTAINER_TASK && task.task_type.starts_with("quorus.") {
            let message = format!("`{}` is reserved: types that start with `quorus.` are those of Quorus", task.task_type);
            self.error(
                format!("{path}.type"),
                "invalid-task-type",
                message,
                "use the kinds http, gate and emit, or the type quorus.container",
            );
        } else {
            word(&format!("{path}.type"), "the task's type", &task.task_type, "invalid-task-type", &mut self.problems);
        }
        self.check_queue(&format!("{path}.queue"), &task.queue, false);
        if !(0..=5).contains(&task.priority) {
            let message = format!("{} is not a priority", task.priority);
            self.error(format!("{path}.priority"), "invalid-priority", message, "1 (first) to 5 (last); the default is 3");
        }
        if let Some(slots) = task.slots.filter(|slots| !(1..=SLOTS_MAX).contains(slots)) {
            let hint = format!("1 to {SLOTS_MAX}; the default is 1");
            self.error(format!("{path}.slots"), "invalid-slots", format!("a task can't take {slots} slots"), &hint);
        }
        for (index, child) in task.children.iter().enumerate() {
            name(&format!("{path}.children[{index}]"), "the workflow's name", child, "invalid-name", &mut self.problems);
        }
        if !task.pools.is_empty() && !task.queue.is_empty() {
            let message = "a task has either a `queue` or `pools`";
            self.error(format!("{path}.pools"), "queue-and-pools", message, "make the queue the first of the pools");
        }
        if task.pools.len() > POOLS_MAX {
            self.error(format!("{path}.pools"), "too-many-pools", format!("{} pools are more than {POOLS_MAX}", task.pools.len()), "");
        }
        for (index, pool) in task.pools.iter().enumerate() {
            let path = format!("{path}.pools[{index}]");
            self.check_queue(&format!("{path}.queue"), &pool.queue, true);
            if pool.max_wait == Some(Millis(0)) {
                self.problems.push(zero(format!("{path}.max_wait"), "max_wait"));
            }
        }
    }

    fn check_queue(&mut self, path: &str, queue: &str, required: bool) {
        if queue.starts_with("quorus.") {
            self.error(path.to_owned(), "invalid-queue", format!("`{queue}` is reserved"), "");
        } else if !is_computed(queue) && (required || !queue.is_empty()) {
            word(path, "the queue's name", queue, "invalid-queue", &mut self.problems);
        }
    }
}

/// Warns of a type that was probably meant as something built in. Its task would wait for a worker, by default for a day.
fn mistaken_type(path: &str, task_type: &str, with: Option<&serde_json::Value>) -> Option<Problem> {
    let has = |members: &[&str]| members.iter().any(|member| with.is_some_and(|with| with.get(member).is_some()));
    let instead = match task_type {
        "http" | "https" | "webhook" | "request" if has(&["url"]) => "`http: {url: ...}` in place of `task` and `with`",
        "shell" | "bash" | "sh" | "python" | "script" | "command" | "cmd" | "run" if has(&["command", "script"]) => {
            "`task: {type: exec}` and `with: {interpreter: bash, command: ...}`, or `interpreter: python`"
        }
        "container" | "docker" | "pod" if has(&["image"]) => "`task: {type: quorus.container}`",
        _ => return None,
    };
    let message = format!("`{task_type}` is not built in, so the step waits for a worker of yours that has a function with this name");
    Some(
        super::command::warning(&format!("{path}.type"), "mistaken-type", message)
            .with_hint(format!("without such a worker, write {instead}")),
    )
}
