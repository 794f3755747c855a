//! Converts the artifacts and the output parameters of a container.
//!
//! A file gets its path from the worker (`files.paths`) where that works as in Argo. Otherwise a shell around the command copies it. That
//! needs a `command`, so without one the worker gives each output its path, and a new folder for it.

use std::path::Path;

use quorus_text::shell_word;
use serde_json::{Map, Value, json};

use crate::argo::{
    Refusal,
    command::{Around, NEEDS_COMMAND},
    document::At,
    obstacles::unless_copied,
    scope::{File, Outputs, Scope},
    template::{Converter, member_of},
    text::{Text, embedded, snake},
};

/// The beginning of the name of an output file that may be missing. A pattern selects these files, because it may match nothing.
const OPTIONAL: &str = "optional_";
/// Folders that an image needs, so that they can't be replaced by empty ones.
const OF_IMAGES: &str = "/ /app /bin /etc /home /lib /opt /root /sbin /usr /usr/bin /usr/lib /usr/local /usr/local/bin /var /var/lib";
/// These programs need a file to belong to their user, and a mounted input does not.
const NEED_OWNER: &str = "chmod chown git";
/// A command with one of these words may make files that only its own user can read. The container that stores them has another user.
const MAKE_PRIVATE: &str = "chmod umask mktemp mkstemp mkdtemp tempfile keygen openssl gpg kubeconfig KUBECONFIG";
/// One with these may make links, which that container does not follow.
const MAKE_LINKS: &str = "ln symlink";

pub(in crate::argo) fn file_name(output: &At<'_>) -> String {
    format!("{}{}", if output.is_true("optional") { OPTIONAL } else { "" }, snake(&output.name()))
}

/// In a pod, an output can't have a mount inside of it.
fn is_inside(path: &str, folder: &str) -> bool {
    Path::new(path).starts_with(folder) && Path::new(path) != Path::new(folder)
}

/// Decides how each file of a container gets to its path.
pub(super) struct Places<'p> {
    container: &'p At<'p>,
    scope: &'p Scope<'p>,
    around: &'p mut Around,
    env: &'p mut Map<String, Value>,
    /// The member `paths` of `files`.
    paths: Map<String, Value>,
    /// The paths of the inputs in there, as Argo spells them.
    mounted: Vec<String>,
}

impl<'p> Places<'p> {
    pub(super) fn new(container: &'p At<'p>, scope: &'p Scope<'p>, around: &'p mut Around, env: &'p mut Map<String, Value>) -> Self {
        Self { container, scope, around, env, paths: Map::new(), mounted: Vec::new() }
    }

    fn has_command(&self) -> bool {
        !self.container.list("command").is_empty()
    }

    /// True if the command or the script has one of these words.
    fn mentions(&self, words: &str) -> bool {
        let parts = ["command", "args", "source"].iter().flat_map(|key| self.container.list(key)).map(|part| part.text());
        parts.into_iter().any(|part| part.split(|c: char| !c.is_alphanumeric()).any(|word| words.split(' ').any(|one| one == word)))
    }

    fn volumes(&self) -> Vec<String> {
        self.container.list("volumeMounts").iter().filter_map(|mount| mount.get("mountPath")).map(|path| path.text()).collect()
    }

    fn is_on_volume(&self, path: &str) -> bool {
        self.volumes().iter().any(|folder| Path::new(path).starts_with(folder))
    }

    /// Refuses an input that Argo would write into a volume which other containers or later steps can read. `volumes` is `None` if only
    /// the workflow knows them.
    fn check_volume(&self, template: &At<'_>, path: &At<'_>, volumes: Option<&[At<'_>]>) -> Result<(), Refusal> {
        let folder = |mount: &At<'_>| mount.value["mountPath"].as_str().unwrap_or_default().to_owned();
        let mounts = self.container.list("volumeMounts").into_iter().filter(|mount| Path::new(&path.text()).starts_with(folder(mount)));
        let Some(mount) = mounts.max_by_key(|mount| folder(mount).len()) else { return Ok(()) };
        let own = template.list("volumes");
        let volume = own.iter().chain(volumes.into_iter().flatten()).find(|volume| volume.name() == mount.name());
        let is_alone = template.list("sidecars").is_empty() && template.list("initContainers").is_empty();
        if is_alone && volume.is_some_and(|volume| volume.get("emptyDir").or_else(|| volume.get("ephemeral")).is_some()) {
            return Ok(());
        }
        let refusal = path.refusal(format!("a shell has to copy this input into the volume `{}`", mount.name()), NEEDS_COMMAND);
        Err(if volume.is_none() && volumes.is_none() { unless_copied(&refusal) } else { refusal })
    }

    /// The files that a step needs. `volumes` are those of the workflow.
    fn inputs(&mut self, template: &At<'_>, volumes: Option<&[At<'_>]>) -> Result<Map<String, Value>, Refusal> {
        let (mut files, outputs) = (Map::new(), template.list("outputs.artifacts").iter().map(file_name).collect::<Vec<_>>());
        let needs_owner = self.mentions(NEED_OWNER);
        for artifact in template.list("inputs.artifacts") {
            let Some(file) = self.scope.files.get(&artifact.name()) else { continue };
            let (mut name, at) = (snake(&artifact.name()), artifact.need("path")?);
            name.push_str(if outputs.contains(&name) { "_in" } else { "" });
            if let File::Stored(expression) | File::Part(expression, _) = file {
                files.insert(name.clone(), embedded(expression).into());
            }
            // With a shell, a text needs no storage.
            let text = if let (File::Raw(text), false) = (file, self.has_command()) { Some(text) } else { None };
            files.extend(text.map(|text| (name.clone(), json!({"text": text.written()}))));
            let is_in_output = template
                .list("outputs.artifacts")
                .iter()
                .filter_map(|output| output.get("path"))
                .any(|output| is_inside(&at.text(), &output.text()));
            let can_mount = (matches!(file, File::Stored(_)) || text.is_some()) && artifact.get("mode").is_none() && !is_in_output;
            if can_mount && (!self.has_command() || at.text().starts_with('/') && !needs_owner && !self.is_on_volume(&at.text())) {
                at.pass(self.check_volume(template, &at, volumes));
                self.paths.insert(name, self.absolute(&at)?.written());
                self.mounted.push(at.text());
            } else {
                self.copy_in(&artifact, (&name, file), &self.scope.text(&at)?)?;
            }
        }
        Ok(files)
    }

