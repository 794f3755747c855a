//! The command of `quorus/kubectl`. Its first step acts on objects of Kubernetes, and its second one waits for their state.

use std::{
    collections::BTreeMap,
    io,
    path::Path,
    process::{Output, Stdio},
    sync::Arc,
    time::Duration,
};

use quorus_engine::{EvaluationError, Formula};
use quorus_rules::Backoff;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::process::Command;

use super::{Cause, Failure, folder, log, write, write_result};

/// What a condition can read: the whole object, and its usual members.
const NAMES: [&str; 6] = ["object", "kind", "metadata", "spec", "status", "data"];
/// The shortest and the longest pause between two looks at an object.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));
/// A larger object would leave no room for the other results.
const OBJECT_BYTES_MAX: usize = 512 * 1024;
/// The annotation in which `kubectl apply` repeats an object. It may have 256 KiB.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// What kubectl says if that annotation is too large.
const TOO_LARGE: &str = "metadata.annotations: Too long";
/// What it says if an object has none.
const NO_ANNOTATION: &str = "is missing the kubectl.kubernetes.io/last-applied";
const GENERATED: &str = "cannot use generate name with apply";
/// What the evaluator says of a member or an element that does not exist.
const ABSENT: [&str; 4] = ["no such key", "has no such", "is null", "out of bounds"];

#[derive(Deserialize)]
pub(super) struct Parameters {
    context: String,
    until: String,
    fail_if: String,
    values: BTreeMap<String, String>,
    #[serde(flatten)]
    work: Work,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Work {
    Act(Action),
    Wait { objects: Vec<Reference> },
}

#[derive(Deserialize)]
struct Action {
    action: String,
    manifest: Value,
    namespace: String,
    arguments: Vec<String>,
    patch_type: String,
}

#[derive(Deserialize, Serialize)]
struct Reference {
    kind: String,
    api_version: String,
    namespace: String,
    name: String,
    uid: String,
}

impl Reference {
    fn of(object: &Value) -> Self {
        let metadata = &object["metadata"];
        let [kind, api_version, namespace, name, uid] =
            [&object["kind"], &object["apiVersion"], &metadata["namespace"], &metadata["name"], &metadata["uid"]]
                .map(|text| text.as_str().unwrap_or_default().to_owned());
        Self { kind, api_version, namespace, name, uid }
    }

