//! Runs containers with podman or Docker.
//!
//! Files are copied into a container before its start, and out of it after its end. Unlike a mount, that works with an
//! engine on another machine, and whichever user the image has.

mod format;
mod guard;

use std::collections::{BTreeMap, BTreeSet};
use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use parking_lot::Mutex;
use quorus_sdk::TaskError;
use serde_json::Value;
use tempfile::NamedTempFile;

pub use format::run_option;
pub use guard::guard;

use super::{
    attempt::Attempt,
    folder::open_to_all,
    job::{FOLDER, Job, KEY_LABEL, RESULTS_FOLDER},
    phase::{Found, Phase, Trouble, image_unavailable, not_started},
    profiles::Profile,
    program::Program,
    volumes::RUN_LABEL,
};
use crate::{
    exec::read,
    files::{FileError, IN, Made, OUT, Origin, StepFolder, StoredFile},
    process::Process,
    results::{self, Contents, Links},
};
use format::Variables;

/// The step's own time limits end a copy sooner.
const COPY_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);
/// The monitor of podman makes this file in the folder in which it was started, if the kernel has killed a process for
/// lack of memory. With cgroup v1, nothing else shows that.
const LACKED_MEMORY: &str = "oom";

/// When an image is pulled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Pull {
    /// If this machine does not have it
    Missing,
    /// Before each attempt
    Always,
    /// Never
    Never,
}

/// Settings for podman or Docker.
#[derive(Clone, Debug)]
pub struct EngineSettings {
    /// `podman`, `docker`, or the absolute path of one of them.
    pub program: PathBuf,
    /// When an image is pulled.
    pub pull: Pull,
    /// Further arguments of `create`, for all containers.
    pub options: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Engine {
    program: Program,
    pull: Pull,
    options: Vec<String>,
    /// The volumes that this process has made.
    own_volumes: Mutex<BTreeSet<String>>,
}

impl Engine {
    fn new(settings: EngineSettings) -> Self {
        // The program's own warnings would mix with the stderr of a container.
        let program = Program { path: settings.program, arguments: vec!["--log-level=error".to_owned()] };
        Self { program, pull: settings.pull, options: settings.options, own_volumes: Mutex::default() }
    }

    pub(super) async fn connect(settings: EngineSettings) -> Result<Self, String> {
        let mut engine = Self::new(settings);
        engine.program.call(&["ps", "--quiet"]).await.map_err(|why| format!("containers can't be listed: {why}"))?;
        // podman would pass on the worker's variables for proxies, which may have a password.
        if engine.program.call(&["create", "--help"]).await.is_ok_and(|help| help.contains("--http-proxy")) {
            engine.options.insert(0, "--http-proxy=false".to_owned());
        }
        Ok(engine)
    }

    pub(super) async fn find(&self, attempt: &Attempt) -> Result<Option<Found>, Trouble> {
        let job = &attempt.job;
        let state = match self.program.call(&["container", "inspect", "--format={{json .State}}", &job.attempt_name()]).await {
            Ok(state) => state,
            Err(why) if format::is_missing(&why) => return Ok(None),
            Err(why) => return Err(Trouble::Passing(why)),
        };
        let state: Value = serde_json::from_str(&state).map_err(|error| Trouble::Passing(format!("its state is no JSON: {error}")))?;
        let phase = format::phase(job, &state, attempt.folder.path().join(LACKED_MEMORY).exists());
        Ok(Some(Found { token: job.token, phase, is_leaving: false, has_machine: true, secret: None }))
    }

    /// The options of the worker, and then those of the profiles.
    fn options_for(&self, job: &Job, profiles: &[Profile]) -> Vec<String> {
        let of_profiles = profiles.iter().flat_map(|profile| profile.run_options.iter().flatten());
        self.options.iter().chain(of_profiles.filter(|option| !format::sets_variable_of(job, option))).cloned().collect()
    }

    pub(super) fn lower_defaults(&self, job: &mut Job, profiles: &[Profile]) {
        format::lower_defaults(job, &self.options_for(job, profiles));
    }

