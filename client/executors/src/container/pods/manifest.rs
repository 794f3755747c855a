//! The pod and the Secret of a job. Later layers win: the defaults, the template with the profiles of the step, and the job.
//!
//! With files or results, a pod has up to three containers that run one after the other: `fetch`, `step` and `store`. So the step needs no
//! wrapper, and gets no credentials of the storage. After a failure of the step, `store` does not run. Then Kubernetes stops
//! the sidecar `keep`, which stores the outputs before it ends.

use quorus_pods::{Conflict, merge};
use serde_json::{Map, Value, json};

use super::{
    super::{
        job::{Job, KEY_LABEL, TOKEN_LABEL},
        profiles::Profile,
        volumes::{RUN_LABEL, RunVolumes},
    },
    claims::CLAIM_ANNOTATION,
    mounts,
    template::{FILES, PodTemplate, STEP},
};

pub(super) const FETCH: &str = "fetch";
pub(super) const STORE: &str = "store";
pub(super) const KEEP: &str = "keep";

/// The annotation with the name of the pod's Secret.
pub(super) const SECRET_ANNOTATION: &str = "quorus/secret";
/// The entry of the Secret that says which files to copy. No variable has such a name.
const TRANSFER_KEY: &str = ".transfer";
const TRANSFER_FOLDER: &str = "/run/quorus";
const TRANSFER_VOLUME: &str = "quorus-transfer";
const RUN_VOLUME: &str = "quorus-run";
/// The least limits of the containers that copy files: in thousandths of a core, and in bytes.
const COPY_CPU: u64 = 500;
const COPY_MEMORY: u64 = 256 << 20;
/// What the sidecar `keep` requests.
const KEEP_CPU: u64 = 10;
const KEEP_MEMORY: u64 = 16 << 20;
/// With these, Istio and Linkerd start their proxy before the init containers, which have no network otherwise.
const PROXY_FIRST: [&str; 2] = ["sidecar.istio.io/nativeSidecar", "config.beta.linkerd.io/proxy-enable-native-sidecar"];

/// What the pods of a worker have in common.
#[derive(Debug, Default)]
pub(super) struct Common {
    pub(super) template: PodTemplate,
    pub(super) files_image: Option<String>,
    pub(super) files_secret: Option<String>,
    pub(super) volumes: Option<RunVolumes>,
    /// False for a Kubernetes that would take a sidecar for an init container, and wait for its end.
    pub(super) has_sidecars: bool,
}

impl Common {
    /// The worker's template with the profiles of a step.
    pub(super) fn template_with(&self, profiles: &[Profile]) -> Result<PodTemplate, Conflict> {
        self.template.with(profiles.iter().filter_map(|profile| profile.pod.as_ref()))
    }

