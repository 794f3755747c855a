//! Converts a template of Argo: to steps, and to a template of Quorus with these steps.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use quorus_language::{API_VERSION, TEMPLATE_KIND};
use serde_json::{Map, Value, json};

use super::{
    Converted, Refusal,
    call::{self, has_content},
    definitions::{Definitions, Key, SharedResult},
    document::{At, CLUSTER_KIND, Document},
    obstacles::{needs_workflow, unless_copied},
    pod, recursion, remote,
    scope::{CALL, File, MOUNT, Outputs, POD_NAME, POD_NAME_MEMBER, Scope, Unit, global_parameter},
    settings::Settings,
    text::{Text, embedded, kebab, snake},
};

/// The namespace of the templates of a `ClusterWorkflowTemplate`.
const CLUSTER_NAMESPACE: &str = "cluster";
/// The most templates of which each calls the next. The steps of the last one are in 16 containers, which Quorus allows.
const NESTING_MAX: usize = 17;
/// The fields of an input artifact.
pub(super) const OF_ARTIFACT: &str = "name path raw http s3 git optional mode recurseMode archive";

/// Converts the templates for one definition.
pub(super) struct Converter<'c, 'd> {
    pub(super) definitions: &'c Definitions<'d>,
    pub(super) document: &'d Document,
    /// What the workflow sets for all its templates. `None` for shared templates, which many workflows use.
    pub(super) settings: Option<Settings<'d>>,
    pub(super) result: Converted,
    /// The templates of the workflow.
    pub(super) templates: Map<String, Value>,
    /// What the converted steps need of their workflow.
    pub(super) needs: Needs,
    /// The templates that call themselves, by their names in `templates`.
    pub(super) recursive: BTreeMap<String, At<'d>>,
    /// `None` while the template is being converted.
    own: BTreeMap<Key, Option<Result<Signature, Refusal>>>,
    /// The templates whose steps it has made.
    pub(super) visited: BTreeSet<Key>,
    /// The name of a profile for each time that it has asked for one.
    pub(super) named: Vec<String>,
}

/// A converted template of a library.
pub(super) struct Shared {
    signature: Signature,
    /// Its definition, with what that needs.
    pub(super) result: Converted,
}

/// What steps need of their workflow, besides values.
#[derive(Clone, Default)]
pub(super) struct Needs {
    /// The `failFast` of each DAG.
    pub(super) fail_fast: BTreeSet<bool>,
    /// The fields of pods that they set. In Argo these replace those of the workflow, whereas profiles are merged.
    pub(super) pod_fields: BTreeSet<String>,
    pub(super) has_pods: bool,
    /// True if an artifact is in the workflow's default repository.
    pub(super) has_repository: bool,
}

/// How a template of Quorus is used.
#[derive(Clone)]
pub(super) struct Signature {
    pub(super) name: String,
    /// True if the name is that of a workflow, because the call closes a recursion.
    pub(super) is_child: bool,
    /// The values of the workflow that it gets as parameters.
    pub(super) globals: BTreeSet<String>,
    /// For each output, the member of its output that has it.
    pub(super) outputs: Outputs,
    pub(super) needs: Needs,
}

/// The steps of a template, and what they make.
#[derive(Default)]
pub(super) struct Body {
    pub(super) steps: Vec<Value>,
    pub(super) outputs: Outputs,
}

impl Body {
    /// The `output` of a group or a template that has these steps, and the member for each output.
    pub(super) fn output(&self) -> (Map<String, Value>, Outputs) {
        let (mut output, mut members) = (Map::new(), Outputs::new());
        for (key, expression) in &self.outputs {
            let member = member_of(key);
            output.insert(member.clone(), embedded(expression).into());
            members.insert(key.clone(), member);
        }
        (output, members)
    }
}

/// The member of an input or an output for `result`, `parameters.NAME` or `artifacts.NAME`.
pub(super) fn member_of(key: &str) -> String {
    match key.split_once('.') {
        Some(("artifacts", name)) => format!("{}_file", snake(name)),
        Some((_, "result")) => "result_parameter".to_owned(),
        Some((_, name)) => snake(name),
        None => key.to_owned(),
    }
}

/// True for a template that becomes a single step.
pub(super) fn is_single(template: &At<'_>) -> bool {
    template.get("steps").is_none() && template.get("dag").is_none()
}

pub(super) fn is_pod(template: &At<'_>) -> bool {
    template.get("container").or_else(|| template.get("script")).is_some()
}