    pub(super) async fn create(&self, attempt: &Attempt) -> Result<(), Trouble> {
        let (job, name) = (&attempt.job, attempt.job.attempt_name());
        let variables = Variables::of(job, &|text| attempt.context.without_secrets(text, None) != text)?;
        let options = self.options_for(job, &attempt.profiles);
        format::check_paths(job, &options)?;
        let folders = format::new_folders(job, &options);
        if attempt.context.task().attempt > 1 {
            self.remove_earlier(job).await.map_err(Trouble::Passing)?;
        }
        attempt.unless_cancelled(self.get_image(attempt)).await??;
        let inputs = if format::needs_folder(job) {
            Some(attempt.unless_cancelled(fetch(attempt)).await?.map_err(|error| TaskError::from(error).nothing_done())?)
        } else {
            None
        };
        if job.volume.is_some() {
            self.create_volume(attempt).await.map_err(|why| not_started(job, &why))?;
        }
        self.define(attempt, options, variables).await.map_err(|why| not_started(job, &why))?;
        if let Some(folder) = inputs {
            let (from, to) = (format!("{}/.", shared_folder(&folder).display()), format!("{name}:{FOLDER}"));
            attempt.unless_cancelled(self.copy(&from, &to)).await?.map_err(TaskError::nothing_done)?;
            attempt.unless_cancelled(self.place(job, &folder, folders)).await?.map_err(TaskError::nothing_done)?;
        }
        if attempt.context.cancellation().is_some() {
            return Err(TaskError::Cancelled { nothing_done: true }.into());
        }
        let mut start = self.program.command(["start", &name]);
        start.current_dir(attempt.folder.path());
        let Err(why) = self.program.finish(start, None).await else { return Ok(()) };
        match self.find(attempt).await? {
            // Only the answer was lost.
            Some(found) if found.phase != Phase::Unstarted => Ok(()),
            _ => Err(not_started(job, &why).into()),
        }
    }

    /// A worker that comes back without its state gets a new attempt at once, before the guard has acted.
    async fn remove_earlier(&self, job: &Job) -> Result<(), String> {
        let names = self.program.call(&["ps", "--all", "--format={{.Names}}", &format!("--filter=label={KEY_LABEL}={}", job.key)]).await?;
        for name in names.lines() {
            if name.rsplit('-').next().and_then(|token| token.parse::<u64>().ok()).is_some_and(|token| token < job.token) {
                self.remove(name).await?;
            }
        }
        Ok(())
    }

    async fn get_image(&self, attempt: &Attempt) -> Result<(), TaskError> {
        let image = attempt.job.image.as_str();
        if self.pull != Pull::Always && self.program.call(&["image", "inspect", "--format={{.Id}}", image]).await.is_ok() {
            return Ok(());
        }
        let pulled = if self.pull == Pull::Never {
            Err("this machine does not have it, and the worker has `--pull never`".to_owned())
        } else {
            attempt.note(&format!("pulls the image {image}"));
            self.program.finish_within(attempt.settings().start_timeout, self.program.command(["pull", "--quiet", image]), None).await
        };
        pulled.map(drop).map_err(|why| image_unavailable(image, &why).nothing_done())
    }

    async fn define(&self, attempt: &Attempt, mut options: Vec<String>, variables: Variables) -> Result<(), String> {
        // Only this user can read it. If the worker is killed now, the guard deletes it with the folder.
        let file =
            NamedTempFile::new_in(attempt.folder.path()).and_then(|mut file| file.write_all(variables.file.as_bytes()).map(|()| file));
        let file = file.map_err(|error| format!("can't write to {}: {error}", attempt.folder.path().display()))?;
        options.push(format!("--env-file={}", file.path().display()));
        options.extend(variables.arguments);
        let mut command = self.program.command(format::create(&attempt.job, &options));
        command.envs(variables.inherited);
        self.program.finish(command, None).await.map(drop)
    }

    async fn copy(&self, from: &str, to: &str) -> Result<(), TaskError> {
        self.copy_with(from, to, Stdio::null()).await
    }

    async fn copy_with(&self, from: &str, to: &str, stdin: Stdio) -> Result<(), TaskError> {
        let mut command = self.program.command(["cp", from, to]);
        command.stdin(stdin);
        let copied = self.program.finish_within(COPY_TIMEOUT, command, None).await;
        copied.map(drop).map_err(|why| {
            let kind = if why.contains("no space left") { "DiskFull" } else { "FileUnusable" };
            TaskError::failed(kind, format!("can't copy {from} to {to}: {why}"))
        })
    }

