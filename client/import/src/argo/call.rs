//! Converts the call of a template with its arguments.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::{
    Refusal,
    document::{At, steps_of},
    expression,
    loops::is_loop,
    recursion::DEPTH_MAX,
    remote,
    scope::{CALL, File, MOUNT, POD_NAME, POD_NAME_MEMBER, Scope, global_parameter},
    template::{Body, Converter, OF_ARTIFACT, fixed, grouped, has_pod, is_single, member_of},
    text::{Text, embedded},
};

/// The fields of an artifact in `arguments`.
pub(super) const OF_ARGUMENT: &str = "name from fromExpression raw http s3 git optional subPath archive";

impl<'d> Converter<'_, 'd> {
    /// The inputs of a template, from the arguments of `caller` and from its own defaults. With `keeps_defaults`, fixed ones are left
    /// to the template.
    fn inputs<'u>(&mut self, template: &At<'d>, caller: &At<'d>, scope: &Scope<'u>, keeps_defaults: bool) -> Scope<'u> {
        caller.get("arguments").iter().for_each(|arguments| arguments.allow("parameters artifacts"));
        let [parameters, artifacts] = ["parameters", "artifacts"].map(|list| {
            let declared: BTreeSet<String> = template.list(&format!("inputs.{list}")).iter().map(At::name).collect();
            let given: BTreeMap<String, At<'d>> =
                caller.list(&format!("arguments.{list}")).into_iter().rev().map(|at| (at.name(), at)).collect();
            for (name, unused) in given.iter().filter(|(name, _)| !declared.contains(*name)) {
                self.note(unused, format!("the argument `{name}` is left out: the template has no such input"));
            }
            given
        });
        let missing = |input: &At<'_>| {
            caller.refusal(format!("the input `{}` of `{}` gets no value", input.name(), template.name()), "add it to `arguments`")
        };
        let (mut inputs, mut declared, mut left) = (Scope::new(scope.unit), template.list("inputs.parameters"), Vec::new());
        inputs.is_in_loop = scope.is_in_loop;
        let named = self.pod_name(template, caller, scope).map(|name| {
            let mut scope = scope.clone();
            [&mut scope, &mut inputs].into_iter().for_each(|scope| drop(scope.values.insert(POD_NAME.to_owned(), name.clone())));
            scope
        });
        let scope = named.as_ref().unwrap_or(scope);
        // A default can read the other inputs.
        declared.sort_by_key(|parameter| parameter.has_tag() && !parameters.contains_key(&parameter.name()));
        for parameter in declared {
            let (given, variable) = (parameters.get(&parameter.name()), format!("inputs.parameters.{}", parameter.name()));
            if !keeps_defaults {
                self.leave_out(&parameter, "enum description");
            }
            // If an argument is only the output of a step that was skipped, the input has its default.
            let is_one_tag = |given: &At<'_>| {
                given.value["value"]
                    .as_str()
                    .is_some_and(|text| text.rfind("{{") == Some(0) && !text.starts_with("{{=") && text.find("}}") == Some(text.len() - 2))
            };
            let own = parameter.get("default").or_else(|| parameter.get("value")).filter(|_| given.is_some_and(is_one_tag));
            let with_own = own.filter(|own| !own.has_tag()).map(|own| scope.with_default(&own.text()));
            let value = given.map(|given| self.default_of(given, with_own.as_ref().unwrap_or(scope))).transpose().and_then(|value| {
                if let Some(Some(value)) = value {
                    return Ok(value);
                }
                left.extend((keeps_defaults && !parameter.has_tag()).then(|| variable.clone()));
                self.default_of(&parameter, &inputs)?.ok_or_else(|| missing(&parameter))
            });
            inputs.values.insert(variable, parameter.pass(value));
        }
        left.iter()
            .map(String::as_str)
            .chain((!reads_pod_name(template)).then_some(POD_NAME))
            .for_each(|variable| drop(inputs.values.remove(variable)));
        for artifact in template.list("inputs.artifacts") {
            match artifacts.get(&artifact.name()) {
                Some(given) => drop(inputs.files.insert(artifact.name(), given.pass(file(given, scope)))),
                None if artifact.is_true("optional") || has_content(&artifact) => {}
                None => artifact.pass(artifact.only(OF_ARTIFACT).and_then(|()| Err(missing(&artifact)))),
            }
        }
        inputs
    }

    /// What `{{pod.name}}` stands for in a template, if it is read before there is a pod or after it.
    pub(super) fn pod_name(&mut self, template: &At<'_>, caller: &At<'_>, scope: &Scope<'_>) -> Option<Text> {
        let in_arguments = has_pod_name(&caller.value["arguments"]) && !has_pod_name(template.value) && has_pod(template);
        if !in_arguments && !reads_pod_name(template) {
            return None;
        }
        self.note(template, "`{{pod.name}}` becomes a name that only this step has, in all its attempts; its pod has another one");
        Some(Text::computed(scope.unique(&scope.unit.new_id(&format!("pod-{}", caller.name())))))
    }

    /// The one step for a call of a template. `caller` is a step, a task or a hook.
    pub(super) fn call(&mut self, template: &At<'d>, caller: &At<'d>, scope: &Scope<'_>, name: &str) -> Result<Body, Refusal> {
        // A template that is a single step and has a single caller is easier to read in that place.
        let is_local = !template.document.is_library() && is_single(template) && template.calls() <= 1;
        // The inner `item` would hide the outer one, which its inputs may read.
        if caller.get("inline").is_some() && scope.is_in_loop && steps_of(template).iter().any(is_loop) {
            return Err(template.refusal("an `inline` template in a loop can't have a loop of its own", "give it a name in `templates`"));
        }
        if is_local || caller.get("inline").is_some() {
            let inputs = self.inputs(template, caller, scope, false);
            let body = self.body(template, inputs, name)?;
            return Ok(if is_single(template) { body } else { grouped(body, scope.unit.new_id(name)) });
        }
        let inputs = self.inputs(template, caller, scope, true);
        self.use_of(template, &inputs, caller, name)
    }

    /// The step that uses a template with these inputs.
    pub(super) fn use_of(&mut self, template: &At<'d>, inputs: &Scope<'_>, caller: &At<'_>, name: &str) -> Result<Body, Refusal> {
        let (signature, id, mut with) = (self.signature(template, caller)?, inputs.unit.new_id(name), Map::new());
        let mut inputs = inputs.clone();
        let downloads = self.downloads(template, &mut inputs);
        for (variable, value) in &inputs.values {
            let member = if variable == POD_NAME { POD_NAME_MEMBER.to_owned() } else { member_of(variable.trim_start_matches("inputs.")) };
            with.insert(member, value.written());
        }
        for (name, file) in &inputs.files {
            let is_own = template.list("inputs.artifacts").iter().any(|artifact| artifact.name() == *name && has_content(artifact));
            let (File::Stored(expression), false) = (file, is_own) else {
                return Err(caller.refusal(
                    format!("the file `{name}` has `raw` or a `subPath`, or replaces the template's own, and so can't be given to it"),
                    "pass its text as a parameter, or the whole folder",
                ));
            };
            with.insert(member_of(&format!("artifacts.{name}")), embedded(expression).into());
        }
        for global in &signature.globals {
            if global == CALL {
                with.insert(global_parameter(global), embedded(&inputs.unique(&id)).into());
                continue;
            }
            if let (Some(mount), Some(_)) = (global.strip_prefix(MOUNT), &self.settings) {
                with.insert(global_parameter(global), self.mount_profile(mount, &inputs));
                continue;
            }
            let value: Result<Text, _> = inputs.global(global).ok_or_else(|| {
                caller.refusal(
                    format!("`{}` reads `{{{{{global}}}}}`, which has no value here", template.name()),
                    "add it to the workflow's `arguments`",
                )
            });
            with.insert(global_parameter(global), caller.pass(value).written());
        }
        let mut step = if signature.is_child {
            json!({"id": id, "workflow": {"name": signature.name, "max_depth": DEPTH_MAX}})
        } else {
            json!({"id": id, "use": signature.name})
        };
        if !with.is_empty() {
            step["with"] = with.into();
        }
        let outputs = signature.outputs.into_iter().map(|(key, member)| (key, format!("steps.{id}.output.{member}")));
        Ok(remote::between(downloads, Body { outputs: outputs.collect(), steps: vec![step] }, Vec::new(), (inputs.unit, name)))
    }
}

