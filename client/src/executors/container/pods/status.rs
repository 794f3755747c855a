//! What the status of a pod, and the errors of `kubectl`, mean.

use serde_json::Value;

use super::{
    super::{
        job::{Job, TOKEN_LABEL},
        phase::{End, Exit, Found, Phase, Trouble, image_unavailable, not_started, out_of_memory},
    },
    manifest::{FETCH, SECRET_ANNOTATION, STEP, STORE},
};
use crate::TaskError;

const NO_IMAGE: [&str; 5] = ["ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName", "ImageInspectError"];

pub(super) fn found(job: &Job, pod: &Value) -> Found {
    let metadata = &pod["metadata"];
    let secret = metadata["uid"].as_str().zip(metadata["annotations"][SECRET_ANNOTATION].as_str());
    Found {
        // A pod without the label is not of Quorus, so it is left alone.
        token: metadata["labels"][TOKEN_LABEL].as_str().and_then(|token| token.parse().ok()).unwrap_or(u64::MAX),
        phase: phase(job, pod),
        is_leaving: metadata["deletionTimestamp"].is_string(),
        secret: secret.map(|(uid, name)| (uid.to_owned(), name.to_owned())),
    }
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
        return match reason {
            _ if NO_IMAGE.contains(&reason) => failed(image_unavailable(text(&status["image"]), message)),
            // The Secret is created after the pod.
            "CreateContainerConfigError" if message.contains("not found") => Phase::Waiting(message.to_owned()),
            "CreateContainerConfigError" | "CreateContainerError" => failed(TaskError::failed("ContainerNotStarted", message)),
            _ if has_failed => failed(TaskError::failed("ContainerNotStarted", "an init container of the worker's template has failed")),
            _ => Phase::Waiting(message.to_owned()),
        };
    }
    match exit {
        Some(exit) => Phase::Ended(End::Exited(exit)),
        None if has_failed => Phase::Ended(End::Failed(TaskError::failed("ContainerLost", "the pod has failed without a reason"), None)),
        None => Phase::Waiting(condition(pod, "PodScheduled", "False").unwrap_or_default().to_owned()),
    }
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
pub(super) fn trouble(message: String) -> Trouble {
    let is_refused = ["(Forbidden)", "(BadRequest)", "(Invalid)", "(RequestEntityTooLarge)", " is invalid", "denied the request"];
    if is_refused.iter().any(|words| message.contains(words)) && !message.contains("exceeded quota") {
        return Trouble::Final(TaskError::failed("ContainerNotStarted", message));
    }
    Trouble::Passing(message)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::executors::container::job::tests::job;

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
        let waits = |reason: &str| json!({"waiting": {"reason": reason}});
        let (done, runs, later) = (|| ended(0, "Completed"), || json!({"running": {}}), || waits("PodInitializing"));
        for (states, expected) in [
            (vec![runs()], "Running"),
            (vec![ended(3, "Error")], "exit 3"),
            (vec![ended(137, "OOMKilled")], "OutOfMemory false"),
            (vec![ended(128, "StartError")], "CommandNotFound true"),
            (vec![waits("ErrImagePull")], "ImageUnavailable true"),
            (vec![runs(), later(), later()], "Copying"),
            (vec![ended(1, "Error"), later(), later()], "fetch failed"),
            (vec![done(), ended(2, "Error"), later()], "exit 2"),
            (vec![done(), done(), waits("ErrImagePull")], "ImageUnavailable false"),
            (vec![done(), done(), runs()], "Copying"),
            (vec![done(), done(), done()], "exit 0"),
        ] {
            assert_eq!(of(json!({}), containers(&states)), expected, "{states:?}");
        }
        let full = json!({"conditions": [{"type": "PodScheduled", "status": "False", "message": "no room"}]});
        assert_eq!(of(json!({}), full), "Waiting(\"no room\")");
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
        let is_final = |message: &str| matches!(trouble(message.to_owned()), Trouble::Final(_));
        assert!(is_final("Error from server (Forbidden): pods \"a\" is forbidden: violates PodSecurity"));
        assert!(!is_final("Error from server (Forbidden): pods \"a\" is forbidden: exceeded quota: all"));
        assert!(!is_final("Unable to connect to the server: EOF"));
    }
}