    /// `template` is from [`Common::template_with`]. `secret` is the name that the pod's Secret will have.
    pub(super) fn pod(&self, job: &Job, template: &PodTemplate, secret: &str, claim: &str) -> Value {
        let has_store = !job.files.outputs.is_empty() || !job.results.is_empty();
        let mut pod = json!({"spec": {
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "securityContext": {"seccompProfile": {"type": "RuntimeDefault"}},
        }});
        if job.has_folder || has_store {
            pod["metadata"] = json!({"annotations": Map::from_iter(PROXY_FIRST.map(|name| (name.to_owned(), json!("true"))))});
        }
        let [mut step, mut files] = [STEP, FILES].map(|name| least_privileges(template.container(name)));
        merge(&mut files, json!({"resources": copy_resources(job).filter(|_| self.template.container(FILES).get("resources").is_none())}));
        merge(&mut pod, template.without_containers());
        merge(&mut step, template.container(STEP).clone());
        merge(&mut files, template.container(FILES).clone());
        merge(&mut step, step_of(job, secret));
        self.add_run_volume(job, &mut pod, &mut step);
        let of_step = mounts::add(job, &mut pod, &mut step, &mut files);
        if job.has_folder || has_store {
            let transfer = json!({"secretName": secret, "items": [{"key": TRANSFER_KEY, "path": "transfer.json"}]});
            merge(&mut pod, json!({"spec": {"volumes": [{"name": TRANSFER_VOLUME, "secret": transfer}]}}));
        }
        let fetch = job.has_folder.then(|| self.copier(FETCH, &files));
        merge(&mut files, json!({"volumeMounts": of_step}));
        let store = has_store.then(|| self.copier(STORE, &files));
        let keep = (self.has_sidecars && has_store).then(|| self.keeper(&files));
        let mut containers: Vec<Value> = fetch.into_iter().chain(keep).chain([step]).chain(store).collect();
        let last = containers.pop();
        let labels = json!({"app.kubernetes.io/managed-by": "quorus", KEY_LABEL: job.key, TOKEN_LABEL: job.token.to_string()});
        let mut annotations = json!({SECRET_ANNOTATION: secret, CLAIM_ANNOTATION: claim, "kubectl.kubernetes.io/default-container": STEP});
        merge(&mut annotations, json!(job.about));
        let metadata = json!({"name": job.name, "labels": labels, "annotations": annotations});
        let spec = json!({"restartPolicy": "Never", "initContainers": containers, "containers": [last]});
        merge(&mut pod, json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}));
        pod
    }

    fn add_run_volume(&self, job: &Job, pod: &mut Value, step: &mut Value) {
        let Some((path, volumes)) = job.volume.as_ref().zip(self.volumes.as_ref()) else { return };
        let labels = json!({RUN_LABEL: job.about.get(RUN_LABEL)});
        // Steps that run side by side must be on the machine that has the volume.
        let together = json!([{"labelSelector": {"matchLabels": labels}, "topologyKey": "kubernetes.io/hostname"}]);
        let affinity = (!volumes.is_shared).then(|| json!({"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": together}}));
        let volume = json!({"name": RUN_VOLUME, "persistentVolumeClaim": {"claimName": job.volume_name()}});
        merge(pod, json!({"metadata": {"labels": labels}, "spec": {"volumes": [volume], "affinity": affinity}}));
        merge(step, json!({"volumeMounts": [{"name": RUN_VOLUME, "mountPath": path}]}));
    }

    /// The sidecar `keep`. It waits beside the step, so it requests next to nothing.
    fn keeper(&self, settings: &Value) -> Value {
        let mut container = self.copier(KEEP, settings);
        container["restartPolicy"] = "Always".into();
        let named = |resource: &str| ["requests", "limits"].iter().any(|part| container["resources"][part].get(resource).is_some());
        let requests = amounts(named("cpu").then_some(KEEP_CPU), named("memory").then_some(KEEP_MEMORY));
        merge(&mut container, json!({"resources": {"requests": requests}}));
        container
    }

    /// A container that copies files.
    fn copier(&self, name: &str, settings: &Value) -> Value {
        let mut container = settings.clone();
        let own = json!({
            "name": name,
            "image": self.files_image,
            "command": ["quorus", "worker", "transfer", name, format!("{TRANSFER_FOLDER}/transfer.json")],
            "envFrom": self.files_secret.as_ref().map(|secret| json!([{"secretRef": {"name": secret}}])),
            "volumeMounts": [{"name": TRANSFER_VOLUME, "mountPath": TRANSFER_FOLDER}],
        });
        merge(&mut container, own);
        container
    }
}

/// What a job sets in the container `step`.
fn step_of(job: &Job, secret: &str) -> Value {
    let variable = |name: &String| json!({"name": name, "valueFrom": {"secretKeyRef": {"name": secret, "key": name}}});
    // Kubernetes would replace `$(NAME)` by a variable, and `$$` by `$`.
    let allow = |word: String, name: &String| word.replace(&format!("$$({name})"), &format!("$({name})"));
    let words = |words: &[String]| words.iter().map(|word| job.expand.iter().fold(word.replace('$', "$$"), allow)).collect::<Vec<_>>();
    json!({
        "name": STEP,
        "image": job.image,
        "command": words(&job.command),
        "args": words(&job.args),
        "workingDir": job.workdir,
        "env": job.env.keys().map(variable).collect::<Vec<_>>(),
        "resources": {"requests": requests(job), "limits": amounts(job.cpu, job.memory)},
    })
}