    /// Copies the inputs to their paths, and makes the folders for outputs. With a tar file, the engine makes the folders above them, and
    /// leaves those as they are that the image has.
    async fn place(&self, job: &Job, folder: &StepFolder, folders: Vec<PathBuf>) -> Result<(), TaskError> {
        if job.paths.inputs.is_empty() && folders.is_empty() {
            return Ok(());
        }
        let (shared, path, inputs) = (shared_folder(folder), folder.path().join("paths.tar"), job.paths.inputs.clone());
        let archive = path.clone();
        let packed = tokio::task::spawn_blocking(move || pack(&shared, &folders, &inputs, &archive)).await;
        let packed = packed.unwrap_or_else(|error| Err(io::Error::other(error))).and_then(|()| fs::File::open(&path));
        let packed = packed.map_err(|error| FileError::local("write", &path, &error))?;
        self.copy_with("-", &format!("{}:/", job.attempt_name()), packed.into()).await
    }

    pub(super) async fn read_log(&self, job: &Job, follows: bool, out: impl FnMut(&[u8]), err: impl FnMut(&[u8])) -> Result<(), String> {
        let mut command = self.program.command(["logs", &format!("--follow={follows}"), &job.attempt_name()]);
        let mut process = Process::spawn(&mut command).map_err(|error| error.to_string())?;
        let (_, stdout, stderr) = process.pipes();
        tokio::join!(read(stdout, out), read(stderr, err));
        let status = process.wait().await.map_err(|error| error.to_string())?;
        if status.success() { Ok(()) } else { Err(format!("`{} logs` has ended with {status}", self.program.path.display())) }
    }

    pub(super) async fn results(&self, job: &Job) -> Result<Contents, TaskError> {
        let (folder, mut copies) = (StepFolder::create()?, BTreeMap::new());
        let real = folder.path().canonicalize().map_err(|error| FileError::local("read", folder.path(), &error))?;
        for (name, path) in job.result_paths() {
            let copy = real.join(&name);
            match self.copy(&format!("{}:{}", job.attempt_name(), path.display()), &copy.display().to_string()).await {
                Err(error) if format::lacks_file(&error.to_string()) => {}
                copied => drop(copies.insert(name, copied.map(|()| copy)?)),
            }
        }
        // A link would lead to a file of this machine.
        Ok(results::read(&copies, Links::Refused))
    }

    async fn create_volume(&self, attempt: &Attempt) -> Result<(), String> {
        let name = attempt.job.volume_name();
        if self.program.call(&["volume", "inspect", &name]).await.is_ok() {
            return Ok(());
        }
        let mut command = self.program.command(["volume", "create"]);
        command.args(attempt.job.about_run().iter().map(|(label, value)| format!("--label={label}={value}"))).arg(&name);
        self.own_volumes.lock().insert(name);
        match self.program.finish(command, None).await {
            Err(why) if why.contains("already exists") => Ok(()),
            created => created.map(|_| attempt.note_new_volume()),
        }
    }

    pub(super) async fn volumes(&self) -> Result<Vec<(String, Value)>, String> {
        let names = self.program.call(&["volume", "ls", "--quiet", &format!("--filter=label={RUN_LABEL}")]).await?;
        if names.trim().is_empty() {
            return Ok(Vec::new());
        }
        let all = self.program.call(&["volume", "inspect"].into_iter().chain(names.lines()).collect::<Vec<_>>()).await?;
        let all: Vec<Value> = serde_json::from_str(&all).map_err(|error| error.to_string())?;
        Ok(all.iter().filter_map(|volume| Some((volume["Name"].as_str()?.to_owned(), volume["Labels"].clone()))).collect())
    }

    pub(super) async fn remove_volume(&self, name: &str) -> Result<(), String> {
        self.program.call(&["volume", "rm", name]).await?;
        self.own_volumes.lock().remove(name);
        Ok(())
    }

    pub(super) async fn remove_own_volumes(&self) {
        let names = self.own_volumes.lock().clone();
        for name in names {
            if let Err(error) = self.remove_volume(&name).await {
                tracing::warn!(name, error, "a volume can't be deleted");
            }
        }
    }

