//! Hints for fields that have another name in other tools, or were written at the wrong position.

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use crate::language::schema;

/// For each message: words of other tools, and the field that has this meaning here.
const SAME: [(&str, &[&str], &str); 27] = [
    ("Step", &["depends_on", "depends", "dependencies", "requires", "after"], "needs"),
    ("Step", &["when", "condition", "only_if"], "if"),
    ("Step", &["name", "key", "step"], "id"),
    ("Step", &["input", "inputs", "args", "arguments", "params", "parameters"], "with"),
    ("Step", &["foreach", "loop", "with_items", "map"], "for_each"),
    ("Step", &["rollback", "undo", "compensation"], "compensate"),
    ("Step", &["sleep", "delay"], "wait"),
    ("Step", &["ignore_errors", "ignore_error", "allow_failure", "continue_on_failure"], "continue_on_error"),
    ("Step", &["approve", "manual", "suspend"], "approval"),
    ("Step", &["uses", "template"], "use"),
    ("WorkflowSpec", &["inputs", "input", "params", "parameters", "arguments"], "input_schema"),
    ("WorkflowSpec", &["vars", "variables"], "constants"),
    ("WorkflowSpec", &["always", "cleanup", "on_exit", "post"], "finally"),
    ("ApprovalStep", &["roles", "users", "groups", "reviewers"], "approvers"),
    ("WaitStep", &["duration", "delay", "time"], "for"),
    ("HttpStep", &["uri", "endpoint"], "url"),
    ("HttpStep", &["json", "data", "payload"], "body"),
    ("HttpStep", &["params", "parameters"], "query"),
    ("ScheduleSpec", &["schedule", "expression"], "cron"),
    ("ScheduleSpec", &["interval", "rate"], "every"),
    ("WorkflowSpec", &["tasks", "jobs", "stages"], "steps"),
    ("RetryPolicy", &["attempts", "tries", "limit", "count", "times"], "max_attempts"),
    ("RetryPolicy", &["delay", "interval", "initial_delay", "backoff"], "initial_interval"),
    ("RetryPolicy", &["factor", "multiplier"], "backoff_coefficient"),
    ("RetryPolicy", &["max_delay", "max_backoff"], "max_interval"),
    ("ForEachStep", &["items", "over", "list"], "in"),
    ("ForEachStep", &["parallel", "parallelism", "concurrency", "max_concurrency", "forks"], "max_parallel"),
];

/// For each message: words of other tools that have no corresponding field, and what to write
/// instead.
const OTHERWISE: [(&str, &[&str], &str); 18] = [
    (
        "WorkflowSpec",
        &["schedule", "schedules", "cron"],
        "a schedule is a definition of its own. After a line `---`, write `kind: Schedule` with `spec: {cron: ..., run: {workflow: NAME}}`",
    ),
    (
        "WorkflowSpec",
        &["on", "trigger", "triggers", "webhook"],
        "write a definition of `kind: Trigger` or `kind: Schedule`; see `quorus explain trigger.spec`",
    ),
    ("WorkflowSpec", &["errors", "on_error", "catch", "notify", "notifications", "alerts"], AFTER_FAILURE),
    (
        "WorkflowSpec",
        &["env", "environment", "shell", "interpreter", "workdir"],
        "write `defaults: {exec: {interpreter: bash, env: ..., workdir: ...}}`",
    ),
    ("WorkflowSpec", &["serial", "sequence", "ordered", "in_order", "order", "parallel"], IN_ORDER),
    ("GroupStep", &["serial", "sequence", "ordered", "in_order", "order", "parallel"], IN_ORDER),
    ("Step", &["batch_size", "batch", "batches", "serial", "chunk_size"], BATCHES),
    ("ForEachStep", &["batch_size", "batch", "batches", "serial", "chunk_size"], BATCHES),
    (
        "Step",
        &["on_failure", "on_error", "catch", "rescue"],
        "write `compensate` to undo the step, or a later step with `needs` and `run_on: failure`",
    ),
    ("Step", &["image", "container"], "write `task: {type: quorus.container}` and `with: {image: ..., command: ...}`"),
    (
        "Step",
        &["interpreter", "python"],
        "write `task: {type: exec}` and `with: {interpreter: bash, command: \"...\"}`, or `interpreter: python`",
    ),
    (
        "ApprovalStep",
        &["message", "prompt", "question", "text", "title"],
        "write the question as the step's `description`, beside `approval`",
    ),
    (
        "ApprovalStep",
        &["form", "fields", "inputs", "input", "parameters"],
        "write `input_schema: {properties: {NAME: {type: string}}}`; later steps read `steps.ID.output.values.NAME`",
    ),
    ("Step", &["name", "title"], "a step has an `id` for expressions and a `description` for people"),
    ("Step", &["retries", "max_retries", "retry_count", "attempts"], "write `retry: {max_attempts: 3}`, which counts the first try, too"),
    (
        "Step",
        &["run", "script", "shell", "cmd", "command", "exec", "bash"],
        "write `task: {type: exec}` and `with: {interpreter: bash, command: \"...\"}`",
    ),
    ("Step", &["env", "environment", "workdir", "stdin"], "it stands in `with`, beside `command`"),
    ("TaskStep", &["command", "env", "args", "input", "with"], "it stands beside `task`, in `with: {command: ...}`"),
];

