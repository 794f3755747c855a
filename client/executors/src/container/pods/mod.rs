//! Runs pods, with the API of Kubernetes.
//!
//! All attempts of a step use one name for its pod, so there are never two. The pod has the token of the attempt that it
//! belongs to, and is deleted only with that. So a worker that has lost its lease does not delete an adopted pod.

mod api;
mod claims;
mod events;
mod manifest;
mod mounts;
mod stamped;
mod status;
mod template;
mod transfer;
mod upkeep;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::Duration,
};

use parking_lot::Mutex;
use quorus_sdk::{TaskContext, TaskError};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

pub(super) use events::Events;
pub use template::PodTemplate;
pub(super) use template::read_yaml;
pub use transfer::Transfer;

use super::{
    Extras, Settings,
    attempt::Attempt,
    folder::Folder,
    job::{Job, TOKEN_LABEL, refused},
    phase::{Found, Phase, Trouble},
    profiles::Profile,
    volumes::{RUN_LABEL, RunVolumes},
};
use crate::{
    files::{Files, Origin},
    results::Contents,
};
use api::{Api, Refusal};
use claims::{CLAIM_ANNOTATION, Known};
use manifest::{Common, KEEP, STORE};
use stamped::Stamped;
use template::STEP;
use transfer::Transferred;

const PODS: &str = "pods";
const EVENTS: &str = "events";
const VOLUMES: &str = "persistentvolumeclaims";
/// What a worker does in the namespace of its pods.
const RIGHTS: [(&str, &str); 7] =
    [("create", PODS), ("get", PODS), ("list", PODS), ("patch", PODS), ("delete", PODS), ("get", "pods/log"), ("create", "secrets")];
/// What it also does if runs have volumes.
const VOLUME_RIGHTS: [(&str, &str); 4] = [("create", VOLUMES), ("get", VOLUMES), ("list", VOLUMES), ("delete", VOLUMES)];
/// Kubernetes stores no larger Secret.
const SECRET_BYTES_MAX: usize = 1024 * 1024;
/// Time that the kubelet takes to kill a pod and to report it, in seconds.
const KILL_SECONDS: u64 = 3;
/// How often the result of a copy is asked for, a second apart.
const RESULT_READINGS: usize = 10;
/// How often a deletion is tried while the pod changes.
const DELETIONS: usize = 10;
/// Kubernetes 1.29 has turned sidecars on.
const SIDECARS_SINCE: u32 = 29;
/// How long the outputs of a step that has failed are waited for. The grace period of the pod usually ends their copy sooner.
const KEPT_WITHIN: Duration = Duration::from_secs(600);
/// How long the log of a container that has ended may be silent.
const LOG_SILENCE_MAX: Duration = Duration::from_secs(60);

const OTHER_VERSION: &str = "does the worker's `--files-image` have its version?";

/// Settings for Kubernetes.
#[derive(Clone, Debug)]
pub struct PodSettings {
    /// The context of the kubeconfig. Default: the current one, or the service account.
    pub context: Option<String>,
    /// Where the pods are created. Default: the namespace of the context.
    pub namespace: Option<String>,
    /// What all pods have.
    pub template: PodTemplate,
    /// An image with `quorus`, for the containers that copy files and read results.
    pub files_image: Option<String>,
    /// A Secret with the variables of these containers.
    pub files_secret: Option<String>,
    /// How long a pod goes on without a worker.
    pub orphan_timeout: Duration,
}

#[derive(Debug)]
pub(super) struct Pods {
    api: Api,
    common: Common,
    orphan_timeout: Duration,
    may_watch: bool,
    may_list_events: bool,
    /// Name and token of the pods that attempts of this worker have.
    claimed: Mutex<BTreeSet<(String, u64)>>,
    known: Mutex<Known>,
}

/// The claim on a pod is renewed until this is dropped.
pub(super) struct Claim<'p>(&'p Pods, (String, u64));

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.0.claimed.lock().remove(&self.1);
    }
}

