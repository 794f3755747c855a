//! The input of a workflow: its arguments, and the inputs of its entry point, which a start can set as well.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::{
    call,
    document::At,
    scope::{ALL_PARAMETERS, CALL, File, POD_NAME, SCHEDULED_TIME, Scope, Unit, global_parameter, status},
    settings::Settings,
    template::{Converter, OF_ARTIFACT, fixed_first, member_of, property, schema},
    text::{Text, quoted},
};

/// The members of a workflow's input.
#[derive(Clone, Default)]
pub(super) struct Interface {
    pub(super) properties: Map<String, Value>,
    pub(super) required: Vec<String>,
    /// True if a step reads the list of all parameters.
    pub(super) is_listed: bool,
}

impl Interface {
    /// A start with another member is refused, because it probably has a name as Argo spells it.
    pub(super) fn schema(&self) -> Option<Value> {
        let mut schema = schema(self.properties.clone(), self.required.clone())?;
        schema.as_object_mut()?.shift_insert(0, "additionalProperties".to_owned(), false.into());
        Some(schema)
    }

    fn add(&mut self, member: &str, rules: Value, at: &At<'_>) {
        if self.properties.insert(member.to_owned(), rules).is_some() {
            at.refuse(format!("two parameters would have the name `{member}`"), "rename one of them");
        }
    }
}

/// The input of the workflow that is being converted.
pub(super) struct Inputs {
    pub(super) unit: Unit,
    interface: Interface,
    /// The inputs of the entry point that have a default, and that a start can set.
    optional: BTreeSet<String>,
    /// The files that a start gives.
    files: BTreeMap<String, File>,
}

/// The inputs of the entry point that have a default, and that the arguments don't replace.
pub(super) fn optional<'d>(settings: &Settings<'d>, entry: &At<'d>) -> Vec<At<'d>> {
    not_given(settings, entry).into_iter().filter(has_default).collect()
}

fn not_given<'d>(settings: &Settings<'d>, entry: &At<'d>) -> Vec<At<'d>> {
    let given: BTreeSet<String> = settings.arguments("parameters").iter().map(At::name).collect();
    entry.list("inputs.parameters").into_iter().filter(|input| !given.contains(&input.name())).collect()
}

fn has_default(input: &At<'_>) -> bool {
    input.get("value").or_else(|| input.get("default")).or_else(|| input.get("valueFrom")?.get("configMapKeyRef")).is_some()
}

fn member(parameter: &At<'_>) -> String {
    member_of(&format!("parameters.{}", parameter.name()))
}