    fn get(&self, format: &str) -> Vec<String> {
        let group = self.api_version.split_once('/').map(|(group, version)| format!(".{version}.{group}")).unwrap_or_default();
        let object = format!("{}{group}/{}", self.kind, self.name);
        vec!["get".to_owned(), format!("--namespace={}", self.namespace), object, format!("--output={format}")]
    }
}

pub(super) async fn run(Parameters { context, until, fail_if, values, work }: Parameters) -> Result<(), Failure> {
    // A mistake in a condition or a path must show before anything is changed.
    let conditions = Conditions::new(&until, &fail_if)?;
    let objects = match &work {
        Work::Act(action) => {
            check_paths(&values).await?;
            act(&context, action).await?
        }
        Work::Wait { objects } => wait(&context, objects, &conditions).await?,
    };
    let (references, mut found) = (objects.iter().map(Reference::of).collect::<Vec<_>>(), BTreeMap::new());
    write_result("objects", &json!(references).to_string())?;
    write_object(objects.first())?;
    let is_last = matches!(work, Work::Wait { .. }) || (until.is_empty() && fail_if.is_empty());
    for (name, path) in values.iter().filter(|_| is_last) {
        let Some((first, object)) = references.first().zip(objects.first()) else { break };
        let value = match path.strip_prefix('#') {
            Some(pointer) => text_at(object, pointer),
            None => kubectl(&context, &first.get(&format!("jsonpath={path}"))).await?,
        };
        found.insert(name, value);
    }
    write_result("values", &json!(found).to_string())
}

/// The part of an object at a JSON Pointer: a text without the spaces around it, and any other value as JSON.
fn text_at(object: &Value, pointer: &str) -> String {
    let value = object.pointer(pointer).unwrap_or(&Value::Null);
    value.as_str().map_or_else(|| value.to_string(), |text| text.trim().to_owned())
}

/// Lets kubectl parse each JSONPath. This command asks no server.
async fn check_paths(values: &BTreeMap<String, String>) -> Result<(), Failure> {
    for (name, path) in values {
        if path.strip_prefix('#').is_some_and(|pointer| !pointer.is_empty() && !pointer.starts_with('/')) {
            return Err(Failure(Cause::Invalid, format!("`values.{name}`: a JSON Pointer begins with `#/`")));
        }
        match kubectl("", &["config".to_owned(), "view".to_owned(), format!("--output=jsonpath={path}")]).await {
            Err(Failure(_, why)) if why.contains("error parsing jsonpath") => {
                return Err(Failure(Cause::Invalid, format!("`values.{name}`: {why}")));
            }
            _ => {}
        }
    }
    Ok(())
}

async fn act(context: &str, given: &Action) -> Result<Vec<Value>, Failure> {
    let text = given.manifest.as_str().map_or_else(|| given.manifest.to_string(), str::to_owned);
    let input = folder("QUORUS_IN").ok().map(|inputs| inputs.join("manifest")).filter(|file| file.exists());
    // The worker removes this folder, also after a signal.
    let own = folder(crate::results::VARIABLE)?.join("manifest");
    let file = match (input, text.trim().is_empty()) {
        (Some(_), false) => return Err(Failure(Cause::Invalid, "give either `manifest` or `file`".to_owned())),
        (None, true) if given.arguments.is_empty() => {
            return Err(Failure(Cause::Invalid, "give `manifest`, `file` or `arguments`, which name the objects".to_owned()));
        }
        (input, true) => input,
        (None, false) => write(&own, &text).map(|()| Some(own))?,
    };
    let has_kind = |file: &Path| {
        quorus_secrets::read_text(file)
            .is_ok_and(|text| serde_saphyr::from_str::<Value>(&text).is_ok_and(|object| object["kind"].is_string()))
    };
    let mut words = given.words(file.as_deref(), file.as_deref().is_some_and(|file| given.action == "patch" && has_kind(file)));
    let mut ended = execute(context, &words).await?;
    if given.action == "apply" && needs_server(&ended) {
        log("an object is or was too large for the annotation of `kubectl apply`, so the server applies the manifest");
        words.extend(["--server-side", "--force-conflicts"].map(str::to_owned));
        ended = execute(context, &words).await?;
    }
    let with_remedy = |Failure(cause, why)| Failure(cause, why.replace(GENERATED, &format!("{GENERATED}; write `action: create`")));
    let printed = printed(&ended).map_err(with_remedy)?;
    if given.action == "delete" {
        printed.lines().for_each(|name| log(&format!("{name} is deleted")));
        return Ok(Vec::new());
    }
    let mut objects = objects_in(&printed)?;
    for metadata in objects.iter_mut().filter(|_| given.action == "apply").filter_map(|object| object.get_mut("metadata")?.as_object_mut())
    {
        metadata.shift_remove("managedFields");
    }
    Ok(objects)
}

/// True if an object is too large for the annotation, or if the server has applied it before. Then only the server knows which fields to
/// remove.
fn needs_server(applied: &Output) -> bool {
    let messages = String::from_utf8_lossy(&applied.stderr);
    let is_of_server = |object: &Value| {
        let mut managers = object["metadata"]["managedFields"].as_array().into_iter().flatten();
        managers.any(|one| one["manager"] == "kubectl" && one["operation"] == "Apply")
    };
    messages.contains(TOO_LARGE)
        || messages.contains(NO_ANNOTATION)
            && objects_in(&String::from_utf8_lossy(&applied.stdout)).is_ok_and(|objects| objects.iter().any(is_of_server))
}

impl Action {
    /// A patch that `has_kind` names its object itself.
    fn words(&self, file: Option<&Path>, has_kind: bool) -> Vec<String> {
        let (mut words, is_patch) = (vec![self.action.clone(), format!("--namespace={}", self.namespace)], self.action == "patch");
        words.extend(self.arguments.iter().cloned());
        words.extend(file.filter(|_| !is_patch || has_kind).map(|file| format!("--filename={}", file.display())));
        if is_patch {
            words.push(format!("--type={}", self.patch_type));
            words.extend(file.map(|file| format!("--patch-file={}", file.display())));
        }
        let last: &[&str] = match self.action.as_str() {
            "delete" => &["--ignore-not-found", "--output=name"],
            "apply" => &["--show-managed-fields", "--output=json"],
            _ => &["--output=json"],
        };
        words.into_iter().chain(last.iter().map(|word| (*word).to_owned())).collect()
    }
}

/// The objects in the output of kubectl. A `List` stands for its items.
fn objects_in(printed: &str) -> Result<Vec<Value>, Failure> {
    let mut objects = Vec::new();
    for object in serde_json::Deserializer::from_str(printed).into_iter::<Value>() {
        let mut object = object.map_err(|_| Failure(Cause::Invalid, "kubectl has printed no JSON; check `arguments`".to_owned()))?;
        let is_list = object["kind"] == "List";
        match object.get_mut("items").and_then(Value::as_array_mut).filter(|_| is_list) {
            Some(items) => objects.append(items),
            None => objects.push(object),
        }
    }
    Ok(objects)
}

/// Returns each object as it was when it met the condition.
async fn wait(context: &str, references: &[Reference], conditions: &Conditions) -> Result<Vec<Value>, Failure> {
    if references.is_empty() {
        return Err(Failure(Cause::Missing, "the action has returned no object, so there is none to wait for".to_owned()));
    }
    let (mut states, mut pauses) = (vec![Err(String::new()); references.len()], Backoff::new(PAUSES.0, PAUSES.1));
    loop {
        for (reference, state) in references.iter().zip(&mut states).filter(|(_, state)| state.is_err()) {
            let name = format!("{}/{}", reference.kind, reference.name);
            let now = look(context, reference, conditions).await.map_err(|Failure(cause, why)| Failure(cause, format!("{name} {why}")))?;
            if let (Err(why), true) = (&now, now != *state) {
                log(&format!("waits for {name}: {why}"));
            }
            *state = now;
        }
        if states.iter().all(Result::is_ok) {
            return Ok(states.into_iter().flatten().collect());
        }
        tokio::time::sleep(pauses.failed()).await;
    }
}

/// The object if it is ready, or else why the wait goes on. The message of a failure continues the name of the object.
async fn look(context: &str, reference: &Reference, conditions: &Conditions) -> Result<Result<Value, String>, Failure> {
    let deleted = || Failure(Cause::Missing, "was deleted during the wait".to_owned());
    let object = match kubectl(context, &reference.get("json")).await {
        Ok(printed) => objects_in(&printed)?.pop().filter(|object| Reference::of(object).uid == reference.uid).ok_or_else(deleted)?,
        Err(Failure(Cause::Missing, _)) => return Err(deleted()),
        Err(Failure(Cause::Other, why)) if !why.contains("(Forbidden)") => return Ok(Err(why)),
        Err(Failure(cause, why)) => return Err(Failure(cause, format!("can't be read: {why}"))),
    };
    match conditions.judge(&object)? {
        Verdict::Ready => Ok(Ok(object)),
        Verdict::Waiting(why) => Ok(Err(why)),
        Verdict::Failed => {
            write_object(Some(&object))?;
            Err(Failure(Cause::Failed, format!("meets `fail_if`{}", last_message(&object))))
        }
    }
}

/// What an object says about its own state.
fn last_message(object: &Value) -> String {
    let conditions = object["status"]["conditions"].as_array().into_iter().flatten().rev();
    let mut messages = std::iter::once(&object["status"]).chain(conditions).filter_map(|part| part["message"].as_str());
    messages.next().map(|message| format!(": {message}")).unwrap_or_default()
}

struct Conditions {
    until: Option<Formula>,
    fail_if: Option<Formula>,
}

#[derive(Debug, PartialEq)]
enum Verdict {
    Ready,
    Failed,
    Waiting(String),
}

impl Conditions {
    fn new(until: &str, fail_if: &str) -> Result<Self, Failure> {
        let compile = |name: &str, source: &str| {
            (!source.is_empty()).then(|| Formula::compile(source, &NAMES)).transpose().map_err(|problems| {
                let why = problems.iter().map(|problem| problem.message.as_str()).collect::<Vec<_>>().join("; ");
                Failure(Cause::Invalid, format!("`{name}` is no valid condition: {why}. It can read {}", NAMES.join(", ")))
            })
        };
        Ok(Self { until: compile("until", until)?, fail_if: compile("fail_if", fail_if)? })
    }

