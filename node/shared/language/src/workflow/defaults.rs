//! Copies `spec.defaults`, and those of a `use`, into the steps before the workflow is converted and planned. So the engine knows no defaults of
//! workflows, and the stored definition stays as it was written.

use prost::Message as _;
use quorus_proto::v1::{
    Compensation, EmitStep, ErrorRule, GateStep, GroupStep, HttpStep, Step, StepDefaults, TaskStep, Template, compensation, gate_step,
    metric_query, step,
};
use serde_json::{Map, Value};

use crate::{
    templates::{fixed::is_literal, origins::Origins},
    workflow::engine::Problem,
};

/// Maximum size of the defaults, counted once for each step and compensation that gets them.
const COPIED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Gives the steps and compensations in these lists the defaults that are written at the path `origin`. Returns the size of the copies.
pub(crate) fn apply(
    (origin, defaults): (&str, StepDefaults),
    lists: &mut [(&str, &mut Vec<Step>)],
    origins: &mut Origins,
    problems: &mut Vec<Problem>,
) -> usize {
    let mut mapping = |name: &str, written: Option<&Template>, example: &str| {
        let value = serde_json::from_str(&written?.json).unwrap_or(Value::Null);
        let Value::Object(members) = value else {
            let problem = Problem::error(format!("{origin}.{name}"), "wrong-type", format!("`{name}` must be a mapping"));
            problems.push(problem.with_hint(format!("write what would stand in each `with`, for example `{name}: {example}`")));
            return None;
        };
        Some(members)
    };
    let exec = mapping("exec", defaults.exec.as_ref(), "{workdir: /srv/app}");
    let (container, bytes) = (mapping("container", defaults.container.as_ref(), "{profiles: [spot]}"), defaults.encoded_len());
    let mut copier = Copier { origin, bytes, copied: 0, defaults: &defaults, exec, container, is_in_template: false, origins, problems };
    for (path, steps) in lists {
        copier.steps(path, steps);
    }
    if copier.copied > COPIED_BYTES_MAX {
        let message = format!("the defaults have {} bytes, which for all steps together is more than 16 MiB", copier.bytes);
        copier.problems.push(Problem::error(origin, "too-large", message).with_hint("put large values into `constants`"));
    }
    copier.copied
}

struct Copier<'d> {
    origin: &'d str,
    defaults: &'d StepDefaults,
    exec: Option<Map<String, Value>>,
    container: Option<Map<String, Value>>,
    /// Size of the defaults.
    bytes: usize,
    /// Size of all copies so far.
    copied: usize,
    /// True in the steps of a template. They don't get `exec` and `headers`, whose expressions would mean something else there.
    is_in_template: bool,
    origins: &'d mut Origins,
    problems: &'d mut Vec<Problem>,
}

/// Copies these fields to a step or a compensation, unless it has them.
macro_rules! inherit {
    ($copier:ident, $path:ident, $to:ident: $($field:ident),+) => {{
        $(if $to.$field.is_none() && $copier.defaults.$field.is_some() {
            $to.$field.clone_from(&$copier.defaults.$field);
            $copier.note($path, stringify!($field), stringify!($field));
        })+
    }};
}

