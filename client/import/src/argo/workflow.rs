//! Converts a definition: to a workflow if it has an entry point, and to shared templates if it is a library.

use std::collections::BTreeSet;

use quorus_language::{API_VERSION, Diagnostic, KIND};
use serde_json::{Map, Value, json};

use super::{
    Conversion, Converted, Refusal,
    definitions::Definitions,
    document::{At, Document},
    inputs::{self, Inputs, Interface},
    obstacles::{NO_VOLUME, needs_workflow},
    pod,
    scope::Scope,
    settings::Settings,
    template::{Body, Converter, duration, is_single, shared},
    text::{Text, kebab},
};

/// Fields of a workflow that don't change its result.
pub(super) const LEFT_OUT: &str = "podGC archiveLogs artifactGC artifactRepositoryRef metrics podDisruptionBudget priority volumeClaimGC executor workflowMetadata ttlStrategy";
const CONVERTED: &str = "entrypoint templates arguments onExit hooks activeDeadlineSeconds parallelism synchronization templateDefaults volumes \
    volumeClaimTemplates workflowTemplateRef retryStrategy";
/// A pod of Argo has no time limit, and an attempt needs one.
const ATTEMPT_TIMEOUT: &str = "30d";
/// Each input of an entry point that is tried alone costs a conversion of the workflow.
const TRIED_INPUTS_MAX: usize = 20;

/// What takes the place of a field that is left out.
pub(super) fn why_left_out(field: &str) -> &'static str {
    match field {
        "podGC" | "volumeClaimGC" => "the worker deletes pods and volumes when they are no longer needed",
        "archiveLogs" | "archiveLocation" | "artifactRepositoryRef" => "the worker's settings say where logs and files are stored",
        "archive" => "files between steps are stored as they are, and folders as tar files",
        "artifactGC" => "`quorus files` removes old files",
        "metrics" => "nodes have their own metrics of runs and steps",
        "ttlStrategy" | "successfulJobsHistoryLimit" | "failedJobsHistoryLimit" => "`retention` says how long runs are kept",
        "globalName" => "no step reads it, and the `output` of a run has only the outputs of its entry point",
        "workflowMetadata" => "runs get the labels of their workflow, and those of their start",
        "priority" => "tasks have a `priority` from 1 to 5",
        "podDisruptionBudget" => "give the pods a label in a profile, and select it in a PodDisruptionBudget of your own",
        "resubmitPendingPods" => "the worker waits for a quota in any case",
        "readinessProbe" => "no step waits for a pod to be ready",
        "terminationMessagePath" | "terminationMessagePolicy" => "the failure of a step has the end of its log",
        "setOwnerReference" => "the object stays when the run is removed; delete it in `finally`",
        "createBucketIfNotPresent" => "the bucket must exist",
        "affinity" => "a further attempt may run on the same node",
        _ => "it does not change the result",
    }
}

pub(super) fn convert<'d>(definitions: &Definitions<'d>, document: &'d Document) -> Conversion {
    let spec = match document.obstacles.collect(|| checked_spec(definitions, document)) {
        Ok(spec) => spec,
        Err(obstacles) => return Conversion { obstacles, ..Conversion::default() },
    };
    let (mut conversion, mut of_copies) = (Conversion::default(), Vec::new());
    if document.is_library() {
        of_copies = library(definitions, document, &mut conversion);
    }
    let Conversion { result, obstacles } = &mut conversion;
    let is_own_library = document.is_library() && spec.get("workflowTemplateRef").is_none() && !result.definitions.is_empty();
    if document.is_library() && spec.get("entrypoint").or_else(|| spec.get("workflowTemplateRef")).is_none() {
        let fields = spec.value.as_object().into_iter().flatten().filter(|(key, value)| *key != "templates" && **value != json!({}));
        let left_out = "this is left out: without an `entrypoint`, other workflows only use the templates";
        result.notes.extend(fields.filter_map(|(key, _)| spec.get(key)).map(|at| at.note(left_out)));
    } else if let Some(name) = spec.get("entrypoint").filter(|name| is_own_library && document.template(name).is_err()) {
        result.notes.push(name.note("no workflow is written: there is no such template, so Argo can't start it either"));
    } else {
        match workflow(definitions, document) {
            Ok(workflow) => result.extend(workflow),
            Err(found) if document.is_library() && found.iter().all(|obstacle| obstacle.code == NO_VOLUME) => {
                result.notes.push(spec.note("no workflow is written: the `entrypoint` needs a volume of a caller, so it can't run alone"));
            }
            Err(found) => {
                result.notes.push(spec.note("the workflow for the `entrypoint` is refused, and is not in this file"));
                obstacles.extend(found);
            }
        }
    }
    if result.definitions.is_empty() {
        obstacles.extend(of_copies);
    }
    result.notes.extend(document.lost_comments());
    if let Some(namespace) = document.inferred_namespace.get() {
        result
            .notes
            .push(document.root().note(format!("it gets the namespace `{namespace}` of the definitions that it calls or is called by")));
    }
    conversion
}

