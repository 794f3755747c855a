//! Converts the templates that run a pod: `container` and `script`.

use serde_json::{Map, Value, json};

use super::{
    Refusal,
    command::{Around, expanded},
    document::At,
    obstacles::unless_copied,
    pod,
    scope::{File, Outputs, Scope},
    template::{Body, Converter, is_pod, member_of},
    text::{Piece, Text, embedded, kebab, shell_word, snake},
};

/// The variables of Argo that have a value only in a pod. The last one needs a `retryStrategy`.
const OF_POD: [(&str, &str); 2] = [("pod.name", "$ARGO_POD_NAME"), ("retries", "$((QUORUS_ATTEMPT - 1))")];
/// The variables that only Argo gives to a container.
const OF_ARGO: &str = "ARGO_WORKFLOW_NAME ARGO_NODE_ID ARGO_TEMPLATE ARGO_DEADLINE ARGO_PROGRESS_FILE";
/// The beginning of the name of an output file that may be missing. A pattern selects these files, because it may match nothing.
const OPTIONAL: &str = "optional_";

impl Converter<'_, '_> {
    pub(super) fn container(&mut self, template: &At<'_>, mut scope: Scope<'_>, id: String) -> Result<Body, Refusal> {
        let container = template.get("script").map_or_else(|| template.need("container"), Ok)?;
        container.allow(&format!("name image command args source env workingDir resources {}", pod::OF_CONTAINER));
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
        let (mut around, mut rest, mut made) = (Around::default(), Map::new(), Map::new());
        let (mut env, mut in_pod) = (Map::new(), scope.clone());
        in_pod.of_pod = &OF_POD[..if template.get("retryStrategy").is_some() { 2 } else { 1 }];
        for variable in container.list("env").iter().filter(|variable| variable.get("valueFrom").is_none()) {
            variable.allow("name value");
            let value = variable.get("value").map(|value| value.pass(expanded(&value, &container, &in_pod))).unwrap_or_default();
            if value.needs_shell() {
                around.exports.push((variable.name(), value));
            } else {
                env.insert(variable.name(), value.written());
            }
        }
        let files = template.pass(input_files(template, &scope, &mut around, &mut env));
        let outputs = self.made(template, &scope, &id, (&mut around, &mut made, &mut env), files);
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
        let has_token = self.pod(template, &container, &scope, &mut rest);
        self.note_programs(&container, has_token);

        // The `templateDefaults` of a workflow may have the image and the command.
        let image = container.need("image").map_err(|missing| unless_copied(&missing)).and_then(|image| scope.text(&image));
        let mut with = Map::from_iter([("image".to_owned(), container.pass(image).written())]);
        let has_defaults = self.document.spec().is_ok_and(|spec| spec.get("templateDefaults").is_some());
        let command = self.command(&container, &in_pod, &around, &mut with);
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

    /// Adds the results and the files of a step to its `with`. `given` has the files that it needs.
    fn made(
        &mut self,
        template: &At<'_>,
        scope: &Scope<'_>,
        id: &str,
        (around, with, env): (&mut Around, &mut Map<String, Value>, &mut Map<String, Value>),
        given: Map<String, Value>,
    ) -> Outputs {
        let (mut outputs, mut results, mut made) = (Outputs::new(), Map::new(), Vec::new());
        // The worker reads a `path` from a volume of its own, which it mounts at `/tmp`.
        let mounts = [template.list("container.volumeMounts"), template.list("script.volumeMounts")].concat();
        let has_volume_in_tmp = mounts.iter().filter_map(|mount| mount.get("mountPath")).any(|path| path.text().starts_with("/tmp"));
        let text_at = |at: &At<'_>, key: &str| at.pass(at.need(key).and_then(|value| scope.text(&value)));
        if self.definitions.needs_result(template) {
            around.keeps_output = true;
            results.insert("result".to_owned(), json!({}));
            outputs.insert("result".to_owned(), format!("steps.{id}.output.results.result"));
        }
        for parameter in template.list("outputs.parameters") {
            parameter.allow("name value valueFrom description globalName");
            self.leave_out(&parameter, "description globalName");
            let key = format!("parameters.{}", parameter.name());
            let Some(from) = parameter.get("valueFrom") else {
                outputs.insert(key, text_at(&parameter, "value").expression());
                continue;
            };
            let (name, mut result) = (member_of(&key), Map::new());
            let path = from.pass(from.only("path default").map(|()| text_at(&from, "path")));
            if matches!(path.0.first(), Some(Piece::Literal(start)) if start.starts_with("/tmp/")) && !has_volume_in_tmp {
                result.insert("path".to_owned(), path.written());
            } else {
                let path = path_word(&path, &format!("result_{name}"), env);
                around.after.push(format!("[ ! -e {path} ] || cp {path} \"$QUORUS_RESULTS/{name}\""));
            }
            result.extend(from.get("default").map(|_| ("default".to_owned(), text_at(&from, "default").written())));
            outputs.insert(key, format!("steps.{id}.output.results.{name}"));
            results.insert(name, result.into());
        }
        for artifact in template.list("outputs.artifacts") {
            artifact.allow("name path optional archive artifactGC globalName");
            self.leave_out(&artifact, "archive artifactGC globalName");
            let name = file_name(&artifact);
            let (path, file) =
                (path_word(&text_at(&artifact, "path"), &format!("out_{name}"), env), format!("steps.{id}.output.files.{name}"));
            let copy = format!("cp -RH {path} \"$QUORUS_OUT/{name}\"");
            let (copy, file, name) = match artifact.is_true("optional") {
                true => (format!("[ ! -e {path} ] || {copy}"), format!("(has({file}) ? {file} : null)"), format!("{OPTIONAL}*")),
                false => (copy, file, name),
            };
            around.after.push(copy);
            outputs.insert(format!("artifacts.{}", artifact.name()), file);
            made.extend((!made.contains(&name)).then_some(name));
        }
        let files = [("in", (!given.is_empty()).then(|| given.into())), ("out", (!made.is_empty()).then(|| made.into()))];
        let files: Map<String, Value> = files.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect();
        with.extend(
            [("results", results), ("files", files)]
                .into_iter()
                .filter(|(_, map)| !map.is_empty())
                .map(|(key, map)| (key.to_owned(), map.into())),
        );
        outputs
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

fn file_name(output: &At<'_>) -> String {
    format!("{}{}", if output.is_true("optional") { OPTIONAL } else { "" }, snake(&output.name()))
}

fn computed_lock(template: &At<'_>) -> Refusal {
    template.refusal("the name of a `Limit` can't be computed", "write a `Limit` whose `key` reads the run")
}

/// The files that a step needs. They are copied to their paths before its command.
fn input_files(
    template: &At<'_>,
    scope: &Scope<'_>,
    around: &mut Around,
    env: &mut Map<String, Value>,
) -> Result<Map<String, Value>, Refusal> {
    let mut files = Map::new();
    for artifact in template.list("inputs.artifacts") {
        let Some(file) = scope.files.get(&artifact.name()) else { continue };
        let (name, path) = (snake(&artifact.name()), scope.text(&artifact.need("path")?)?);
        let target = path_word(&path, &format!("in_{name}"), env);
        let folder = match path.fixed() {
            Some(path) => path.trim_end_matches('/').rsplit_once('/').map(|(folder, _)| shell_word(folder)),
            None => Some(format!("\"$(dirname {target})\"")),
        };
        let folder = folder.filter(|folder| !["", "/tmp"].contains(&folder.as_str()));
        let mut lines = Vec::from_iter(folder.map(|folder| format!("mkdir -p {folder}")));
        lines.push(match file {
            File::Stored(expression) | File::Part(expression, _) => {
                files.insert(name.clone(), embedded(expression).into());
                let part = if let File::Part(_, part) = file { format!("/{}", shell_word(part)) } else { String::new() };
                // With `-T`, a folder becomes the content of the path, also if that exists.
                format!("cp -RT \"$QUORUS_IN/{name}\"{part} {target}")
            }
            // Its download has made it a stored file.
            File::Remote(_) => continue,
            File::Raw(text) => {
                let variable = format!("FILE_{}", name.to_uppercase());
                env.insert(variable.clone(), text.written());
                format!("printf %s \"${variable}\" >{target}")
            }
        });
        if let Some(mode) = artifact.get("mode") {
            let mode = mode.value.as_u64().ok_or_else(|| mode.refusal("this must be a number", "for example 0755"))?;
            lines.push(format!("chmod {}{mode:o} {target}", if artifact.is_true("recurseMode") { "-R " } else { "" }));
        }
        if artifact.is_true("optional") && !matches!(file, File::Raw(_)) {
            lines = vec![format!("if [ -e \"$QUORUS_IN/{name}\" ]; then {}; fi", lines.join("; "))];
        }
        around.before.extend(lines);
    }
    Ok(files)
}

/// A path as one word of the shell. A computed one is read from a variable, so that it is never code.
fn path_word(path: &Text, name: &str, env: &mut Map<String, Value>) -> String {
    if let Some(fixed) = path.fixed() {
        return shell_word(&fixed);
    }
    let variable = format!("PATH_{}", name.to_uppercase());
    env.insert(variable.clone(), path.written());
    format!("\"${variable}\"")
}