    fn copy_in(&mut self, artifact: &At<'_>, (name, file): (&str, &File), path: &Text) -> Result<(), Refusal> {
        let target = self.word(path, &format!("in_{name}"));
        let folder = match path.fixed() {
            Some(path) => path.trim_end_matches('/').rsplit_once('/').map(|(folder, _)| shell_word(folder)),
            None => Some(format!("\"$(dirname {target})\"")),
        };
        let folder = folder.filter(|folder| !["''", "/tmp"].contains(&folder.as_str()));
        let mut lines = Vec::from_iter(folder.map(|folder| format!("mkdir -p {folder}")));
        lines.push(match file {
            File::Raw(text) => {
                let variable = format!("FILE_{}", name.to_uppercase());
                self.env.insert(variable.clone(), text.written());
                format!("printf %s \"${variable}\" >{target}")
            }
            // With `-T`, a folder becomes the content of the path, also if that exists.
            File::Part(_, part) => format!("cp -RT \"$QUORUS_IN/{name}\"/{} {target}", shell_word(part)),
            File::Stored(_) | File::Remote(_) => format!("cp -RT \"$QUORUS_IN/{name}\" {target}"),
        });
        if let Some(mode) = artifact.get("mode") {
            let mode = mode.value.as_u64().ok_or_else(|| mode.refusal("this must be a number", "for example 0755"))?;
            lines.push(format!("chmod {}{mode:o} {target}", if artifact.is_true("recurseMode") { "-R " } else { "" }));
        }
        if !matches!(file, File::Raw(_)) && artifact.is_true("optional") {
            lines = vec![format!("if [ -e \"$QUORUS_IN/{name}\" ]; then {}; fi", lines.join("; "))];
        }
        self.around.before.extend(lines);
        Ok(())
    }

    /// True if the worker finds an output at this path without hiding anything of the image, or if nothing else can fetch it.
    fn is_for_worker(&self, path: &str) -> bool {
        let mut in_use = self.volumes().into_iter().chain(self.container.get("workingDir").map(|folder| folder.text()));
        let has_own_tmp = path.starts_with("/tmp/") && !in_use.any(|folder| Path::new(&folder).starts_with("/tmp"));
        let is_in_input = self.mounted.iter().any(|input| Path::new(path).starts_with(input));
        let is_readable = (has_own_tmp || is_in_input) && !self.mentions(MAKE_PRIVATE) && !self.mentions(MAKE_LINKS);
        (!self.has_command() || is_readable) && !self.volumes().iter().any(|folder| is_inside(folder, path))
    }

    /// The folder that the worker makes empty for an output. `None` if it is in a volume or in an input.
    fn new_folder(&self, path: &str, may_be_folder: bool) -> Option<String> {
        if self.is_on_volume(path) || self.mounted.iter().any(|input| Path::new(path).starts_with(input)) {
            return None;
        }
        Some(match path.rsplit_once('/') {
            _ if Path::new(path).starts_with("/tmp") => "/tmp".to_owned(),
            Some(("", name)) if !may_be_folder || name.contains('.') => "/".to_owned(),
            Some((folder, _)) if !folder.is_empty() => folder.to_owned(),
            _ => path.to_owned(),
        })
    }

    fn absolute(&self, path: &At<'_>) -> Result<Text, Refusal> {
        if path.text().starts_with(['/', '{']) {
            return self.scope.text(path);
        }
        let folder =
            self.container.get("workingDir").ok_or_else(|| path.refusal("the folder of this path is unknown", "make it absolute"))?;
        self.scope.text_of(&format!("{}/{}", folder.text(), path.text()), path)
    }