fn amounts(cpu: Option<u64>, memory: Option<u64>) -> Map<String, Value> {
    let cpu = cpu.map(|millis| ("cpu".to_owned(), json!(format!("{millis}m"))));
    cpu.into_iter().chain(memory.map(|bytes| ("memory".to_owned(), json!(bytes.to_string())))).collect()
}

fn requests(job: &Job) -> Map<String, Value> {
    amounts(job.cpu_request.or(job.cpu), job.memory_request.or(job.memory))
}

/// A quota may demand that each container names its resources. The copies never run beside the step, so with its requests
/// the pod needs no more room.
fn copy_resources(job: &Job) -> Option<Value> {
    let limits = amounts(job.cpu.map(|cpu| cpu.max(COPY_CPU)), job.memory.map(|memory| memory.max(COPY_MEMORY)));
    Some(requests(job)).filter(|requests| !requests.is_empty()).map(|requests| json!({"requests": requests, "limits": limits}))
}

/// The claim for the volume of a job's run.
pub(super) fn volume(job: &Job, volumes: &RunVolumes) -> Value {
    let labels = json!({"app.kubernetes.io/managed-by": "quorus", RUN_LABEL: job.about.get(RUN_LABEL)});
    let mode = if volumes.is_shared { "ReadWriteMany" } else { "ReadWriteOnce" };
    let spec =
        json!({"accessModes": [mode], "storageClassName": volumes.class, "resources": {"requests": {"storage": volumes.size.to_string()}}});
    let metadata = json!({"name": job.volume_name(), "labels": labels, "annotations": job.about_run()});
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec})
}

/// The Secret with the environment of a job. Kubernetes deletes it with the pod of this uid.
pub(super) fn secret(job: &Job, name: &str, uid: &str, transfer: Option<String>) -> Value {
    let mut data = job.env.clone();
    data.extend(transfer.map(|transfer| (TRANSFER_KEY.to_owned(), transfer)));
    let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": job.name, "uid": uid});
    let metadata = json!({"name": name, "labels": {"app.kubernetes.io/managed-by": "quorus"}, "ownerReferences": [owner]});
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "immutable": true, "stringData": data})
}

/// The defaults of a container with these settings.
fn least_privileges(settings: &Value) -> Value {
    json!({"securityContext": {"allowPrivilegeEscalation": can_escalate(settings), "capabilities": {"drop": ["ALL"]}}})
}