impl Copier<'_> {
    fn steps(&mut self, path: &str, steps: &mut [Step]) {
        for (index, step) in steps.iter_mut().enumerate() {
            let path = format!("{path}[{index}]");
            self.step(&path, step);
            if let Some(compensation) = &mut step.compensate {
                self.compensation(&format!("{path}.compensate"), compensation);
            }
        }
    }

    fn step(&mut self, path: &str, step: &mut Step) {
        if !self.has_room() {
            return;
        }
        match &mut step.kind {
            Some(step::Kind::Task(task)) => {
                self.task(path, task, &mut step.with);
                inherit!(self, path, step: heartbeat_timeout);
            }
            Some(step::Kind::Http(http)) => self.http(path, http),
            Some(step::Kind::Emit(emit)) => self.emit(path, emit),
            // The attempt of a gate lasts as long as it watches, so the time limits of other steps don't fit it.
            Some(step::Kind::Gate(gate)) => return self.gate(&format!("{path}.gate"), gate),
            Some(step::Kind::Group(group)) => return self.group(path, group),
            Some(step::Kind::ForEach(each)) => return self.steps(&format!("{path}.for_each.steps"), &mut each.steps),
            Some(step::Kind::Repeat(repeat)) => return self.steps(&format!("{path}.repeat.steps"), &mut repeat.steps),
            _ => return,
        }
        match &mut step.kind {
            Some(step::Kind::Task(task)) if !step.read_only => self.on_crash(path, "task.on_crash", &mut task.on_crash),
            Some(step::Kind::Http(http)) if !step.read_only => self.on_crash(path, "http.on_crash", &mut http.on_crash),
            _ => {}
        }
        inherit!(self, path, step: retry, attempt_timeout, schedule_timeout);
        self.errors(path, &mut step.errors);
        if step.timeout_expression.is_empty() {
            inherit!(self, path, step: timeout);
        }
    }

    fn compensation(&mut self, path: &str, undo: &mut Compensation) {
        if !self.has_room() {
            return;
        }
        match &mut undo.kind {
            Some(compensation::Kind::Task(task)) => {
                self.task(path, task, &mut undo.with);
                self.on_crash(path, "task.on_crash", &mut task.on_crash);
                inherit!(self, path, undo: heartbeat_timeout);
            }
            Some(compensation::Kind::Http(http)) => {
                self.http(path, http);
                self.on_crash(path, "http.on_crash", &mut http.on_crash);
            }
            Some(compensation::Kind::Emit(emit)) => self.emit(path, emit),
            Some(compensation::Kind::Gate(gate)) => return self.gate(&format!("{path}.gate"), gate),
            Some(compensation::Kind::Group(group)) => return self.group(path, group),
            Some(compensation::Kind::Use(_)) | None => return,
        }
        inherit!(self, path, undo: retry, timeout, attempt_timeout, schedule_timeout);
        self.errors(path, &mut undo.errors);
    }

    fn group(&mut self, path: &str, group: &mut GroupStep) {
        if let Some(gate) = group.guard.as_mut().and_then(|guard| guard.gate.as_mut()) {
            self.gate(&format!("{path}.group.guard.gate"), gate);
        }
        let outside = self.is_in_template;
        self.is_in_template |= self.origins.uses.contains_key(path);
        self.steps(&format!("{path}.group.steps"), &mut group.steps);
        self.is_in_template = outside;
    }

    fn errors(&mut self, path: &str, own: &mut Vec<ErrorRule>) {
        for (index, rule) in self.defaults.errors.iter().enumerate() {
            if !own.contains(rule) {
                self.note(path, &format!("errors[{}]", own.len()), &format!("errors[{index}]"));
                own.push(rule.clone());
            }
        }
    }

    fn on_crash(&mut self, path: &str, field: &str, own: &mut i32) {
        if *own == 0 && self.defaults.on_crash != 0 {
            *own = self.defaults.on_crash;
            self.note(path, field, "on_crash");
        }
    }

    fn has_room(&mut self) -> bool {
        self.copied += self.bytes;
        self.copied <= COPIED_BYTES_MAX
    }

    fn task(&mut self, path: &str, task: &mut TaskStep, with: &mut Option<Template>) {
        if let Some(default) = &self.defaults.task {
            let mut fields = Vec::new();
            if task.r#type.is_empty() && !default.r#type.is_empty() {
                task.r#type.clone_from(&default.r#type);
                fields.push("task.type".to_owned());
            }
            if task.queue.is_empty() && task.pools.is_empty() {
                let queues = default.pools.iter().map(|pool| &pool.queue).chain([&default.queue]);
                queues.for_each(|queue| self.check_scope(path, "queue", queue));
                (task.queue, task.pools) = (default.queue.clone(), default.pools.clone());
                fields.extend(["task.queue", "task.pools"].map(str::to_owned));
            }
            if task.priority == 0 {
                task.priority = default.priority;
                fields.push("task.priority".to_owned());
            }
            if task.slots.is_none() && default.slots.is_some() {
                task.slots = default.slots;
                fields.push("task.slots".to_owned());
            }
            if task.cancel_grace.is_none() && default.cancel_grace.is_some() {
                task.cancel_grace = default.cancel_grace;
                fields.push("task.cancel_grace".to_owned());
            }
            if task.children.is_empty() && !default.children.is_empty() {
                task.children.clone_from(&default.children);
                fields.push("task.children".to_owned());
            }
            if task.on_crash == 0 && default.on_crash != 0 {
                task.on_crash = default.on_crash;
                fields.push("task.on_crash".to_owned());
            }
            for (name, value) in &default.selectors {
                if !task.selectors.contains_key(name) {
                    self.check_scope(path, "selector", value);
                    task.selectors.insert(name.clone(), value.clone());
                    fields.push(format!("task.selectors.{name}"));
                }
            }
            fields.iter().for_each(|field| self.note(path, field, field));
        }
        match task.r#type.as_str() {
            "exec" if !self.is_in_template => self.command(path, ("exec", self.exec.clone()), with),
            "quorus.container" => self.command(path, ("container", self.container.clone()), with),
            _ => {}
        }
    }

    /// Refuses a default with an expression for a step of a template, where `input` would mean something else.
    fn check_scope(&mut self, path: &str, what: &str, default: &str) {
        if self.is_in_template && default.contains("${") {
            self.refuse_computed(&format!("{path}.task"), what, "task");
        }
    }

    fn refuse_computed(&mut self, path: &str, what: &str, kind: &str) {
        let message = format!("this step of a template can't get the computed {what} of `defaults.{kind}`");
        let hint = format!("give the {what} in the `defaults` of the use, where `input` has the template's parameters");
        self.problems.push(Problem::error(path, "expression-not-allowed", message).with_hint(hint));
    }

    /// Adds `defaults.exec` or `defaults.container` to a `with`.
    fn command(&mut self, path: &str, (kind, defaults): (&str, Option<Map<String, Value>>), with: &mut Option<Template>) {
        let Some(defaults) = defaults else { return };
        let own = with.as_ref().map_or_else(|| Ok(Value::Object(Default::default())), |with| serde_json::from_str(&with.json));
        let mut own = match own {
            Ok(Value::Object(own)) => own,
            Ok(_) => return self.not_added(path, "with", kind),
            // The converter reports this.
            Err(_) => return,
        };
        for (key, default) in defaults {
            match (own.get_mut(&key), default) {
                (None, default) => {
                    self.add(path, (kind, &key), &default);
                    own.insert(key, default);
                }
                (Some(Value::Object(variables)), Value::Object(default)) if key == "env" => {
                    for (name, value) in default {
                        if !variables.contains_key(&name) {
                            self.add(path, (kind, &format!("env.{name}")), &value);
                            variables.insert(name, value);
                        }
                    }
                }
                (Some(_), _) if key == "env" => self.not_added(path, "with.env", &format!("{kind}.env")),
                (Some(profiles), default) if key == "profiles" => {
                    self.check_member(path, (kind, &key), &default);
                    // A computed list becomes an element. The worker takes its profiles in that place.
                    let elements = |list: Value| if let Value::Array(elements) = list { elements } else { vec![list] };
                    *profiles = [elements(default), elements(profiles.take())].concat().into();
                }
                (Some(_), _) => {}
            }
        }
        *with = Some(Template { json: Value::Object(own).to_string() });
    }

    fn add(&mut self, path: &str, (kind, member): (&str, &str), default: &Value) {
        self.check_member(path, (kind, member), default);
        self.note(path, &format!("with.{member}"), &format!("{kind}.{member}"));
    }

    fn check_member(&mut self, path: &str, (kind, member): (&str, &str), default: &Value) {
        if self.is_in_template && !is_literal(default) {
            self.refuse_computed(&format!("{path}.with"), &format!("`{member}`"), kind);
        }
    }

    fn not_added(&mut self, path: &str, field: &str, default: &str) {
        let message = format!("`defaults.{default}` is not added to this `{field}`, because only written mappings can be combined");
        self.problems.push(Problem::error(format!("{path}.{field}"), "unused-default", message).as_warning());
    }

    fn http(&mut self, path: &str, http: &mut HttpStep) {
        let defaults = self.defaults;
        for (name, value) in &defaults.headers {
            let is_own = http.auth.is_some() && name.eq_ignore_ascii_case("authorization");
            if !self.is_in_template && !is_own && !http.headers.keys().any(|own| own.eq_ignore_ascii_case(name)) {
                http.headers.insert(name.clone(), value.clone());
                self.note(path, &format!("http.headers.{name}"), &format!("headers.{name}"));
            }
        }
        self.allow_private(&format!("{path}.http"), &mut http.allow_private);
    }

    fn emit(&mut self, path: &str, emit: &mut EmitStep) {
        for (index, sink) in emit.sinks.iter_mut().enumerate() {
            self.allow_private(&format!("{path}.emit.sinks[{index}]"), &mut sink.allow_private);
        }
    }

    /// `path` is the path of the gate.
    fn gate(&mut self, path: &str, gate: &mut GateStep) {
        match &mut gate.query {
            Some(gate_step::Query::Prometheus(query)) => self.allow_private(&format!("{path}.prometheus"), &mut query.allow_private),
            Some(gate_step::Query::Http(query)) => self.allow_private(&format!("{path}.http"), &mut query.allow_private),
            None => {}
        }
        for (name, query) in &mut gate.queries {
            let (kind, allowed) = match &mut query.source {
                Some(metric_query::Source::Prometheus(query)) => ("prometheus", &mut query.allow_private),
                Some(metric_query::Source::Http(query)) => ("http", &mut query.allow_private),
                None => continue,
            };
            self.allow_private(&format!("{path}.queries.{name}.{kind}"), allowed);
        }
    }

    fn allow_private(&mut self, path: &str, allowed: &mut bool) {
        if self.defaults.allow_private && !*allowed {
            *allowed = true;
            self.note(path, "allow_private", "allow_private");
        }
    }

    /// Notes that `field` below `path` is a copy of `default` below the defaults.
    fn note(&mut self, path: &str, field: &str, default: &str) {
        self.origins.inherited.insert(format!("{path}.{field}"), format!("{}.{default}", self.origin));
    }
}