impl Pods {
    pub(super) async fn connect(own: PodSettings, settings: &Settings, extras: &Extras) -> Result<Self, String> {
        if let Some(storage) = &settings.storage {
            if own.files_image.is_none() && !own.template.has_files_image() {
                return Err("`--files` needs `--files-image`: an image with `quorus`, with which pods copy their files".to_owned());
            }
            if let Some(folder) = storage.folder().filter(|_| !own.template.mounts_for_files()) {
                let remedy = "mount it at this path in the container `files` of `--template`, or use an S3 storage";
                return Err(format!("pods don't have the folder {}; {remedy}", folder.display()));
            }
        }
        let api = Api::connect(own.context, own.namespace).await?;
        let may = async |verb, resource| {
            api.may(verb, resource).await.map_err(|refusal| format!("the worker's rights can't be checked: {}", refusal.message))
        };
        let mut missing = Vec::new();
        for (verb, resource) in RIGHTS.into_iter().chain(VOLUME_RIGHTS.into_iter().filter(|_| extras.volumes.is_some())) {
            missing.extend((!may(verb, resource).await?).then(|| format!("{verb} {resource}")));
        }
        if !missing.is_empty() {
            return Err(format!(
                "Kubernetes does not let the worker {} in the namespace of its pods; give it a Role with that",
                missing.join(", ")
            ));
        }
        let may_watch = may("watch", PODS).await?;
        if !may_watch {
            info!("the worker may not watch pods, so it lists them every second; the verb `watch` in its Role saves that");
        }
        let may_list_events = may("list", EVENTS).await?;
        if !may_list_events {
            info!("the worker may not list events, so it can't always say why a pod does not start; add that to its Role");
        }
        let common = Common {
            template: own.template,
            files_image: own.files_image,
            files_secret: own.files_secret,
            volumes: extras.volumes.clone(),
            has_sidecars: api.minor_version().await.is_some_and(|minor| minor >= SIDECARS_SINCE),
        };
        let pods = Self {
            api,
            common,
            orphan_timeout: own.orphan_timeout,
            may_watch,
            may_list_events,
            claimed: Mutex::default(),
            known: Mutex::default(),
        };
        pods.check_sample(settings, &[], "`--template`", false).await?;
        for (name, profile) in extras.profiles.for_pods() {
            let (sample, is_guessed) = profile.sample()?;
            pods.check_sample(settings, &[sample], &format!("the profile `{name}`"), is_guessed).await?;
        }
        Ok(pods)
    }

    /// Lets the server check a pod, without creating it. If a value `is_guessed`, only an unknown field or a wrong type is a mistake.
    async fn check_sample(&self, settings: &Settings, profiles: &[Profile], source: &str, is_guessed: bool) -> Result<(), String> {
        let template = match self.common.template_with(profiles) {
            Ok(template) => template,
            // Steps with other profiles can run, and so can those with a second profile that allows more values.
            Err(conflict) => {
                warn!(error = %conflict, source, "a profile does not fit `--template`, so a step with it alone will fail");
                return Ok(());
            }
        };
        let outputs = settings.storage.iter().filter(|_| template.only_without_outputs().is_none()).map(|_| "sample".to_owned()).collect();
        let (name, image, files) = ("quorus-sample".to_owned(), "sample".to_owned(), Files { outputs, ..Files::default() });
        let (cpu, memory) = (settings.rules.cpu_max, settings.rules.memory_max);
        let mut job = Job { name, image, has_folder: settings.storage.is_some(), files, cpu, memory, ..Job::default() };
        template.lower_defaults(&mut job);
        let pod = self.common.pod(&job, &template, "quorus-sample", "");
        let mut checked = self.api.create("pods?dryRun=All&fieldValidation=Strict", &pod).await;
        if let Err(Refusal { message, .. }) = &checked
            && message.contains("strict decoding error")
            && profiles.iter().any(|profile| profile.allow_unknown_fields)
        {
            warn!(error = message, source, "Kubernetes leaves out the fields that it does not know");
            checked = self.api.create("pods?dryRun=All", &pod).await;
        }
        match checked {
            Ok(_) => Ok(()),
            Err(Refusal { code: Refusal::NOT_FOUND, message }) => Err(format!("Kubernetes would refuse the worker's pods: {message}")),
            Err(Refusal { code, message }) if is_guessed && code != 400 => {
                let remedy = "give each of its parameters `examples`";
                warn!(error = message, source, "Kubernetes has refused a sample with guessed values; {remedy}");
                Ok(())
            }
            Err(refusal) if status::is_mistake(&refusal) => {
                Err(format!("Kubernetes would refuse the worker's pods; change {source}: {}", refusal.message))
            }
            // A policy or a quota may refuse the sample, and accept the pods of steps.
            Err(Refusal { message, .. }) => {
                warn!(error = message, source, "Kubernetes has refused a sample of the worker's pods");
                Ok(())
            }
        }
    }