/// Kubernetes refuses `allowPrivilegeEscalation: false` for a container that is privileged or has `CAP_SYS_ADMIN`.
fn can_escalate(container: &Value) -> bool {
    let context = &container["securityContext"];
    context["privileged"] == true || context["capabilities"]["add"].as_array().is_some_and(|added| added.contains(&json!("CAP_SYS_ADMIN")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::job::tests::job;

    fn pod(template: &str, with: Value) -> Value {
        with_profiles(template, &[], with)
    }

    /// Each profile is the `spec` of its pod. The worker's `--max-memory` is 1GiB.
    fn with_profiles(template: &str, profiles: &[&str], with: Value) -> Value {
        let common = Common {
            template: template.parse().unwrap(),
            files_image: Some("quorus".to_owned()),
            files_secret: Some("s3".to_owned()),
            volumes: None,
            has_sidecars: true,
        };
        let profile = |spec: &&str| format!("{{namespaces: [a], pod: {{spec: {spec}}}}}").parse().unwrap();
        let template = common.template_with(&profiles.iter().map(profile).collect::<Vec<_>>()).unwrap();
        let mut job = job(with).unwrap();
        template.lower_defaults(&mut job);
        common.pod(&job, &template, "own", "50/a")
    }

    /// The container of a step with one profile, which has these settings for it.
    fn step_with(settings: &str, with: Value) -> Value {
        with_profiles("spec: {}", &[&format!("{{containers: [{{name: step, {settings}}}]}}")], with)["spec"]["containers"][0].take()
    }

    #[test]
    fn a_pod_has_the_requirements_of_its_template_and_of_each_profile_in_one_term() {
        let only = |key: &str| {
            let required = json!({"nodeSelectorTerms": [{"matchExpressions": [{"key": key, "operator": "In", "values": ["1"]}]}]});
            json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}}).to_string()
        };
        let pod = with_profiles(&format!("spec: {}", only("a")), &[&only("b"), &only("c")], json!({"image": "debian"}));
        let terms = &pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"];
        let requirements = ["a", "b", "c"].map(|key| json!({"key": key, "operator": "In", "values": ["1"]}));
        assert_eq!(*terms, json!([{"matchExpressions": requirements}]));
    }

    #[test]
    fn a_variable_that_a_profile_or_the_step_replaces_stays_before_its_readers() {
        let template = "spec: {containers: [{name: step, env: [{name: HOST, value: a}, {name: DB}, {name: URL, value: $(HOST)/$(DB)}]}]}";
        let profile = "{containers: [{name: step, env: [{name: HOST, value: b}]}]}";
        let pod = with_profiles(template, &[profile], json!({"image": "debian", "env": {"DB": "c"}}));
        let env = &pod["spec"]["containers"][0]["env"];
        assert_eq!([&env[0]["value"], &env[1]["valueFrom"]["secretKeyRef"]["key"], &env[2]["name"]], ["b", "DB", "URL"]);
    }

    #[test]
    fn the_maximum_of_the_worker_does_not_replace_smaller_resources() {
        const MIB: u64 = 1 << 20;
        for (resources, memory, expected) in [
            ("{limits: {memory: 256Mi}}", json!(null), [256, 256]),
            ("{limits: {memory: 256Mi}, requests: {memory: 64Mi}}", json!(null), [64, 256]),
            ("{requests: {memory: 64Mi}}", json!(null), [64, 1024]),
            ("{limits: {memory: 2Gi}, requests: {memory: 2Gi}}", json!(null), [1024, 1024]),
            ("{limits: {memory: 256Mi}, requests: {memory: 64Mi}}", json!("1GiB"), [1024, 1024]),
            ("{limits: {memory: 256Mi}, requests: {memory: 64Mi}}", json!({"request": "128MiB"}), [128, 256]),
            ("{limits: {memory: 256Mi}}", json!({"request": "512MiB"}), [512, 1024]),
        ] {
            let step = step_with(&format!("resources: {resources}"), json!({"image": "debian", "memory": memory}));
            let amounts = ["requests", "limits"].map(|side| step["resources"][side]["memory"].clone());
            assert_eq!(amounts, expected.map(|mebibytes| json!((mebibytes * MIB).to_string())), "{resources} {memory}");
        }
    }

    #[test]
    fn only_a_privileged_container_may_gain_privileges() {
        for (context, expected) in [
            ("{privileged: true}", true),
            ("{capabilities: {add: [CAP_SYS_ADMIN]}}", true),
            ("{privileged: false, capabilities: {add: [CHOWN]}}", false),
            ("{privileged: true, allowPrivilegeEscalation: false}", false),
        ] {
            let step = step_with(&format!("securityContext: {context}"), json!({"image": "debian"}));
            assert_eq!(step["securityContext"]["allowPrivilegeEscalation"], expected, "{context}");
        }
    }

    #[test]
    fn a_mode_with_a_leading_zero_is_octal() {
        let volumes = |name: &str| format!("{{volumes: [{{name: {name}, secret: {{secretName: '0400', defaultMode: 0400}}}}]}}");
        let pod = with_profiles(&format!("spec: {}", volumes("a")), &[&volumes("b")], json!({"image": "debian"}));
        let secret = json!({"secretName": "0400", "defaultMode": 256});
        assert_eq!(pod["spec"]["volumes"], json!([{"name": "a", "secret": secret}, {"name": "b", "secret": secret}]));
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
        assert_eq!(first.iter().map(|container| container["name"].as_str().unwrap()).collect::<Vec<_>>(), ["proxy", FETCH, KEEP, STEP]);
        assert_eq!(first[3]["volumeMounts"], json!([{"name": "cache"}, {"name": "quorus-files", "mountPath": "/quorus"}]));
        assert!(first[3].get("envFrom").is_none());
        assert_eq!(pod["spec"]["containers"][0]["envFrom"], json!([{"secretRef": {"name": "s3"}}]));
    }

    #[test]
    fn the_copies_of_a_pod_fit_a_quota_and_have_the_network_of_a_mesh() {
        let with = json!({"image": "debian", "results": {"a": {"path": "/tmp/a"}}, "cpu": {"request": 0.1, "limit": 2}, "memory": "64MiB"});
        let pod = pod("spec: {containers: [{name: step, volumeMounts: [{name: own, mountPath: /tmp}]}]}", with);
        let (step, store) = (&pod["spec"]["initContainers"][1], &pod["spec"]["containers"][0]);
        assert_eq!(pod["spec"]["initContainers"][0]["name"], KEEP);
        let requests = json!({"cpu": "100m", "memory": "67108864"});
        assert_eq!(step["resources"], json!({"requests": requests, "limits": {"cpu": "2000m", "memory": "67108864"}}));
        assert_eq!(store["resources"], json!({"requests": requests, "limits": {"cpu": "2000m", "memory": "268435456"}}));
        assert!(mounts(store).contains(" own:/step/0/tmp "), "{store}");
        assert_eq!(pod["metadata"]["annotations"]["sidecar.istio.io/nativeSidecar"], "true");
    }

    /// Each mount of a container as `VOLUME:PATH`.
    fn mounts(container: &Value) -> String {
        let shown = |mount: &Value| {
            let part = mount["subPath"].as_str().map(|part| format!("/{part}")).unwrap_or_default();
            format!("{}{part}:{}", mount["name"].as_str().unwrap(), mount["mountPath"].as_str().unwrap())
        };
        container["volumeMounts"].as_array().unwrap().iter().map(shown).collect::<Vec<_>>().join(" ").replace("quorus-", "")
    }

    #[test]
    fn results_are_read_from_the_volumes_that_they_were_written_to() {
        let with = json!({"image": "debian", "results": {"a": {"path": "/tmp/a"}, "b": {"path": "/tmp/b"}, "c": {"path": "/tmp/w/c"}}});
        let pod =
            pod("spec: {containers: [{name: step, volumeMounts: [{name: w, mountPath: /tmp/w}, {name: x, mountPath: /tmp/x}]}]}", with);
        assert_eq!(
            mounts(&pod["spec"]["containers"][0]),
            "results:/quorus/results tmp:/step/0/tmp tmp:/step/1/tmp w:/step/2/tmp/w transfer:/run/quorus"
        );
    }

    #[test]
    fn the_paths_of_a_step_replace_nothing_in_the_containers_that_copy_files() {
        let paths = json!({"src": "/src", "app": "/src/bin/app", "tool": "/usr/bin/quorus"});
        let pod = pod("spec: {}", json!({"image": "debian", "files": {"in": {"src": []}, "out": ["app", "tool"], "paths": paths}}));
        let ([fetch, keep, step], store) = ([0, 1, 2].map(|at| mounts(&pod["spec"]["initContainers"][at])), &pod["spec"]["containers"][0]);
        assert_eq!(fetch, "files:/quorus transfer:/run/quorus");
        assert_eq!(step, "files:/quorus files/in/src:/src path-1:/usr/bin");
        assert_eq!(keep, "files:/quorus files/in/src:/step/0/src path-1:/step/1/usr/bin transfer:/run/quorus");
        assert_eq!(keep, mounts(store));
        let around = json!({"in": {"tools": []}, "out": ["all"], "paths": {"tools": "/src/x/bin", "all": "/src"}});
        let error = mounts::check(&job(json!({"image": "debian", "files": around})).unwrap(), &Value::Null).unwrap_err();
        assert!(error.to_string().contains("has the mount /src/x/bin inside of it"), "{error}");
    }
}
