//! Converts the templates that run a pod: `container` and `script`.

use serde_json::{Map, Value, json};

use super::{
    Refusal,
    command::Around,
    document::At,
    pod,
    scope::{File, Outputs, Scope},
    template::{Body, Converter, fixed, member_of},
    text::{Text, embedded, kebab, snake},
};

/// The variables that Argo gives to a container.
const OF_ARGO: &str = "ARGO_WORKFLOW_NAME ARGO_NODE_ID ARGO_POD_NAME ARGO_TEMPLATE ARGO_DEADLINE ARGO_PROGRESS_FILE";

impl<'d> Converter<'_, 'd> {
    pub(super) fn container(&mut self, template: &At<'d>, mut scope: Scope<'_>, id: String) -> Result<Body, Refusal> {
        let container = template.get("script").map_or_else(|| template.need("container"), Ok)?;
        container.only(&format!("name image command args source env workingDir resources {}", pod::OF_CONTAINER))?;
        let is_missing =
            |name: &&str| container.value.to_string().contains(name) && container.list("env").iter().all(|own| own.name() != *name);
        if let Some(name) = OF_ARGO.split(' ').find(is_missing) {
            return Err(container.refusal(format!("Argo sets `{name}`, and Quorus does not"), "read the variables QUORUS_* in the command"));
        }
        for (list, path) in [("inputs.artifacts", "path"), ("outputs.artifacts", "path"), ("outputs.parameters", "valueFrom")] {
            for one in template.list(list) {
                let path = one.get(path).and_then(|at| at.get("path").or(Some(at))).map(|path| scope.text(&path)).transpose()?;
                scope.values.extend(path.map(|path| (format!("{list}.{}.path", one.name()), path)));
            }
        }
        let (mut around, mut rest) = (Around::default(), Map::new());
        let mut env = Map::new();
        for variable in container.list("env").iter().filter(|variable| variable.get("valueFrom").is_none()) {
            variable.only("name value")?;
            let value = variable.get("value").map(|value| super::command::expanded(&value, &container, &scope)).transpose()?;
            env.insert(variable.name(), value.unwrap_or_default().written());
        }
        let files = input_files(template, &scope, &mut around, &mut env)?;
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
        let outputs = self.made(template, &scope, &id, (&mut around, &mut rest), files)?;
        self.pod(template, &container, &scope, &mut rest)?;

        let mut with = Map::from_iter([("image".to_owned(), scope.text(&container.need("image")?)?.written())]);
        self.command(&container, &scope, &around, &mut with)?;
        if let Some(more) = with.shift_remove("env").and_then(|env| env.as_object().cloned()) {
            rest.entry("env").or_insert_with(|| json!({})).as_object_mut().into_iter().for_each(|env| env.extend(more.clone()));
        }
        with.extend(rest);
        let mut step = json!({"id": id, "task": {"type": "quorus.container"}, "with": with});
        let limits = self.limits(template, &scope)?;
        if !limits.is_empty() {
            step["limits"] = limits.into();
        }
        Ok(Body { steps: vec![step], outputs })
    }

    /// Adds the results and the files of a step to its `with`. `given` has the files that it needs.
    fn made(
        &mut self,
        template: &At<'d>,
        scope: &Scope<'_>,
        id: &str,
        (around, with): (&mut Around, &mut Map<String, Value>),
        given: Map<String, Value>,
    ) -> Result<Outputs, Refusal> {
        let (mut outputs, mut results, mut made) = (Outputs::new(), Map::new(), Vec::new());
        // The worker reads a `path` from a volume of its own, which it mounts at `/tmp`.
        let mounts = [template.list("container.volumeMounts"), template.list("script.volumeMounts")].concat();
        let has_volume_in_tmp = mounts.iter().filter_map(|mount| mount.get("mountPath")).any(|path| path.text().starts_with("/tmp"));
        if self.definitions.needs_result(template) {
            around.keeps_output = true;
            results.insert("result".to_owned(), json!({}));
            outputs.insert("result".to_owned(), format!("steps.{id}.output.results.result"));
        }
        for parameter in template.list("outputs.parameters") {
            parameter.only("name valueFrom description globalName")?;
            self.leave_out(&parameter, "description globalName");
            let (from, key) = (parameter.need("valueFrom")?, format!("parameters.{}", parameter.name()));
            from.only("path default")?;
            let (name, path) = (member_of(&key), fixed(scope, &from.need("path")?)?);
            let mut result = Map::new();
            if path.starts_with("/tmp/") && !has_volume_in_tmp {
                result.insert("path".to_owned(), Text::literal(path).written());
            } else {
                around.after.push(format!("[ ! -e {0} ] || cp {0} \"$QUORUS_RESULTS/{name}\"", word(&path)));
            }
            result.extend(
                from.get("default")
                    .map(|default| scope.text(&default))
                    .transpose()?
                    .map(|default| ("default".to_owned(), default.written())),
            );
            outputs.insert(key, format!("steps.{id}.output.results.{name}"));
            results.insert(name, result.into());
        }
        for artifact in template.list("outputs.artifacts") {
            artifact.only("name path archive artifactGC globalName")?;
            self.leave_out(&artifact, "archive artifactGC globalName");
            let name = snake(&artifact.name());
            around.after.push(format!("cp -RH {} \"$QUORUS_OUT/{name}\"", word(&fixed(scope, &artifact.need("path")?)?)));
            outputs.insert(format!("artifacts.{}", artifact.name()), format!("steps.{id}.output.files.{name}"));
            made.push(name);
        }
        let files = [("in", (!given.is_empty()).then(|| given.into())), ("out", (!made.is_empty()).then(|| made.into()))];
        let files: Map<String, Value> = files.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect();
        with.extend(
            [("results", results), ("files", files)]
                .into_iter()
                .filter(|(_, map)| !map.is_empty())
                .map(|(key, map)| (key.to_owned(), map.into())),
        );
        Ok(outputs)
    }

    /// The limits for the mutexes and semaphores of a template, and for the `parallelism` of its workflow.
    fn limits(&mut self, template: &At<'d>, scope: &Scope<'_>) -> Result<Vec<String>, Refusal> {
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
            spec["namespaces"] = json!([self.document.namespace().unwrap_or(quorus_language::DEFAULT_NAMESPACE)]);
            let limit = json!({"api_version": quorus_language::API_VERSION, "kind": "Limit", "metadata": {"name": name}, "spec": spec});
            if !self.result.definitions.contains(&limit) {
                self.result.definitions.push(limit);
            }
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
        let (name, path) = (snake(&artifact.name()), fixed(scope, &artifact.need("path")?)?);
        let (folder, target) = (path.trim_end_matches('/').rsplit_once('/').map_or("", |(folder, _)| folder), word(&path));
        let mut lines = Vec::from_iter((!["", "/tmp"].contains(&folder)).then(|| format!("mkdir -p {}", word(folder))));
        lines.push(match file {
            File::Stored(expression) | File::Part(expression, _) => {
                files.insert(name.clone(), embedded(expression).into());
                let part = if let File::Part(_, part) = file { format!("/{}", word(part)) } else { String::new() };
                // With `-T`, a folder becomes the content of the path, also if that exists.
                format!("cp -RT \"$QUORUS_IN/{name}\"{part} {target}")
            }
            File::Raw(text) => {
                let variable = format!("FILE_{}", name.to_uppercase());
                env.insert(variable.clone(), text.written());
                format!("printf %s \"${variable}\" >{target}")
            }
        });
        if let Some(mode) = artifact.get("mode") {
            let octal = mode.spelled().strip_prefix('0').map(|digits| digits.trim_start_matches('o').to_owned());
            let octal = octal
                .or_else(|| Some(format!("{:o}", mode.value.as_u64()?)))
                .ok_or_else(|| mode.refusal("this must be a number", "for example 0755"))?;
            lines.push(format!("chmod {}{octal} {target}", if artifact.is_true("recurseMode") { "-R " } else { "" }));
        }
        if artifact.is_true("optional") && !matches!(file, File::Raw(_)) {
            lines = vec![format!("if [ -e \"$QUORUS_IN/{name}\" ]; then {}; fi", lines.join("; "))];
        }
        around.before.extend(lines);
    }
    Ok(files)
}

/// A text as one word of the shell.
fn word(text: &str) -> String {
    if text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c)) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
