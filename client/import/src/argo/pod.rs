//! Makes profiles of what a workflow and its templates set for their pods.

use quorus_language::DEFAULT_NAMESPACE;
use serde_json::{Map, Value, json};

use super::{
    Refusal,
    document::{At, Document},
    scope::{PROFILES, Scope},
    template::{Converter, fixed},
    text::{Piece, Text, kebab},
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
/// The code of the refusal of a shared template that mounts a volume of its workflow.
pub(super) const NO_VOLUME: &str = "no-volume";

impl<'d> Converter<'_, 'd> {
    /// Adds the `profiles` and the `volume` of a step to its `with`.
    pub(super) fn pod(
        &mut self,
        template: &At<'d>,
        container: &At<'d>,
        scope: &Scope<'_>,
        with: &mut Map<String, Value>,
    ) -> Result<(), Refusal> {
        let of_workflow = self.workflow_pod()?;
        let mut pod = of_workflow.clone();
        for key in SAME.split(' ').chain(["priorityClassName", "podResources"]) {
            if let Some(at) = self.field(template, key) {
                self.needs.pod_fields.insert(key.to_owned());
                pod["spec"][if key == "podResources" { "resources" } else { key }] = plain(&at, scope)?;
            }
        }
        if let Some(metadata) = self.field(template, "metadata").filter(|metadata| *metadata.value != json!({})) {
            merge(&mut pod["metadata"], plain(&metadata, scope)?);
        }
        let mut step = json!({"name": "step"});
        for (key, at) in OF_CONTAINER.split(' ').filter_map(|key| Some((key, container.get(key)?))) {
            step[key] = plain(&at, scope)?;
        }
        for variable in container.list("env").iter().filter(|variable| variable.get("valueFrom").is_some()) {
            if variable.value["valueFrom"]["fieldRef"].to_string().contains("workflows.argoproj.io/") {
                return Err(variable.refusal("pods of Quorus don't have the labels of Argo", "read the variables QUORUS_* in the command"));
            }
            merge(&mut step["env"], json!([plain(variable, scope)?]));
        }
        if let Some(resources) = container.get("resources") {
            resources.only("requests limits claims")?;
            for (side, amounts) in resources.value.as_object().into_iter().flatten() {
                let others = amounts.as_object().map(|amounts| amounts.keys().filter(|name| !["cpu", "memory"].contains(&name.as_str())));
                for name in others.into_iter().flatten() {
                    step["resources"][side][name] = plain(&resources.need(side)?.need(name)?, scope)?;
                }
                if amounts.is_array() {
                    step["resources"][side] = amounts.clone();
                }
            }
        }
        for (list, other) in
            ["initContainers", "sidecars"].iter().flat_map(|list| template.list(list).into_iter().map(move |other| (*list, other)))
        {
            other.need("name")?;
            let mut converted = plain(&other, scope)?;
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
        self.mount(template, scope, (&mut pod, &mut step), with)?;
        if step.as_object().is_some_and(|fields| fields.len() > 1) {
            merge(&mut pod["spec"]["containers"], json!([step]));
        }
        let mut own = Value::Object(std::mem::take(with));
        if let Some(patch) = self.settings.as_ref().and_then(|settings| settings.get("podSpecPatch")) {
            merge(&mut own, patched(&patch, scope)?.1);
        }
        if let Some(patch) = self.field(template, "podSpecPatch") {
            let (spec, more) = patched(&patch, scope)?;
            merge_spec(&mut pod, spec);
            merge(&mut own, more);
        }
        *with = own.as_object().cloned().unwrap_or_default();
        let name = self.definitions.name(self.document);
        let own = if pod == of_workflow {
            self.workflow_profile()?
        } else {
            Some(self.profile(&format!("{name}-{}", kebab(&template.name())), pod))
        };
        let profiles = match (self.settings.is_none().then(|| scope.global(PROFILES)).flatten(), own) {
            (Some(given), Some(own)) => format!("${{{} + ['{own}']}}", given.expression()).into(),
            (Some(given), None) => given.written(),
            (None, own) => json!(own.map(|own| [own])),
        };
        with.extend((!profiles.is_null()).then(|| ("profiles".to_owned(), profiles)));
        Ok(())
    }

    /// Gives a pod the volumes that its containers mount. That of a `volumeClaimTemplates` becomes the volume of the run.
    fn mount(
        &mut self,
        template: &At<'d>,
        scope: &Scope<'_>,
        (pod, step): (&mut Value, &mut Value),
        with: &mut Map<String, Value>,
    ) -> Result<(), Refusal> {
        let of_workflow =
            |key| self.settings.as_ref().and_then(|settings| settings.get(key)).map(|list| list.elements()).unwrap_or_default();
        let (volumes, claims) = ([template.list("volumes"), of_workflow("volumes")].concat(), of_workflow("volumeClaimTemplates"));
        let is_claim = |mount: &Value| claims.iter().any(|claim| claim.value["metadata"]["name"] == mount["name"]);
        if let Some(mounts) = step.get_mut("volumeMounts").and_then(Value::as_array_mut) {
            for mount in mounts.extract_if(.., |mount| is_claim(mount)) {
                if mount.as_object().is_some_and(|fields| fields.len() > 2)
                    || with.insert("volume".to_owned(), mount["mountPath"].clone()).is_some()
                {
                    return Err(template
                        .refusal("the volume of a run is mounted once, as a whole", "mount it at one path, without further options"));
                }
            }
            if mounts.is_empty() {
                step.as_object_mut().map(|fields| fields.shift_remove("volumeMounts"));
            }
        }
        let containers = pod["spec"]["initContainers"].as_array().cloned().unwrap_or_default();
        for mount in containers.iter().chain([&*step]).filter_map(|container| container["volumeMounts"].as_array()).flatten() {
            let Some(volume) = volumes.iter().find(|volume| volume.value["name"] == mount["name"]) else {
                let refusal = template.refusal(format!("there is no volume {} for this pod", mount["name"]), "define it in `volumes`");
                return Err(Box::new(quorus_language::Diagnostic { code: NO_VOLUME.to_owned(), ..*refusal }));
            };
            merge(&mut pod["spec"]["volumes"], json!([plain(volume, scope)?]));
        }
        Ok(())
    }

    /// What the workflow sets for all its pods.
    fn workflow_pod(&self) -> Result<Value, Refusal> {
        let (mut pod, unit) = (json!({}), super::scope::Unit::default());
        let set = SAME.split(' ').chain(OF_WORKFLOW.split(' ')).filter_map(|key| Some((key, self.settings.as_ref()?.get(key)?)));
        for (key, at) in set {
            match key {
                "podMetadata" => pod["metadata"] = plain(&at, &Scope::new(&unit))?,
                "podSpecPatch" => merge_spec(&mut pod, patched(&at, &Scope::new(&unit))?.0),
                "podResources" => pod["spec"]["resources"] = plain(&at, &Scope::new(&unit))?,
                "podPriorityClassName" => pod["spec"]["priorityClassName"] = plain(&at, &Scope::new(&unit))?,
                _ => pod["spec"][key] = plain(&at, &Scope::new(&unit))?,
            }
        }
        Ok(pod)
    }

    /// The profile with what the workflow sets for all its pods. `None` if it sets nothing.
    pub(super) fn workflow_profile(&mut self) -> Result<Option<String>, Refusal> {
        let (pod, name) = (self.workflow_pod()?, self.definitions.name(self.document));
        Ok((pod != json!({})).then(|| self.profile(&format!("{name}-pods"), pod)))
    }

    /// The name of a profile for this part of a pod. Equal ones share a profile.
    fn profile(&mut self, name: &str, mut pod: Value) -> String {
        // Pods of Quorus get no token unless their profile says so.
        if pod["spec"].get("serviceAccountName").is_some() && pod["spec"].get("automountServiceAccountToken").is_none() {
            pod["spec"]["automountServiceAccountToken"] = true.into();
        }
        let is_shared = self.document.kind() == "ClusterWorkflowTemplate";
        let profile =
            json!({"namespaces": [if is_shared { "*" } else { self.document.namespace().unwrap_or(DEFAULT_NAMESPACE) }], "pod": pod});
        let profiles = &mut self.result.profiles;
        // The templates of a library are converted one by one, so their names must not depend on each other.
        if let Some((known, _)) = profiles.iter().find(|(_, known)| **known == profile).filter(|_| self.settings.is_some()) {
            return known.clone();
        }
        let namespace = self.document.namespace().map(|namespace| format!("{namespace}-")).unwrap_or_default();
        let base = format!("{namespace}{}{}", name.trim_end_matches('-'), if self.settings.is_none() { "-shared" } else { "" });
        let mut names = std::iter::once(base.clone()).chain((2..).map(|number| format!("{base}-{number}")));
        let name = names.find(|name| profiles.get(name).is_none_or(|known| *known == profile)).unwrap_or_default();
        profiles.insert(name.clone(), profile);
        name
    }
}

/// A value for a profile. The operator decides about profiles, so no run can compute a part of one.
fn plain(at: &At<'_>, scope: &Scope<'_>) -> Result<Value, Refusal> {
    Ok(match at.value {
        Value::String(_) => fixed(scope, at).map_err(|refusal| with_profile_hint(&refusal))?.into(),
        Value::Array(_) => at.elements().iter().map(|element| plain(element, scope)).collect::<Result<_, _>>()?,
        Value::Object(members) => {
            let members = members.keys().filter_map(|key| Some(plain(&at.get(key)?, scope).map(|value| (key.clone(), value))));
            Value::Object(members.collect::<Result<_, _>>()?)
        }
        other => other.clone(),
    })
}

fn with_profile_hint(refusal: &quorus_language::Diagnostic) -> Refusal {
    let hint = "write one profile for each value, and compute the `profiles` of the step; `cpu` and `memory` can be computed".to_owned();
    Box::new(quorus_language::Diagnostic { hint, ..refusal.clone() })
}

/// Stands for a computed value, with its number, while a patch is parsed.
const MARK: &str = "QUORUSVALUE";

/// What a `podSpecPatch` has for the `spec` of a pod, and for the `with` of its step. Only the latter can be computed.
fn patched(patch: &At<'_>, scope: &Scope<'_>) -> Result<(Value, Value), Refusal> {
    let pieces = scope.text(patch)?.0;
    let marked = |(number, piece): (usize, &Piece)| match piece {
        Piece::Literal(text) => text.clone(),
        Piece::Computed(_) => format!("{MARK}{number}{MARK}"),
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
    let documents = Document::all("", &text);
    let spec = documents
        .first()
        .filter(|document| document.mistake.is_none() && !text.contains("$patch"))
        .map(|document| document.root().value.clone());
    let computed = || with_profile_hint(&patch.refusal("a profile is fixed, so this part of a pod can't be computed", ""));
    let unreadable = || patch.refusal("this patch can't be converted", "write its fields into a profile");
    let mut spec = spec.filter(Value::is_object).ok_or_else(|| if text.contains(MARK) { computed() } else { unreadable() })?;
    let mut with = json!({});
    for container in spec.get_mut("containers").and_then(Value::as_array_mut).into_iter().flatten() {
        if container["name"] != "main" || ["image", "command", "args"].iter().any(|own| container.get(own).is_some()) {
            return Err(patch.refusal(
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

fn merge_spec(pod: &mut Value, spec: Value) {
    if spec != json!({}) {
        merge(&mut pod["spec"], spec);
    }
}

/// Merges as the worker merges profiles: an entry of a list with a known name and path is merged, and other entries are added.
fn merge(base: &mut Value, more: Value) {
    match (base, more) {
        (Value::Object(base), Value::Object(more)) => {
            more.into_iter().for_each(|(key, value)| merge(base.entry(key).or_insert(Value::Null), value))
        }
        (Value::Array(base), Value::Array(more)) => {
            for entry in more {
                let is_same = |known: &&mut Value| {
                    entry.get("name").is_some() && known["name"] == entry["name"] && known["mountPath"] == entry["mountPath"]
                };
                match base.iter_mut().find(is_same) {
                    Some(known) => merge(known, entry),
                    None => base.push(entry),
                }
            }
        }
        (base, more) => *base = more,
    }
}
