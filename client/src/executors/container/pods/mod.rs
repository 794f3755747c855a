//! Runs pods with `kubectl`, which knows service accounts, kubeconfigs and their plugins.
//!
//! All attempts of a step use one name for its pod, so there are never two. The pod has the token of the attempt that it
//! belongs to, and is deleted only by that label. So a worker that has lost its lease does not delete an adopted pod.

mod claims;
mod manifest;
mod status;
mod transfer;

use std::{collections::BTreeSet, convert::Infallible, path::Path, time::Duration};

use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{
    process::Command,
    time::{Instant, MissedTickBehavior, sleep},
};
use tracing::{debug, info, warn};

pub use manifest::PodTemplate;
pub use transfer::Transfer;

use super::{
    Settings,
    attempt::Attempt,
    folder::Folder,
    job::{Job, KEY_LABEL, TOKEN_LABEL},
    phase::{Found, Trouble},
    program::Program,
};
use crate::{
    TaskError,
    files::{Files, Origin},
};
use claims::{CLAIM_ANNOTATION, Claims};
use manifest::{Common, STEP, STORE};
use transfer::Transferred;

/// What a worker does in the namespace of its pods.
const RIGHTS: [(&str, &str); 7] = [
    ("create", "pods"),
    ("get", "pods"),
    ("list", "pods"),
    ("patch", "pods"),
    ("delete", "pods"),
    ("get", "pods/log"),
    ("create", "secrets"),
];
/// Longest time between two renewals of the claims. The claim of a worker that dies may be this old, and must outlast its lease.
const RENEW_EVERY_MAX: Duration = Duration::from_secs(5);
/// Kubernetes stores no larger Secret.
const SECRET_BYTES_MAX: usize = 1024 * 1024;
/// Time that the kubelet takes to kill a pod and to report it, in seconds.
const KILL_SECONDS: u64 = 3;
/// How often the result of a copy is asked for, a second apart.
const RESULT_READINGS: usize = 10;

/// Settings for Kubernetes.
#[derive(Clone, Debug)]
pub struct PodSettings {
    /// The context of the kubeconfig. Default: the current one, or the service account.
    pub context: Option<String>,
    /// Where the pods are created. Default: the namespace of the context.
    pub namespace: Option<String>,
    /// What all pods have.
    pub template: PodTemplate,
    /// An image with `quorus`, for the containers that copy files.
    pub files_image: Option<String>,
    /// A Secret with the variables of these containers.
    pub files_secret: Option<String>,
    /// How long a pod goes on without a worker.
    pub orphan_timeout: Duration,
}

#[derive(Debug)]
pub(super) struct Pods {
    kubectl: Program,
    common: Common,
    orphan_timeout: Duration,
    /// Name and token of the pods that attempts of this worker have.
    claimed: Mutex<BTreeSet<(String, u64)>>,
}

/// The claim on a pod is renewed until this is dropped.
pub(super) struct Claim<'p>(&'p Pods, (String, u64));

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.0.claimed.lock().remove(&self.1);
    }
}

impl Pods {
    pub(super) async fn connect(own: PodSettings, settings: &Settings) -> Result<Self, String> {
        if let Some(storage) = &settings.storage {
            if own.files_image.is_none() && !own.template.has_files_image() {
                return Err("`--files` needs `--files-image`: an image with `quorus`, with which pods copy their files".to_owned());
            }
            if let Some(folder) = storage.folder().filter(|_| !own.template.mounts_for_files()) {
                let remedy = "mount it at this path in the container `files` of `--template`, or use an S3 storage";
                return Err(format!("pods don't have the folder {}; {remedy}", folder.display()));
            }
        }
        let options = [("context", own.context), ("namespace", own.namespace)];
        let arguments = options.into_iter().filter_map(|(option, value)| Some(format!("--{option}={}", value?))).collect();
        let pods = Self {
            kubectl: Program { path: "kubectl".into(), arguments },
            common: Common { template: own.template, files_image: own.files_image, files_secret: own.files_secret },
            orphan_timeout: own.orphan_timeout,
            claimed: Mutex::default(),
        };
        pods.check_rights().await?;
        pods.check_template(settings).await?;
        Ok(pods)
    }