    /// A condition that reads a missing member does not hold, because most members of `status` appear only with time.
    fn judge(&self, object: &Value) -> Result<Verdict, Failure> {
        let member = |name: &str| if name == "object" { object.clone() } else { object.get(name).cloned().unwrap_or_else(|| json!({})) };
        let documents = NAMES.map(|name| Arc::new(member(name)));
        let test = |name: &str, condition: &Formula| match condition.holds(&documents) {
            Ok(holds) => Ok((!holds).then(|| format!("`{name}` is false"))),
            Err(EvaluationError::Expression { reason, .. }) if ABSENT.iter().any(|sign| reason.contains(sign)) => {
                Ok(Some(format!("`{name}` has no value yet: {reason}")))
            }
            Err(error) => Err(Failure(Cause::Invalid, format!("does not fit `{name}`: {error}"))),
        };
        if self.fail_if.as_ref().map(|condition| test("fail_if", condition)).transpose()? == Some(None) {
            return Ok(Verdict::Failed);
        }
        Ok(self.until.as_ref().map(|condition| test("until", condition)).transpose()?.flatten().map_or(Verdict::Ready, Verdict::Waiting))
    }
}

fn write_object(object: Option<&Value>) -> Result<(), Failure> {
    let text = json!(object.cloned().map(for_history)).to_string();
    if text.len() > OBJECT_BYTES_MAX {
        log("`object` is null, because it has more than 512 KiB; `values` can read parts of it");
        return write_result("object", "null");
    }
    write_result("object", &text)
}

/// The data of a Secret is in base64, so no worker would mask it.
fn for_history(mut object: Value) -> Value {
    object.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut).map(|all| all.shift_remove(LAST_APPLIED));
    if object["kind"] == "Secret" {
        object.as_object_mut().into_iter().for_each(|members| members.retain(|name, _| name != "data" && name != "stringData"));
    }
    object
}

