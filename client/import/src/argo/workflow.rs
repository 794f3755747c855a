//! Converts a definition: to a workflow if it has an entry point, and to shared templates if it is a library.

use std::collections::{BTreeMap, BTreeSet};

use quorus_language::{API_VERSION, KIND, TEMPLATE_KIND};
use serde_json::{Map, Value, json};

use super::{
    Converted, Refusal, call,
    document::{At, Definitions, Document, named},
    graph::only_exit,
    pod, recursion,
    scope::{SCHEDULED_TIME, Scope, Unit, global_parameter, status},
    template::{CLUSTER_NAMESPACE, Converter, Needs, calls_of, duration, is_single, member_of, property, schema, shared_name},
    text::{Text, kebab, quoted},
};

/// Fields of a workflow that don't change its result.
const LEFT_OUT: &str = "podGC archiveLogs artifactGC artifactRepositoryRef metrics podDisruptionBudget priority volumeClaimGC executor workflowMetadata ttlStrategy";
const CONVERTED: &str = "entrypoint templates arguments onExit hooks activeDeadlineSeconds parallelism synchronization templateDefaults volumes \
    volumeClaimTemplates workflowTemplateRef";
/// A pod of Argo has no time limit, and an attempt needs one.
const ATTEMPT_TIMEOUT: &str = "30d";

/// What takes the place of a field that is left out.
pub(super) fn why_left_out(field: &str) -> &'static str {
    match field {
        "podGC" | "volumeClaimGC" => "the worker deletes pods and volumes when they are no longer needed",
        "archiveLogs" | "archiveLocation" | "artifactRepositoryRef" => "the worker's settings say where logs and files are stored",
        "archive" => "files are stored as they are, and folders as tar files",
        "artifactGC" => "`quorus files` removes old files",
        "metrics" => "nodes have their own metrics of runs and steps",
        "ttlStrategy" | "successfulJobsHistoryLimit" | "failedJobsHistoryLimit" => "`retention` says how long runs are kept",
        "globalName" => "no step reads it, and the `output` of a run has only the outputs of its entry point",
        "workflowMetadata" => "runs get the labels of their workflow, and those of their start",
        "priority" => "tasks have a `priority` from 1 to 5",
        "podDisruptionBudget" => "give the pods a label in a profile, and select it in a PodDisruptionBudget of your own",
        "affinity" => "a further attempt may run on the same node",
        _ => "it does not change the result",
    }
}

/// The specification of a workflow, and behind it that of the WorkflowTemplate which it names.
#[derive(Clone)]
pub(super) struct Settings<'d>(Vec<At<'d>>);

impl<'d> Settings<'d> {
    pub(super) fn get(&self, key: &str) -> Option<At<'d>> {
        self.0.iter().find_map(|spec| spec.get(key))
    }

    /// The arguments of a kind. Of two with the same name, the first counts.
    pub(super) fn arguments(&self, kind: &str) -> Vec<At<'d>> {
        let mut names = BTreeSet::new();
        self.0.iter().flat_map(|spec| spec.list(&format!("arguments.{kind}"))).filter(|argument| names.insert(argument.name())).collect()
    }

    /// True if a shared template with these needs does in this workflow what it does in Argo.
    pub(super) fn can_use(&self, needs: &Needs) -> bool {
        ["templateDefaults", "parallelism", "podSpecPatch"]
            .into_iter()
            .chain(needs.pod_fields.iter().map(String::as_str))
            .all(|key| self.get(key).is_none())
    }
}