const IN_ORDER: &str = "steps begin together unless they have `needs`; with `sequential: true` in `spec`, they run in their order";
const BATCHES: &str = "write `for_each: {max_parallel: 2}` for two items at a time. For whole batches, loop over `${list.chunks(2)}`";
const AFTER_FAILURE: &str = "for steps after a failure, write `finally: [{id: alert, if: \"run.status == 'failed'\", ...}]`, which can read \
    `run.error.message`. For messages about all workflows, write a definition of `kind: Notifier`";

/// Suggests what to write for a field that other tools have with another type of value.
pub(super) fn other_type(path: &str) -> Option<&'static str> {
    match path.rsplit('.').next()? {
        "on_failure" => Some(AFTER_FAILURE),
        "concurrency" => Some("for one run at a time, write `concurrency: {key: all, limit: 1}`"),
        "for_each" => Some("write `for_each: {in: \"${...}\", steps: [...]}`"),
        "retry" => Some("write `retry: {max_attempts: 3}`, which counts the first try, too"),
        "task" => Some("write `task: {type: exec}`"),
        "wait" => Some("write `wait: {for: 30s}`"),
        _ => None,
    }
}

/// The field that a word of another tool means.
pub(super) fn same(of: &MessageDescriptor, key: &str) -> Option<&'static str> {
    find(&SAME, of, key)
}

/// Suggests what to write instead of an unknown field. `present` has the names of the fields that
/// exist beside it.
pub(super) fn otherwise(of: &MessageDescriptor, key: &str, present: &[&str]) -> Option<String> {
    if let Some(hint) = find(&OTHERWISE, of, key) {
        return Some(hint.to_owned());
    }
    let key = schema::snake_case(key);
    let has = |message: &MessageDescriptor| message.get_field_by_name(&key).is_some();
    // The field was written one level too high: `name` beside `metadata`, or `max_attempts` beside
    // `retry`.
    let below = |field: &FieldDescriptor| match field.kind() {
        Kind::Message(message) => !field.is_list() && !field.is_map() && message.full_name().starts_with("quorus.") && has(&message),
        _ => false,
    };
    // Don't suggest a field of another kind than the one that the step already has.
    let is_there = |field: &FieldDescriptor| present.contains(&field.name());
    let is_possible = |field: &FieldDescriptor| {
        is_there(field) || field.containing_oneof().is_none_or(|oneof| !oneof.fields().any(|other| is_there(&other)))
    };
    let mut fields: Vec<FieldDescriptor> = of.fields().filter(|field| below(field) && is_possible(field)).collect();
    fields.sort_by_key(FieldDescriptor::number);
    if let Some(field) = fields.first() {
        return Some(format!("it belongs to `{0}`: write `{0}: {{{key}: ...}}`", field.name()));
    }
    // The field was written one level too low, such as `timeout` inside of `task`.
    let step = schema::message("Step")?;
    let is_kind = |field: FieldDescriptor| field.containing_oneof().is_some() && field.kind().as_message() == Some(of);
    (has(&step) && step.fields().any(is_kind)).then(|| format!("`{key}` belongs to the step: write it beside the step's kind"))
}

fn find<'t>(table: &'t [(&str, &[&str], &'t str)], of: &MessageDescriptor, key: &str) -> Option<&'t str> {
    let key = schema::snake_case(key);
    let rows = table.iter().filter(|(message, ..)| *message == of.name());
    rows.into_iter().find(|(_, words, _)| words.contains(&key.as_str())).map(|(.., meant)| *meant)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_word_leads_to_a_field() {
        for (message, words, meant) in SAME {
            let of = schema::message(message).unwrap();
            assert!(of.get_field_by_name(meant).is_some(), "{message}.{meant}");
            assert!(words.iter().all(|word| of.get_field_by_name(word).is_none()), "{message}: {words:?}");
        }
    }

    #[test]
    fn no_word_with_a_hint_is_a_field_or_is_taken_for_a_misspelt_one() {
        for (message, words, _) in OTHERWISE {
            let names = schema::field_names(&schema::message(message).unwrap());
            let near: Vec<_> = words.iter().filter_map(|word| schema::suggestion(word, names.iter().map(String::as_str))).collect();
            assert!(near.is_empty(), "{message}: {near:?}");
        }
    }

    #[test]
    fn a_field_in_the_wrong_place_is_told_where_it_belongs() {
        let beside =
            |message: &str, key: &str, present: &[&str]| otherwise(&schema::message(message).unwrap(), key, present).unwrap_or_default();
        let otherwise = |message: &str, key: &str| beside(message, key, &[]);
        assert!(otherwise("Step", "retries").contains("max_attempts: 3"));
        assert_eq!(otherwise("Step", "maxAttempts"), "it belongs to `retry`: write `retry: {max_attempts: ...}`");
        assert_eq!(otherwise("Workflow", "steps"), "it belongs to `spec`: write `spec: {steps: ...}`");
        assert_eq!(otherwise("TaskStep", "timeout"), "`timeout` belongs to the step: write it beside the step's kind");
        assert_eq!(otherwise("Step", "colour"), "");
        assert_eq!(beside("Step", "queue", &["id", "task"]), "it belongs to `task`: write `task: {queue: ...}`");
        assert_eq!(beside("Step", "approvers", &["id", "task"]), "");
    }
}
