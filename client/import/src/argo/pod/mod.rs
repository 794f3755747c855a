//! Makes profiles of what a workflow and its templates set for their pods.

mod patch;
mod profile;
mod resource;

use quorus_pods::merge;
use serde_json::{Map, Value, json};

pub(super) use self::profile::{marked, plain};
use self::{patch::patched, profile::is_computed};
use super::{
    document::At,
    obstacles::{NO_VOLUME, unless_copied, with_code},
    scope::{MOUNT, Scope, Unit},
    template::{Converter, has_pod},
    text::{embedded, kebab},
};

/// The fields that have the same name and meaning in a workflow, in a template and in the `spec` of a pod.
pub(super) const SAME: &str = "serviceAccountName automountServiceAccountToken nodeSelector tolerations affinity securityContext hostAliases schedulerName resourceClaims";
/// The further fields of a workflow for its pods.
pub(super) const OF_WORKFLOW: &str =
    "imagePullSecrets dnsConfig dnsPolicy hostNetwork podPriorityClassName podResources podMetadata podSpecPatch";
/// All fields of a template for its pod.
pub(super) const OF_TEMPLATE: &str = "serviceAccountName automountServiceAccountToken nodeSelector tolerations affinity securityContext hostAliases \
    schedulerName resourceClaims priorityClassName podResources metadata podSpecPatch volumes sidecars initContainers";
/// The fields of a container that stay as they are.
pub(super) const OF_CONTAINER: &str = "volumeMounts envFrom securityContext imagePullPolicy ports lifecycle livenessProbe startupProbe";
/// The fields whose value is one text or one switch. A later profile replaces them, as a template does in Argo.
const SINGLE: [&str; 4] = ["serviceAccountName", "schedulerName", "priorityClassName", "dnsPolicy"];
const TOKEN: &str = "automountServiceAccountToken";
/// The longest part of a volume's name that stands in the name of a parameter.
const VOLUME_CHARS_MAX: usize = 30;