pub(super) fn convert<'d>(definitions: &Definitions<'d>, document: &'d Document) -> Result<Converted, Refusal> {
    document.root().only("apiVersion kind metadata spec status")?;
    if definitions.name(document).is_empty() {
        return Err(document.root().refusal("the definition has no name", "give it `metadata.name`"));
    }
    if document.namespace().is_some_and(|namespace| namespace.is_empty() || kebab(namespace) != namespace) {
        return Err(document.root().need("metadata")?.refusal("this is no name of a namespace", "use lower-case letters, digits and `-`"));
    }
    let mut settings = Settings(vec![document.spec()?]);
    if let Some(reference) = settings.get("workflowTemplateRef") {
        settings.0.push(definitions.library(&reference)?.spec()?);
    }
    settings.0.iter().try_for_each(|spec| spec.only(&[CONVERTED, LEFT_OUT, pod::SAME, pod::OF_WORKFLOW].join(" ")))?;
    let mut shared = Converter::new(definitions, document, None);
    if document.is_library() {
        shared.library()?;
    }
    let mut result = shared.result;
    let mut converter = Converter::new(definitions, document, Some(settings.clone()));
    converter.leave_out(&document.root(), "status");
    if settings.get("entrypoint").is_some() || !document.is_library() {
        converter.workflow(&settings)?;
    } else if let Some(fields) = settings.0[0].value.as_object() {
        for at in fields.keys().filter(|key| *key != "templates").filter_map(|key| settings.get(key)) {
            converter.note(&at, "this is left out: without an `entrypoint`, other workflows only use the templates");
        }
    }
    result.definitions.extend(converter.result.definitions);
    result.profiles.extend(converter.result.profiles);
    result.notes.extend(converter.result.notes.into_iter().filter(|note| !result.notes.contains(note)).collect::<Vec<_>>());
    result.notes.sort_by_key(|note| (note.source.clone(), note.line));
    Ok(result)
}

