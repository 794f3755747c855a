//! The pod and the Secret of a job. Later layers win: the defaults, the template of the operator, and the job.
//!
//! With files, a pod has three containers that run one after the other: `fetch`, `step` and `store`. So the step needs no
//! wrapper, and gets no credentials of the storage.

use std::str::FromStr;

use serde_json::{Map, Value, json};

use super::{
    super::job::{FOLDER, Job, KEY_LABEL, TOKEN_LABEL},
    claims::CLAIM_ANNOTATION,
};

pub(super) const FETCH: &str = "fetch";
pub(super) const STEP: &str = "step";
pub(super) const STORE: &str = "store";
/// The container of a template that has the settings of `fetch` and `store`.
const FILES: &str = "files";

/// The annotation with the name of the pod's Secret.
pub(super) const SECRET_ANNOTATION: &str = "quorus/secret";
/// The entry of the Secret that says which files to copy. No variable has such a name.
const TRANSFER_KEY: &str = ".transfer";
const TRANSFER_FOLDER: &str = "/run/quorus";
const FILES_VOLUME: &str = "quorus-files";
const TRANSFER_VOLUME: &str = "quorus-transfer";

/// A Pod with what the operator sets for all steps. Its container `step` has the settings of the step's container, and
/// `files` has those of the containers that copy files.
#[derive(Clone, Debug, Default)]
pub struct PodTemplate {
    pod: Map<String, Value>,
    step: Value,
    files: Value,
}

impl FromStr for PodTemplate {
    type Err = String;

    /// Reads YAML or JSON.
    fn from_str(text: &str) -> Result<Self, String> {
        let Value::Object(mut pod) = serde_saphyr::from_str(text).map_err(|error| error.to_string())? else {
            return Err("expected a Pod, with `spec`".to_owned());
        };
        if let Some(kind) = pod.get("kind").filter(|kind| **kind != "Pod") {
            return Err(format!("`kind` is {kind}, expected Pod"));
        }
        if let Some(name) = pod.keys().find(|name| !["apiVersion", "kind", "metadata", "spec"].contains(&name.as_str())) {
            return Err(format!("a Pod has no `{name}`; its settings are below `spec`"));
        }
        let mut template = Self::default();
        match pod.get_mut("spec").and_then(Value::as_object_mut).and_then(|spec| spec.remove("containers")) {
            None | Some(Value::Null) => {}
            Some(Value::Array(containers)) => {
                for container in containers {
                    match container["name"].as_str() {
                        Some(STEP) => template.step = container,
                        Some(FILES) => template.files = container,
                        _ => {
                            let remedy = "write a sidecar into `initContainers`, with `restartPolicy: Always`";
                            return Err(format!(
                                "a container has the name {}, expected `{STEP}` or `{FILES}`; {remedy}",
                                container["name"]
                            ));
                        }
                    }
                }
            }
            Some(_) => return Err("`spec.containers` must be a list".to_owned()),
        }
        if let Some(name) = ["image", "command", "args"].into_iter().find(|name| template.step.get(name).is_some()) {
            return Err(format!("the container `{STEP}` has `{name}`, which each step chooses"));
        }
        Ok(Self { pod, ..template })
    }
}

impl PodTemplate {
    /// True if the containers that copy files have a volume of the operator.
    pub(super) fn mounts_for_files(&self) -> bool {
        self.files.get("volumeMounts").is_some()
    }

    /// True if the template has the image of the containers that copy files.
    pub(super) fn has_files_image(&self) -> bool {
        self.files.get("image").is_some()
    }
}

/// What the pods of a worker have in common.
#[derive(Debug, Default)]
pub(super) struct Common {
    pub(super) template: PodTemplate,
    pub(super) files_image: Option<String>,
    pub(super) files_secret: Option<String>,
}