    /// A path as one word of the shell. A computed one is read from a variable, so that it is never code.
    fn word(&mut self, path: &Text, name: &str) -> String {
        if let Some(fixed) = path.fixed() {
            return shell_word(&fixed);
        }
        let variable = format!("PATH_{}", name.to_uppercase());
        self.env.insert(variable.clone(), path.written());
        format!("\"${variable}\"")
    }
}

impl Converter<'_, '_> {
    /// The members `results` and `files` for the step with this id, and its outputs.
    pub(super) fn files(&mut self, template: &At<'_>, id: &str, mut places: Places<'_>) -> (Map<String, Value>, Outputs) {
        let volumes = self.settings.as_ref().map(|settings| settings.named("volumes"));
        let (given, scope) = (template.pass(places.inputs(template, volumes.as_deref())), places.scope);
        let (mut outputs, mut results, mut made) = (Outputs::new(), Map::new(), Vec::new());
        let text_at = |at: &At<'_>, key: &str| at.pass(at.need(key).and_then(|value| scope.text(&value)));
        if self.definitions.needs_result(template) {
            places.around.keeps_output = true;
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
            if let Some(path) = self.path_for_worker(&places, from.get("path"), false) {
                result.insert("path".to_owned(), path);
            } else {
                let path = places.word(&path, &format!("result_{name}"));
                places.around.after.push(format!("[ ! -e {path} ] || cat {path} >\"$QUORUS_RESULTS/{name}\""));
            }
            result.extend(from.get("default").map(|_| ("default".to_owned(), text_at(&from, "default").written())));
            outputs.insert(key, format!("steps.{id}.output.results.{name}"));
            results.insert(name, result.into());
        }
        let mut is_copied = false;
        for artifact in template.list("outputs.artifacts") {
            artifact.allow("name path optional archive artifactGC globalName s3");
            self.leave_out(&artifact, if artifact.get("s3").is_some() { "artifactGC globalName" } else { "archive artifactGC globalName" });
            let (name, path, is_optional) = (file_name(&artifact), text_at(&artifact, "path"), artifact.is_true("optional"));
            if let Some(path) = self.path_for_worker(&places, artifact.get("path"), true) {
                places.paths.insert(name.clone(), path);
            } else {
                let path = places.word(&path, &format!("out_{name}"));
                is_copied = true;
                let copy = format!("cp -RH {path} \"$QUORUS_OUT/{name}\"");
                places.around.after.push(if is_optional { format!("[ ! -e {path} ] || {copy}") } else { copy });
            }
            let file = format!("steps.{id}.output.files.{name}");
            let (file, name) = if is_optional { (format!("(has({file}) ? {file} : null)"), format!("{OPTIONAL}*")) } else { (file, name) };
            outputs.insert(format!("artifacts.{}", artifact.name()), file);
            made.extend((!made.contains(&name)).then_some(name));
        }
        if !made.is_empty() && places.mentions(MAKE_PRIVATE) {
            self.note(template, "an artifact keeps only whether it is executable; if it must be private, give its readers a `mode`");
        }
        if is_copied {
            places.around.after.push("chmod -R a+rX \"$QUORUS_OUT\"/* 2>/dev/null || :".to_owned());
        }
        let filled = |members: Vec<(&str, Value)>| -> Map<String, Value> {
            let is_empty = |value: &Value| *value == json!({}) || *value == json!([]);
            members.into_iter().filter(|(_, value)| !is_empty(value)).map(|(key, value)| (key.to_owned(), value)).collect()
        };
        let files = filled(vec![("in", given.into()), ("out", made.into()), ("paths", places.paths.into())]);
        (filled(vec![("results", results.into()), ("files", files.into())]), outputs)
    }

    /// The path of an output as the worker gets it. `None` if the shell has to copy it.
    fn path_for_worker(&mut self, places: &Places<'_>, at: Option<At<'_>>, may_be_folder: bool) -> Option<Value> {
        let at = at.filter(|at| places.is_for_worker(&at.text()))?;
        let path = at.pass(places.absolute(&at));
        let workdir = places.container.value["workingDir"].as_str().unwrap_or_default();
        let spelt = if at.text().starts_with(['/', '{']) { at.text() } else { format!("{workdir}/{}", at.text()) };
        match places.new_folder(&spelt, may_be_folder).filter(|folder| folder != "/tmp") {
            Some(folder) if OF_IMAGES.split(' ').any(|needed| needed == folder) || Path::new(workdir).starts_with(&folder) => {
                let refusal =
                    at.refusal(format!("without a `command`, the step would get an empty folder {folder} for this"), NEEDS_COMMAND);
                // The `templateDefaults` of a workflow may have the command.
                let has_defaults = at.document.spec().is_ok_and(|spec| spec.get("templateDefaults").is_some());
                at.document.obstacles.add(if has_defaults { unless_copied(&refusal) } else { refusal });
            }
            Some(folder) => self.note(&at, format!("in a pod, {folder} begins empty; to keep what the image has there, write `command`")),
            None => {}
        }
        Some(path.written())
    }
}
