//! Renders the model of a workflow as a definition in the workflow language.

use anyhow::Context as _;
use serde_json::{Map, Value, json};

use super::{
    model::{Accept, Definition, Kind, Need, Retry, RunOn, Step, Undo, Work},
    tasks,
};

/// The role under which the driver approves steps.
pub const APPROVER_ROLE: &str = "chaos";

/// Timeout of signals and approvals, so that a run ends even if the driver is gone.
const PATIENCE: &str = "2h";

/// The policies for generated workflows, as name, mode and requirement. The first one denies the tasks that are
/// [`Work::forbidden`]. The second one is often violated, and must change nothing.
const POLICIES: [(&str, &str, &str); 2] =
    [("chaos-forbidden", "enforce", "!has(step.with.forbidden)"), ("chaos-checkpoints", "dry_run", "!has(step.with.checkpoint)")];

/// The policies as YAML.
pub fn policies() -> anyhow::Result<Vec<String>> {
    let one = |(name, mode, require): (&str, &str, &str)| {
        let spec =
            json!({"at": "step", "match": "run.workflow.startsWith('chaos-')", "require": require, "message": "as planned", "mode": mode});
        let document = json!({"api_version": "quorus/v1", "kind": "Policy", "metadata": {"name": name}, "spec": spec});
        serde_saphyr::to_string(&document).context("rendering a policy")
    };
    POLICIES.into_iter().map(one).collect()
}

/// The definition as YAML, with its tasks in the given queue.
pub fn yaml(definition: &Definition, queue: &str) -> anyhow::Result<String> {
    serde_saphyr::to_string(&document(definition, queue)).context("rendering a generated workflow")
}

fn document(definition: &Definition, queue: &str) -> Value {
    let (mut spec, style) = (Map::new(), Style { queue, computes: definition.computes });
    let template = |(step, _): (&Step, u32)| match &step.kind {
        Kind::Use(inside) => Some((local(&step.id).to_owned(), json!({"steps": steps(inside, style)}))),
        _ => None,
    };
    let templates: Map<_, _> = definition.walk().into_iter().filter_map(template).collect();
    if !templates.is_empty() {
        spec.insert("templates".to_owned(), Value::Object(templates));
    }
    if definition.hold {
        spec.insert("on_failure".to_owned(), json!("hold"));
    }
    if let Some(limit) = definition.active_max {
        let key = format!("{}-${{run.workflow}}", definition.name);
        spec.insert("concurrency".to_owned(), json!({"key": key, "limit": limit, "on_conflict": "queue"}));
    }
    spec.insert("steps".to_owned(), steps(&definition.steps, style));
    if !definition.finally.is_empty() {
        spec.insert("finally".to_owned(), steps(&definition.finally, style));
    }
    if let Some(step) = &definition.output_of {
        spec.insert("output".to_owned(), json!({"of": format!("${{steps.{step}.status}}")}));
    }
    json!({
        "api_version": "quorus/v1",
        "kind": "Workflow",
        "metadata": {"name": definition.name, "labels": {"made-by": "quorus-chaos"}},
        "spec": spec,
    })
}

#[derive(Clone, Copy)]
struct Style<'q> {
    queue: &'q str,
    /// See [`Definition::computes`].
    computes: bool,
}

/// The id of a step in its template.
fn local(id: &str) -> &str {
    id.rsplit_once('-').map_or(id, |(_, local)| local)
}

fn steps(steps: &[Step], style: Style) -> Value {
    steps.iter().map(|one| step(one, style)).collect()
}

