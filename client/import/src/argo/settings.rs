//! What a workflow sets for all its templates.

use std::collections::BTreeSet;

use quorus_pods::patch;
use serde_json::{Map, Value};

use super::{
    Refusal,
    definitions::Definitions,
    document::{At, Document},
    pod,
    scope::MOUNT,
    template::{Signature, has_pod, is_single},
};

#[derive(Clone)]
pub(super) struct Settings<'d> {
    /// The specification of a workflow, and behind it that of the WorkflowTemplate which it names.
    pub(super) specs: Vec<At<'d>>,
    /// Its fields for pods that are in the profile of each step, because they are computed or a template replaces them. The others are
    /// in the profile of `defaults.container`.
    pub(super) per_step: BTreeSet<String>,
}

impl<'d> Settings<'d> {
    pub(super) fn new(definitions: &Definitions<'d>, document: &'d Document) -> Result<Self, Refusal> {
        let own = document.spec()?;
        let referenced = own.get("workflowTemplateRef").map(|reference| definitions.library(&reference)?.spec()).transpose()?;
        let settings = Self { specs: [own].into_iter().chain(referenced).collect(), per_step: BTreeSet::new() };
        // A worker checks each profile alone, so a container's claims must be in the profile that names them.
        let per_step = settings.for_pods().filter(|(key, at)| *key == "resourceClaims" || at.value.to_string().contains("{{"));
        Ok(Self { per_step: per_step.map(|(key, _)| key.to_owned()).collect(), ..settings })
    }

    /// What it sets for all pods, without its `podSpecPatch`.
    pub(super) fn for_pods(&self) -> impl Iterator<Item = (&'static str, At<'d>)> {
        let keys = pod::SAME.split(' ').chain(pod::OF_WORKFLOW.split(' ')).filter(|key| *key != "podSpecPatch");
        keys.filter_map(|key| Some((key, self.get(key)?)))
    }

    pub(super) fn get(&self, key: &str) -> Option<At<'d>> {
        self.specs.iter().find_map(|spec| spec.get(key))
    }

    /// The arguments of a kind.
    pub(super) fn arguments(&self, kind: &str) -> Vec<At<'d>> {
        self.named(&format!("arguments.{kind}"))
    }

    /// The elements of a list in both specifications. Of two with the same name, the first counts.
    pub(super) fn named(&self, path: &str) -> Vec<At<'d>> {
        let mut names = BTreeSet::new();
        self.specs.iter().flat_map(|spec| spec.list(path)).filter(|element| names.insert(element.name())).collect()
    }

    /// The template that a field of the workflow names.
    pub(super) fn template(&self, name: &At<'d>) -> Result<At<'d>, Refusal> {
        self.specs.last().map_or(name.document, |spec| spec.document).template(name)
    }

    /// True if a shared template does in this workflow what it does in Argo.
    pub(super) fn can_use(&self, definitions: &Definitions<'_>, shared: &Signature) -> bool {
        let has_volume = |mount: &str| {
            let mount = definitions.mounts.borrow().value(mount);
            self.named("volumes")
                .iter()
                .any(|volume| volume.value["name"] == mount["name"] && !volume.value.to_string().contains("inputs."))
        };
        let for_all = ["templateDefaults", "retryStrategy", "parallelism", "podSpecPatch"];
        for_all.into_iter().chain(shared.needs.has_repository.then_some("artifactRepositoryRef")).all(|key| self.get(key).is_none())
            && (self.per_step.is_empty() || !shared.needs.has_pods)
            && shared.globals.iter().filter_map(|global| global.strip_prefix(MOUNT)).all(has_volume)
    }

    /// Refuses the fields of `templateDefaults` that are not converted.
    pub(super) fn check_defaults(&self) {
        let Some(defaults) = self.get("templateDefaults") else { return };
        defaults.allow(&format!("name inputs outputs retryStrategy timeout activeDeadlineSeconds container script {}", pod::OF_TEMPLATE));
        // An export has them as empty mappings.
        ["inputs", "outputs"].iter().filter_map(|side| defaults.get(side)).for_each(|side| side.allow(""));
    }

    /// A template after Argo has added the `templateDefaults` and the `retryStrategy` of the workflow. `None` if there are none for it.
    pub(super) fn with_defaults(&self, template: &At<'_>) -> Option<Value> {
        let applies = |key: &str| match key {
            "retryStrategy" => true,
            "timeout" => is_single(template),
            "container" | "script" => template.get(key).is_some(),
            _ => has_pod(template) && pod::OF_TEMPLATE.split_whitespace().chain(["activeDeadlineSeconds"]).any(|known| known == key),
        };
        let all = self.get("templateDefaults").and_then(|defaults| defaults.value.as_object());
        let mut defaults: Map<String, Value> =
            all.into_iter().flatten().filter(|(key, _)| applies(key)).map(|(key, value)| (key.clone(), value.clone())).collect();
        if let Some(strategy) = self.get("retryStrategy").filter(|_| template.get("retryStrategy").is_none()) {
            defaults.entry("retryStrategy").or_insert_with(|| strategy.value.clone());
        }
        if defaults.is_empty() {
            return None;
        }
        let mut own = template.value.clone();
        // Argo merges these lists, too, whereas a patch of a pod replaces them.
        for (list, key) in [("tolerations", "key"), ("sidecars", "name")] {
            let (Some(Value::Array(base)), Some(Value::Array(entries))) = (defaults.get_mut(list), own.get_mut(list)) else { continue };
            for entry in std::mem::take(entries) {
                match base.iter_mut().find(|known| known[key] == entry[key]) {
                    Some(known) => patch(known, entry),
                    None => base.push(entry),
                }
            }
            std::mem::swap(base, entries);
        }
        let mut whole = Value::Object(defaults);
        patch(&mut whole, own);
        Some(whole)
    }
}
