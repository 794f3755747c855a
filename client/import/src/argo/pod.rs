//! Makes profiles of what a workflow and its templates set for their pods.

use quorus_pods::{merge, patch};
use serde_json::{Map, Value, json};

use super::{
    Refusal,
    document::{At, CLUSTER_KIND, Document},
    obstacles::{NO_VOLUME, with_code},
    scope::{MOUNT, PROFILES, Scope, Unit},
    template::{Converter, fixed},
    text::{Piece, Text, embedded, kebab, quoted},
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
pub(super) const OF_CONTAINER: &str = "volumeMounts envFrom securityContext imagePullPolicy ports lifecycle";
/// The longest part of a volume's name that stands in the name of a parameter.
const VOLUME_CHARS_MAX: usize = 30;

impl<'d> Converter<'_, 'd> {
    /// Adds the `profiles` and the `volume` of a step to its `with`. Returns true if the pod gets the token of an account.
    pub(super) fn pod(&mut self, template: &At<'_>, container: &At<'_>, scope: &Scope<'_>, with: &mut Map<String, Value>) -> bool {
        let mut pod = self.workflow_pod();
        for key in SAME.split(' ').chain(["priorityClassName", "podResources"]) {
            if let Some(at) = template.get(key) {
                self.needs.pod_fields.insert(key.to_owned());
                pod["spec"][if key == "podResources" { "resources" } else { key }] = plain(&at, scope);
            }
        }
        if let Some(metadata) = template.get("metadata").filter(|metadata| *metadata.value != json!({})) {
            merge(&mut pod["metadata"], plain(&metadata, scope));
        }
        let mut step = step_container(container, scope);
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
        let mut computed = self.mount(template, scope, (&mut pod, &mut step), with);
        if step.as_object().is_some_and(|fields| fields.len() > 1) {
            pod["spec"]["containers"] = json!([step]);
        }
        let mut own = Value::Object(std::mem::take(with));
        let of_workflow = self.settings.as_ref().and_then(|settings| settings.get("podSpecPatch"));
        for changes in of_workflow.into_iter().chain(template.get("podSpecPatch")) {
            if let Some((spec, more)) = changes.pass(patched(&changes, scope).map(Some)) {
                patch_spec(&mut pod, spec);
                patch(&mut own, more);
            }
        }
        *with = own.as_object().cloned().unwrap_or_default();
        let has_token = pod["spec"]["automountServiceAccountToken"] == true || pod["spec"].get("serviceAccountName").is_some();
        let name = if pod == self.workflow_pod() { "pods".to_owned() } else { kebab(&template.name()) };
        let own = (pod != json!({})).then(|| self.profile(&name, pod));
        let profiles = match self.settings.is_none().then(|| scope.global(PROFILES)).flatten() {
            Some(given) => {
                computed.extend(own.as_deref().map(quoted));
                let more = if computed.is_empty() { String::new() } else { format!(" + [{}]", computed.join(", ")) };
                embedded(&format!("{}{more}", given.expression())).into()
            }
            None => json!(own.map(|own| [own])),
        };
        with.extend((!profiles.is_null()).then(|| ("profiles".to_owned(), profiles)));
        has_token
    }

    /// Gives a pod the volumes that its containers mount. That of a `volumeClaimTemplates` becomes the volume of the run.
    ///
    /// A shared template does not know the volumes of its workflow. It gets a profile for each such mount as a parameter. The result has
    /// the expressions that read these parameters.
    fn mount(
        &mut self,
        template: &At<'_>,
        scope: &Scope<'_>,
        (pod, step): (&mut Value, &mut Value),
        with: &mut Map<String, Value>,
    ) -> Vec<String> {
        let of_workflow = self.settings.as_ref().map(|settings| settings.named("volumes")).unwrap_or_default();
        let claims = self.settings.as_ref().and_then(|settings| settings.get("volumeClaimTemplates")).map(|list| list.elements());
        let (volumes, claims, mut given) = ([template.list("volumes"), of_workflow].concat(), claims.unwrap_or_default(), Vec::new());
        let volume_of = |mount: &Value| volumes.iter().find(|volume| volume.value["name"] == mount["name"]);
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
                let volume: String = kebab(mount["name"].as_str().unwrap_or_default()).chars().take(VOLUME_CHARS_MAX).collect();
                let name = self.definitions.mounts.borrow_mut().name(&volume, &mount);
                given.extend(scope.global(&format!("{MOUNT}{name}")).map(|profile| profile.expression()));
            }
            if mounts.is_empty() {
                step.as_object_mut().map(|fields| fields.shift_remove("volumeMounts"));
            }
        }
        let containers = pod["spec"]["initContainers"].as_array().cloned().unwrap_or_default();
        for mount in containers.iter().chain([&*step]).filter_map(|container| container["volumeMounts"].as_array()).flatten() {
            match volume_of(mount) {
                Some(volume) => merge(&mut pod["spec"]["volumes"], json!([plain(volume, scope)])),
                None => {
                    let refusal = template.refusal(format!("there is no volume {} for this pod", mount["name"]), "define it in `volumes`");
                    template.document.obstacles.add(with_code(&refusal, NO_VOLUME));
                }
            }
        }
        given
    }

    /// The profile that a workflow gives a shared template for a mount of one of its volumes.
    pub(super) fn mount_profile(&mut self, name: &str) -> String {
        let mount = self.definitions.mounts.borrow().value(name);
        let volumes = self.settings.as_ref().map(|settings| settings.named("volumes")).unwrap_or_default();
        let volume = volumes.iter().find(|volume| volume.value["name"] == mount["name"]).map(|at| plain(at, &Scope::new(&Unit::default())));
        self.profile(name, json!({"spec": {"volumes": [volume], "containers": [{"name": "step", "volumeMounts": [mount]}]}}))
    }

    /// What the workflow sets for all its pods, without its `podSpecPatch`.
    fn workflow_pod(&self) -> Value {
        let (mut pod, unit) = (json!({}), Unit::default());
        let set = SAME.split(' ').chain(OF_WORKFLOW.split(' ')).filter_map(|key| Some((key, self.settings.as_ref()?.get(key)?)));
        for (key, at) in set.filter(|(key, _)| *key != "podSpecPatch") {
            let value = plain(&at, &Scope::new(&unit));
            match key {
                "podMetadata" => pod["metadata"] = value,
                "podResources" => pod["spec"]["resources"] = value,
                "podPriorityClassName" => pod["spec"]["priorityClassName"] = value,
                _ => pod["spec"][key] = value,
            }
        }
        pod
    }

    /// The profile with what the workflow sets for all its pods. `None` if it sets nothing.
    pub(super) fn workflow_profile(&mut self) -> Option<String> {
        let pod = self.workflow_pod();
        (pod != json!({})).then(|| self.profile("pods", pod))
    }

    /// The name of a profile for this part of a pod. Equal ones of all definitions share a profile, which has the name of the first.
    fn profile(&mut self, part: &str, mut pod: Value) -> String {
        // Pods of Quorus get no token unless their profile says so.
        if pod["spec"].get("serviceAccountName").is_some() && pod["spec"].get("automountServiceAccountToken").is_none() {
            pod["spec"]["automountServiceAccountToken"] = true.into();
        }
        let is_for_all = self.document.kind() == CLUSTER_KIND;
        let profile = json!({"namespaces": [if is_for_all { "*" } else { self.document.namespace_or_default() }], "pod": pod});
        let (namespace, definition) = (self.document.namespace().unwrap_or_default(), self.definitions.name(self.document));
        let mut profiles = self.definitions.profiles.borrow_mut();
        let name = profiles.name(&kebab(&format!("{namespace}-{definition}-{part}")), &profile);
        self.result.profiles.insert(name.clone(), profiles.value(&name));
        name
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

/// A value for a profile. The operator decides about profiles, so no run can compute a part of one.
fn plain(at: &At<'_>, scope: &Scope<'_>) -> Value {
    match at.value {
        Value::String(_) => at.pass(fixed(scope, at).map_err(|refusal| with_profile_hint(&refusal))).into(),
        Value::Array(_) => at.elements().iter().map(|element| plain(element, scope)).collect(),
        Value::Object(members) => {
            Value::Object(members.keys().filter_map(|key| Some((key.clone(), plain(&at.get(key)?, scope)))).collect())
        }
        other => other.clone(),
    }
}

fn with_profile_hint(refusal: &quorus_language::Diagnostic) -> Refusal {
    let hint = "write one profile for each value, and compute the `profiles` of the step; `cpu` and `memory` can be computed".to_owned();
    Box::new(quorus_language::Diagnostic { hint, ..refusal.clone() })
}

/// Stands for a computed value, with its number, while a patch is parsed.
const MARK: &str = "QUORUSVALUE";

/// What a `podSpecPatch` has for the `spec` of a pod, and for the `with` of its step. Only the latter can be computed.
fn patched(changes: &At<'_>, scope: &Scope<'_>) -> Result<(Value, Value), Refusal> {
    let pieces = scope.text(changes)?.0;
    let marked = |(number, piece): (usize, &Piece)| match piece {
        Piece::Literal(text) => text.clone(),
        Piece::Computed(_) | Piece::OfPod(_) => format!("{MARK}{number}{MARK}"),
    };
    let text: String = pieces.iter().enumerate().map(marked).collect();
    let restored = |value: &Value| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let piece = |(position, part): (usize, &str)| {
            let computed = part.parse().ok().filter(|_| position % 2 == 1).and_then(|number: usize| pieces.get(number));
            computed.cloned().unwrap_or_else(|| Piece::Literal(part.to_owned()))
        };
        Text(text.split(MARK).enumerate().map(piece).collect()).written()
    };
    let documents = Document::all("", &text, &changes.document.obstacles);
    let spec = documents
        .first()
        .filter(|document| document.mistake.is_none() && !text.contains("$patch"))
        .map(|document| document.root().value.clone());
    let computed = || with_profile_hint(&changes.refusal("a profile is fixed, so this part of a pod can't be computed", ""));
    let unreadable = || changes.refusal("this patch can't be converted", "write its fields into a profile");
    let mut spec = spec.filter(Value::is_object).ok_or_else(|| if text.contains(MARK) { computed() } else { unreadable() })?;
    let mut with = json!({});
    for container in spec.get_mut("containers").and_then(Value::as_array_mut).into_iter().flatten() {
        if container["name"] != "main" || ["image", "command", "args"].iter().any(|own| container.get(own).is_some()) {
            return Err(changes.refusal(
                "only a patch of the container `main` that keeps its command can be converted",
                "write its fields into a profile",
            ));
        }
        container["name"] = "step".into();
        // The step's own resources and variables win over a profile, and a patch wins over them.
        for (own, side) in [("request", "requests"), ("limit", "limits")] {
            let Some(amounts) = container.pointer_mut(&format!("/resources/{side}")).and_then(Value::as_object_mut) else { continue };
            for (resource, amount) in ["cpu", "memory"].into_iter().filter_map(|resource| Some((resource, amounts.shift_remove(resource)?)))
            {
                with[resource][own] = restored(&amount);
            }
        }
        if let Some(env) = container.get_mut("env").and_then(Value::as_array_mut) {
            let is_plain = |variable: &mut Value| {
                variable["value"].as_str().is_some_and(|value| !value.contains('$')) && !variable["name"].to_string().contains(MARK)
            };
            for variable in env.extract_if(.., is_plain) {
                with["env"][variable["name"].as_str().unwrap_or_default()] = restored(&variable["value"]);
            }
        }
        if let Some(fields) = container.as_object_mut() {
            let is_empty = |amounts: &Value| *amounts == json!({});
            fields.retain(|key, value| match key.as_str() {
                "resources" => !value.as_object().is_some_and(|sides| sides.values().all(is_empty)),
                _ => *value != json!([]),
            });
        }
    }
    if spec["containers"] == json!([{"name": "step"}]) {
        spec.as_object_mut().map(|fields| fields.shift_remove("containers"));
    }
    if spec.to_string().contains(MARK) { Err(computed()) } else { Ok((spec, with)) }
}

fn patch_spec(pod: &mut Value, spec: Value) {
    if spec != json!({}) {
        patch(&mut pod["spec"], spec);
    }
}