impl Common {
    /// `secret` is the name that the pod's Secret will have.
    pub(super) fn pod(&self, job: &Job, secret: &str, claim: &str) -> Value {
        let mut pod = json!({"spec": {
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "securityContext": {"seccompProfile": {"type": "RuntimeDefault"}},
        }});
        merge(&mut pod, Value::Object(self.template.pod.clone()));
        let mut containers = vec![self.step(job, secret)];
        if job.has_folder {
            containers.insert(0, self.copier(FETCH));
            containers.extend((!job.files.outputs.is_empty()).then(|| self.copier(STORE)));
            let transfer = json!({"secretName": secret, "items": [{"key": TRANSFER_KEY, "path": "transfer.json"}]});
            let volumes = json!([{"name": FILES_VOLUME, "emptyDir": {}}, {"name": TRANSFER_VOLUME, "secret": transfer}]);
            merge(&mut pod, json!({"spec": {"volumes": volumes}}));
        }
        let last = containers.pop();
        let labels = json!({"app.kubernetes.io/managed-by": "quorus", KEY_LABEL: job.key, TOKEN_LABEL: job.token.to_string()});
        let mut annotations = json!({SECRET_ANNOTATION: secret, CLAIM_ANNOTATION: claim, "kubectl.kubernetes.io/default-container": STEP});
        merge(&mut annotations, json!(job.about));
        let metadata = json!({"name": job.name, "labels": labels, "annotations": annotations});
        let spec = json!({"restartPolicy": "Never", "initContainers": containers, "containers": [last]});
        merge(&mut pod, json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}));
        pod
    }

    fn step(&self, job: &Job, secret: &str) -> Value {
        let mut container = without_privileges(&self.template.step);
        let variable = |name: &String| json!({"name": name, "valueFrom": {"secretKeyRef": {"name": secret, "key": name}}});
        let mut resources = Map::new();
        resources.extend(job.cpu.map(|millis| ("cpu".to_owned(), json!(format!("{millis}m")))));
        resources.extend(job.memory.map(|bytes| ("memory".to_owned(), json!(bytes.to_string()))));
        // Kubernetes would replace `$(NAME)` by a variable, and `$$` by `$`.
        let words = |words: &[String]| words.iter().map(|word| word.replace('$', "$$")).collect::<Vec<_>>();
        let of_job = json!({
            "name": STEP,
            "image": job.image,
            "command": words(&job.command),
            "args": words(&job.args),
            "workingDir": job.workdir,
            "env": job.env.keys().map(variable).collect::<Vec<_>>(),
            "resources": {"requests": resources, "limits": resources},
            "volumeMounts": job.has_folder.then(|| json!([{"name": FILES_VOLUME, "mountPath": FOLDER}])),
        });
        merge(&mut container, of_job);
        container
    }

    /// The container `fetch` or `store`.
    fn copier(&self, name: &str) -> Value {
        let mut container = without_privileges(&self.template.files);
        let own = json!({
            "name": name,
            "image": self.files_image,
            "command": ["quorus", "worker", "transfer", name, format!("{TRANSFER_FOLDER}/transfer.json")],
            "envFrom": self.files_secret.as_ref().map(|secret| json!([{"secretRef": {"name": secret}}])),
            "volumeMounts": [{"name": FILES_VOLUME, "mountPath": FOLDER}, {"name": TRANSFER_VOLUME, "mountPath": TRANSFER_FOLDER}],
        });
        merge(&mut container, own);
        container
    }
}

/// The Secret with the environment of a job. Kubernetes deletes it with the pod of this uid.
pub(super) fn secret(job: &Job, name: &str, uid: &str, transfer: Option<String>) -> Value {
    let mut data = job.env.clone();
    data.extend(transfer.map(|transfer| (TRANSFER_KEY.to_owned(), transfer)));
    let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": job.name, "uid": uid});
    let metadata = json!({"name": name, "labels": {"app.kubernetes.io/managed-by": "quorus"}, "ownerReferences": [owner]});
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "immutable": true, "stringData": data})
}

fn without_privileges(template: &Value) -> Value {
    let mut container = json!({"securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}}});
    merge(&mut container, template.clone());
    container
}

/// Mappings are merged, lists are joined, and null changes nothing.
fn merge(base: &mut Value, over: Value) {
    match (base, over) {
        (_, Value::Null) => {}
        (Value::Object(base), Value::Object(over)) => {
            for (name, value) in over.into_iter().filter(|(_, value)| !value.is_null()) {
                merge(base.entry(name).or_insert(Value::Null), value);
            }
        }
        (Value::Array(base), Value::Array(over)) => base.extend(over),
        (base, over) => *base = over,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::executors::container::job::tests::job;

    fn pod(template: &str, with: Value) -> Value {
        let common =
            Common { template: template.parse().unwrap(), files_image: Some("quorus".to_owned()), files_secret: Some("s3".to_owned()) };
        common.pod(&job(with).unwrap(), "own", "50/a")
    }

    #[test]
    fn a_pod_has_no_privileges_and_no_values_of_variables() {
        let pod = pod("spec: {}", json!({"image": "debian", "command": "echo $(date) $$", "env": {"A": "s3cret"}, "cpu": 2}));
        assert!(!pod.to_string().contains("s3cret"));
        assert_eq!(pod["spec"]["automountServiceAccountToken"], false);
        let step = &pod["spec"]["containers"][0];
        assert_eq!(step["securityContext"], json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}}));
        assert_eq!(step["command"], json!(["sh", "-c", "echo $$(date) $$$$"]));
        assert_eq!(step["resources"]["limits"], json!({"cpu": "2000m", "memory": "1073741824"}));
    }

    #[test]
    fn the_step_of_a_pod_runs_between_its_copies_and_without_their_credentials() {
        let template = "spec: {initContainers: [{name: proxy}], containers: [{name: step, volumeMounts: [{name: cache}]}]}";
        let pod = pod(template, json!({"image": "debian", "files": {"out": ["a"]}}));
        let first = pod["spec"]["initContainers"].as_array().unwrap();
        assert_eq!(first.iter().map(|container| container["name"].as_str().unwrap()).collect::<Vec<_>>(), ["proxy", FETCH, STEP]);
        assert_eq!(first[2]["volumeMounts"], json!([{"name": "cache"}, {"name": FILES_VOLUME, "mountPath": FOLDER}]));
        assert!(first[2].get("envFrom").is_none());
        assert_eq!(pod["spec"]["containers"][0]["envFrom"], json!([{"secretRef": {"name": "s3"}}]));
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