impl<'d> Converter<'_, 'd> {
    /// Adds the `profiles` and the `volume` of a step to its `with`. Returns true if the pod gets the token of an account.
    ///
    /// `env` has the variables that read others, which have a value only in the pod.
    pub(super) fn pod(
        &mut self,
        template: &At<'_>,
        (container, env): (&At<'_>, Vec<Value>),
        scope: &Scope<'_>,
        with: &mut Map<String, Value>,
    ) -> bool {
        let mut step = step_container(container, scope);
        merge(&mut step, json!({"env": (!env.is_empty()).then_some(env)}));
        self.pod_with(template, step, scope, with)
    }

    /// Adds `image` and `profiles` to the parameters of a template of the library, whose pod has the account and the placement of an Argo
    /// template. `container` has the settings of its container, and `purpose` names its profile.
    pub(super) fn pod_of_quorus(
        &mut self,
        template: &At<'_>,
        (container, purpose): (Value, &str),
        scope: &Scope<'_>,
        with: &mut Map<String, Value>,
    ) {
        let image = self.definitions.image;
        self.note(template, format!("a step runs in the image {image}, which the worker must allow; `--quorus-image` names another"));
        let mut fields = template.value.as_object().cloned().unwrap_or_default();
        if template.get("resource").is_none() {
            fields.retain(|key, _| has_pod(template) && SAME.split(' ').chain(["metadata", "priorityClassName"]).any(|kept| kept == key));
        }
        fields.insert("name".to_owned(), format!("{}-{purpose}", template.name()).into());
        let (mut step, mut own) = (json!({"name": "step"}), Map::new());
        merge(&mut step, container);
        step.as_object_mut().into_iter().for_each(|fields| fields.retain(|_, value| *value != json!([])));
        let has_account = self.pod_with(&At { value: &fields.into(), ..template.clone() }, step, scope, &mut own);
        if template.get("resource").is_some() && !has_account && self.settings.is_some() {
            self.note(
                template,
                "this names no `serviceAccountName`, so kubectl has the rights of the default account of the worker's pods",
            );
        }
        if own.contains_key("env") && template.get("resource").is_some() {
            template.refuse("a patch can't give variables to kubectl", "write them into a profile");
        }
        with.insert("image".to_owned(), image.into());
        with.extend(own.shift_remove_entry("profiles"));
    }

    fn pod_with(&mut self, template: &At<'_>, mut step: Value, scope: &Scope<'_>, with: &mut Map<String, Value>) -> bool {
        let mut pod = self.workflow_pod(scope, true);
        self.needs.has_pods = true;
        for key in SAME.split(' ').chain(["priorityClassName", "podResources"]) {
            if let Some(at) = template.get(key) {
                self.replaces(key);
                pod["spec"][if key == "podResources" { "resources" } else { key }] = plain(&at, scope);
            }
        }
        if let Some(metadata) = template.get("metadata").filter(|metadata| *metadata.value != json!({})) {
            merge(&mut pod["metadata"], plain(&metadata, scope));
        }
        for (list, other) in
            ["initContainers", "sidecars"].iter().flat_map(|list| template.list(list).into_iter().map(move |other| (*list, other)))
        {
            if other.pass(other.need("name").map(Some)).is_none() {
                continue;
            }
            let mut converted = plain(&other, scope);
            if converted.as_object_mut().and_then(|fields| fields.shift_remove("mirrorVolumeMounts")) == Some(true.into())
                && step.get("volumeMounts").is_some()
            {
                merge(&mut converted["volumeMounts"], step["volumeMounts"].clone());
            }
            if list == "sidecars" {
                converted["restartPolicy"] = "Always".into();
            }
            merge(&mut pod["spec"]["initContainers"], json!([converted]));
        }
        let given = self.mount(template, scope, (&mut pod, &mut step), with);
        if step.as_object().is_some_and(|fields| fields.len() > 1) {
            pod["spec"]["containers"] = json!([step]);
        }
        let mut own = Value::Object(std::mem::take(with));
        let of_workflow = self.settings.as_ref().and_then(|settings| settings.get("podSpecPatch"));
        for changes in of_workflow.into_iter().chain(template.get("podSpecPatch")) {
            if let Some((spec, more)) = changes.pass(patched(&changes, scope).map(Some)) {
                for (key, _) in spec.as_object().into_iter().flatten() {
                    self.replaces(if key == "resources" { "podResources" } else { key });
                }
                if spec != json!({}) {
                    quorus_pods::patch(&mut pod["spec"], spec);
                }
                quorus_pods::patch(&mut own, more);
            }
        }
        *with = own.as_object().cloned().unwrap_or_default();
        let names_account = |pod: &Value| pod["spec"][TOKEN] == true || pod["spec"].get("serviceAccountName").is_some();
        let has_token = names_account(&pod) || names_account(&self.workflow_pod(scope, false));
        if template.get("resource").is_some() && pod["spec"].get(TOKEN).is_none() {
            pod["spec"][TOKEN] = true.into();
        }
        if names_account(&pod) {
            self.replaces(TOKEN);
        }
        let name = if pod == self.workflow_pod(scope, true) { "steps".to_owned() } else { kebab(&template.name()) };
        let profiles: Vec<Value> = given.into_iter().chain((pod != json!({})).then(|| self.profile(template, &name, pod))).collect();
        with.extend((!profiles.is_empty()).then(|| ("profiles".to_owned(), profiles.into())));
        has_token
    }

    /// Records that a step has its own value for a field of the workflow.
    fn replaces(&mut self, field: &str) {
        self.needs.pod_fields.extend((!SINGLE.contains(&field)).then(|| field.to_owned()));
    }

    /// Gives a pod the volumes that its containers mount. That of a `volumeClaimTemplates` becomes the volume of the run.
    ///
    /// A shared template does not know the volumes of its workflow. It gets a profile for each such mount as a parameter. The result has
    /// these profiles.
    fn mount(
        &mut self,
        template: &At<'_>,
        scope: &Scope<'_>,
        (pod, step): (&mut Value, &mut Value),
        with: &mut Map<String, Value>,
    ) -> Vec<Value> {
        let of_workflow = self.settings.as_ref().map(|settings| settings.named("volumes")).unwrap_or_default();
        let claims = self.settings.as_ref().and_then(|settings| settings.get("volumeClaimTemplates")).map(|list| list.elements());
        let (volumes, claims, mut given) = ([template.list("volumes"), of_workflow].concat(), claims.unwrap_or_default(), Vec::new());
        let volume_of = |mount: &Value| {
            let name = |volume: &At<'_>| volume.document.obstacles.collect(|| Ok(volume.get("name").map(|name| plain(&name, scope))));
            volumes.iter().find(|volume| name(volume).is_ok_and(|name| name.as_ref() == Some(&mount["name"])))
        };
        let is_claim = |mount: &Value| claims.iter().any(|claim| claim.value["metadata"]["name"] == mount["name"]);
        if let Some(mounts) = step.get_mut("volumeMounts").and_then(Value::as_array_mut) {
            for mount in mounts.extract_if(.., |mount| volume_of(mount).is_none() && is_claim(mount)) {
                if mount.as_object().is_some_and(|fields| fields.len() > 2)
                    || with.insert("volume".to_owned(), mount["mountPath"].clone()).is_some()
                {
                    template.refuse("the volume of a run is mounted once, as a whole", "mount it at one path, without further options");
                }
            }
            for mount in mounts.extract_if(.., |mount| self.settings.is_none() && volume_of(mount).is_none()) {
                if is_computed(&mount) {
                    let refusal = template.refusal("a computed mount needs the volumes of its workflow", "define the volume in `volumes`");
                    template.document.obstacles.add(unless_copied(&refusal));
                }
                let volume: String = kebab(mount["name"].as_str().unwrap_or_default()).chars().take(VOLUME_CHARS_MAX).collect();
                let name = self.definitions.mounts.borrow_mut().name(&volume, &mount);
                given.extend(scope.global(&format!("{MOUNT}{name}")).map(|profile| embedded(&profile.expression()).into()));
            }
            if mounts.is_empty() {
                step.as_object_mut().map(|fields| fields.shift_remove("volumeMounts"));
            }
        }
        let containers = pod["spec"]["initContainers"].as_array().cloned().unwrap_or_default();
        for mount in containers.iter().chain([&*step]).filter_map(|container| container["volumeMounts"].as_array()).flatten() {
            match volume_of(mount) {
                Some(volume) => merge(&mut pod["spec"]["volumes"], json!([plain(volume, scope)])),
                None if is_computed(&mount["name"]) => {
                    template.refuse("a mount can't choose its volume", "compute the claim of one volume")
                }
                None => {
                    let refusal = template.refusal(format!("there is no volume {} for this pod", mount["name"]), "define it in `volumes`");
                    template.document.obstacles.add(with_code(&refusal, NO_VOLUME));
                }
            }
        }
        given
    }

    /// The profile that a workflow gives a shared template for a mount of one of its volumes.
    pub(super) fn mount_profile(&mut self, name: &str, scope: &Scope<'_>) -> Value {
        let mount = self.definitions.mounts.borrow().value(name);
        let volumes = self.settings.as_ref().map(|settings| settings.named("volumes")).unwrap_or_default();
        let Some(volume) = volumes.iter().find(|volume| volume.value["name"] == mount["name"]) else { return Value::Null };
        let pod = json!({"spec": {"volumes": [plain(volume, scope)], "containers": [{"name": "step", "volumeMounts": [mount]}]}});
        self.profile(volume, name, pod)
    }

    /// What the workflow sets for all its pods: either the part in the profile of each step, or the rest.
    fn workflow_pod(&self, scope: &Scope<'_>, per_step: bool) -> Value {
        let (mut pod, Some(settings)) = (json!({}), &self.settings) else { return json!({}) };
        for (key, at) in settings.for_pods().filter(|(key, _)| settings.per_step.contains(*key) == per_step) {
            let value = plain(&at, scope);
            match key {
                "podMetadata" => pod["metadata"] = value,
                "podResources" => pod["spec"]["resources"] = value,
                "podPriorityClassName" => pod["spec"]["priorityClassName"] = value,
                _ => pod["spec"][key] = value,
            }
        }
        pod
    }

    /// The profile for `defaults.container`. `None` if the workflow has no pods, or sets nothing for all of them.
    pub(super) fn default_profile(&mut self) -> Option<Value> {
        let pod = self.workflow_pod(&Scope::new(&Unit::default()), false);
        (self.needs.has_pods && pod != json!({})).then(|| self.profile(&self.document.root(), "pods", pod))
    }
}