fn checked_spec<'d>(definitions: &Definitions<'_>, document: &'d Document) -> Result<At<'d>, Refusal> {
    let root = document.root();
    root.allow("apiVersion kind metadata spec status");
    if definitions.name(document).is_empty() {
        root.refuse("the definition has no name", "give it `metadata.name`");
    }
    let namespace = root.get("metadata").and_then(|metadata| metadata.get("namespace"));
    if let Some(at) = namespace.filter(|at| at.value.as_str().is_none_or(|name| name.is_empty() || kebab(name) != name)) {
        at.refuse("this is no name of a namespace", "use lower-case letters, digits and `-`");
    }
    document.spec()
}

/// Adds a shared template for each template of a library. Returns the obstacles of those that only work as a workflow's copy.
fn library<'d>(
    definitions: &Definitions<'d>,
    document: &'d Document,
    Conversion { result, obstacles }: &mut Conversion,
) -> Vec<Diagnostic> {
    let (mut of_copies, mut names) = (Vec::new(), BTreeSet::new());
    for template in document.templates() {
        let name = template.name();
        if !names.insert(name.clone()) {
            result.notes.push(template.note(format!("this second template `{name}` is left out: Argo finds only the first")));
            continue;
        }
        match &*shared(definitions, &template) {
            Ok(shared) => result.extend(shared.result.clone()),
            Err(found) if found.iter().all(needs_workflow) => {
                let why = found.first().map_or("", |obstacle| &obstacle.message);
                result.notes.push(template.note(format!("`{name}` is not shared, and each workflow that calls it gets a copy: {why}")));
                let hint = "import it together with the workflows that call it, which get a copy";
                of_copies.extend(found.iter().map(|obstacle| Diagnostic { hint: hint.to_owned(), ..obstacle.clone() }));
            }
            Err(found) => {
                result.notes.push(template.note(format!("the template `{name}` is refused, and is not in this file")));
                obstacles.extend(found.iter().filter(|obstacle| !needs_workflow(obstacle)).cloned());
            }
        }
    }
    of_copies
}

/// The workflow of a definition. A start can set each input of its entry point, unless the conversion needs the value of that input.
fn workflow<'d>(definitions: &Definitions<'d>, document: &'d Document) -> Result<Converted, Vec<Diagnostic>> {
    let settings = document.obstacles.collect(|| Settings::new(definitions, document))?;
    let with_fixed = |fixed: &BTreeSet<String>| {
        let mut settings = settings.clone();
        loop {
            let mut converter = Converter::new(definitions, document, Some(settings.clone()));
            let interface = document.obstacles.collect(|| converter.workflow(&settings, fixed));
            let replaced: Vec<_> =
                converter.needs.pod_fields.difference(&settings.per_step).filter(|key| settings.get(key).is_some()).cloned().collect();
            if interface.is_err() || !replaced.is_empty() {
                converter.named.iter().for_each(|name| definitions.profiles.borrow_mut().release(name));
            }
            if replaced.is_empty() {
                return interface.map(|interface| (converter.result, interface));
            }
            settings.per_step.extend(replaced);
        }
    };
    let obstacles = match with_fixed(&BTreeSet::new()) {
        Ok((result, interface)) => {
            definitions.interfaces.borrow_mut().insert(document.position, interface);
            return Ok(result);
        }
        Err(obstacles) => obstacles,
    };
    let entry = settings.get("entrypoint").and_then(|name| settings.template(&name).ok());
    let mut fixed: BTreeSet<String> = entry.iter().flat_map(|entry| inputs::optional(&settings, entry)).map(|input| input.name()).collect();
    if fixed.is_empty() {
        return Err(obstacles);
    }
    let mut best = with_fixed(&fixed)?.0;
    for name in fixed.clone().into_iter().take(TRIED_INPUTS_MAX) {
        fixed.remove(&name);
        match with_fixed(&fixed) {
            Ok((result, _)) => best = result,
            Err(_) => drop(fixed.insert(name)),
        }
    }
    Ok(best)
}