async fn kubectl(context: &str, words: &[String]) -> Result<String, Failure> {
    printed(&execute(context, words).await?)
}

async fn execute(context: &str, words: &[String]) -> Result<Output, Failure> {
    let mut command = Command::new("kubectl");
    command.arg(format!("--context={context}")).args(words).stdin(Stdio::null()).kill_on_drop(true);
    command.output().await.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => Failure(Cause::Invalid, "`kubectl` was not found; install it, or give an `image`".to_owned()),
        _ => Failure(Cause::Other, format!("`kubectl` can't be started: {error}")),
    })
}

/// The standard output. The messages of a failure become one line.
fn printed(output: &Output) -> Result<String, Failure> {
    let messages = String::from_utf8_lossy(&output.stderr);
    if output.status.success() {
        messages.lines().for_each(log);
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let why = messages.lines().map(|line| line.trim().trim_start_matches("error: ")).collect::<Vec<_>>().join(" ");
    Err(Failure(if why.contains("(NotFound)") { Cause::Missing } else { Cause::Other }, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_counts_before_a_success_and_a_missing_member_decides_nothing() {
        let conditions = Conditions::new("status.succeeded > 0", "status.failed > 0").unwrap();
        let judge = |status: Value| conditions.judge(&json!({"status": status})).unwrap();
        assert_eq!([judge(json!({"succeeded": 1})), judge(json!({"succeeded": 1, "failed": 1}))], [Verdict::Ready, Verdict::Failed]);
        assert!([json!(null), json!({"active": 1})].map(judge).iter().all(|verdict| matches!(verdict, Verdict::Waiting(_))));
        let indexed = Conditions::new("status.all[0].a == 1 || status.all.exists(one, one.a == 1)", "").unwrap();
        for object in [json!({}), json!({"status": {"all": []}}), json!({"status": {"all": [{}]}})] {
            assert!(matches!(indexed.judge(&object), Ok(Verdict::Waiting(_))), "{object}");
        }
        assert!(matches!(conditions.judge(&json!({"status": {"failed": "3"}})), Err(Failure(Cause::Invalid, _))), "a text is no number");
        assert!(matches!(Conditions::new("state.phase == 'Done'", ""), Err(Failure(Cause::Invalid, _))));
    }

    #[test]
    fn a_pointer_gives_a_text_as_it_is_and_the_rest_as_json() {
        let object = json!({"a/b": "one\n", "empty": "", "list": [{"c": 1}]});
        let found = ["/a~1b", "/empty", "/list/0", "/list/1", "/other/c"].map(|pointer| text_at(&object, pointer));
        assert_eq!(found, ["one", "", r#"{"c":1}"#, "null", "null"]);
    }

    #[test]
    fn the_data_of_a_secret_stays_out_of_the_output() {
        let secret = json!({"kind": "Secret", "metadata": {"annotations": {LAST_APPLIED: "czNjcmV0"}}, "data": {"a": "czNjcmV0"}});
        assert_eq!(for_history(secret), json!({"kind": "Secret", "metadata": {"annotations": {}}}));
    }

    #[test]
    fn the_objects_of_several_documents_and_lists_keep_their_order() {
        let objects = objects_in(r#"{"kind": "A"} {"kind": "List", "items": [{"kind": "B"}, {"kind": "C", "items": []}]}"#).unwrap();
        assert_eq!(objects.iter().map(|object| &object["kind"]).collect::<Vec<_>>(), ["A", "B", "C"]);
    }
}
