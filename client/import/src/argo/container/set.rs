//! Converts a `containerSet` whose containers share nothing. Each becomes a step with a pod of its own.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::argo::{
    Refusal,
    document::At,
    graph::in_reading_order,
    scope::Scope,
    template::{Body, Converter, grouped},
};

/// The signs that containers share files or the network.
const SHARED: [&str; 5] = ["\"volumeMounts\"", "\"ports\"", "localhost", "127.0.0.1", "[::1]"];
/// The container that has the outputs of the template.
const MAIN: &str = "main";

impl Converter<'_, '_> {
    pub(in crate::argo) fn container_set(&mut self, template: &At<'_>, scope: &Scope<'_>, name: &str) -> Result<Body, Refusal> {
        const HINT: &str = "make each container a step, and share files by `volume`";
        let set = template.need("containerSet")?;
        let without_image = |container: &At<'_>| without(container.value, &["image"]).to_string();
        let text =
            set.list("containers").iter().map(without_image).chain([without(set.value, &["containers"]).to_string()]).collect::<String>();
        if SHARED.iter().any(|sign| text.contains(sign)) || !template.list("inputs.artifacts").is_empty() {
            return Err(set.refusal("these containers share files or the network, and steps in pods of their own can't", HINT));
        }
        let defaults = self.settings.as_ref().and_then(|settings| settings.get("templateDefaults"));
        if let Some(at) = template.get("activeDeadlineSeconds").or(defaults) {
            return Err(at.refusal("this can't be converted for a `containerSet`", HINT));
        }
        set.allow("containers");
        for place in template.list("outputs.artifacts").iter().filter_map(|artifact| artifact.get("s3")) {
            place.refuse("this can't be converted for a `containerSet`", HINT);
        }
        self.note(&set, "each container becomes a step with a pod of its own");
        let containers = set.need("containers")?.elements();
        let ids: BTreeMap<String, String> = containers.iter().map(|at| (at.name(), scope.unit.new_id(&at.name()))).collect();
        let mut all = Body::default();
        for container in &containers {
            let is_main = container.name() == MAIN;
            let alone = with_container(template.value, container.value, is_main);
            let at = At { value: &alone, ..if is_main { template } else { container }.clone() };
            let Body { mut steps, outputs } = self.container(&at, scope.clone(), ids[&container.name()].clone())?;
            let id = |name: At<'_>| ids.get(&name.text()).ok_or_else(|| name.refusal("there is no such container", "correct the name"));
            let needs = container.list("dependencies").into_iter().map(id).collect::<Result<Vec<_>, _>>()?;
            if !needs.is_empty() {
                steps[0]["needs"] = json!(needs);
            }
            all.steps.extend(steps.into_iter().map(in_reading_order));
            all.outputs.extend(outputs);
        }
        Ok(grouped(all, scope.unit.new_id(name)))
    }
}

/// A template that has one container of its set as its `container`.
fn with_container(template: &Value, container: &Value, keeps_outputs: bool) -> Value {
    let mut alone = without(template, if keeps_outputs { &["containerSet"] } else { &["containerSet", "outputs"] });
    alone["container"] = without(container, &["dependencies"]);
    alone
}

fn without(mapping: &Value, fields: &[&str]) -> Value {
    let mut rest = mapping.as_object().cloned().unwrap_or_default();
    rest.retain(|key, _| !fields.contains(&key.as_str()));
    Value::Object(rest)
}
