//! Converts the artifacts that have a place outside of the workflow: `http`, `git` and `s3`. A step before or after the template copies each.

mod git;

use serde_json::{Map, Value, json};

use super::{
    Refusal,
    container::file_name,
    document::At,
    graph::in_reading_order,
    pod::plain,
    scope::{File, Scope, Unit},
    template::{Body, Converter, grouped},
    text::{Piece, Text, embedded, kebab},
};

/// The variable for each field of `s3` that names a key of a Secret.
const CREDENTIALS: [(&str, &str); 3] =
    [("accessKeySecret", "AWS_ACCESS_KEY_ID"), ("secretKeySecret", "AWS_SECRET_ACCESS_KEY"), ("sessionTokenSecret", "AWS_SESSION_TOKEN")];
/// The Secret that takes the place of Argo's default repository.
const REPOSITORY: &str = "artifact-repository";

/// Where a file is.
#[derive(Clone)]
pub(super) enum Remote {
    Address(Text),
    S3(Object),
    Git(Object),
}

/// A place in S3, or a commit.
#[derive(Clone, Default)]
pub(super) struct Object {
    /// The `with` of the step that copies it.
    with: Map<String, Value>,
    /// The variables with the credentials, as parts of a profile.
    env: Vec<Value>,
    /// What the definition has that is left out.
    notes: Vec<&'static str>,
}

/// The place of an input artifact.
pub(super) fn file(artifact: &At<'_>, scope: &Scope<'_>) -> Result<Remote, Refusal> {
    if let Some(git) = artifact.get("git") {
        if artifact.is_true("optional") {
            return Err(git.refusal("a repository can't be optional", "fetch it in a step before, with `quorus/git-checkout`"));
        }
        return git::clone_of(&git, scope).map(Remote::Git);
    }
    let Some(s3) = artifact.get("s3") else { return address(artifact, scope).map(Remote::Address) };
    let mut object = object(&s3, scope)?;
    object.notes.extend(s3.get("createBucketIfNotPresent").map(|_| "`createBucketIfNotPresent` is left out: an input must exist"));
    object.with.extend(is_packed(artifact)?.then(|| ("unpack".to_owned(), true.into())));
    object.with.extend(artifact.is_true("optional").then(|| ("optional".to_owned(), true.into())));
    Ok(Remote::S3(object))
}

fn address(artifact: &At<'_>, scope: &Scope<'_>) -> Result<Text, Refusal> {
    const HINT: &str = "fetch the file in a step before, with the template `quorus/download`";
    let http = artifact.need("http")?;
    http.only("url")?;
    let url = scope.text(&http.need("url")?)?;
    let is_packed = match (artifact.get("archive").filter(|archive| *archive.value != json!({})), url.0.last()) {
        (Some(archive), _) => archive.get("none").is_none(),
        (None, Some(Piece::Literal(end))) => ["tgz", "tar.gz", "tarball"].iter().any(|sign| end.contains(sign)),
        (None, _) => true,
    };
    if is_packed {
        return Err(http.refusal("this may be an archive, which Argo unpacks", &format!("say `archive: {{none: {{}}}}`, or {HINT}")));
    }
    if artifact.is_true("optional") {
        return Err(http.refusal("a download can't be optional", HINT));
    }
    Ok(url)
}

/// True if Argo packs this output, or unpacks this input.
fn is_packed(artifact: &At<'_>) -> Result<bool, Refusal> {
    let Some(archive) = artifact.get("archive") else { return Ok(true) };
    archive.only("none tar").map(|()| archive.get("none").is_none())
}

fn object(s3: &At<'_>, scope: &Scope<'_>) -> Result<Object, Refusal> {
    s3.only("key bucket endpoint region insecure useSDKCreds accessKeySecret secretKeySecret sessionTokenSecret createBucketIfNotPresent")?;
    let mut object = Object::default();
    object.with.insert("key".to_owned(), scope.text(&s3.need("key")?)?.written());
    // Without both, Argo takes all but the key from its default repository.
    let Some((bucket, endpoint)) = s3.get("bucket").zip(s3.get("endpoint")) else {
        let partial = "an artifact in S3 lacks `bucket` or `endpoint`; as in Argo, all but its `key` is then left out";
        object.notes.extend(s3.value.as_object().is_some_and(|fields| fields.len() > 1).then_some(partial));
        return Ok(object);
    };
    object.with.insert("bucket".to_owned(), scope.text(&bucket)?.written());
    let mut url = Text::literal(if s3.is_true("insecure") { "http://" } else { "https://" });
    url.append(scope.text(&endpoint)?);
    object.with.extend((endpoint.text() != "s3.amazonaws.com").then(|| ("endpoint".to_owned(), url.written())));
    if let Some(region) = s3.get("region") {
        object.with.insert("region".to_owned(), scope.text(&region)?.written());
    }
    for (variable, key) in CREDENTIALS.into_iter().filter_map(|(field, variable)| Some((variable, s3.get(field)?))) {
        object.env.push(json!({"name": variable, "valueFrom": {"secretKeyRef": plain(&key, scope)}}));
    }
    Ok(object)
}

