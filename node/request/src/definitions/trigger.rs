//! The definition of a trigger: checks it, and compiles its expressions.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorus_engine::{Formula, FormulaTemplate};
use quorus_language::Problem;
use quorus_proto::v1::{
    AlertUnit, ConflictPolicy, EventFormat, EventRun, EventSignal, ReusePolicy, SecretSource, Template, Trigger, TriggerAuth, TriggerSpec,
};
use quorus_proto::v1::{JsonValue, Poll, RunEnds, RunStatus};
use serde_json::Value;

use super::resource::{self, missing};

/// The `kind` in a trigger's definition.
pub const KIND: &str = "Trigger";
/// The variables that expressions of a trigger can read.
const ROOTS: &[&str] = &["event"];
const POLL_SECONDS_MAX: u64 = 365 * 24 * 60 * 60;

/// A trigger's definition with compiled expressions.
#[derive(Debug)]
pub struct Definition {
    pub format: EventFormat,
    pub per: AlertUnit,
    pub source: Source,
    /// Empty unless events are posted.
    pub auth: TriggerAuth,
    pub filter: Option<Formula>,
    pub event_id: Option<FormulaTemplate>,
    /// The run that an event starts. With a signal: the run to start if there is none to signal.
    pub start: Option<Start>,
    pub signal: Option<Signal>,
}

/// Where the events of a trigger come from.
#[derive(Debug)]
pub enum Source {
    /// Programs post them.
    Posts,
    /// Each is the end of a run of one of these workflows.
    Ends(Vec<String>),
    /// A workflow fetches them.
    Polls(Polls),
}

/// How a trigger polls, with defaults filled in.
#[derive(Debug)]
pub struct Polls {
    pub workflow: String,
    pub every: Duration,
    pub timeout: Duration,
    /// The input of the first poll.
    pub input: serde_json::Map<String, Value>,
}

/// The ends that a trigger follows.
pub fn followed_statuses(after: &RunEnds) -> Vec<RunStatus> {
    if after.status.is_empty() { vec![RunStatus::Succeeded] } else { after.status().collect() }
}

/// How to start a run.
#[derive(Debug)]
pub struct Start {
    pub run: EventRun,
    pub run_id: Option<FormulaTemplate>,
    pub input: Option<FormulaTemplate>,
    pub labels: Option<FormulaTemplate>,
}

/// How to signal a run.
#[derive(Debug)]
pub struct Signal {
    pub run_id: FormulaTemplate,
    pub name: FormulaTemplate,
    pub payload: Option<FormulaTemplate>,
}

impl Definition {
    /// The workflow of the runs that the trigger starts. `None` if it starts none.
    pub fn workflow(&self) -> Option<&str> {
        self.start.as_ref().map(|start| start.run.workflow.as_str())
    }

    /// The workflows of all runs that the trigger starts, those of its polls included.
    pub fn workflows(&self) -> impl Iterator<Item = &str> {
        self.workflow().into_iter().chain(if let Source::Polls(polls) = &self.source { Some(polls.workflow.as_str()) } else { None })
    }

    /// True if an event of the trigger can end a run that something else has started.
    pub fn ends_runs(&self) -> bool {
        let policy = self.start.as_ref().map(|start| start.run.on_conflict());
        matches!(policy, Some(ConflictPolicy::TerminateExisting | ConflictPolicy::CancelExisting))
    }
}

/// The canonical bytes of a definition, and their SHA-256.
pub fn canonical(trigger: &Trigger) -> (Bytes, Bytes) {
    let mut trigger = trigger.clone();
    if let Some(spec) = &mut trigger.spec {
        let inner = spec
            .signal
            .iter_mut()
            .flat_map(|signal| signal.payload.iter_mut().chain(signal.start.iter_mut().flat_map(|start| &mut start.input)));
        spec.start.iter_mut().flat_map(|start| &mut start.input).chain(inner).for_each(resource::sort_template);
        for value in spec.poll.iter_mut().flat_map(|poll| poll.input.iter_mut().chain(&mut poll.first_cursor)) {
            resource::sort_json(&mut value.json);
        }
    }
    resource::encode(&trigger)
}

/// Decodes and compiles a stored definition.
pub fn decode(bytes: Bytes) -> Result<(Trigger, Definition), String> {
    let size = bytes.len();
    let trigger = Trigger::decode(bytes).map_err(|error| error.to_string())?;
    let definition = resource::compile_stored(size, || compiled(&trigger, true))?;
    Ok((trigger, definition))
}

