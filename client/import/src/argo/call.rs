//! Converts the call of a template with its arguments.

use serde_json::{Map, json};

use super::{
    Refusal, condition,
    document::{At, steps_of},
    loops::is_loop,
    recursion::DEPTH_MAX,
    scope::{File, PROFILES, Scope, global_parameter},
    template::{Body, Converter, calls_of, fixed, grouped, is_single, member_of},
    text::{Text, embedded},
};

impl<'d> Converter<'_, 'd> {
    /// The inputs of a template, from the arguments of `caller` and from its own defaults. With `keeps_defaults`, fixed ones are left
    /// to the template.
    fn inputs<'u>(&mut self, template: &At<'d>, caller: &At<'d>, scope: &Scope<'u>, keeps_defaults: bool) -> Result<Scope<'u>, Refusal> {
        caller.get("arguments").iter().try_for_each(|arguments| arguments.only("parameters artifacts"))?;
        let mut inputs = Scope::new(scope.unit);
        for (list, declared) in ["parameters", "artifacts"].map(|list| (list, template.list(&format!("inputs.{list}")))) {
            for unused in
                caller.list(&format!("arguments.{list}")).iter().filter(|given| declared.iter().all(|one| one.name() != given.name()))
            {
                self.note(unused, format!("the argument `{}` is left out: the template has no such input", unused.name()));
            }
        }
        let missing = |input: &At<'_>| {
            caller.refusal(format!("the input `{}` of `{}` gets no value", input.name(), template.name()), "add it to `arguments`")
        };
        for parameter in template.list("inputs.parameters") {
            let given = caller.list("arguments.parameters").into_iter().find(|given| given.name() == parameter.name());
            if !keeps_defaults {
                self.leave_out(&parameter, "enum description");
            }
            // If an argument is only the output of a step that was skipped, the input has its default.
            let is_one_tag = |given: &At<'_>| {
                given.value["value"]
                    .as_str()
                    .is_some_and(|text| text.rfind("{{") == Some(0) && !text.starts_with("{{=") && text.find("}}") == Some(text.len() - 2))
            };
            let own = parameter.get("default").or_else(|| parameter.get("value")).filter(|_| given.as_ref().is_some_and(is_one_tag));
            let scope = &own.and_then(|own| fixed(&inputs, &own).ok()).map_or_else(|| scope.clone(), |own| scope.with_default(&own));
            let value = match given.map(|given| self.default_of(&given, scope)).transpose()?.flatten() {
                Some(value) => value,
                None => match self.default_of(&parameter, &inputs)?.ok_or_else(|| missing(&parameter))? {
                    default if keeps_defaults && default.fixed().is_some() && !parameter.value.to_string().contains("{{") => continue,
                    default => default,
                },
            };
            inputs.values.insert(format!("inputs.parameters.{}", parameter.name()), value);
        }
        for artifact in template.list("inputs.artifacts") {
            match caller.list("arguments.artifacts").into_iter().find(|given| given.name() == artifact.name()) {
                Some(given) => drop(inputs.files.insert(artifact.name(), file(&given, scope)?)),
                None if artifact.is_true("optional") || artifact.get("raw").is_some() => {}
                None => return Err(artifact.only("name path mode recurseMode archive").err().unwrap_or_else(|| missing(&artifact))),
            }
        }
        Ok(inputs)
    }

    /// The one step for a call of a template. `caller` is a step, a task or a hook.
    pub(super) fn call(&mut self, template: &At<'d>, caller: &At<'d>, scope: &Scope<'_>, name: &str) -> Result<Body, Refusal> {
        // A template that is a single step and has a single caller is easier to read in that place.
        let is_local = !template.document.is_library() && is_single(template) && calls_of(template) <= 1;
        if caller.get("inline").is_some() && scope.item.is_some() && steps_of(template).iter().any(is_loop) {
            return Err(template.refusal("an `inline` template in a loop can't have a loop of its own", "give it a name in `templates`"));
        }
        if is_local || caller.get("inline").is_some() {
            let inputs = self.inputs(template, caller, scope, false)?;
            let body = self.body(template, inputs, name)?;
            return Ok(if is_single(template) { body } else { grouped(body, scope.unit.new_id(name)) });
        }
        let inputs = self.inputs(template, caller, scope, true)?;
        self.use_of(template, &inputs, caller, name)
    }

    /// The step that uses a template with these inputs.
    pub(super) fn use_of(&mut self, template: &At<'d>, inputs: &Scope<'_>, caller: &At<'_>, name: &str) -> Result<Body, Refusal> {
        let (signature, id, mut with) = (self.signature(template)?, inputs.unit.new_id(name), Map::new());
        for (variable, value) in &inputs.values {
            with.insert(member_of(variable.trim_start_matches("inputs.")), value.written());
        }
        for (name, file) in &inputs.files {
            let is_raw = template.list("inputs.artifacts").iter().any(|artifact| artifact.name() == *name && artifact.get("raw").is_some());
            let (File::Stored(expression), false) = (file, is_raw) else {
                return Err(caller.refusal(
                    format!("the file `{name}` is `raw` or has a `subPath`, and so can't be given to a template"),
                    "pass its text as a parameter, or the whole folder",
                ));
            };
            with.insert(member_of(&format!("artifacts.{name}")), embedded(expression).into());
        }
        for global in &signature.globals {
            if let (PROFILES, Some(_)) = (global.as_str(), &self.settings) {
                with.extend(self.workflow_profile()?.map(|profile| (global_parameter(global), json!([profile]))));
                continue;
            }
            let value: Text = inputs.global(global).ok_or_else(|| {
                caller.refusal(
                    format!("`{}` reads `{{{{{global}}}}}`, which has no value here", template.name()),
                    "add it to the workflow's `arguments`",
                )
            })?;
            with.insert(global_parameter(global), value.written());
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
        Ok(Body { outputs: outputs.collect(), steps: vec![step] })
    }
}

/// The file that an argument or an output names.
pub(super) fn file(artifact: &At<'_>, scope: &Scope<'_>) -> Result<File, Refusal> {
    artifact.only("name from fromExpression raw optional subPath")?;
    let whole = match (artifact.get("raw"), artifact.get("fromExpression")) {
        (Some(raw), _) => Ok(File::Raw(scope.text(&raw.need("data")?)?)),
        (None, Some(source)) => Ok(File::Stored(format!("({})", condition::expression(&source.text(), scope, &source)?))),
        (None, None) => scope.file(&artifact.need("from")?),
    }?;
    match (artifact.get("subPath"), whole) {
        (None, whole) => Ok(whole),
        (Some(part), File::Stored(folder)) => Ok(File::Part(folder, fixed(scope, &part)?)),
        (Some(part), _) => Err(part.refusal("only a stored folder can have a `subPath`", "pass the whole folder")),
    }
}