/// The settings of a container that belong in a profile.
fn step_container(container: &At<'_>, scope: &Scope<'_>) -> Value {
    let mut step = json!({"name": "step"});
    for (key, at) in OF_CONTAINER.split(' ').filter_map(|key| Some((key, container.get(key)?))) {
        step[key] = plain(&at, scope);
    }
    for variable in container.list("env").iter().filter(|variable| variable.get("valueFrom").is_some()) {
        if variable.value["valueFrom"]["fieldRef"].to_string().contains("workflows.argoproj.io/") {
            variable.refuse("pods of Quorus don't have the labels of Argo", "read the variables QUORUS_* in the command");
        }
        merge(&mut step["env"], json!([plain(variable, scope)]));
    }
    let text = container.value.to_string();
    if text.contains("ARGO_POD_NAME") || text.split("{{").skip(1).any(|tag| tag.trim_start().starts_with("pod.name")) {
        merge(&mut step["env"], json!([{"name": "ARGO_POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}]));
    }
    let Some(resources) = container.get("resources") else { return step };
    resources.allow("requests limits claims");
    for (side, amounts) in ["requests", "limits"].into_iter().filter_map(|side| Some((side, resources.get(side)?))) {
        let others = amounts.value.as_object().into_iter().flatten().filter(|(name, _)| !["cpu", "memory"].contains(&name.as_str()));
        for (name, amount) in others.filter_map(|(name, _)| Some((name, amounts.get(name)?))) {
            step["resources"][side][name] = plain(&amount, scope);
        }
    }
    if let Some(claims) = resources.get("claims") {
        step["resources"]["claims"] = plain(&claims, scope);
    }
    step
}