    /// Gives a job the resources of the template and of its profiles, where it only has the worker's maximum.
    pub(super) fn lower_defaults(&self, job: &mut Job, profiles: &[Profile]) -> Result<(), TaskError> {
        let template = self.template_for(job, profiles)?;
        if let Some(field) = template.only_without_outputs().filter(|_| !job.files.outputs.is_empty() || !job.results.is_empty()) {
            let why = "which Kubernetes does not allow for a step with `results` or `files.out`";
            return Err(refused("ProfileNotAllowed", format!("a profile or the worker's `--template` gives the step `{field}`, {why}")));
        }
        template.lower_defaults(job);
        mounts::check(job, template.container(STEP))
    }

    fn template_for(&self, job: &Job, profiles: &[Profile]) -> Result<PodTemplate, TaskError> {
        self.common.template_with(profiles).map_err(|conflict| {
            let names = job.profiles.iter().map(|profile| profile.name.as_str()).collect::<Vec<_>>().join(", ");
            refused(
                "ProfileNotAllowed",
                format!("the step's profiles ({names}) and the worker's `--template` don't fit together: {conflict}"),
            )
        })
    }

    /// Asks the server.
    pub(super) async fn find(&self, job: &Job) -> Result<Option<Found>, Trouble> {
        Ok(self.api.get(&format!("{PODS}/{}", job.name)).await.map_err(status::trouble)?.map(|pod| self.found(job, &pod)))
    }

    /// Like [`Pods::find`], but takes from the watch that the pod is still at work.
    pub(super) async fn look(&self, job: &Job) -> Result<Option<Found>, Trouble> {
        let known = self.known.lock().get(&job.name);
        match known.map(|pod| self.found(job, &pod)) {
            Some(found) if found.token == job.token && !matches!(found.phase, Phase::Ended(_)) => Ok(Some(found)),
            _ => self.find(job).await,
        }
    }

    /// The list of a pod's events. Null if the worker may not read them, or if the pod has no machine: then its status has the cause.
    pub(super) async fn events(&self, found: &Found) -> Result<Value, String> {
        let Some((uid, _)) = found.secret.as_ref().filter(|_| self.may_list_events && found.has_machine) else { return Ok(Value::Null) };
        let list = self.api.get(&format!("{EVENTS}?fieldSelector=involvedObject.uid%3D{uid}")).await;
        list.map(Option::unwrap_or_default).map_err(|refusal| refusal.message)
    }

    fn found(&self, job: &Job, pod: &Value) -> Found {
        status::found(job, pod, self.known.lock().is_lost(pod, Instant::now()))
    }

    pub(super) async fn create(&self, attempt: &Attempt) -> Result<(), Trouble> {
        let job = &attempt.job;
        let bytes = job.env.values().chain(&transfer_of(attempt)).map(String::len).sum::<usize>();
        if bytes > SECRET_BYTES_MAX {
            let message =
                format!("`env` and `files` have {bytes} bytes, and a pod takes {SECRET_BYTES_MAX}; pass many files as one folder");
            return Err(TaskError::invalid_input(message).into());
        }
        if !job.results.is_empty() && self.common.files_image.is_none() && !self.common.template.has_files_image() {
            return Err(TaskError::invalid_input(
                "the step has `results`, but its worker has no `--files-image`, with which pods read them",
            )
            .into());
        }
        if let Some(volumes) = self.common.volumes.as_ref().filter(|_| job.volume.is_some()) {
            self.create_volume(attempt, volumes).await?;
        }
        // The Secret of an earlier pod may not be deleted yet.
        let secret = format!("{}-{:08x}", job.name, rand::random::<u32>());
        let pod = self.common.pod(job, &self.template_for(job, &attempt.profiles)?, &secret, &self.new_claim());
        let pod = self.api.create(PODS, &pod).await.map_err(status::trouble)?;
        self.adopt(attempt, &self.found(job, &pod)).await
    }