impl<'d> Converter<'_, 'd> {
    /// A start can't set the inputs of the entry point that are in `fixed`.
    fn workflow(&mut self, settings: &Settings<'d>, fixed: &BTreeSet<String>) -> Result<Interface, Refusal> {
        let own = &settings.specs[0];
        self.leave_out(&self.document.root(), "status");
        if let Some((workflow, input)) = self.start_of_template(settings) {
            self.leave_out(own, LEFT_OUT);
            self.note(own, format!("only schedules are written, which start the workflow `{workflow}`"));
            let metadata = self.metadata()?;
            return self.schedules(metadata, &workflow, input).map(|()| Interface::default());
        }
        for spec in &settings.specs {
            spec.allow(&[CONVERTED, LEFT_OUT, pod::SAME, pod::OF_WORKFLOW].join(" "));
            self.leave_out(spec, LEFT_OUT);
        }
        settings.check_defaults();
        let entry = settings.template(&settings.get("entrypoint").map_or_else(|| own.need("entrypoint"), Ok)?)?;
        let handler = settings.get("onExit").and_then(|name| settings.template(&name).ok());
        let inputs = self.declare(settings, &entry, handler.as_ref(), fixed);
        let (mut rest, mut rules) = (self.steps(settings, &entry, &inputs), Map::new());
        self.rules(settings, &Scope::new(&inputs.unit), &mut rules);
        let interface = inputs.interface(own);
        for template in self.document.templates() {
            if !self.document.is_library() && !self.visited.contains(&template.key()) {
                self.note(&template, format!("the template `{}` is left out: no step calls it", template.name()));
            }
        }

        let mut spec = Map::from_iter(interface.schema().map(|schema| ("input_schema".to_owned(), schema)));
        spec.append(&mut rules);
        spec.append(&mut rest);
        spec.extend((!self.templates.is_empty()).then(|| ("templates".to_owned(), std::mem::take(&mut self.templates).into())));
        let metadata = self.metadata()?;
        let workflow = json!({"api_version": API_VERSION, "kind": KIND, "metadata": metadata, "spec": spec});
        self.result.definitions.push(workflow.clone());
        own.pass(self.children(&workflow));
        if self.document.kind() == "CronWorkflow" {
            self.own_schedules(&interface)?;
        }
        Ok(interface)
    }

    /// The steps for the entry point or for `onExit`.
    fn called_by_workflow(&mut self, settings: &Settings<'d>, template: &At<'d>, inputs: &Inputs) -> Result<Body, Refusal> {
        let scope = self.inputs_of_workflow(settings, template, inputs);
        if template.document.is_library() || (template.calls() > 0 && !is_single(template)) {
            self.use_of(template, &scope, template, &template.name())
        } else {
            self.body(template, scope, &template.name())
        }
    }

    /// `steps`, `finally` and `output`.
    fn steps(&mut self, settings: &Settings<'d>, entry: &At<'d>, inputs: &Inputs) -> Map<String, Value> {
        let (main, scope) = (entry.pass(self.called_by_workflow(settings, entry, inputs)), Scope::new(&inputs.unit));
        let (output, _) = main.output();
        let (first, mut last) = self.hooks_of_workflow(settings.get("hooks"), &scope);
        let handler = match (settings.get("hooks").and_then(|hooks| hooks.get("exit")), settings.get("onExit")) {
            (Some(hook), _) => Some((self.exit_hook(&hook).and_then(|template| self.call(&template, &hook, &scope, "exit")), hook)),
            (None, Some(name)) => Some((settings.template(&name).and_then(|at| self.called_by_workflow(settings, &at, inputs)), name)),
            (None, None) => None,
        };
        if let Some((body, at)) = handler {
            self.note(&at, "the exit handler becomes `finally`; if it fails, the status of the run does not change");
            let hooks: Vec<Value> = last.iter().map(|hook| hook["id"].clone()).collect();
            for mut step in at.pass(body).steps {
                if !hooks.is_empty() && step.get("needs").is_none() {
                    step["needs"] = hooks.clone().into();
                }
                last.push(super::graph::in_reading_order(step));
            }
        }
        let mut fields = Map::from_iter([("steps".to_owned(), [first, main.steps].concat().into())]);
        fields.extend((!last.is_empty()).then(|| ("finally".to_owned(), last.into())));
        fields.extend((!output.is_empty()).then(|| ("output".to_owned(), output.into())));
        fields
    }

    /// The `concurrency` for the `synchronization` of a workflow.
    fn concurrency(&mut self, locks: &At<'d>, scope: &Scope<'_>) -> Result<Value, Refusal> {
        let [(name, size)] =
            self.locks(locks, scope)?.try_into().map_err(|_| locks.refusal("a workflow has one concurrency key", "keep one lock"))?;
        let shared_with = |other: &str| format!("`{other}` has this lock, too, and `concurrency` is for the runs of one workflow");
        if !std::ptr::eq(locks.document, self.document) {
            let hint = "set only `arguments` here and the rest in that template, and start its workflow";
            return Err(self.document.spec()?.refusal(shared_with(locks.document.argo_name()), hint));
        }
        if let Some(other) = self.definitions.other_with_lock(locks) {
            return Err(locks.refusal(shared_with(other), "start both as child runs of one workflow that has the `concurrency`"));
        }
        self.note(locks, "the lock becomes `concurrency`, which counts only the runs of this workflow");
        Ok(json!({"key": name.written(), "limit": size}))
    }

    /// The fields of a workflow that hold for all its steps.
    fn rules(&mut self, settings: &Settings<'d>, scope: &Scope<'_>, spec: &mut Map<String, Value>) {
        if let Some(seconds) = settings.get("activeDeadlineSeconds") {
            spec.insert("timeout".to_owned(), duration(&Text::literal(seconds.text())));
        }
        if let Some(locks) = settings.get("synchronization") {
            spec.insert("concurrency".to_owned(), locks.pass(self.concurrency(&locks, scope)));
        }
        if let Some(claims) = settings.get("volumeClaimTemplates") {
            if claims.elements().len() > 1 {
                claims.refuse("a run has one volume", "use folders of one claim");
            }
            self.note(&claims, "the claim becomes the `volume` of the run; the worker's settings have its size and class");
        }
        if self.needs.fail_fast.len() > 1 {
            let message = "only some DAGs have `failFast: false`, and `on_step_failure` is for the whole workflow";
            settings.specs[0].refuse(message, "give all of them the same");
        }
        spec.insert("on_step_failure".to_owned(), if self.needs.fail_fast.contains(&false) { "continue" } else { "finish" }.into());
        let mut defaults = json!({"retry": {"max_attempts": 1}, "attempt_timeout": ATTEMPT_TIMEOUT});
        if let Some(profile) = self.default_profile() {
            defaults["container"] = json!({"profiles": [profile]});
        }
        spec.insert("defaults".to_owned(), defaults);
    }

    fn metadata(&mut self) -> Result<Value, Refusal> {
        let (written, name) = (self.document.root().need("metadata")?, self.definitions.name(self.document));
        if name != kebab(self.document.argo_name()) {
            self.note(&written, format!("another definition has the same name, so this one is `{name}`"));
        }
        let mut metadata = json!({"name": name});
        if let Some(namespace) = self.document.namespace() {
            metadata["namespace"] = namespace.into();
        }
        for (key, at) in written.value.as_object().into_iter().flatten().filter_map(|(key, _)| Some((key.as_str(), written.get(key)?))) {
            match key {
                "name" | "generateName" | "namespace" => {}
                "labels" | "annotations" => {
                    for (label, value) in at.value.as_object().into_iter().flatten().filter_map(|(label, _)| Some((label, at.get(label)?)))
                    {
                        match label.strip_prefix("workflows.argoproj.io/") {
                            Some("description") => metadata["description"] = value.text().trim().into(),
                            None if key == "labels" => metadata[key][label] = value.text().into(),
                            _ => self.note(&value, format!("`{label}` is left out: {}", why_left_out(key))),
                        }
                    }
                }
                _ => self.leave_out(&written, key),
            }
        }
        Ok(metadata)
    }
}