fn has_pod_name(part: &Value) -> bool {
    part.to_string().split("{{").skip(1).any(|tag| tag.split("}}").next().is_some_and(|name| name.contains(POD_NAME)))
}

/// True if a template with a pod has `{{pod.name}}` outside of its container.
pub(super) fn reads_pod_name(template: &At<'_>) -> bool {
    let mut fields = template.value.as_object().into_iter().flatten();
    has_pod(template) && fields.any(|(key, part)| key != "container" && key != "script" && has_pod_name(part))
}

/// True for an artifact that has its text or its address.
pub(super) fn has_content(artifact: &At<'_>) -> bool {
    let has = |keys: &[&str]| keys.iter().any(|key| artifact.get(key).is_some());
    has(&["raw", "http", "s3", "git"]) && !has(&["from", "fromExpression"])
}

/// The file of such an artifact.
pub(super) fn content(artifact: &At<'_>, scope: &Scope<'_>) -> Result<File, Refusal> {
    artifact
        .get("raw")
        .map_or_else(|| remote::file(artifact, scope).map(File::Remote), |raw| Ok(File::Raw(scope.text(&raw.need("data")?)?)))
}

/// The file that an argument or an output names.
pub(super) fn file(artifact: &At<'_>, scope: &Scope<'_>) -> Result<File, Refusal> {
    artifact.only(OF_ARGUMENT)?;
    let whole = match artifact.get("fromExpression") {
        _ if has_content(artifact) => content(artifact, scope),
        Some(source) => Ok(File::Stored(expression::value(&source.text(), scope, &source)?)),
        None => scope.file(&artifact.need("from")?),
    }?;
    match (artifact.get("subPath"), whole) {
        (None, whole) => Ok(whole),
        (Some(part), File::Stored(folder)) => Ok(File::Part(folder, fixed(scope, &part)?)),
        (Some(part), _) => Err(part.refusal("only a stored folder can have a `subPath`", "pass the whole folder")),
    }
}
