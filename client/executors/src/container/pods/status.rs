//! What the status of a pod, and the refusals of the API, mean.

use quorus_sdk::TaskError;
use serde_json::Value;

use super::{
    super::{
        job::{Job, TOKEN_LABEL},
        phase::{End, Exit, Found, Phase, Trouble, image_unavailable, not_started, out_of_memory},
    },
    api::Refusal,
    claims::CONFIRM_WITHIN,
    manifest::{FETCH, SECRET_ANNOTATION, STORE},
    template::STEP,
};

/// The kubelet never gets an image after these.
const NO_IMAGE: [&str; 2] = ["ErrImageNeverPull", "InvalidImageName"];
/// The kubelet tries again after these, and often succeeds: it limits its pulls, and waits only a second for a new Secret.
const PULL_FAILED: [&str; 3] = ["ErrImagePull", "ImagePullBackOff", "ImageInspectError"];
const CREATION_FAILED: [&str; 2] = ["CreateContainerConfigError", "CreateContainerError"];
/// Words of the messages with which another try won't help soon.
const LASTING_FOR_PULLS: [&str; 8] =
    ["not found", "manifest unknown", "denied", "unauthorized", "forbidden", "no match for platform", "connection refused", "no such host"];
const LASTING_FOR_CREATION: [&str; 7] =
    ["executable file", "exec: ", "runasnonroot", "couldn't find key", "no command specified", "no users found", "unable to find user"];

/// The statuses of a request that is wrong, forbidden, too large or invalid.
const REFUSED: [u16; 4] = [400, 403, 413, 422];

/// A pod without the label is not of Quorus, so it gets a token with which it is left alone.
pub(super) fn token(pod: &Value) -> u64 {
    pod["metadata"]["labels"][TOKEN_LABEL].as_str().and_then(|token| token.parse().ok()).unwrap_or(u64::MAX)
}

/// `is_lost` is true if the machine of the pod has not confirmed its deletion in time.
pub(super) fn found(job: &Job, pod: &Value, is_lost: bool) -> Found {
    let metadata = &pod["metadata"];
    let secret = metadata["uid"].as_str().zip(metadata["annotations"][SECRET_ANNOTATION].as_str());
    Found {
        token: token(pod),
        phase: if is_lost { Phase::Ended(End::Failed(lost_machine(pod), None)) } else { phase(job, pod) },
        is_leaving: metadata["deletionTimestamp"].is_string(),
        has_machine: condition(pod, "PodScheduled", "True").is_some(),
        secret: secret.map(|(uid, name)| (uid.to_owned(), name.to_owned())),
    }
}

fn lost_machine(pod: &Value) -> TaskError {
    let (why, seconds) = (disruption(pod).unwrap_or_default(), CONFIRM_WITHIN.as_secs());
    TaskError::failed(
        "Evicted",
        format!("{why}. Its machine has not confirmed the end within {seconds} s, so the command may still run there"),
    )
}

fn phase(job: &Job, pod: &Value) -> Phase {
    let status_of = |name: &str| {
        let mut all = ["initContainerStatuses", "containerStatuses"].into_iter().flat_map(|list| items(&pod["status"][list]));
        all.find(|status| status["name"] == name)
    };
    let step = status_of(STEP).map(|status| &status["state"]);
    let exit =
        step.and_then(|state| state.get("terminated")).map(|end| Exit::read(&end["exitCode"], &end["startedAt"], &end["finishedAt"]));
    let has_failed = pod["status"]["phase"] == "Failed";
    if let Some(why) = disruption(pod) {
        // A command that ends in order after SIGTERM has not done its work, whatever its exit code.
        let is_running = step.is_some_and(|state| state.get("running").is_some()) && !has_failed;
        return if is_running { Phase::Running } else { Phase::Ended(End::Failed(TaskError::failed("Evicted", why), exit)) };
    }
    let failed = |error: TaskError| Phase::Ended(End::Failed(if exit.is_none() { error.nothing_done() } else { error }, exit));
    for name in [FETCH, STEP, STORE] {
        let Some(status) = status_of(name) else { continue };
        let state = &status["state"];
        if state.get("running").is_some() {
            return if name == STEP { Phase::Running } else { Phase::Copying };
        }
        if let Some(end) = state.get("terminated") {
            let message = text(&end["message"]);
            match text(&end["reason"]) {
                // The kubelet starts nothing after an init container that has lost a process, whatever its exit code.
                "OOMKilled" if name == STEP && status_of(STORE).is_some_and(|store| store["state"].get("waiting").is_some()) => {
                    return failed(out_of_memory(job));
                }
                _ if end["exitCode"] == 0 => continue,
                "StartError" | "ContainerCannotRun" if name == STEP => return Phase::Ended(End::Failed(not_started(job, message), None)),
                "ContainerStatusUnknown" => return Phase::Ended(End::Failed(TaskError::failed("ContainerLost", message), exit)),
                "OOMKilled" if name == STEP => return failed(out_of_memory(job)),
                reason @ ("StartError" | "ContainerCannotRun" | "OOMKilled") => {
                    let message = format!("the container `{name}`, which copies files, has ended with {reason}. {message}");
                    return failed(TaskError::failed("FileUnusable", message.trim_end()));
                }
                _ if name == STEP => return Phase::Ended(End::Exited(exit.unwrap_or(Exit::UNKNOWN))),
                _ => return Phase::Ended(End::CopyFailed { container: name, exit }),
            }
        }
        let (reason, message) = (text(&state["waiting"]["reason"]), text(&state["waiting"]["message"]));
        let has_one_of = |words: &[&str]| words.iter().any(|word| message.to_ascii_lowercase().contains(word));
        return match reason {
            _ if NO_IMAGE.contains(&reason) || (PULL_FAILED.contains(&reason) && has_one_of(&LASTING_FOR_PULLS)) => {
                failed(image_unavailable(text(&status["image"]), message))
            }
            _ if CREATION_FAILED.contains(&reason) && has_one_of(&LASTING_FOR_CREATION) => {
                failed(if name == STEP { not_started(job, message) } else { TaskError::failed("ContainerNotStarted", message) })
            }
            _ if has_failed => failed(TaskError::failed("ContainerNotStarted", "an init container of the worker's template has failed")),
            _ if message.is_empty() => Phase::Waiting(held_up(pod).unwrap_or_default()),
            _ => Phase::Waiting(message.to_owned()),
        };
    }
    match exit {
        Some(exit) => Phase::Ended(End::Exited(exit)),
        None if has_failed => Phase::Ended(End::Failed(TaskError::failed("ContainerLost", "the pod has failed without a reason"), None)),
        None => Phase::Waiting(without_machine(pod).unwrap_or_default()),
    }
}