impl Converter<'_, '_> {
    /// The steps that fetch the remote inputs of a template. Afterwards, `scope` has their outputs as these files.
    pub(super) fn downloads(&mut self, template: &At<'_>, scope: &mut Scope<'_>) -> Vec<Value> {
        let mut steps = Vec::new();
        for (name, file) in scope.files.clone() {
            let File::Remote(remote) = file else { continue };
            let id = scope.unit.new_id(&format!("download-{name}"));
            let file = if matches!(remote, Remote::Git(_)) { "files.file" } else { "file" };
            steps.push(match remote {
                Remote::Git(Object { mut with, env, notes }) => {
                    notes.into_iter().for_each(|note| self.note(template, note));
                    self.pod_of_quorus(template, (json!({"env": env}), "git"), scope, &mut with);
                    json!({"id": id, "task": {"type": "quorus.container"}, "read_only": true, "with": with})
                }
                Remote::Address(url) => {
                    let needs = "which needs a worker for commands with `curl`; it unpacks no archive";
                    self.note(template, format!("`quorus/download` fetches `{name}`, {needs}"));
                    json!({"id": id, "use": "quorus/download", "with": {"url": url.written()}})
                }
                Remote::S3(object) => json!({"id": id, "use": "quorus/s3-get", "with": self.in_pod(template, scope, object)}),
            });
            scope.files.insert(name, File::Stored(format!("steps.{id}.output.{file}")));
        }
        steps
    }

    /// The steps that write the outputs of a container to S3. As in Argo, they also write those of a command that has failed.
    pub(super) fn uploads(&mut self, template: &At<'_>, scope: &Scope<'_>, body: &Body) -> Vec<Value> {
        let (mut steps, pod) = (Vec::new(), body.steps[0]["id"].as_str().unwrap_or_default());
        for artifact in template.list("outputs.artifacts") {
            let Some(s3) = artifact.get("s3") else { continue };
            self.leave_out(&s3, "createBucketIfNotPresent");
            let mut object = s3.pass(object(&s3, scope));
            let [made, kept] = ["output", "error.details"].map(|part| format!("steps.{pod}.{part}.files.{}", file_name(&artifact)));
            object.with.shift_insert(0, "file".to_owned(), embedded(&format!("has({made}) ? {made} : {kept}")).into());
            if artifact.pass(is_packed(&artifact)) {
                let path = artifact.pass(artifact.need("path").and_then(|path| scope.text(&path)));
                object.with.insert("pack_as".to_owned(), last_part(&path));
            }
            let (id, with) = (scope.unit.new_id(&format!("upload-{}", artifact.name())), self.in_pod(template, scope, object));
            let is_there = format!("has({made}) || has({kept})");
            steps.push(json!({"id": id, "needs": [pod], "run_on": "always", "if": is_there, "use": "quorus/s3-put", "with": with}));
        }
        steps
    }

    /// The parameters for a copy in a pod that has the account of the template.
    fn in_pod(&mut self, template: &At<'_>, scope: &Scope<'_>, Object { mut with, env, notes }: Object) -> Map<String, Value> {
        let mut container = json!({"env": env});
        notes.into_iter().for_each(|note| self.note(template, note));
        if !with.contains_key("bucket") {
            self.needs.has_repository = true;
            let named = self.settings.as_ref().and_then(|settings| settings.get("artifactRepositoryRef"));
            let parts = named.iter().flat_map(|named| ["configMap", "key"].map(|part| named.get(part))).flatten().map(|part| part.text());
            let secret = kebab(&[REPOSITORY.to_owned()].into_iter().chain(parts).collect::<Vec<_>>().join("-"));
            let needs = "with S3_BUCKET and the variables AWS_* of that repository";
            self.note(template, format!("an artifact is in Argo's default repository; create the Secret `{secret}` {needs}"));
            container["envFrom"] = json!([{"secretRef": {"name": secret}}]);
        } else if env.is_empty() {
            let remedy = "for the role of the machine, add AWS_METADATA_ENDPOINT to the profile";
            self.note(template, format!("an artifact in S3 names no keys, so it needs the role of a service account; {remedy}"));
        }
        if with.contains_key("bucket") && !with.contains_key("endpoint") && !with.contains_key("region") {
            self.note(template, "an artifact in S3 names no `region`; add it, unless the pod has AWS_REGION or it is us-east-1");
        }
        self.pod_of_quorus(template, (container, "s3"), scope, &mut with);
        with
    }
}

/// The name of the file or the folder at a path.
fn last_part(path: &Text) -> Value {
    match path.fixed() {
        Some(path) => Text::literal(path.trim_end_matches('/').rsplit('/').next().unwrap_or_default()).written(),
        None => embedded(&format!("[{}.split('/').filter(part, part != '')].map(all, all[size(all) - 1])[0]", path.expression())).into(),
    }
}

/// A body between its downloads and its uploads, as one step whose id is like `name`.
pub(super) fn between(downloads: Vec<Value>, mut body: Body, uploads: Vec<Value>, (unit, name): (&Unit, &str)) -> Body {
    if downloads.is_empty() && uploads.is_empty() {
        return body;
    }
    let needs: Value = downloads.iter().map(|step| step["id"].clone()).collect();
    for step in body.steps.iter_mut().filter(|step| step.get("needs").is_none() && !downloads.is_empty()) {
        step["needs"] = needs.clone();
        *step = in_reading_order(step.take());
    }
    grouped(Body { steps: [downloads, body.steps, uploads].concat(), ..body }, unit.new_id(&format!("{name}-with-files")))
}