    pub(super) async fn adopt(&self, attempt: &Attempt, found: &Found) -> Result<(), Trouble> {
        let job = &attempt.job;
        if found.token < job.token {
            let metadata = json!({"labels": {TOKEN_LABEL: job.token.to_string()}, "annotations": {CLAIM_ANNOTATION: self.new_claim()}});
            let patched = self.api.patch(&format!("{PODS}/{}", job.name), &metadata).await.map_err(status::trouble)?;
            patched.ok_or_else(|| Trouble::Passing(format!("the pod {} is gone, and will be created again", job.name)))?;
        }
        // The Secret comes after its owner, so that there never is one without an owner. The pod waits for it.
        let Some((uid, name)) = &found.secret else { return Ok(()) };
        match self.api.create("secrets", &manifest::secret(job, name, uid, transfer_of(attempt))).await {
            Err(refusal) if refusal.code != Refusal::CONFLICT => Err(status::trouble(refusal)),
            _ => Ok(()),
        }
    }

    /// Hands on the log of the step from its beginning. If it `follows`, it ends with the container.
    pub(super) async fn read_log(&self, job: &Job, follows: bool, mut take: impl FnMut(&[u8])) -> Result<(), String> {
        let mut stamped = Stamped::default();
        let query = format!("container={STEP}&timestamps=true&follow={follows}");
        self.stream_log(job, &query, follows, |data| stamped.push(data, &mut take)).await?;
        if !follows {
            take(&stamped.rest()?);
        }
        Ok(())
    }

    async fn stream_log(
        &self,
        job: &Job,
        query: &str,
        follows: bool,
        mut take: impl FnMut(&[u8]) -> Result<(), String>,
    ) -> Result<(), String> {
        let mut log = self.api.stream(&format!("{PODS}/{}/log?{query}", job.name)).await.map_err(|refusal| refusal.message)?;
        loop {
            let chunk = tokio::time::timeout(if follows { Duration::MAX } else { LOG_SILENCE_MAX }, log.chunk()).await;
            let chunk = chunk.map_err(|_| "the kubelet sends no more".to_owned())?.map_err(|error| Refusal::from(error).message)?;
            let Some(chunk) = chunk else { return Ok(()) };
            take(&chunk)?;
        }
    }

    /// What a container that copies files has printed: its result, and the contents of the step's results.
    async fn result_of(&self, job: &Job, container: &str) -> Result<(Transferred, Option<Contents>), TaskError> {
        let mut why = String::new();
        for _ in 0..RESULT_READINGS {
            let mut log = Vec::new();
            let keep = |data: &[u8]| {
                log.extend_from_slice(data);
                Ok(())
            };
            let read = self.stream_log(job, &format!("container={container}"), false, keep).await;
            let log = String::from_utf8_lossy(&log);
            if let Some(result) = transfer::result_in(&log) {
                return Ok((result, transfer::contents_in(&log)));
            }
            why =
                read.err().unwrap_or_else(|| format!("{OTHER_VERSION} {}", quorus_rules::cut(log.lines().next().unwrap_or_default(), 200)));
            sleep(Duration::from_secs(1)).await;
        }
        Err(TaskError::failed("FileUnusable", format!("the container `{container}`, which copies files, has no result: {why}")))
    }

    /// The stored files, and the contents of the results.
    pub(super) async fn outputs(&self, job: &Job) -> Result<(Value, Contents), TaskError> {
        let (files, contents) = self.result_of(job, STORE).await?;
        let contents = contents.or_else(|| job.results.is_empty().then(Contents::new));
        let contents =
            contents.ok_or_else(|| TaskError::failed("FileUnusable", format!("the pod has not read the results: {OTHER_VERSION}")))?;
        Ok((json!(files?), contents))
    }

    /// The outputs and the results that a step has left before it failed.
    pub(super) async fn kept_outputs(&self, job: &Job, context: &TaskContext) -> super::runtime::Kept {
        let (mut log, query) = (Vec::new(), format!("container={KEEP}&follow=true"));
        let keep = |data: &[u8]| {
            log.extend_from_slice(data);
            Ok(())
        };
        let why = if self.common.has_sidecars {
            tokio::time::timeout(KEPT_WITHIN, self.stream_log(job, &query, true, keep)).await.ok().and_then(Result::err)
        } else {
            Some("that needs Kubernetes 1.29".to_owned())
        };
        let why = why.as_deref().unwrap_or("the pod has not stored them within its `terminationGracePeriodSeconds`");
        let (log, lost) = (String::from_utf8_lossy(&log), || TaskError::failed("FileUnusable", why));
        transfer::problems_in(&log).for_each(|problem| context.log(problem));
        let files = match transfer::result_in(&log) {
            _ if job.files.outputs.is_empty() => Ok(BTreeMap::new()),
            Some(stored) => stored.map_err(TaskError::from),
            None => Err(lost()),
        };
        (files, transfer::contents_in(&log).ok_or_else(lost))
    }