impl<'d> Converter<'_, 'd> {
    /// Adds a shared template for each template of a library.
    fn library(&mut self) -> Result<(), Refusal> {
        for template in self.document.templates() {
            let name = shared_name(self.definitions, &template);
            let mut spec = match self.template(&template, name.clone()) {
                Err(refusal) if [pod::NO_VOLUME, recursion::RECURSIVE].contains(&refusal.code.as_str()) => {
                    self.note(
                        &template,
                        "this template needs a volume of its workflow or a recursion, so each workflow that calls it gets a copy",
                    );
                    continue;
                }
                converted => converted?.0,
            };
            let mut metadata = json!({"name": name});
            if self.document.kind() == "ClusterWorkflowTemplate" {
                (metadata["namespace"], spec["shared_with"]) = (json!(CLUSTER_NAMESPACE), json!(["*"]));
            } else if let Some(namespace) = self.document.namespace() {
                metadata["namespace"] = namespace.into();
            }
            self.result.definitions.push(json!({"api_version": API_VERSION, "kind": TEMPLATE_KIND, "metadata": metadata, "spec": spec}));
        }
        Ok(())
    }

    fn workflow(&mut self, settings: &Settings<'d>) -> Result<(), Refusal> {
        settings.0.iter().for_each(|spec| self.leave_out(spec, LEFT_OUT));
        let (mut properties, mut required, mut values) = (Map::new(), Vec::new(), BTreeMap::new());
        let entry = self.called(settings, &settings.get("entrypoint").map_or_else(|| settings.0[0].need("entrypoint"), Ok)?)?;
        let arguments = settings.arguments("parameters");
        let unset =
            entry.list("inputs.parameters").into_iter().filter(|input| input.value.as_object().is_some_and(|fields| fields.len() == 1));
        for parameter in arguments.iter().cloned().chain(unset.filter(|input| arguments.iter().all(|given| given.name() != input.name()))) {
            let (member, unit) = (member_of(&format!("parameters.{}", parameter.name())), Unit::of_workflow(values.clone()));
            let default = self.default_of(&parameter, &Scope::new(&unit))?;
            let mut value = Text::computed(format!("input.{member}"));
            match &default {
                None => required.push(member.clone()),
                Some(computed) if computed.fixed().is_none() => {
                    value = Text::computed(format!("input.?{member}.orValue({})", computed.expression()))
                }
                Some(_) => {}
            }
            let mut rules = property(&parameter, default.and_then(|default| default.fixed()));
            rules["type"] = "string".into();
            if properties.insert(member, rules).is_some() {
                return Err(parameter.refusal("two parameters would have the same name", "rename one of them"));
            }
            values.insert(format!("workflow.parameters.{}", parameter.name()), value);
        }
        let pair = |given: &At<'_>| {
            let value = &values[&format!("workflow.parameters.{}", given.name())];
            format!("{{'name': {}, 'value': {}}}", quoted(&given.name()), value.expression())
        };
        let all = Text::computed(format!("json.encode([{}])", arguments.iter().map(pair).collect::<Vec<_>>().join(", ")));
        values.entry("workflow.parameters.json".to_owned()).or_insert(all);
        let scheduled = format!("input.?{}.orValue(run.started_at.format('%Y-%m-%dT%H:%M:%SZ'))", global_parameter(SCHEDULED_TIME));
        values.insert(SCHEDULED_TIME.to_owned(), Text::computed(scheduled));
        values.insert("workflow.status".to_owned(), Text::computed(status("run.status")));
        let mut unit = Unit::of_workflow(values.clone());
        unit.takes_others = self.document.is_library();
        let (mut rest, mut rules) = (self.steps(settings, &entry, &unit)?, Map::new());
        self.rules(settings, &Scope::new(&unit), &mut rules)?;
        for other in unit.globals.borrow().iter().filter(|read| !values.contains_key(*read) && read.starts_with("workflow.parameters.")) {
            let member = member_of(other.trim_start_matches("workflow."));
            if properties.insert(member.clone(), json!({"type": "string"})).is_some() {
                return Err(settings.0[0].refusal(format!("two parameters would have the name `{member}`"), "rename one of them"));
            }
            required.push(member);
        }
        let is_timed = unit.globals.borrow().contains(SCHEDULED_TIME);
        properties.extend(is_timed.then(|| (global_parameter(SCHEDULED_TIME), json!({"type": "string"}))));

        let mut spec = Map::new();
        spec.extend(schema(properties, required).map(|schema| ("input_schema".to_owned(), schema)));
        spec.append(&mut rules);
        spec.append(&mut rest);
        spec.extend((!self.templates.is_empty()).then(|| ("templates".to_owned(), std::mem::take(&mut self.templates).into())));
        let metadata = self.metadata()?;
        let workflow = json!({"api_version": API_VERSION, "kind": KIND, "metadata": metadata, "spec": spec});
        self.result.definitions.push(workflow.clone());
        self.children(&workflow)?;
        if self.document.kind() == "CronWorkflow" { self.schedules(is_timed) } else { Ok(()) }
    }

    /// The template that a field of the workflow names.
    fn called(&self, settings: &Settings<'d>, name: &At<'d>) -> Result<At<'d>, Refusal> {
        named(settings.0.last().map_or(self.document, |spec| spec.document), name)
    }

    /// The inputs that a template gets from the arguments of the workflow.
    fn inputs_of_workflow<'u>(&mut self, settings: &Settings<'d>, template: &At<'d>, unit: &'u Unit) -> Result<Scope<'u>, Refusal> {
        let mut scope = Scope::new(unit);
        for parameter in template.list("inputs.parameters") {
            let given = unit.of_workflow.as_ref().and_then(|values| values.get(&format!("workflow.parameters.{}", parameter.name())));
            let value = given.cloned().map_or_else(|| self.default_of(&parameter, &scope), |given| Ok(Some(given)))?;
            let value = value.ok_or_else(|| parameter.refusal("this input gets no value", "add it to the workflow's `arguments`"))?;
            scope.values.insert(format!("inputs.parameters.{}", parameter.name()), value);
        }
        for artifact in settings.arguments("artifacts") {
            scope.files.insert(artifact.name(), call::file(&artifact, &scope)?);
        }
        for artifact in template.list("inputs.artifacts").iter().filter(|artifact| !scope.files.contains_key(&artifact.name())) {
            artifact.only("name path raw optional mode recurseMode archive")?;
            if artifact.get("raw").is_none() && !artifact.is_true("optional") {
                return Err(artifact.refusal("this input gets no file", "add it to the workflow's `arguments`"));
            }
        }
        Ok(scope)
    }

    /// `steps`, `finally` and `output`.
    fn steps(&mut self, settings: &Settings<'d>, entry: &At<'d>, unit: &Unit) -> Result<Map<String, Value>, Refusal> {
        let mut body_of = |template: &At<'d>| {
            let inputs = self.inputs_of_workflow(settings, template, unit)?;
            if template.document.is_library() || (calls_of(template) > 0 && !is_single(template)) {
                self.use_of(template, &inputs, template, &template.name())
            } else {
                self.body(template, inputs, &template.name())
            }
        };
        let main = body_of(entry)?;
        let (output, _) = main.output();
        let mut fields = Map::from_iter([("steps".to_owned(), main.steps.into())]);
        settings.get("hooks").iter().try_for_each(only_exit)?;
        let hook = settings.get("hooks").and_then(|hooks| hooks.get("exit"));
        let document = settings.0.last().map_or(entry.document, |spec| spec.document);
        let handler = match (&hook, settings.get("onExit")) {
            (Some(hook), _) => Some((self.call(&self.definitions.target(hook)?, hook, &Scope::new(unit), "exit")?, hook.clone())),
            (None, Some(name)) => Some((body_of(&named(document, &name)?)?, name)),
            (None, None) => None,
        };
        if let Some((body, at)) = handler {
            self.note(&at, "the exit handler becomes `finally`; if it fails, the status of the run does not change");
            fields.insert("finally".to_owned(), body.steps.into());
        }
        fields.extend((!output.is_empty()).then(|| ("output".to_owned(), output.into())));
        Ok(fields)
    }

    /// The fields of a workflow that hold for all its steps.
    fn rules(&mut self, settings: &Settings<'d>, scope: &Scope<'_>, spec: &mut Map<String, Value>) -> Result<(), Refusal> {
        if let Some(seconds) = settings.get("activeDeadlineSeconds") {
            spec.insert("timeout".to_owned(), duration(&Text::literal(seconds.text())));
        }
        if let Some(locks) = settings.get("synchronization") {
            let [(name, size)] =
                self.locks(&locks, scope)?.try_into().map_err(|_| locks.refusal("a workflow has one concurrency key", "keep one lock"))?;
            if let Some(other) = self.definitions.other_with_lock(&locks) {
                let message = format!("`{other}` has this lock, too, and `concurrency` is for the runs of one workflow");
                return Err(locks.refusal(message, "start both as child runs of one workflow that has the `concurrency`"));
            }
            self.note(&locks, "the lock becomes `concurrency`, which counts only the runs of this workflow");
            spec.insert("concurrency".to_owned(), json!({"key": name.written(), "limit": size}));
        }
        if let Some(claims) = settings.get("volumeClaimTemplates") {
            if claims.elements().len() > 1 {
                return Err(claims.refusal("a run has one volume", "use folders of one claim"));
            }
            self.note(&claims, "the claim becomes the `volume` of the run; the worker's settings have its size and class");
        }
        settings
            .get("templateDefaults")
            .iter()
            .try_for_each(|defaults| defaults.only(&format!("retryStrategy timeout activeDeadlineSeconds metadata {}", pod::SAME)))?;
        if self.needs.fail_fast.len() > 1 {
            return Err(settings.0[0].refusal(
                "only some DAGs have `failFast: false`, and `on_step_failure` is for the whole workflow",
                "give all of them the same",
            ));
        }
        spec.insert("on_step_failure".to_owned(), if self.needs.fail_fast.contains(&false) { "continue" } else { "finish" }.into());
        spec.insert("defaults".to_owned(), json!({"retry": {"max_attempts": 1}, "attempt_timeout": ATTEMPT_TIMEOUT}));
        Ok(())
    }

    pub(super) fn metadata(&mut self) -> Result<Value, Refusal> {
        let (written, name) = (self.document.root().need("metadata")?, self.definitions.name(self.document));
        if name != kebab(self.document.argo_name()) {
            self.note(&written, format!("another definition has the same name, so this one is `{name}`"));
        }
        let mut metadata = json!({"name": name});
        for (key, at) in written.value.as_object().into_iter().flatten().filter_map(|(key, _)| Some((key.as_str(), written.get(key)?))) {
            match key {
                "name" | "generateName" => {}
                "namespace" => metadata[key] = at.text().into(),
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
