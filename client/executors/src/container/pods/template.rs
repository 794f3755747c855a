//! What the operator sets for pods: the template of a worker, and the `pod` of each profile.

use std::str::FromStr;

use quorus_pods::{Conflict, combine, quantity, require_placement};
use serde_json::Value;

use super::super::job::{Amounts, Job};
use crate::yaml::with_standard_tags;

/// The container that runs the command of a step.
pub(super) const STEP: &str = "step";
/// The container of a template that has the settings of those that copy files.
pub(super) const FILES: &str = "files";

/// A Pod with what the operator sets for all steps. Its container `step` has the settings of the step's container, and
/// `files` has those of the containers that copy files.
#[derive(Clone, Debug, Default)]
pub struct PodTemplate(Value);

impl FromStr for PodTemplate {
    type Err = String;

    /// Reads YAML or JSON.
    fn from_str(text: &str) -> Result<Self, String> {
        Self::of(read_yaml(text)?)
    }
}

/// Reads a number such as `0400` as octal, as kubectl does.
pub(in super::super) fn read_yaml(text: &str) -> Result<Value, String> {
    let options = serde_saphyr::options! { legacy_octal_numbers: true };
    serde_saphyr::from_str_with_options(&with_standard_tags(text), options).map_err(|error| error.to_string())
}

impl PodTemplate {
    pub(in super::super) fn of(pod: Value) -> Result<Self, String> {
        let Value::Object(fields) = &pod else {
            return Err("expected a Pod, with `spec`".to_owned());
        };
        if let Some(kind) = fields.get("kind").filter(|kind| **kind != "Pod") {
            return Err(format!("`kind` is {kind}, expected Pod"));
        }
        if let Some(name) = fields.keys().find(|name| !["apiVersion", "kind", "metadata", "spec"].contains(&name.as_str())) {
            return Err(format!("a Pod has no `{name}`; its settings are below `spec`"));
        }
        let containers = match &pod["spec"]["containers"] {
            Value::Null => &[],
            Value::Array(containers) => containers.as_slice(),
            _ => return Err("`spec.containers` must be a list".to_owned()),
        };
        for container in containers.iter().filter(|container| container["name"] != FILES) {
            if container["name"] != STEP {
                let remedy = "write a sidecar into `initContainers`, with `restartPolicy: Always`";
                return Err(format!("a container has the name {}, expected `{STEP}` or `{FILES}`; {remedy}", container["name"]));
            }
            if let Some(name) = ["image", "command", "args"].into_iter().find(|name| container.get(name).is_some()) {
                return Err(format!("the container `{STEP}` has `{name}`, which each step chooses"));
            }
        }
        Ok(Self(pod))
    }

    /// Lets no profile replace the `nodeSelector` or the `nodeName` of this template.
    pub fn require_placement(&mut self) {
        require_placement(&mut self.0);
    }

    pub(in super::super) fn value(&self) -> &Value {
        &self.0
    }

    /// This template with the profiles of a step.
    pub(super) fn with<'p>(&self, profiles: impl IntoIterator<Item = &'p Self>) -> Result<Self, Conflict> {
        combine(&self.0, &profiles.into_iter().map(|profile| &profile.0).collect::<Vec<_>>()).map(Self)
    }

    /// All but the containers `step` and `files`.
    pub(super) fn without_containers(&self) -> Value {
        let mut pod = self.0.clone();
        pod.get_mut("spec").and_then(Value::as_object_mut).map(|spec| spec.shift_remove("containers"));
        pod
    }

    /// Null if there is no such container.
    pub(super) fn container(&self, name: &str) -> &Value {
        self.0["spec"]["containers"].as_array().into_iter().flatten().find(|container| container["name"] == name).unwrap_or(&Value::Null)
    }

    /// Gives a job the resources of the container `step`, where it only has the worker's maximum.
    pub(super) fn lower_defaults(&self, job: &mut Job) {
        let amounts = |name: &str, factor: f64| {
            let amount = |side: &str| quantity(&self.container(STEP)["resources"][side][name]).map(|value| (value * factor).round() as u64);
            Amounts { request: amount("requests"), limit: amount("limits") }
        };
        job.lower_defaults(amounts("cpu", 1000.0), amounts("memory", 1.0));
    }

    /// The first setting of the container `step` that Kubernetes allows in no init container. A step with outputs is one.
    pub(super) fn only_without_outputs(&self) -> Option<&'static str> {
        ["lifecycle", "livenessProbe", "readinessProbe", "startupProbe"].into_iter().find(|name| self.container(STEP).get(name).is_some())
    }

    /// True if the containers that copy files have a volume of the operator.
    pub(super) fn mounts_for_files(&self) -> bool {
        self.container(FILES).get("volumeMounts").is_some()
    }

    /// True if the template has the image of the containers that copy files.
    pub(super) fn has_files_image(&self) -> bool {
        self.container(FILES).get("image").is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_makes_a_label_a_text() {
        let template: PodTemplate = "metadata: {labels: {a: !str 1, b: !!str true}}".parse().unwrap();
        assert_eq!(template.value()["metadata"]["labels"], serde_json::json!({"a": "1", "b": "true"}));
    }

    #[test]
    fn a_wrong_template_for_pods_is_explained() {
        for (template, expected) in [
            ("kind: Job", "expected Pod"),
            ("nodeSelector: {a: b}", "below `spec`"),
            ("spec: {containers: [{name: main}]}", "expected `step` or `files`"),
            ("spec: {containers: [{name: step, image: a}]}", "which each step chooses"),
        ] {
            let error = template.parse::<PodTemplate>().unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