impl<'d> Converter<'_, 'd> {
    /// A start can't set the inputs of the entry point that are in `fixed`.
    pub(super) fn declare(
        &mut self,
        settings: &Settings<'d>,
        entry: &At<'d>,
        handler: Option<&At<'d>>,
        fixed: &BTreeSet<String>,
    ) -> Inputs {
        let (mut unit, mut interface) = (Unit::of_workflow(self.document.kind() != "CronWorkflow"), Interface::default());
        let scheduled = format!("input.?{}.orValue(run.started_at.format('%Y-%m-%dT%H:%M:%SZ'))", global_parameter(SCHEDULED_TIME));
        unit.set(SCHEDULED_TIME, Text::computed(scheduled));
        unit.set(CALL, Text::computed("run.uid"));
        unit.set("workflow.status", Text::computed(status("run.status")));
        let (with_default, unset): (Vec<_>, Vec<_>) = not_given(settings, entry).into_iter().partition(has_default);
        let (parameters, mut values) = ([settings.arguments("parameters"), unset].concat(), BTreeMap::new());
        for parameter in fixed_first(parameters.clone()) {
            let default = parameter.pass(self.default_of(&parameter, &Scope::new(&unit)));
            let value = match &default {
                Some(computed) if computed.fixed().is_none() => format!("input.?{}.orValue({})", member(&parameter), computed.expression()),
                _ => format!("input.{}", member(&parameter)),
            };
            interface.required.extend(default.is_none().then(|| member(&parameter)));
            self.add_parameter(&mut interface, &parameter, default.and_then(|default| default.fixed()));
            unit.set(&format!("workflow.parameters.{}", parameter.name()), Text::computed(value.clone()));
            values.insert(parameter.name(), value);
        }
        let pair = |given: &At<'_>| format!("{{'name': {}, 'value': {}}}", quoted(&given.name()), values[&given.name()]);
        unit.set(ALL_PARAMETERS, Text::computed(format!("json.encode([{}])", parameters.iter().map(pair).collect::<Vec<_>>().join(", "))));

        let of_handler: BTreeSet<String> =
            handler.iter().flat_map(|handler| handler.list("inputs.parameters")).map(|at| at.name()).collect();
        let mut optional = BTreeSet::new();
        for input in with_default {
            if fixed.contains(&input.name()) {
                self.note(&input, format!("a start can't set `{}`, because it is read where Quorus takes only fixed values", input.name()));
                continue;
            }
            // Without a value from the start, the exit handler takes its own default.
            let is_for_all = !input.has_tag() && !of_handler.contains(&input.name());
            let default = if is_for_all { input.pass(self.default_of(&input, &Scope::new(&unit))) } else { None };
            self.add_parameter(&mut interface, &input, default.and_then(|default| default.fixed()));
            optional.insert(input.name());
        }
        let given: BTreeSet<String> = settings.arguments("artifacts").iter().map(At::name).collect();
        let mut files = BTreeMap::new();
        for artifact in entry.list("inputs.artifacts").iter().filter(|at| !given.contains(&at.name()) && !call::has_content(at)) {
            let member = member_of(&format!("artifacts.{}", artifact.name()));
            self.note(
                artifact,
                format!("a start gives this file as `{member}`: an output of an earlier run, with `url`, `bytes` and `sha256`"),
            );
            interface.required.extend((!artifact.is_true("optional")).then(|| member.clone()));
            interface.add(
                &member,
                if artifact.is_true("optional") { json!({"default": null}) } else { json!({"type": "object"}) },
                artifact,
            );
            files.insert(artifact.name(), File::Stored(format!("input.{member}")));
        }
        Inputs { unit, interface, optional, files }
    }

    fn add_parameter(&mut self, interface: &mut Interface, parameter: &At<'_>, default: Option<String>) {
        let (member, mut rules) = (member(parameter), property(parameter, default));
        if member != parameter.name() {
            self.note(parameter, format!("a start gives `{}` as `{member}`", parameter.name()));
        }
        rules["type"] = "string".into();
        interface.add(&member, rules, parameter);
    }

    /// The inputs that the entry point or the exit handler gets from the workflow.
    pub(super) fn inputs_of_workflow<'u>(&mut self, settings: &Settings<'d>, template: &At<'d>, inputs: &'u Inputs) -> Scope<'u> {
        let mut scope = Scope::new(&inputs.unit);
        let name = self.pod_name(template, template, &scope);
        scope.values.extend(name.map(|name| (POD_NAME.to_owned(), name)));
        for parameter in fixed_first(template.list("inputs.parameters")) {
            let (name, member) = (parameter.name(), member(&parameter));
            let is_optional = inputs.optional.contains(&name);
            let value = match inputs.unit.get(&format!("workflow.parameters.{name}")) {
                Some(given) => given,
                None if is_optional && inputs.interface.properties[&member].get("default").is_some() => {
                    Text::computed(format!("input.{member}"))
                }
                None => {
                    let missing = || parameter.refusal("this input gets no value", "add it to the workflow's `arguments`");
                    let default = parameter.pass(self.default_of(&parameter, &scope).and_then(|default| default.ok_or_else(missing)));
                    if is_optional { Text::computed(format!("input.?{member}.orValue({})", default.expression())) } else { default }
                }
            };
            scope.values.insert(format!("inputs.parameters.{name}"), value);
        }
        let given: BTreeMap<String, At<'d>> = settings.arguments("artifacts").into_iter().map(|at| (at.name(), at)).collect();
        given.values().for_each(|artifact| artifact.allow(call::OF_ARGUMENT));
        for artifact in template.list("inputs.artifacts") {
            let file = match given.get(&artifact.name()) {
                Some(given) => Some(given.pass(call::file(given, &scope))),
                None => inputs.files.get(&artifact.name()).cloned(),
            };
            let is_missing = file.is_none() && !call::has_content(&artifact) && !artifact.is_true("optional");
            if is_missing && artifact.pass(artifact.only(OF_ARTIFACT).map(|()| true)) {
                artifact.refuse("this input gets no file", "add it to the workflow's `arguments`");
            }
            scope.files.extend(file.map(|file| (artifact.name(), file)));
        }
        scope
    }
}

impl Inputs {
    /// The whole input, with what the converted steps have read beyond the declared parameters.
    pub(super) fn interface(self, spec: &At<'_>) -> Interface {
        let (mut interface, read) = (self.interface, self.unit.globals.take());
        for name in read.iter().filter(|name| self.unit.get(name).is_none()).filter_map(|name| name.strip_prefix("workflow.parameters.")) {
            let member = member_of(&format!("parameters.{name}"));
            match interface.properties.get_mut(&member).and_then(Value::as_object_mut).filter(|_| self.optional.contains(name)) {
                Some(rules) => drop(rules.shift_remove("default")),
                None => interface.add(&member, json!({"type": "string"}), spec),
            }
            interface.required.push(member);
        }
        if read.contains(SCHEDULED_TIME) {
            interface.add(&global_parameter(SCHEDULED_TIME), json!({"type": "string"}), spec);
        }
        Interface { is_listed: read.contains(ALL_PARAMETERS), ..interface }
    }
}