/// Checks a definition and compiles it.
///
/// # Errors
/// All mistakes in the definition.
pub fn compile(trigger: &Trigger) -> Result<Definition, Vec<Problem>> {
    compiled(trigger, false)
}

fn compiled(trigger: &Trigger, stored: bool) -> Result<Definition, Vec<Problem>> {
    let mut problems = resource::check_header(&trigger.api_version, &trigger.kind, KIND, trigger.metadata.as_ref());
    let Some(spec) = &trigger.spec else {
        problems.push(missing("spec", "add `spec: {auth: ..., start: {workflow: ...}}`"));
        return Err(problems);
    };
    let mut compiler = Compiler { stored, expression_bytes: 0, problems };
    let (format, per) = compiler.format(spec);
    let source = compiler.source(spec);
    let auth = if matches!(source, Source::Posts) { compiler.auth(spec.auth.as_ref()) } else { TriggerAuth::default() };
    let filter = compiler.condition("spec.filter", &spec.filter);
    let event_id = compiler.text("spec.event_id", &spec.event_id);
    let (start, signal) = match (&spec.start, &spec.signal) {
        (Some(start), None) => (Some(compiler.start("spec.start", start)), None),
        (None, Some(signal)) => {
            let start = signal.start.as_ref().map(|start| compiler.start_of_signal(start));
            (start, compiler.signal(signal))
        }
        (Some(_), Some(_)) => {
            let hint = "to start a run for the signal if there is none, write `signal: {..., start: {workflow: NAME}}`";
            compiler.error(
                "spec.signal",
                "more-than-one",
                "an event starts a run or signals one: `start` and `signal` exclude each other",
                hint,
            );
            (None, None)
        }
        (None, None) => {
            compiler.problems.push(missing("spec.start", "add `start: {workflow: NAME}`, or `signal: {run_id: ..., name: ...}`"));
            (None, None)
        }
    };
    if compiler.problems.is_empty() {
        Ok(Definition { format, per, source, auth, filter, event_id, start, signal })
    } else {
        Err(compiler.problems)
    }
}

struct Compiler {
    /// A stored trigger need not meet the limits for new ones.
    stored: bool,
    expression_bytes: usize,
    problems: Vec<Problem>,
}

impl Compiler {
    fn error(&mut self, path: &str, code: &'static str, message: impl Into<String>, hint: &str) {
        self.problems.push(Problem::error(path, code, message).with_hint(hint));
    }

    fn format(&mut self, spec: &TriggerSpec) -> (EventFormat, AlertUnit) {
        let format = EventFormat::try_from(spec.format).unwrap_or_else(|_| {
            self.error("spec.format", "unknown-value", "is no format", "one of: `json`, `cloud_events`, `alertmanager`");
            EventFormat::Json
        });
        let per = AlertUnit::try_from(spec.per).unwrap_or_else(|_| {
            self.error("spec.per", "unknown-value", "is no unit", "one of: `alert`, `group`");
            AlertUnit::Alert
        });
        if per != AlertUnit::Unspecified && format != EventFormat::Alertmanager {
            self.error("spec.per", "unused-field", "`per` is only for `format: alertmanager`", "remove it");
        }
        (format, per)
    }

    fn source(&mut self, spec: &TriggerSpec) -> Source {
        let (field, source) = match (&spec.after, &spec.poll) {
            (None, None) => return Source::Posts,
            (Some(after), None) => ("after", self.ends(after)),
            (None, Some(poll)) => ("poll", self.polls(poll, spec)),
            (Some(after), Some(_)) => {
                self.error("spec.poll", "more-than-one", "a trigger has either `after` or `poll`", "write two triggers");
                ("after", self.ends(after))
            }
        };
        for unused in [("auth", spec.auth.is_some()), ("format", spec.format != 0)].into_iter().filter(|(_, is_set)| *is_set) {
            let message = format!("no events are posted to a trigger with `{field}`, so it has no `{}`", unused.0);
            self.error(&format!("spec.{}", unused.0), "unused-field", message, "remove it");
        }
        source
    }

    fn ends(&mut self, after: &RunEnds) -> Source {
        if after.workflows.is_empty() || after.workflows.iter().any(String::is_empty) {
            self.problems.push(missing("spec.after.workflows", "name the workflows whose runs the trigger follows"));
        }
        for (index, workflow) in after.workflows.iter().enumerate().filter(|(_, workflow)| workflow.contains(['/', '*', '$', ' '])) {
            let hint = "a trigger follows workflows of its own namespace, by their names";
            self.error(&format!("spec.after.workflows[{index}]"), "invalid-name", format!("`{workflow}` is no name of a workflow"), hint);
        }
        let ends = [RunStatus::Succeeded, RunStatus::Failed, RunStatus::Cancelled, RunStatus::Terminated].map(i32::from);
        if let Some(index) = after.status.iter().position(|status| !ends.contains(status)) {
            let hint = "one of: `succeeded`, `failed`, `cancelled`, `terminated`";
            self.error(&format!("spec.after.status[{index}]"), "unknown-value", "no run ends with this status", hint);
        }
        Source::Ends(after.workflows.clone())
    }