    pub(super) async fn copy_failure(&self, job: &Job, container: &str) -> TaskError {
        let error = match self.result_of(job, container).await {
            Ok((Ok(_), _)) => TaskError::failed("FileUnusable", format!("the container `{container}`, which copies files, was killed")),
            Ok((Err(error), _)) => error.into(),
            Err(error) => error,
        };
        if container == STORE { error } else { error.nothing_done() }
    }

    pub(super) async fn terminate(&self, job: &Job, grace: Duration) -> Result<(), String> {
        self.remove(job, job.token, grace.as_secs().saturating_sub(KILL_SECONDS).max(1)).await
    }

    /// Deletes the pod of a step, unless it belongs to an attempt after the one with this token.
    pub(super) async fn remove(&self, job: &Job, token: u64, grace_seconds: u64) -> Result<(), String> {
        for _ in 0..DELETIONS {
            let pod = self.api.get(&format!("{PODS}/{}", job.name)).await.map_err(|refusal| refusal.message)?;
            let Some(pod) = pod.filter(|pod| status::token(pod) <= token) else { return Ok(()) };
            match self.api.delete(PODS, &pod, grace_seconds).await {
                Err(Refusal { code: Refusal::CONFLICT, .. }) => {}
                deleted => return deleted.map_err(|refusal| refusal.message),
            }
        }
        Err("the pod changes all the time".to_owned())
    }

    /// Makes the volume of the step's run, unless it has one.
    async fn create_volume(&self, attempt: &Attempt, volumes: &RunVolumes) -> Result<(), Trouble> {
        let name = attempt.job.volume_name();
        match self.api.get(&format!("{VOLUMES}/{name}")).await.map_err(status::trouble)? {
            Some(volume) if volume["metadata"]["deletionTimestamp"].is_string() => {
                Err(Trouble::Passing(format!("the volume {name} is being deleted")))
            }
            Some(_) => Ok(()),
            None => match self.api.create(VOLUMES, &manifest::volume(&attempt.job, volumes)).await {
                Ok(_) => {
                    attempt.note_new_volume();
                    Ok(())
                }
                Err(Refusal { code: Refusal::CONFLICT, .. }) => Ok(()),
                Err(refusal) => Err(status::trouble(refusal)),
            },
        }
    }

    /// The name of each volume of a run, with the annotations that name the run.
    pub(super) async fn volumes(&self) -> Result<Vec<(String, Value)>, String> {
        let list = self.api.list(VOLUMES, RUN_LABEL).await.map_err(|refusal| refusal.message)?;
        let all = list["items"].as_array().into_iter().flatten().map(|volume| &volume["metadata"]);
        let named = |metadata: &Value| Some((metadata["name"].as_str()?.to_owned(), metadata["annotations"].clone()));
        Ok(all.filter(|metadata| metadata["deletionTimestamp"].is_null()).filter_map(named).collect())
    }

    pub(super) async fn remove_volume(&self, name: &str) -> Result<(), String> {
        self.api.delete(VOLUMES, &json!({"metadata": {"name": name}}), 0).await.map_err(|refusal| refusal.message)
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
}

/// What the containers that copy files have to know, as JSON.
fn transfer_of(attempt: &Attempt) -> Option<String> {
    let (job, storage) = (&attempt.job, attempt.storage().map(|storage| storage.url().to_owned()));
    if storage.is_none() && job.results.is_empty() {
        return None;
    }
    let seen = |all: BTreeMap<String, PathBuf>| all.into_iter().map(|(name, path)| (name, mounts::seen_by_store(job, &path))).collect();
    let (paths, results) = (seen(job.paths.outputs.clone()), seen(job.result_paths()));
    let (origin, files) = (Origin::of(&attempt.context), job.files.clone());
    Some(json!(Transfer { storage: storage.unwrap_or_default(), origin, files, paths, results }).to_string())
}