fn step(step: &Step, style: Style) -> Value {
    let Style { queue, computes } = style;
    let mut map = Map::new();
    let mut put = |name: &str, value: Value| {
        map.insert(name.to_owned(), value);
    };
    put("id", json!(local(&step.id)));
    if !step.needs.is_empty() {
        put("needs", step.needs.iter().map(need).collect());
    }
    if let Some(variant) = step.only_variant {
        put("if", json!(format!("input.variant == {variant}")));
    }
    match step.run_on {
        RunOn::Success => {}
        RunOn::Failure => put("run_on", json!("failure")),
        RunOn::Always => put("run_on", json!("always")),
    }
    if step.continue_on_error {
        put("continue_on_error", json!(true));
    }
    if let Some(policy) = step.retry {
        put("retry", retry(policy));
    }
    match &step.kind {
        Kind::Task(work) => {
            put("task", task(queue));
            put("with", with(work));
        }
        Kind::Wait { ms } => put("wait", json!({"for": format!("{ms}ms")})),
        Kind::Set => put("set", json!({"variant": "${input.variant}", "run": "${run.id}"})),
        Kind::Signal => {
            put("signal", json!({"name": step.id}));
            put("timeout", json!(PATIENCE));
        }
        Kind::Silence { timeout_ms } => {
            put("signal", json!({"name": step.id}));
            put("timeout", json!(if computes { format!("${{string({timeout_ms}) + 'ms'}}") } else { format!("{timeout_ms}ms") }));
        }
        Kind::Approval { .. } => {
            put("approval", json!({"approvers": [APPROVER_ROLE]}));
            put("timeout", json!(PATIENCE));
        }
        Kind::Group(inside) => put("group", json!({"steps": steps(inside, style)})),
        Kind::Use(_) => {
            put("use", json!(local(&step.id)));
            put("with", json!({"variant": "${input.variant}"}));
        }
        Kind::Race(inside) => {
            let output = format!("${{steps.{}.output}}", local(&inside[0].id));
            put("group", json!({"race": true, "steps": steps(inside, style), "output": output}));
        }
        Kind::ForEach { items, max_parallel, max_failures, steps: inside } => {
            let items: Value = items.iter().map(|item| json!({"fails": item.fail_attempts, "bad": item.fail_for_good})).collect();
            let inside = steps(inside, style);
            put("for_each", json!({"in": items, "max_parallel": max_parallel, "max_failures": max_failures, "steps": inside}));
        }
        Kind::Repeat { wanted, most, steps: inside } if computes => {
            let (until, inside) = (format!("carried >= {wanted}"), steps(inside, style));
            put("repeat", json!({"initial": 0, "next": "${carried + 1}", "until": until, "max_iterations": most, "steps": inside}));
        }
        Kind::Repeat { wanted, most, steps: inside } => {
            let until = format!("index >= {}", wanted.saturating_sub(1));
            put("repeat", json!({"until": until, "max_iterations": most, "steps": steps(inside, style)}));
        }
        Kind::Child { workflow, variant } => {
            put("workflow", json!({"name": workflow, "version": "latest"}));
            put("with", json!({"variant": variant}));
        }
        Kind::Fail => put("fail", json!({"type": tasks::PLANNED, "message": "as planned"})),
    }
    if let Some(undo) = &step.undo {
        put("compensate", compensate(undo, queue));
    }
    Value::Object(map)
}

fn need(need: &Need) -> Value {
    if need.accept.is_empty() {
        return json!(local(&need.step));
    }
    let words = need.accept.iter().map(|accept| match accept {
        Accept::Succeeded => "succeeded",
        Accept::Failed => "failed",
        Accept::Skipped => "skipped",
    });
    json!({"step": local(&need.step), "accept": words.collect::<Vec<_>>()})
}

fn retry(policy: Retry) -> Value {
    let coefficient = if policy.doubled { 2 } else { 1 };
    let jitter = if policy.jitter { "full" } else { "none" };
    let initial = format!("{}ms", policy.initial_ms);
    json!({"max_attempts": policy.max_attempts, "initial_interval": initial, "backoff_coefficient": coefficient, "jitter": jitter})
}

fn task(queue: &str) -> Value {
    json!({"type": tasks::TASK_TYPE, "queue": queue})
}

fn with(work: &Work) -> Value {
    let mut map = Map::new();
    let mut put = |name: &str, value: Value| {
        map.insert(name.to_owned(), value);
    };
    put("ms", json!(work.ms));
    if work.by_item {
        put("fail_attempts", json!("${item.fails}"));
        put("fail_for_good", json!("${item.bad}"));
        put("number", json!("${index}"));
    } else {
        if work.fail_attempts > 0 {
            put("fail_attempts", json!(work.fail_attempts));
        }
        if work.fail_for_good {
            put("fail_for_good", json!(true));
        }
    }
    let flags =
        [("nothing_done", work.nothing_done), ("release", work.release), ("checkpoint", work.checkpoint), ("forbidden", work.forbidden)];
    for (name, wanted) in flags {
        if wanted {
            put(name, json!(true));
        }
    }
    put("effects", json!(work.effects));
    if let Some(from) = &work.from {
        put("from", json!(format!("${{steps.{from}.output.of}}")));
    }
    Value::Object(map)
}

fn compensate(undo: &Undo, queue: &str) -> Value {
    json!({"task": task(queue), "with": with(&undo.work), "retry": retry(undo.retry)})
}
