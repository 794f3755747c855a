//! Converts a template that calls itself. The call that closes the circle starts a child run of a workflow that only uses the template.

use quorus_language::{API_VERSION, KIND};
use serde_json::{Map, Value, json};

use super::{
    Refusal,
    document::At,
    obstacles::unless_copied,
    template::{Converter, Needs, Signature, member_of},
    text::snake,
};

/// How deep Argo lets templates call each other by default.
pub(super) const DEPTH_MAX: u32 = 100;

pub(super) fn in_library(template: &At<'_>) -> Refusal {
    unless_copied(&template.refusal(format!("the template `{}` calls itself", template.name()), "write a loop as `repeat`"))
}

impl<'d> Converter<'_, 'd> {
    /// How to call a template that is still being converted. `name` is its name in the workflow.
    pub(super) fn child_signature(&mut self, template: &At<'d>, name: String) -> Result<Signature, Refusal> {
        let Some(settings) = self.settings.clone() else { return Err(in_library(template)) };
        if let Some(at) = ["parallelism", "volumeClaimTemplates"].iter().find_map(|key| settings.get(key)) {
            return Err(at.refusal("this is for one run, and a recursion starts child runs", "write the loop as `repeat`"));
        }
        self.note(template, "this template calls itself, so each further level is a child run");
        let text = template.document.root().value.to_string();
        let parameters = settings.arguments("parameters").into_iter().map(|given| format!("workflow.parameters.{}", given.name()));
        let keys = ["parameters", "artifacts"]
            .into_iter()
            .flat_map(|list| template.list(&format!("outputs.{list}")).into_iter().map(move |output| format!("{list}.{}", output.name())));
        let signature = Signature {
            name: format!("{}.{name}", self.definitions.name(self.document)),
            is_child: true,
            globals: parameters.filter(|variable| text.contains(variable)).collect(),
            outputs: keys.map(|key| (key.clone(), member_of(&key))).collect(),
            needs: Needs::default(),
        };
        self.recursive.insert(name, template.clone());
        Ok(signature)
    }

    /// Adds the workflows for the recursions of a converted workflow.
    pub(super) fn children(&mut self, parent: &Value) -> Result<(), Refusal> {
        let all = &parent["spec"]["templates"];
        for (name, template) in std::mem::take(&mut self.recursive) {
            let (id, mut templates) = (snake(&name), Map::new());
            let steps = json!([{"id": id, "use": name, "with": "${input}"}]);
            add_used(&steps, all, &mut templates);
            let text = json!(templates).to_string();
            if ["run.id", "run.uid", "run.started_at", "run.labels"].iter().any(|own| text.contains(own)) {
                let message = "a recursion starts child runs, which have their own names, labels and times";
                return Err(template.refusal(message, "pass `{{workflow.name}}` and the like as parameters"));
            }
            let mut spec = Map::from_iter(all[&name].get("input_schema").map(|schema| ("input_schema".to_owned(), schema.clone())));
            spec.extend(["on_step_failure", "defaults"].map(|key| (key.to_owned(), parent["spec"][key].clone())));
            spec.insert("steps".to_owned(), if spec.contains_key("input_schema") { steps } else { json!([{"id": id, "use": name}]) });
            spec.extend(all[&name].get("output").map(|_| ("output".to_owned(), format!("${{steps.{id}.output}}").into())));
            spec.insert("templates".to_owned(), templates.into());
            let mut metadata = json!({"name": format!("{}.{name}", self.definitions.name(self.document))});
            if let Some(namespace) = self.document.namespace() {
                metadata["namespace"] = namespace.into();
            }
            self.result.definitions.push(json!({"api_version": API_VERSION, "kind": KIND, "metadata": metadata, "spec": spec}));
        }
        Ok(())
    }
}

/// Adds those of `all` templates that some steps use, directly or through others.
fn add_used(steps: &Value, all: &Value, used: &mut Map<String, Value>) {
    for step in steps.as_array().into_iter().flatten() {
        ["group", "for_each", "repeat"].iter().for_each(|kind| add_used(&step[kind]["steps"], all, used));
        if let Some((name, template)) = step["use"].as_str().and_then(|name| Some((name, all.get(name)?)))
            && used.insert(name.to_owned(), template.clone()).is_none()
        {
            add_used(&template["steps"], all, used);
        }
    }
}