    fn polls(&mut self, poll: &Poll, spec: &TriggerSpec) -> Source {
        if poll.workflow.is_empty() {
            self.problems.push(missing("spec.poll.workflow", "name the workflow that fetches events"));
        }
        if spec.event_id.is_empty() {
            let hint = "a poll may fetch an event again, so say what identifies it: `event_id: \"${event.body.id}\"`";
            self.problems.push(missing("spec.event_id", hint));
        }
        let mut duration = |field: &str, written: Option<prost_types::Duration>, default: u64| {
            let duration = written.map_or(Ok(Duration::from_secs(default)), Duration::try_from).ok();
            duration.filter(|duration| (1..=POLL_SECONDS_MAX).contains(&duration.as_secs())).unwrap_or_else(|| {
                self.error(
                    &format!("spec.poll.{field}"),
                    "bad-duration",
                    format!("`{field}` must be from 1 second to 365 days"),
                    "for example 30s",
                );
                Duration::ZERO
            })
        };
        let (every, timeout) = (duration("every", poll.every, 60), duration("timeout", poll.timeout, 10 * 60));
        let json = |value: &JsonValue| serde_json::from_str::<Value>(&value.json).ok();
        let mut input = match poll.input.as_ref().map(json) {
            None => serde_json::Map::new(),
            Some(Some(Value::Object(input))) if !input.contains_key("cursor") => input,
            Some(_) => {
                self.error(
                    "spec.poll.input",
                    "wrong-type",
                    "`input` must be a mapping without `cursor`",
                    "the first cursor is `first_cursor`",
                );
                serde_json::Map::new()
            }
        };
        input.extend(poll.first_cursor.as_ref().and_then(json).map(|cursor| ("cursor".to_owned(), cursor)));
        Source::Polls(Polls { workflow: poll.workflow.clone(), every, timeout, input })
    }

    fn auth(&mut self, auth: Option<&TriggerAuth>) -> TriggerAuth {
        const HINT: &str = "add `auth: {signature: [{env: NAME}]}`, `auth: {bearer: {env: NAME}}`, or `auth: {unsigned: true}` for a port that only friends reach";
        let Some(auth) = auth else {
            self.problems.push(missing("spec.auth", HINT));
            return TriggerAuth::default();
        };
        let ways = [!auth.signature.is_empty(), auth.bearer.is_some(), auth.unsigned].into_iter().filter(|given| *given).count();
        if ways != 1 {
            let message =
                if ways == 0 { "`spec.auth` is empty" } else { "`spec.auth` has more than one of `signature`, `bearer`, `unsigned`" };
            self.error("spec.auth", "bad-auth", message, HINT);
        }
        for (index, source) in auth.signature.iter().enumerate() {
            self.secret(&format!("spec.auth.signature[{index}]"), source);
        }
        if let Some(source) = &auth.bearer {
            self.secret("spec.auth.bearer", source);
        }
        auth.clone()
    }

    fn secret(&mut self, path: &str, source: &SecretSource) {
        use quorus_proto::v1::secret_source::Source;
        match &source.source {
            Some(Source::Env(name)) if name.is_empty() || name.contains(['=', '\0']) => {
                self.error(
                    path,
                    "bad-secret",
                    "the name of the environment variable is none",
                    "write for example `{env: QUORUS_HOOK_SECRET}`",
                );
            }
            Some(Source::File(path_of)) if !path_of.starts_with('/') => {
                self.error(
                    path,
                    "bad-secret",
                    "the path of a secret's file must be absolute",
                    "write for example `{file: /run/secrets/hook}`",
                );
            }
            Some(_) => {}
            None => self.problems.push(missing(path, "write `{env: NAME}` or `{file: PATH}`")),
        }
    }