/// True also for a template whose pod runs a program of Argo.
pub(super) fn has_pod(template: &At<'_>) -> bool {
    is_pod(template) || template.get("resource").is_some()
}

/// Parameters in an order in which a default can read those without `{{...}}`, and the ones before it.
pub(super) fn fixed_first(mut parameters: Vec<At<'_>>) -> Vec<At<'_>> {
    parameters.sort_by_cached_key(At::has_tag);
    parameters
}

impl<'c, 'd> Converter<'c, 'd> {
    pub(super) fn new(definitions: &'c Definitions<'d>, document: &'d Document, settings: Option<Settings<'d>>) -> Self {
        Self {
            definitions,
            document,
            settings,
            result: Converted::default(),
            templates: Map::new(),
            needs: Needs::default(),
            recursive: BTreeMap::new(),
            own: BTreeMap::new(),
            visited: BTreeSet::new(),
            named: Vec::new(),
        }
    }

    pub(super) fn note(&mut self, at: &At<'_>, message: impl Into<String>) {
        self.result.notes.push(at.note(message));
    }

    /// Notes those of these fields that a mapping has. They don't change the result.
    pub(super) fn leave_out(&mut self, at: &At<'_>, fields: &str) {
        for (field, found) in
            fields.split_whitespace().filter_map(|field| Some((field, at.get(field).filter(|found| *found.value != json!({}))?)))
        {
            self.note(&found, format!("`{field}` is left out: {}", super::workflow::why_left_out(field)));
        }
    }

    /// The template of Quorus for one of Argo. That of a library is shared, unless the workflow has to change it.
    pub(super) fn signature(&mut self, template: &At<'d>, caller: &At<'_>) -> Result<Signature, Refusal> {
        let library = template.document;
        let is_near = library.kind() == CLUSTER_KIND
            || std::ptr::eq(library, self.document)
            || library.namespace_or_default() == self.document.namespace_or_default()
                && (self.settings.is_some() || self.document.kind() != CLUSTER_KIND);
        let shared = (library.is_library() && is_near).then(|| shared(self.definitions, template));
        let signature = match (shared.as_deref(), &self.settings) {
            (Some(Ok(shared)), None) => shared.signature.clone(),
            (Some(Ok(shared)), Some(settings)) if settings.can_use(self.definitions, &shared.signature) => shared.signature.clone(),
            (_, Some(_)) => self.own_template(template)?,
            (Some(Err(obstacles)), None) => {
                if let Some(first) = obstacles.first().filter(|_| obstacles.iter().all(needs_workflow)) {
                    return Err(Box::new(first.clone()));
                }
                let message = format!("this calls the template `{}` of `{}`, which is refused", template.name(), library.argo_name());
                return Err(caller.refusal(message, "remove the obstacles of that template"));
            }
            (None, None) => {
                let message = format!("`{}` may be in another namespace than its caller", library.argo_name());
                return Err(unless_copied(&caller.refusal(message, "give both the same `metadata.namespace`")));
            }
        };
        self.needs.fail_fast.extend(&signature.needs.fail_fast);
        self.needs.pod_fields.extend(signature.needs.pod_fields.iter().cloned());
        self.needs.has_pods |= signature.needs.has_pods;
        self.needs.has_repository |= signature.needs.has_repository;
        Ok(signature)
    }

    fn own_template(&mut self, template: &At<'d>) -> Result<Signature, Refusal> {
        let is_own = std::ptr::eq(template.document, self.document);
        let name = kebab(&if is_own { template.name() } else { format!("{}-{}", template.document.argo_name(), template.name()) });
        if let Some(known) = self.own.get(&template.key()) {
            return known.clone().unwrap_or_else(|| self.child_signature(template, name));
        }
        self.own.insert(template.key(), None);
        let signature = self.add_template(template, name);
        self.own.insert(template.key(), Some(signature.clone()));
        signature
    }

    fn add_template(&mut self, template: &At<'d>, name: String) -> Result<Signature, Refusal> {
        if template.document.is_library() {
            let why = "because of its settings, its namespace or a recursion";
            self.note(template, format!("the workflow uses a copy of `{}`, {why}", template.name()));
            self.result.copies.insert(name.clone(), shared_name(self.definitions, template));
        }
        let (spec, signature) = self.template(template, name.clone())?;
        if self.recursive.contains_key(&name) {
            let given = self.child_signature(template, name.clone())?.globals;
            if let Some(global) = signature.globals.difference(&given).next() {
                if global == CALL {
                    let message = "in a recursion, only the command and the `env` of a container can have `{{pod.name}}`";
                    return Err(template.refusal(message, "make a name from a parameter that differs on each level"));
                }
                return Err(template.refusal(format!("a recursion can't read `{{{{{global}}}}}`"), "pass it as a parameter"));
            }
        }
        if self.templates.insert(name.clone(), spec).is_some() {
            return Err(template.refusal(format!("two templates would have the name `{name}`"), "rename one of them"));
        }
        Ok(signature)
    }

    /// The `spec` of a template of Quorus.
    fn template(&mut self, template: &At<'d>, name: String) -> Result<(Value, Signature), Refusal> {
        let unit = Unit::default();
        let (mut scope, mut properties, mut required) = (Scope::new(&unit), Map::new(), Vec::new());
        for parameter in template.list("inputs.parameters") {
            let member = member_of(&format!("parameters.{}", parameter.name()));
            let default = if parameter.has_tag() {
                self.note(&parameter, format!("`{member}` is required; the converted callers compute its default"));
                None
            } else {
                parameter.pass(self.default_of(&parameter, &scope)).and_then(|default| default.fixed())
            };
            required.extend(default.is_none().then(|| member.clone()));
            scope.values.insert(format!("inputs.parameters.{}", parameter.name()), Text::computed(format!("input.{member}")));
            properties.insert(member, property(&parameter, default));
        }
        for artifact in template.list("inputs.artifacts").iter().filter(|artifact| !has_content(artifact)) {
            let member = member_of(&format!("artifacts.{}", artifact.name()));
            required.extend((!artifact.is_true("optional")).then(|| member.clone()));
            scope.files.insert(artifact.name(), File::Stored(format!("input.{member}")));
            properties.insert(member, if artifact.is_true("optional") { json!({"default": null}) } else { json!({}) });
        }
        if properties.len() < template.list("inputs.parameters").len() + scope.files.len() {
            template.refuse("two inputs would have the same name", "rename one of them");
        }
        if call::reads_pod_name(template) {
            scope.values.insert(POD_NAME.to_owned(), Text::computed(format!("input.{POD_NAME_MEMBER}")));
            required.push(POD_NAME_MEMBER.to_owned());
            if properties.insert(POD_NAME_MEMBER.to_owned(), json!({"description": "a name that only this use has"})).is_some() {
                template.refuse(format!("two inputs would have the name `{POD_NAME_MEMBER}`"), "rename one of them");
            }
        }
        let depth = self.definitions.depth.get();
        if depth == NESTING_MAX {
            let message = format!("at most {NESTING_MAX} templates can call each other in a row, and this one comes after them");
            return Err(template.refusal(message, "start a part of them as a child run"));
        }
        self.definitions.depth.set(depth + 1);
        let body = self.body(template, scope, &template.name());
        self.definitions.depth.set(depth);
        let body = body?;
        let globals = unit.globals.take();
        for global in &globals {
            required.push(global_parameter(global));
            let rules = match global.strip_prefix(MOUNT).map(|mount| self.definitions.mounts.borrow().value(mount)) {
                Some(mount) => json!({"description": format!("a profile with this mount and its volume: {mount}")}),
                None => json!({}),
            };
            if properties.insert(global_parameter(global), rules).is_some() {
                template.refuse(format!("two inputs would have the name `{}`", global_parameter(global)), "rename one of them");
            }
        }
        let (output, outputs) = body.output();
        let mut spec = Map::new();
        spec.extend(schema(properties, required).map(|schema| ("input_schema".to_owned(), schema)));
        spec.insert("steps".to_owned(), body.steps.into());
        spec.extend((!output.is_empty()).then(|| ("output".to_owned(), output.into())));
        Ok((spec.into(), Signature { name, is_child: false, globals, outputs, needs: self.needs.clone() }))
    }

    /// The value that a parameter has by its own definition.
    pub(super) fn default_of(&mut self, parameter: &At<'_>, scope: &Scope<'_>) -> Result<Option<Text>, Refusal> {
        parameter.allow("name value default valueFrom enum description");
        let Some(from) = parameter.get("valueFrom").filter(|from| from.get("supplied").is_none()) else {
            return parameter.get("value").or_else(|| parameter.get("default")).map(|value| scope.text(&value)).transpose();
        };
        from.only("configMapKeyRef default")?;
        let value = self.definitions.configured(&from.need("configMapKeyRef")?)?;
        self.note(&from, "the value of the ConfigMap is copied, and does not follow its changes");
        Ok(Some(Text::literal(value)))
    }

    /// The steps of a template whose inputs are in `scope`. If there is only one, it gets an id like `name`.
    pub(super) fn body(&mut self, template: &At<'d>, mut scope: Scope<'_>, name: &str) -> Result<Body, Refusal> {
        const ANY: &str =
            "name inputs outputs retryStrategy timeout activeDeadlineSeconds annotations metrics archiveLocation resubmitPendingPods";
        let kind = ["container", "script", "steps", "dag", "suspend", "http", "containerSet", "resource"]
            .into_iter()
            .find(|kind| template.get(kind).is_some())
            .unwrap_or_default();
        let own = match kind {
            "steps" | "dag" => "parallelism failFast metadata".to_owned(),
            "suspend" | "http" => "metadata".to_owned(),
            "containerSet" => format!("metadata {}", pod::SAME),
            "resource" => pod::OF_TEMPLATE.to_owned(),
            _ => format!("{} synchronization", pod::OF_TEMPLATE),
        };
        self.visited.insert(template.key());
        if kind.is_empty() {
            template.only(&format!("{ANY} {own}"))?;
            return Err(template.refusal("the template does nothing", "give it `container`, `script`, `steps` or `dag`"));
        }
        template.allow(&format!("{ANY} {kind} {own} {}", if template.is_true("daemon") { "" } else { "daemon" }));
        ["inputs", "outputs"].iter().filter_map(|side| template.get(side)).for_each(|side| side.allow("parameters artifacts"));
        let merged = self.settings.as_ref().and_then(|settings| settings.with_defaults(template));
        let whole = At { value: merged.as_ref().unwrap_or(template.value), ..template.clone() };
        self.leave_out(&whole, "annotations metrics archiveLocation resubmitPendingPods");
        self.leave_out(&whole, if own.ends_with("metadata") { "metadata" } else { "" });
        for artifact in template.list("inputs.artifacts") {
            artifact.allow(OF_ARTIFACT);
            self.leave_out(&artifact, if has_content(&artifact) { "" } else { "archive" });
            if has_content(&artifact) && !scope.files.contains_key(&artifact.name()) {
                scope.files.insert(artifact.name(), artifact.pass(call::content(&artifact, &scope)));
            }
        }
        let downloads = self.downloads(&whole, &mut scope);
        let mut limits = template.pass(self.time_limits(&whole, &scope));
        let mut body = match kind {
            "steps" | "dag" => self.graph(template, scope.clone())?,
            "suspend" => self.suspend(template, &scope, scope.unit.new_id(name))?,
            "http" => self.http(template, &scope, name)?,
            "containerSet" => self.container_set(template, &scope, name)?,
            "resource" => self.resource(&whole, &scope, scope.unit.new_id(name), &mut limits)?,
            _ => self.container(&whole, scope.clone(), scope.unit.new_id(name))?,
        };
        if !limits.is_empty() && !is_single(template) {
            body = grouped(body, scope.unit.new_id(name));
        }
        body.steps.iter_mut().filter_map(Value::as_object_mut).for_each(|step| step.extend(limits.clone()));
        let uploads = if is_pod(template) { self.uploads(&whole, &scope, &body) } else { Vec::new() };
        Ok(remote::between(downloads, body, uploads, (scope.unit, name)))
    }

    fn suspend(&mut self, template: &At<'d>, scope: &Scope<'_>, id: String) -> Result<Body, Refusal> {
        let suspend = template.need("suspend")?;
        suspend.only("duration")?;
        let mut outputs = Outputs::new();
        for parameter in template.list("outputs.parameters") {
            parameter.only("name valueFrom")?;
            parameter.need("valueFrom")?.only("supplied")?;
            outputs.insert(format!("parameters.{}", parameter.name()), format!("text(steps.{id}.output.{})", snake(&parameter.name())));
        }
        let step = match suspend.get("duration") {
            Some(time) if !outputs.is_empty() => {
                return Err(time.refusal("a step can't wait for values and for a time", "use a `group` with `race`"));
            }
            Some(time) => json!({"id": id, "wait": {"for": duration(&scope.text(&time)?)}}),
            None => {
                let members: Vec<String> = template.list("outputs.parameters").iter().map(|output| snake(&output.name())).collect();
                let payload = if members.is_empty() { String::new() } else { format!(", with the members {}", members.join(", ")) };
                self.note(&suspend, format!("in place of `argo resume`, send a signal: `quorus runs signal RUN {id}`{payload}"));
                json!({"id": id, "signal": {"name": id, "buffered": false}})
            }
        };
        Ok(Body { steps: vec![step], outputs })
    }
}

/// The steps of a body as one group.
pub(super) fn grouped(body: Body, id: String) -> Body {
    let (output, members) = body.output();
    let mut group = json!({"steps": body.steps});
    if !output.is_empty() {
        group["output"] = output.into();
    }
    let outputs = members.into_iter().map(|(key, member)| (key, format!("steps.{id}.output.{member}"))).collect();
    Body { steps: vec![json!({"id": id, "group": group})], outputs }
}

/// The shared template for a template of a library.
pub(super) fn shared<'d>(definitions: &Definitions<'d>, template: &At<'d>) -> SharedResult {
    if let Some(known) = definitions.shared.borrow().get(&template.key()) {
        return known.clone().unwrap_or_else(|| Rc::new(Err(vec![*recursion::in_library(template)])));
    }
    definitions.shared.borrow_mut().insert(template.key(), None);
    let (document, name) = (template.document, shared_name(definitions, template));
    let is_for_all = document.kind() == CLUSTER_KIND;
    let result = Rc::new(document.obstacles.collect(|| {
        if document.has_earlier_namesake(template) {
            return Err(template.refusal(format!("two templates would have the name `{name}`"), "rename one of them"));
        }
        let mut converter = Converter::new(definitions, document, None);
        let (mut spec, signature) =
            converter.template(template, if is_for_all { format!("{CLUSTER_NAMESPACE}/{name}") } else { name.clone() })?;
        let mut metadata = json!({"name": name});
        if is_for_all {
            (metadata["namespace"], spec["shared_with"]) = (json!(CLUSTER_NAMESPACE), json!(["*"]));
        } else if let Some(namespace) = document.namespace() {
            metadata["namespace"] = namespace.into();
        }
        converter.result.definitions.push(json!({"api_version": API_VERSION, "kind": TEMPLATE_KIND, "metadata": metadata, "spec": spec}));
        Ok(Shared { signature, result: converter.result })
    }));
    definitions.shared.borrow_mut().insert(template.key(), Some(result.clone()));
    result
}