    async fn check_rights(&self) -> Result<(), String> {
        let mut missing = Vec::new();
        for (verb, resource) in RIGHTS {
            let (kind, part) = resource.split_once('/').unwrap_or((resource, ""));
            match self.kubectl.call(&["auth", "can-i", verb, kind, &format!("--subresource={part}")]).await {
                Ok(_) => {}
                Err(answer) if answer.split(' ').next() == Some("no") => missing.push(format!("{verb} {resource}")),
                Err(why) => return Err(format!("Kubernetes can't be asked: {why}")),
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        Err(format!("Kubernetes does not let the worker {} in the namespace of its pods; give it a Role with that", missing.join(", ")))
    }

    /// Lets the server check a pod, without creating it.
    async fn check_template(&self, settings: &Settings) -> Result<(), String> {
        let outputs = settings.storage.iter().map(|_| "sample".to_owned()).collect();
        let (name, image, files) = ("quorus-sample".to_owned(), "sample".to_owned(), Files { outputs, ..Files::default() });
        let (cpu, memory) = (settings.rules.cpu_max, settings.rules.memory_max);
        let job = Job { name, image, has_folder: !files.is_empty(), files, cpu, memory, ..Job::default() };
        let command = self.kubectl.command(["create", "--dry-run=server", "--filename=-"]);
        match self.kubectl.finish(command, Some(self.common.pod(&job, "quorus-sample", "").to_string())).await {
            Ok(_) => Ok(()),
            Err(why) if why.contains("(NotFound)") => Err(format!("Kubernetes would refuse the worker's pods: {why}")),
            // A policy or a quota may refuse the sample, and accept the pods of steps.
            Err(error) if !["(BadRequest)", " is invalid", "error validating", "PodSecurity"].iter().any(|words| error.contains(words)) => {
                warn!(error, "Kubernetes has refused a sample of the worker's pods");
                Ok(())
            }
            Err(why) => Err(format!("Kubernetes would refuse the worker's pods; change `--template`: {why}")),
        }
    }

    pub(super) async fn find(&self, job: &Job) -> Result<Option<Found>, Trouble> {
        let pod = self.kubectl.call(&["get", "pod", &job.name, "--ignore-not-found", "--output=json"]).await.map_err(status::trouble)?;
        if pod.trim().is_empty() { Ok(None) } else { read(job, &pod).map(Some) }
    }

    pub(super) async fn create(&self, attempt: &Attempt) -> Result<(), Trouble> {
        let job = &attempt.job;
        let bytes = job.env.values().chain(&transfer_of(attempt)).map(String::len).sum::<usize>();
        if bytes > SECRET_BYTES_MAX {
            let message =
                format!("`env` and `files` have {bytes} bytes, and a pod takes {SECRET_BYTES_MAX}; pass many files as one folder");
            return Err(TaskError::invalid_input(message).into());
        }
        // The Secret of an earlier pod may not be deleted yet.
        let secret = format!("{}-{:08x}", job.name, rand::random::<u32>());
        let pod = self.send(&self.common.pod(job, &secret, &self.new_claim())).await.map_err(status::trouble)?;
        self.adopt(attempt, &read(job, &pod)?).await
    }

    pub(super) async fn adopt(&self, attempt: &Attempt, found: &Found) -> Result<(), Trouble> {
        let job = &attempt.job;
        if found.token < job.token {
            let metadata = json!({"labels": {TOKEN_LABEL: job.token.to_string()}, "annotations": {CLAIM_ANNOTATION: self.new_claim()}});
            let patch = format!("--patch={}", json!({"metadata": metadata}));
            self.kubectl.call(&["patch", "pod", &job.name, "--type=merge", &patch]).await.map_err(status::trouble)?;
        }
        // The Secret comes after its owner, so that there never is one without an owner. The pod waits for it.
        let Some((uid, name)) = &found.secret else { return Ok(()) };
        match self.send(&manifest::secret(job, name, uid, transfer_of(attempt))).await {
            Err(why) if !why.contains("(AlreadyExists)") => Err(status::trouble(why)),
            _ => Ok(()),
        }
    }

    /// Creates an object, and returns it as the server has it.
    async fn send(&self, object: &Value) -> Result<String, String> {
        let command = self.kubectl.command(["create", "--filename=-", "--validate=false", "--output=json"]);
        self.kubectl.finish(command, Some(object.to_string())).await
    }

    pub(super) fn logs(&self, job: &Job, follows: bool) -> Command {
        let mut command = self.kubectl.command(["logs", &job.name, "--container", STEP, &format!("--follow={follows}")]);
        // Kubernetes joins both streams of a container, so this has only the messages of `kubectl`.
        command.stderr(std::process::Stdio::null());
        command
    }

    async fn result_of(&self, job: &Job, container: &str) -> Result<Transferred, TaskError> {
        let mut readings = 0;
        loop {
            readings += 1;
            let why = match self.kubectl.call(&["logs", &job.name, "--container", container]).await {
                Ok(log) => match transfer::result_in(&log) {
                    Some(result) => return Ok(result),
                    None => format!("does the worker's `--files-image` have its version? {}", log.lines().next().unwrap_or_default()),
                },
                Err(_) if readings < RESULT_READINGS => {
                    sleep(Duration::from_secs(1)).await;
                    continue;
                }
                Err(why) => why,
            };
            return Err(TaskError::failed(
                "FileUnusable",
                format!("the container `{container}`, which copies files, has no result: {why}"),
            ));
        }
    }

    pub(super) async fn outputs(&self, job: &Job) -> Result<Value, TaskError> {
        Ok(json!(self.result_of(job, STORE).await??))
    }

    pub(super) async fn copy_failure(&self, job: &Job, container: &str) -> TaskError {
        let error = match self.result_of(job, container).await {
            Ok(Ok(_)) => TaskError::failed("FileUnusable", format!("the container `{container}`, which copies files, was killed")),
            Ok(Err(error)) => error.into(),
            Err(error) => error,
        };
        if container == STORE { error } else { error.nothing_done() }
    }

    pub(super) async fn terminate(&self, job: &Job, grace: Duration) -> Result<(), String> {
        self.remove(&job.key, job.token, grace.as_secs().saturating_sub(KILL_SECONDS).max(1)).await
    }

    /// Deletes the pod of a step, unless it belongs to an attempt after the one with this token.
    pub(super) async fn remove(&self, key: &str, token: u64, grace_seconds: u64) -> Result<(), String> {
        let selector = format!("--selector={KEY_LABEL}={key},{TOKEN_LABEL}<{}", token.saturating_add(1));
        let grace = format!("--grace-period={grace_seconds}");
        self.kubectl.call(&["delete", "pods", &selector, &grace, "--wait=false", "--ignore-not-found"]).await.map(drop)
    }

    pub(super) fn claim(&self, job: &Job) -> Claim<'_> {
        self.claimed.lock().insert((job.name.clone(), job.token));
        Claim(self, (job.name.clone(), job.token))
    }

    /// False for a folder that an earlier process has left.
    fn is_in_use(&self, folder: &Folder) -> bool {
        self.claimed.lock().iter().any(|(name, token)| folder.name() == format!("{name}-{token}"))
    }

    fn new_claim(&self) -> String {
        claims::claim(self.orphan_timeout, rand::random())
    }

    pub(super) async fn renew_claims(&self) {
        let names: Vec<String> = self.claimed.lock().iter().map(|(name, _)| name.clone()).collect();
        if names.is_empty() {
            return;
        }
        let mut command = self.kubectl.command(["annotate", "--overwrite", "pods"]);
        command.args(names).arg(format!("{CLAIM_ANNOTATION}={}", self.new_claim()));
        // It goes on after a pod that does not exist yet, or any more.
        if let Err(error) = self.kubectl.finish(command, None).await {
            debug!(error, "not all claims on pods are renewed");
        }
    }

    pub(super) async fn maintain(&self, state: &Path) -> Infallible {
        let ticks = || {
            let mut ticks = tokio::time::interval((self.orphan_timeout / 5).min(RENEW_EVERY_MAX));
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            ticks
        };
        let renew = async {
            let mut ticks = ticks();
            loop {
                ticks.tick().await;
                self.renew_claims().await;
            }
        };
        let sweep = async {
            let (mut ticks, mut claims, began) = (ticks(), Claims::default(), Instant::now());
            loop {
                let now = ticks.tick().await.saturating_duration_since(began);
                self.remove_orphans(&mut claims, now).await;
                Folder::all(state).iter().filter(|folder| folder.is_expired() && !self.is_in_use(folder)).for_each(Folder::remove);
            }
        };
        tokio::select! {
            never = renew => never,
            never = sweep => never,
        }
    }

    async fn remove_orphans(&self, claims: &mut Claims, now: Duration) {
        let listing = match self.kubectl.call(&["get", "pods", "--selector", KEY_LABEL, "--output", claims::LISTING]).await {
            Ok(listing) => listing,
            Err(error) => {
                warn!(error, "pods can't be listed");
                // Their workers could not renew their claims either.
                *claims = Claims::default();
                return;
            }
        };
        for (key, token) in claims.orphans(&listing, now) {
            match self.remove(&key, token, 1).await {
                Ok(()) => info!(key, "a pod that no worker has claimed is removed"),
                Err(error) => warn!(key, error, "a pod that no worker has claimed can't be removed"),
            }
        }
    }
}

fn read(job: &Job, pod: &str) -> Result<Found, Trouble> {
    let pod = serde_json::from_str(pod).map_err(|error| Trouble::Passing(format!("`kubectl` has printed no JSON: {error}")))?;
    Ok(status::found(job, &pod))
}

/// What the containers that copy files have to know, as JSON.
fn transfer_of(attempt: &Attempt) -> Option<String> {
    let storage = attempt.storage()?.url().to_owned();
    Some(json!(Transfer { storage, origin: Origin::of(&attempt.context), files: attempt.job.files.clone() }).to_string())
}