    fn start(&mut self, path: &str, start: &EventRun) -> Start {
        let at = |field: &str| format!("{path}.{field}");
        if start.workflow.is_empty() {
            self.problems.push(missing(&at("workflow"), "name the workflow that an event starts"));
        }
        if ConflictPolicy::try_from(start.on_conflict).is_err() {
            self.error(&at("on_conflict"), "unknown-value", "is no policy", "see the reference");
        }
        if ReusePolicy::try_from(start.on_reuse).is_err() {
            self.error(&at("on_reuse"), "unknown-value", "is no policy", "see the reference");
        }
        self.problems.extend(resource::check_labels(&at("labels"), start.labels.keys()));
        let labels: serde_json::Map<String, Value> = start.labels.iter().map(|(key, value)| (key.clone(), value.as_str().into())).collect();
        Start {
            run: start.clone(),
            run_id: self.text(&at("run_id"), &start.run_id),
            input: self.any_value(&at("input"), start.input.as_ref()),
            labels: if labels.is_empty() { None } else { self.template(&at("labels"), &Value::Object(labels)) },
        }
    }

    /// The run that is started for a signal has the id that the signal is for. If a run with this id is active, it
    /// gets the signal. So the definition must not set these fields.
    fn start_of_signal(&mut self, start: &EventRun) -> Start {
        const PATH: &str = "spec.signal.start";
        if !start.run_id.is_empty() {
            self.error(
                &format!("{PATH}.run_id"),
                "unused-field",
                "the run has the id that the signal goes to",
                "remove it, or change `signal.run_id`",
            );
        }
        if start.on_conflict != 0 {
            self.error(&format!("{PATH}.on_conflict"), "unused-field", "an active run is signalled", "remove it");
        }
        self.start(PATH, start)
    }

    fn signal(&mut self, signal: &EventSignal) -> Option<Signal> {
        for (field, text) in [("run_id", &signal.run_id), ("name", &signal.name)] {
            if text.is_empty() {
                self.problems.push(missing(
                    &format!("spec.signal.{field}"),
                    "write for example `signal: {run_id: \"order-${event.body.order}\", name: paid}`",
                ));
            }
        }
        let run_id = self.text("spec.signal.run_id", &signal.run_id);
        let name = self.text("spec.signal.name", &signal.name);
        let payload = self.any_value("spec.signal.payload", signal.payload.as_ref());
        Some(Signal { run_id: run_id?, name: name?, payload })
    }

    fn any_value(&mut self, path: &str, template: Option<&Template>) -> Option<FormulaTemplate> {
        match resource::template_value(path, template?) {
            Ok(value) => self.template(path, &value),
            Err(problem) => {
                self.problems.push(problem);
                None
            }
        }
    }

    fn condition(&mut self, path: &str, source: &str) -> Option<Formula> {
        if source.is_empty() {
            return None;
        }
        Formula::compile(source, ROOTS).map_err(|problems| self.at(path, problems)).ok()
    }

    fn text(&mut self, path: &str, text: &str) -> Option<FormulaTemplate> {
        if text.is_empty() { None } else { self.template(path, &Value::String(text.to_owned())) }
    }

    fn template(&mut self, path: &str, value: &Value) -> Option<FormulaTemplate> {
        if !self.stored {
            let counted = resource::count_expressions(path, value, &mut self.expression_bytes);
            counted.map_err(|problems| self.problems.extend(problems)).ok()?;
        }
        FormulaTemplate::compile(value, ROOTS).map_err(|problems| self.at(path, problems)).ok()
    }

    fn at(&mut self, path: &str, problems: Vec<Problem>) {
        self.problems.extend(problems.into_iter().map(|problem| resource::at(path, problem)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_input(input: &Value) -> Trigger {
        let yaml = "api_version: quorus/v1\nkind: Trigger\nmetadata: {name: t}\nspec: {auth: {unsigned: true}, start: {workflow: w}}";
        let mut trigger: Trigger = quorus_language::read_resource(yaml, "t.yaml", KIND).unwrap();
        trigger.spec.as_mut().unwrap().start.as_mut().unwrap().input.get_or_insert_default().json = input.to_string();
        trigger
    }

    #[test]
    fn only_the_expressions_of_a_new_trigger_are_limited() {
        let large = with_input(&Value::String(format!("${{'{}'}}", "x".repeat(4_000)).repeat(263)));
        assert_eq!(compile(&large).unwrap_err()[0].code, "too-large");
        assert!(decode(large.encode_to_vec().into()).is_ok());
        assert!(compile(&with_input(&Value::String("x".repeat(1_100_000) + "${1}"))).is_ok());
    }

    #[test]
    fn a_long_key_is_not_copied_for_each_mistake_below_it() {
        let input = Value::Object([("k".repeat(100_000), Value::String("${}".repeat(500)))].into_iter().collect());
        assert!((1..50).contains(&compile(&with_input(&input)).unwrap_err().len()));
    }
}