/// Why no machine has the pod. The scheduler never sees a pod that names its machine, so only that machine writes conditions.
fn without_machine(pod: &Value) -> Option<String> {
    let named = pod["spec"]["nodeName"].as_str().filter(|_| items(&pod["status"]["conditions"]).is_empty());
    let silent = named.map(|name| format!("the machine `{name}` of its `nodeName` has not accepted it yet"));
    silent.or_else(|| condition(pod, "PodScheduled", "False").map(str::to_owned))
}

/// Why a sidecar or another init container can't start. The containers after it wait without a message.
fn held_up(pod: &Value) -> Option<String> {
    items(&pod["status"]["initContainerStatuses"]).iter().find_map(|status| {
        let message = status["state"]["waiting"]["message"].as_str().filter(|message| !message.is_empty())?;
        Some(format!("the container `{}` can't start: {message}", text(&status["name"])))
    })
}

/// Why Kubernetes or a person ends the pod.
fn disruption(pod: &Value) -> Option<String> {
    let status = &pod["status"];
    let is_deleted = pod["metadata"]["deletionTimestamp"].is_string();
    // The condition alone is only an intention.
    let target =
        condition(pod, "DisruptionTarget", "True").filter(|_| is_deleted || status["phase"] == "Failed" || status["phase"] == "Succeeded");
    match (text(&status["reason"]), target) {
        (reason, _) if !reason.is_empty() && status["phase"] == "Failed" => Some(format!("{reason}: {}", text(&status["message"]).trim())),
        (_, Some(message)) => Some(message.to_owned()),
        _ => is_deleted.then(|| format!("the pod {} was deleted", text(&pod["metadata"]["name"]))),
    }
}

/// The message of a condition, if it has this status.
fn condition<'p>(pod: &'p Value, kind: &str, status: &str) -> Option<&'p str> {
    let found = items(&pod["status"]["conditions"]).iter().find(|condition| condition["type"] == kind && condition["status"] == status);
    found.map(|condition| text(&condition["message"]))
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Only a request that the server has refused for good is not repeated. A quota has room again when other pods have ended.
pub(super) fn trouble(Refusal { code, message }: Refusal) -> Trouble {
    let may_pass = ["exceeded quota", "status unknown for quota"].iter().any(|words| message.contains(words));
    if REFUSED.contains(&code) && !may_pass {
        Trouble::Final(TaskError::failed("ContainerNotStarted", message))
    } else {
        Trouble::Passing(message)
    }
}

