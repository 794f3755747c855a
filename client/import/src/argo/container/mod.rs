//! Converts the templates that run a pod: `container` and `script`.

mod files;
mod set;
pub(super) mod variables;

use serde_json::{Map, Value, json};

pub(super) use self::files::file_name;
use self::{
    files::Places,
    variables::{Variables, only_in_pod},
};
use super::{
    Refusal,
    command::Around,
    document::At,
    obstacles::unless_copied,
    pod,
    scope::{Outputs, POD_NAME, Scope},
    template::{Body, Converter, is_pod, member_of},
    text::{Text, kebab},
};

/// The variables of Argo that have a value only in a pod. The last one needs a `retryStrategy`.
const OF_POD: [(&str, &str); 2] = [(POD_NAME, "$ARGO_POD_NAME"), ("retries", "$((QUORUS_ATTEMPT - 1))")];
/// The variables that only Argo gives to a container.
const OF_ARGO: &str = "ARGO_WORKFLOW_NAME ARGO_NODE_ID ARGO_TEMPLATE ARGO_DEADLINE ARGO_PROGRESS_FILE";
const LEFT_OUT: &str = "readinessProbe terminationMessagePath terminationMessagePolicy";

impl Converter<'_, '_> {
    pub(super) fn container(&mut self, template: &At<'_>, mut scope: Scope<'_>, id: String) -> Result<Body, Refusal> {
        let container = template.get("script").map_or_else(|| template.need("container"), Ok)?;
        container.allow(&format!("name image command args source env workingDir resources {LEFT_OUT} {}", pod::OF_CONTAINER));
        self.leave_out(&container, LEFT_OUT);
        let whole = container.value.to_string();
        for name in OF_ARGO.split(' ').filter(|name| whole.contains(name) && container.list("env").iter().all(|own| own.name() != *name)) {
            container.refuse(format!("Argo sets `{name}`, and Quorus does not"), "read the variables QUORUS_* in the command");
        }
        for (list, path) in [("inputs.artifacts", "path"), ("outputs.artifacts", "path"), ("outputs.parameters", "valueFrom")] {
            for one in template.list(list) {
                let path = one.get(path).and_then(|at| at.get("path").or(Some(at))).map(|path| scope.text(&path)).transpose()?;
                scope.values.extend(path.map(|path| (format!("{list}.{}.path", one.name()), path)));
            }
        }
        let (mut around, mut rest) = (Around::default(), Map::new());
        let (mut env, mut in_pod) = (Map::new(), scope.clone());
        let mut of_profile = Vec::new();
        in_pod.of_pod =
            &OF_POD[usize::from(scope.values.contains_key(POD_NAME))..if template.get("retryStrategy").is_some() { 2 } else { 1 }];
        let mut variables = Variables::new(&container);
        for variable in container.list("env") {
            let pasted = self.definitions.variables_in_values(container.document).find(|name| variables.may_have(name));
            let Some(expanded) = variable.pass(variables.define(&variable, &in_pod)) else { continue };
            if let Some(name) = pasted.filter(|_| expanded.is_computed()) {
                self.note(&variable, format!("a `$({name})` in a parameter stays a text in this variable, unlike in Argo"));
            }
            let value = expanded.for_step();
            if let Some(name) = expanded.names().first() {
                if value.needs_shell() {
                    container.document.obstacles.add(only_in_pod(&variable, name));
                }
                of_profile.push(json!({"name": variable.name(), "value": pod::marked(&expanded.for_profile())}));
            } else if value.needs_shell() {
                around.exports.push((variable.name(), value));
            } else {
                env.insert(variable.name(), value.written());
            }
        }
        let (made, outputs) = self.files(template, &id, Places::new(&container, &scope, &mut around, &mut env));
        let has_outputs = made.contains_key("results") || made.get("files").is_some_and(|files| files.get("out").is_some());
        for at in ["lifecycle", "livenessProbe", "startupProbe"].iter().filter_map(|key| container.get(key)).filter(|_| has_outputs) {
            at.refuse("a step with outputs is an init container, which can't have this", "let the command do it, or set a time limit");
        }
        rest.extend((!env.is_empty()).then(|| ("env".to_owned(), env.into())));
        if let Some(folder) = container.get("workingDir") {
            rest.insert("workdir".to_owned(), scope.text(&folder)?.written());
        }
        for resource in ["cpu", "memory"] {
            let amount = |(own, argo): (&str, &str)| {
                Some(scope.text(&container.get("resources")?.get(argo)?.get(resource)?).map(|text| (own.to_owned(), text.written())))
            };
            let amounts: Map<String, Value> =
                [("request", "requests"), ("limit", "limits")].into_iter().filter_map(amount).collect::<Result<_, _>>()?;
            rest.extend((!amounts.is_empty()).then(|| (resource.to_owned(), amounts.into())));
        }
        rest.extend(made);
        let has_token = self.pod(template, (&container, of_profile), &scope, &mut rest);
        self.note_programs(&container, has_token);

        // The `templateDefaults` of a workflow may have the image and the command.
        let image = container.need("image").map_err(|missing| unless_copied(&missing)).and_then(|image| scope.text(&image));
        let mut with = Map::from_iter([("image".to_owned(), container.pass(image).written())]);
        let has_defaults = self.document.spec().is_ok_and(|spec| spec.get("templateDefaults").is_some());
        let command = self.command((&container, variables), &in_pod, &around, &mut with);
        container.pass(command.map_err(|refusal| if has_defaults { unless_copied(&refusal) } else { refusal }));
        if let Some(more) = with.shift_remove("env").and_then(|env| env.as_object().cloned()) {
            rest.entry("env").or_insert_with(|| json!({})).as_object_mut().into_iter().for_each(|env| env.extend(more.clone()));
        }
        with.extend(rest);
        let mut step = json!({"id": id, "task": {"type": "quorus.container"}, "with": with});
        let limits = template.pass(self.limits(template, &scope));
        if !limits.is_empty() {
            step["limits"] = limits.into();
        }
        Ok(Body { steps: vec![step], outputs })
    }