    pub(super) async fn outputs(&self, attempt: &Attempt, has_failed: bool) -> Result<BTreeMap<String, StoredFile>, TaskError> {
        let Some(storage) = attempt.storage().filter(|_| !attempt.job.files.outputs.is_empty()) else { return Ok(BTreeMap::new()) };
        let folder = StepFolder::create()?;
        let out = folder.path().join(OUT);
        fs::create_dir(&out).map_err(|error| FileError::local("make", &out, &error))?;
        self.copy(&format!("{}:{FOLDER}/{OUT}/.", attempt.job.attempt_name()), &out.display().to_string()).await?;
        let (origin, report) = (Origin::of(&attempt.context), |problem| attempt.context.log(problem));
        let root = folder.path().canonicalize().map_err(|error| FileError::local("read", folder.path(), &error))?.join("root");
        let made = Made { folder: folder.path().to_owned(), root, paths: attempt.job.paths.outputs.clone() };
        // An output in another one is copied with that. A second copy could write through a link.
        let outermost = made.paths.values().filter(|path| made.paths.values().all(|other| other == *path || !path.starts_with(other)));
        for path in outermost.collect::<BTreeSet<_>>() {
            let copy = made.local(path);
            copy.parent().map_or(Ok(()), fs::create_dir_all).map_err(|error| FileError::local("make", &copy, &error))?;
            match self.copy(&format!("{}:{}", attempt.job.attempt_name(), path.display()), &copy.display().to_string()).await {
                Err(error) if format::lacks_file(&error.to_string()) => {}
                copied => copied?,
            }
        }
        Ok(storage.store_outputs_with(&origin, &attempt.job.files, made, has_failed, &report).await?)
    }

    pub(super) async fn terminate(&self, job: &Job) -> Result<(), String> {
        self.program.call(&["kill", "--signal=TERM", &job.attempt_name()]).await.map(drop)
    }

    pub(super) async fn remove(&self, name: &str) -> Result<(), String> {
        // `podman rm --force` would wait ten seconds before it kills. This fails for a container that has ended.
        let _ = self.program.call(&["kill", name]).await;
        match self.program.call(&["rm", "--force", "--volumes", name]).await {
            Err(why) if !format::is_missing(&why) => Err(why),
            _ => Ok(()),
        }
    }
}

/// The part of a private folder that is copied into the container, where each user may change it.
fn shared_folder(folder: &StepFolder) -> PathBuf {
    folder.path().join(Path::new(FOLDER).file_name().unwrap_or_default())
}

/// Writes a tar file that has empty `folders`, and the inputs in the `shared` folder at their paths.
fn pack(shared: &Path, folders: &[PathBuf], inputs: &BTreeMap<String, PathBuf>, to: &Path) -> io::Result<()> {
    let (mut archive, relative) = (tar::Builder::new(fs::File::create(to)?), |path: &Path| path.iter().skip(1).collect::<PathBuf>());
    archive.follow_symlinks(false);
    folders.iter().try_for_each(|folder| archive.append_dir(relative(folder), shared))?;
    let mut inputs: Vec<_> = inputs.iter().map(|(name, path)| (relative(path), shared.join(IN).join(name))).collect();
    inputs.sort();
    for (path, input) in inputs {
        if input.is_dir() { archive.append_dir_all(path, input) } else { archive.append_path_with_name(input, path) }?;
    }
    archive.finish()
}

/// Makes the folder that a container begins with: the inputs, and a place for the results.
async fn fetch(attempt: &Attempt) -> Result<StepFolder, FileError> {
    let folder = StepFolder::create()?;
    let shared = shared_folder(&folder);
    if let Some(storage) = attempt.storage() {
        storage.fetch_inputs(&attempt.context.task().namespace, &attempt.job.files, &shared).await?;
    }
    let (results, volume) = (!attempt.job.results.is_empty(), attempt.job.volume.is_some());
    for path in results.then_some(RESULTS_FOLDER).into_iter().chain(volume.then_some(format::VOLUME_FOLDER)) {
        let empty = shared.join(Path::new(path).file_name().unwrap_or_default());
        fs::create_dir_all(&empty).map_err(|error| FileError::local("make", &empty, &error))?;
    }
    open_to_all(vec![shared]).await?;
    Ok(folder)
}