/// True if the server would refuse each pod that is like the refused one. A policy or a quota may accept others.
pub(super) fn is_mistake(Refusal { code, message }: &Refusal) -> bool {
    let has = |words| message.contains(words);
    let lacks_account = has("error looking up service account") && !has("\"default\" not found");
    let is_of_policy = has("denied the request") || has("denied request");
    (matches!(code, 400 | 422) && !is_of_policy) || has("PodSecurity") || lacks_account
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::container::job::tests::job;

    /// The phase in a few words.
    fn of(metadata: Value, status: Value) -> String {
        match phase(&job(json!({"image": "debian", "command": ["a"]})).unwrap(), &json!({"metadata": metadata, "status": status})) {
            Phase::Ended(End::Exited(exit)) => format!("exit {}", exit.code),
            Phase::Ended(End::Failed(TaskError::Failed(failure), _)) => format!("{} {}", failure.r#type, failure.nothing_done),
            Phase::Ended(End::CopyFailed { container, .. }) => format!("{container} failed"),
            other => format!("{other:?}"),
        }
    }

    fn containers(states: &[Value]) -> Value {
        let names: &[&str] = if states.len() == 1 { &[STEP] } else { &[FETCH, STEP, STORE] };
        json!({"containerStatuses": names.iter().zip(states).map(|(name, state)| json!({"name": name, "state": state})).collect::<Vec<_>>()})
    }

    fn ended(code: i32, reason: &str) -> Value {
        json!({"terminated": {"exitCode": code, "reason": reason, "message": "exec: \"a\": executable file not found in $PATH"}})
    }

    #[test]
    fn the_first_container_of_a_pod_that_is_not_done_decides() {
        let says = |reason: &str, message: &str| json!({"waiting": {"reason": reason, "message": message}});
        let waits = |reason: &str| says(reason, "debian: not found");
        let (done, runs, later) = (|| ended(0, "Completed"), || json!({"running": {}}), || waits("PodInitializing"));
        for (states, expected) in [
            (vec![runs()], "Running"),
            (vec![ended(3, "Error")], "exit 3"),
            (vec![ended(137, "OOMKilled")], "OutOfMemory false"),
            (vec![ended(128, "StartError")], "CommandNotFound true"),
            (vec![waits("ErrImagePull")], "ImageUnavailable true"),
            (vec![says("ErrImagePull", "pull QPS exceeded")], "Waiting(\"pull QPS exceeded\")"),
            (vec![says("ImagePullBackOff", "Back-off")], "Waiting(\"Back-off\")"),
            (vec![says("CreateContainerConfigError", "failed to sync secret cache")], "Waiting(\"failed to sync secret cache\")"),
            (vec![says("CreateContainerError", "context deadline exceeded")], "Waiting(\"context deadline exceeded\")"),
            (vec![says("CreateContainerConfigError", "container has runAsNonRoot")], "ContainerNotStarted true"),
            (vec![says("CreateContainerError", "executable file `a` not found in $PATH")], "CommandNotFound true"),
            (vec![runs(), later(), later()], "Copying"),
            (vec![ended(1, "Error"), later(), later()], "fetch failed"),
            (vec![done(), ended(2, "Error"), later()], "exit 2"),
            (vec![done(), done(), waits("ErrImagePull")], "ImageUnavailable false"),
            (vec![ended(0, "OOMKilled")], "exit 0"),
            (vec![done(), ended(0, "OOMKilled"), later()], "OutOfMemory false"),
            (vec![done(), done(), runs()], "Copying"),
            (vec![done(), done(), done()], "exit 0"),
        ] {
            assert_eq!(of(json!({}), containers(&states)), expected, "{states:?}");
        }
        let full = json!({"conditions": [{"type": "PodScheduled", "status": "False", "message": "no room"}]});
        assert_eq!(of(json!({}), full), "Waiting(\"no room\")");
    }

    #[test]
    fn a_pod_names_the_machine_that_has_not_accepted_it() {
        let mut pod = json!({"spec": {"nodeName": "gone"}, "status": {"phase": "Pending"}});
        assert_eq!(without_machine(&pod).unwrap(), "the machine `gone` of its `nodeName` has not accepted it yet");
        pod["status"]["conditions"] = json!([{"type": "PodScheduled", "status": "True"}]);
        assert_eq!(without_machine(&pod), None);
    }

    #[test]
    fn a_step_that_waits_for_a_sidecar_has_its_reason() {
        let mut status = containers(&[json!({"waiting": {"reason": "PodInitializing"}})]);
        assert_eq!(of(json!({}), status.clone()), "Waiting(\"\")");
        status["initContainerStatuses"] = json!([{"name": "db", "state": {"waiting": {"reason": "ErrImagePull", "message": "401"}}}]);
        assert_eq!(of(json!({}), status), "Waiting(\"the container `db` can't start: 401\")");
    }

    #[test]
    fn a_pod_that_others_end_is_evicted_once_its_command_has_ended() {
        let deleted = || json!({"deletionTimestamp": "2026-01-01T00:00:00Z"});
        assert_eq!(of(deleted(), containers(&[json!({"running": {}})])), "Running");
        assert_eq!(of(deleted(), containers(&[ended(0, "Completed")])), "Evicted false");
        assert_eq!(of(json!({}), json!({"phase": "Failed", "reason": "Evicted"})), "Evicted false");
    }

    #[test]
    fn a_pod_waits_for_its_quota_and_for_the_server() {
        let is_final = |code, message: &str| matches!(trouble(Refusal { code, message: message.to_owned() }), Trouble::Final(_));
        assert!(
            is_final(403, "pods \"a\" is forbidden: violates PodSecurity")
                && is_final(400, "admission webhook \"a\" denied the request: b")
        );
        assert!(!is_final(403, "pods \"a\" is forbidden: exceeded quota: all"));
        assert!(!is_final(500, "failed calling webhook") && !is_final(0, "Kubernetes has not answered"));
    }
}