    /// Notes the programs that need something of Argo.
    fn note_programs(&mut self, container: &At<'_>, has_token: bool) {
        let parts = ["command", "args", "source"].iter().flat_map(|key| container.list(key)).map(|part| part.text());
        let text = parts.collect::<Vec<_>>().join(" ");
        let words: Vec<&str> = text.split(|c: char| !c.is_alphanumeric() && !"-_.".contains(c)).filter(|word| !word.is_empty()).collect();
        let image = container.value["image"].as_str().unwrap_or_default();
        let runs = |program: &&str| words.contains(program) || (container.get("command").is_none() && image.contains(program));
        // A shared template gets the account of its caller, which is likely the workflow of its own library.
        let has_token =
            has_token || self.settings.is_none() && self.document.spec().is_ok_and(|spec| spec.get("serviceAccountName").is_some());
        if let Some(program) = ["kubectl", "helm"].into_iter().find(runs).filter(|_| !has_token) {
            let message = "has no token for Kubernetes, unless its workflow names a `serviceAccountName`; add the account to a profile";
            self.note(container, format!("`{program}` {message}"));
        }
        let commands = "submit list get watch wait logs retry resubmit resume suspend stop terminate delete template cron node";
        let calls_argo = words.windows(2).any(|pair| pair[0] == "argo" && commands.split(' ').any(|command| command == pair[1]))
            || runs(&"kubectl") && words.iter().any(|word| ["wf", "workflow", "workflows", "cronwf", "cronworkflows"].contains(word))
            || ["workflows.argoproj.io", "argoproj.io/v1alpha1", "/api/v1/workflows", "argo-server"].iter().any(|sign| text.contains(sign))
            || image.contains("argocli");
        if calls_argo {
            self.note(
                container,
                "this command seems to call Argo itself, which does not know the runs of Quorus; use a child run or `quorus`",
            );
        }
    }

    /// The limits for the mutexes and semaphores of a template, and for the `parallelism` of its workflow.
    fn limits(&mut self, template: &At<'_>, scope: &Scope<'_>) -> Result<Vec<String>, Refusal> {
        let mut limits = Vec::new();
        for (name, size) in template.get("synchronization").map(|locks| self.locks(&locks, scope)).transpose()?.unwrap_or_default() {
            let namespace = self.document.namespace().map(|namespace| format!("{namespace}-")).unwrap_or_default();
            limits.push((
                kebab(&format!("{namespace}{}", name.fixed().ok_or_else(|| computed_lock(template))?)),
                json!({"concurrency": size}),
            ));
        }
        if let Some(most) = self.settings.as_ref().and_then(|settings| settings.get("parallelism")) {
            let spec = json!({"concurrency": super::template::number(scope, &most)?, "key": "${run.id}"});
            limits.push((format!("{}-parallelism", self.definitions.name(self.document)), spec));
        }
        for (name, mut spec) in limits.clone() {
            spec["namespaces"] = json!([self.document.namespace_or_default()]);
            let limit = json!({"api_version": quorus_language::API_VERSION, "kind": "Limit", "metadata": {"name": name}, "spec": spec});
            self.result.definitions.push(limit);
        }
        Ok(limits.into_iter().map(|(name, _)| name).collect())
    }

    /// The name and the size of each mutex and semaphore.
    pub(super) fn locks(&mut self, locks: &At<'_>, scope: &Scope<'_>) -> Result<Vec<(Text, u64)>, Refusal> {
        locks.only("mutex mutexes semaphore semaphores")?;
        let mut found = Vec::new();
        for mutex in [locks.list("mutex"), locks.list("mutexes")].concat() {
            mutex.only("name database")?;
            found.push((scope.text(&mutex.need("name")?)?, 1));
        }
        for semaphore in [locks.list("semaphore"), locks.list("semaphores")].concat() {
            semaphore.only("configMapKeyRef")?;
            let reference = semaphore.need("configMapKeyRef")?;
            let size = self
                .definitions
                .configured(&reference)?
                .trim()
                .parse()
                .map_err(|_| reference.refusal("the size is no number", "correct the ConfigMap"))?;
            self.note(&reference, "the value of the ConfigMap is copied, and does not follow its changes");
            found.push((Text::literal(format!("{}-{}", reference.name(), reference.need("key")?.text())), size));
        }
        Ok(found)
    }
}

/// Where the details of a pod's failure have its outputs. `None` for a template that is no pod.
pub(super) fn outputs_in_details(template: &At<'_>) -> Option<Outputs> {
    let parameters = template.list("outputs.parameters").into_iter().filter(|parameter| parameter.get("valueFrom").is_some());
    let keys = parameters.map(|parameter| format!("parameters.{}", parameter.name())).chain(["result".to_owned()]);
    let results = keys.map(|key| (key.clone(), format!("results.{}", member_of(&key))));
    let files =
        template.list("outputs.artifacts").into_iter().map(|at| (format!("artifacts.{}", at.name()), format!("files.{}", file_name(&at))));
    is_pod(template).then(|| results.chain(files).collect())
}

fn computed_lock(template: &At<'_>) -> Refusal {
    template.refusal("the name of a `Limit` can't be computed", "write a `Limit` whose `key` reads the run")
}