fn shared_name(definitions: &Definitions<'_>, template: &At<'_>) -> String {
    format!("{}.{}", definitions.name(template.document), kebab(&template.name()))
}

/// The schema of a parameter.
pub(super) fn property(parameter: &At<'_>, default: Option<String>) -> Value {
    let choices = parameter.get("enum").map(|choices| choices.elements().iter().map(|choice| json!(choice.text())).collect());
    let description = parameter.get("description").map(|description| json!(description.text()));
    let rules = [("description", description), ("default", default.map(Value::from)), ("enum", choices)];
    Value::Object(rules.into_iter().filter_map(|(rule, value)| Some((rule.to_owned(), value?))).collect())
}

/// An `input_schema`. `None` without parameters.
pub(super) fn schema(properties: Map<String, Value>, required: Vec<String>) -> Option<Value> {
    (!properties.is_empty()).then(|| {
        if required.is_empty() { json!({"properties": properties}) } else { json!({"required": required, "properties": properties}) }
    })
}

/// A duration of Argo, in which a number alone means seconds.
pub(super) fn duration(text: &Text) -> Value {
    match text.fixed() {
        Some(fixed) if fixed.parse::<f64>().is_ok() => format!("{fixed}s").into(),
        Some(fixed) => fixed.into(),
        None => format!("${{{0} + ({0}.matches('^[0-9.]+$') ? 's' : '')}}", text.expression()).into(),
    }
}

/// The text of a field that takes no expressions in Quorus.
pub(super) fn fixed(scope: &Scope<'_>, at: &At<'_>) -> Result<String, Refusal> {
    scope.text(at)?.fixed().ok_or_else(|| at.refusal("this value is fixed in Quorus, and can't be computed", "write the value itself"))
}

pub(super) fn number(scope: &Scope<'_>, at: &At<'_>) -> Result<u64, Refusal> {
    fixed(scope, at)?.trim().parse().map_err(|_| at.refusal("this must be a whole number", "write it with digits"))
}
