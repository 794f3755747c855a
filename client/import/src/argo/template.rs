//! Converts a template of Argo: to steps, and to a template of Quorus with these steps.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::{
    Converted, Refusal,
    document::{At, Definitions, Document, Key, steps_of},
    pod, recursion,
    scope::{File, Outputs, PROFILES, Scope, Unit, global_parameter},
    text::{Text, embedded, kebab, snake},
    workflow::Settings,
};

/// The namespace of the templates of a `ClusterWorkflowTemplate`.
pub(super) const CLUSTER_NAMESPACE: &str = "cluster";
/// The most attempts that a step can have.
const ATTEMPTS_MAX: u64 = 1_000;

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
    own: BTreeMap<Key, Option<Signature>>,
}

/// What steps need of their workflow, besides values.
#[derive(Clone, Default)]
pub(super) struct Needs {
    /// The `failFast` of each DAG.
    pub(super) fail_fast: BTreeSet<bool>,
    /// The fields of pods that they set. In Argo these replace those of the workflow, whereas profiles are merged.
    pub(super) pod_fields: BTreeSet<String>,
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
        }
    }

    pub(super) fn note(&mut self, at: &At<'_>, message: impl Into<String>) {
        let note = at.note(message);
        if !self.result.notes.contains(&note) {
            self.result.notes.push(note);
        }
    }

    /// Notes those of these fields that a mapping has. They don't change the result.
    pub(super) fn leave_out(&mut self, at: &At<'_>, fields: &str) {
        for (field, found) in
            fields.split_whitespace().filter_map(|field| Some((field, at.get(field).filter(|found| *found.value != json!({}))?)))
        {
            self.note(&found, format!("`{field}` is left out: {}", super::workflow::why_left_out(field)));
        }
    }

    /// A field of a template, or else that of the workflow's `templateDefaults`.
    pub(super) fn field(&self, template: &At<'d>, key: &str) -> Option<At<'d>> {
        template.get(key).or_else(|| self.settings.as_ref()?.get("templateDefaults")?.get(key))
    }

    /// The template of Quorus for one of Argo. That of a library is shared, unless the workflow has to change it.
    pub(super) fn signature(&mut self, template: &At<'d>) -> Result<Signature, Refusal> {
        let signature = match (template.document.is_library().then(|| shared(self.definitions, template)), &self.settings) {
            (Some(shared), None) => shared?,
            (Some(Ok(shared)), Some(settings)) if settings.can_use(&shared.needs) => shared,
            _ => self.own_template(template)?,
        };
        self.needs.fail_fast.extend(&signature.needs.fail_fast);
        self.needs.pod_fields.extend(signature.needs.pod_fields.iter().cloned());
        Ok(signature)
    }

    fn own_template(&mut self, template: &At<'d>) -> Result<Signature, Refusal> {
        let key = self.definitions.key(template);
        let is_own = std::ptr::eq(template.document, self.document);
        let name = kebab(&if is_own { template.name() } else { format!("{}-{}", template.document.argo_name(), template.name()) });
        if let Some(known) = self.own.get(&key) {
            return known.clone().map_or_else(|| self.child_signature(template, name), Ok);
        }
        self.own.insert(key.clone(), None);
        if template.document.is_library() {
            self.note(
                template,
                format!("the workflow has its own copy of `{}`, because of its own settings or of a recursion", template.name()),
            );
        }
        let (spec, signature) = self.template(template, name.clone())?;
        if self.recursive.contains_key(&name) {
            let given = self.child_signature(template, name.clone())?.globals;
            if let Some(global) = signature.globals.difference(&given).next() {
                return Err(template.refusal(format!("a recursion can't read `{{{{{global}}}}}`"), "pass it as a parameter"));
            }
        }
        if self.templates.insert(name.clone(), spec).is_some() {
            return Err(template.refusal(format!("two templates would have the name `{name}`"), "rename one of them"));
        }
        self.own.insert(key, Some(signature.clone()));
        Ok(signature)
    }

    /// The `spec` of a template of Quorus.
    pub(super) fn template(&mut self, template: &At<'d>, name: String) -> Result<(Value, Signature), Refusal> {
        let unit = Unit::default();
        let (mut scope, mut properties, mut required) = (Scope::new(&unit), Map::new(), Vec::new());
        for parameter in template.list("inputs.parameters") {
            let member = member_of(&format!("parameters.{}", parameter.name()));
            let default = self.default_of(&parameter, &Scope::new(&Unit::default()))?.and_then(|default| default.fixed());
            required.extend(default.is_none().then(|| member.clone()));
            scope.values.insert(format!("inputs.parameters.{}", parameter.name()), Text::computed(format!("input.{member}")));
            properties.insert(member, property(&parameter, default));
        }
        for artifact in template.list("inputs.artifacts").iter().filter(|artifact| artifact.get("raw").is_none()) {
            let member = member_of(&format!("artifacts.{}", artifact.name()));
            required.extend((!artifact.is_true("optional")).then(|| member.clone()));
            scope.files.insert(artifact.name(), File::Stored(format!("input.{member}")));
            properties.insert(member, if artifact.is_true("optional") { json!({"default": null}) } else { json!({}) });
        }
        if properties.len() < template.list("inputs.parameters").len() + scope.files.len() {
            return Err(template.refusal("two inputs would have the same name", "rename one of them"));
        }
        let body = self.body(template, scope, &template.name())?;
        let globals = unit.globals.take();
        for global in &globals {
            required.extend((global != PROFILES).then(|| global_parameter(global)));
            properties.insert(global_parameter(global), if global == PROFILES { json!({"default": []}) } else { json!({}) });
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
        parameter.only("name value default valueFrom enum description")?;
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
        const ANY: &str = "name inputs outputs retryStrategy timeout activeDeadlineSeconds annotations metrics archiveLocation";
        let kind = ["container", "script", "steps", "dag", "suspend", "http"]
            .into_iter()
            .find(|kind| template.get(kind).is_some())
            .unwrap_or_default();
        let own = match kind {
            "container" | "script" => format!("{} synchronization", pod::OF_TEMPLATE),
            "steps" | "dag" => "parallelism failFast metadata".to_owned(),
            _ => "metadata".to_owned(),
        };
        if kind.is_empty() || template.is_true("daemon") {
            template.only(ANY)?;
            return Err(template.refusal("the template does nothing", "give it `container`, `script`, `steps` or `dag`"));
        }
        template.only(&format!("{ANY} {kind} {own} daemon"))?;
        template.get("inputs").iter().try_for_each(|inputs| inputs.only("parameters artifacts"))?;
        template.get("outputs").iter().try_for_each(|outputs| outputs.only("parameters artifacts"))?;
        self.leave_out(
            template,
            if own.ends_with("metadata") { "annotations metrics archiveLocation metadata" } else { "annotations metrics archiveLocation" },
        );
        for artifact in template.list("inputs.artifacts") {
            artifact.only("name path raw optional mode recurseMode archive")?;
            self.leave_out(&artifact, "archive");
            if let Some(raw) = artifact.get("raw").filter(|_| !scope.files.contains_key(&artifact.name())) {
                scope.files.insert(artifact.name(), File::Raw(scope.text(&raw.need("data")?)?));
            }
        }
        let mut body = match kind {
            "steps" | "dag" => self.graph(template, scope.clone())?,
            "suspend" => self.suspend(template, &scope, scope.unit.new_id(name))?,
            "http" => self.http(template, &scope, scope.unit.new_id(name))?,
            _ => self.container(template, scope.clone(), scope.unit.new_id(name))?,
        };
        let limits = self.time_limits(template, &scope, kind)?;
        if !limits.is_empty() && !is_single(template) {
            body = grouped(body, scope.unit.new_id(name));
        }
        body.steps.iter_mut().filter_map(Value::as_object_mut).for_each(|step| step.extend(limits.clone()));
        Ok(body)
    }

    /// The fields of a step for the retries and the time limits of its template.
    fn time_limits(&mut self, template: &At<'d>, scope: &Scope<'_>, kind: &str) -> Result<Map<String, Value>, Refusal> {
        let mut fields = Map::new();
        let (is_pod, strategy) =
            (matches!(kind, "container" | "script"), self.field(template, "retryStrategy").filter(|_| kind != "suspend"));
        let mut of_attempt = Vec::from_iter(self.field(template, "activeDeadlineSeconds").filter(|_| is_pod));
        match self.field(template, "timeout").filter(|_| is_single(template)) {
            // Argo counts it anew for each attempt.
            Some(timeout) if is_pod && strategy.is_some() => of_attempt.push(timeout),
            Some(timeout) => drop(fields.insert("timeout".to_owned(), duration(&scope.text(&timeout)?))),
            None => {
                drop(template.get("timeout").inspect(|at| self.note(at, "`timeout` is left out: Argo does not apply it to steps and DAGs")))
            }
        }
        if let Some(at) = template.get("activeDeadlineSeconds").filter(|_| !is_pod) {
            self.note(&at, "`activeDeadlineSeconds` is left out: Argo applies it only to pods");
        }
        let times = of_attempt.iter().map(|at| Ok(duration(&Text::literal(fixed(scope, at)?)))).collect::<Result<Vec<_>, Refusal>>()?;
        let length = |time: &Value| quorus_language::parse_duration(time.as_str()?).ok().map(|time| (time.seconds, time.nanos));
        fields.extend(times.into_iter().min_by_key(length).map(|time| ("attempt_timeout".to_owned(), time)));
        let Some(strategy) = strategy else { return Ok(fields) };
        if let Some(at) = strategy.get("expression") {
            return Err(at.refusal("a retry can't have a condition", "list the types of failures that end the step in `non_retryable`"));
        }
        strategy.only("limit retryPolicy backoff affinity")?;
        self.leave_out(&strategy, "affinity");
        let attempts =
            strategy.get("limit").map(|limit| number(scope, &limit)).transpose()?.map_or(u64::MAX, |limit| limit.saturating_add(1));
        if attempts > ATTEMPTS_MAX {
            self.note(&strategy, format!("a step has at most {ATTEMPTS_MAX} attempts"));
        }
        let mut retry = json!({"max_attempts": attempts.min(ATTEMPTS_MAX), "backoff_coefficient": 1});
        if let Some(backoff) = strategy.get("backoff") {
            backoff.only("duration factor cap maxDuration")?;
            let time = |key| backoff.get(key).map(|at| fixed(scope, &at).map(|text| duration(&Text::literal(text)))).transpose();
            retry["backoff_coefficient"] =
                backoff.get("factor").map(|factor| number(scope, &factor)).transpose()?.unwrap_or(1).max(1).into();
            retry["initial_interval"] = time("duration")?.unwrap_or_else(|| "1s".into());
            retry["max_interval"] = time("cap")?.unwrap_or_else(|| "24h".into());
            retry["jitter"] = "none".into();
            if let Some(most) = time("maxDuration")?
                && fields.insert("timeout".to_owned(), most).is_some()
            {
                return Err(backoff.refusal("a step has one `timeout`, and this template has `maxDuration`, too", "remove one of them"));
            }
        }
        if strategy.get("retryPolicy").is_some_and(|policy| matches!(policy.text().as_str(), "OnError" | "OnTransientError")) {
            retry["non_retryable"] = json!(["ExitCode", "OutOfMemory"]);
        }
        fields.insert("retry".to_owned(), retry);
        Ok(fields)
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

    fn http(&mut self, template: &At<'d>, scope: &Scope<'_>, id: String) -> Result<Body, Refusal> {
        let http = template.need("http")?;
        http.only("url method headers body timeoutSeconds")?;
        template.get("outputs").iter().try_for_each(|outputs| outputs.only(""))?;
        self.note(&http, "a node of Quorus sends this request, not a pod in the namespace");
        let mut request =
            json!({"method": http.get("method").map(|method| fixed(scope, &method)).transpose()?.unwrap_or_else(|| "GET".to_owned())});
        // As one expression, its values are not encoded, as in Argo.
        let url = scope.text(&http.need("url")?)?;
        request["url"] = if url.fixed().is_some() { url.written() } else { embedded(&url.expression()).into() };
        for header in http.list("headers") {
            header.only("name value")?;
            request["headers"][header.name()] = scope.text(&header.need("value")?)?.written();
        }
        if let Some(body) = http.get("body") {
            request["body"] = scope.text(&body)?.written();
        }
        request["allow_private"] = true.into();
        let seconds = http.get("timeoutSeconds").map(|seconds| number(scope, &seconds)).transpose()?.unwrap_or(30);
        let outputs = self.definitions.needs_result(template).then(|| ("result".to_owned(), format!("text(steps.{id}.output.body)")));
        Ok(Body {
            steps: vec![json!({"id": id, "http": request, "attempt_timeout": format!("{seconds}s")})],
            outputs: outputs.into_iter().collect(),
        })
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
pub(super) fn shared<'d>(definitions: &Definitions<'d>, template: &At<'d>) -> Result<Signature, Refusal> {
    let key = definitions.key(template);
    if let Some(known) = definitions.shared.borrow().get(&key) {
        return known.clone().unwrap_or_else(|| Err(recursion::in_library(template)));
    }
    definitions.shared.borrow_mut().insert(key.clone(), None);
    let name = shared_name(definitions, template);
    let name = if template.document.kind() == "ClusterWorkflowTemplate" { format!("{CLUSTER_NAMESPACE}/{name}") } else { name };
    let signature = Converter::new(definitions, template.document, None).template(template, name).map(|(_, signature)| signature);
    definitions.shared.borrow_mut().insert(key, Some(signature.clone()));
    signature
}

pub(super) fn shared_name(definitions: &Definitions<'_>, template: &At<'_>) -> String {
    format!("{}.{}", definitions.name(template.document), kebab(&template.name()))
}

/// How often the templates of a document call this one.
pub(super) fn calls_of(template: &At<'_>) -> usize {
    let steps = template.document.templates().into_iter().flat_map(|caller| steps_of(&caller));
    steps.filter(|step| step.get("template").is_some_and(|name| name.text() == template.name())).count()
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
