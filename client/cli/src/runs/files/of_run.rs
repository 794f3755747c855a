//! `quorus runs files`: lists the files that the steps of a run have stored, and fetches them.
//!
//! The list comes from the run's history. So it needs no storage, and has no file of an attempt that came too late.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use indicatif::HumanBytes;
use quorus_executors::files::{FileError, FileErrorKind, Storage, StoredFile, fetch_from_node};
use quorus_sdk::{
    Client, exit_code,
    v1::{self, EventType},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{StorageArgs, each_value};
use crate::{
    base::{Failure, Globals, client},
    output::{
        table::table,
        term,
        text::{namespace_option, plural, shell_word},
    },
};

/// Digits of a hash in the table.
const HASH_SHOWN: usize = 12;

pub(crate) const EXAMPLES: &str = "\
Files are read from the storage to which they were written. --files names it if it has another name on this machine.
If this machine can't read the storage, the nodes are asked for the files.

Examples:
  quorus runs files nightly-17
  quorus runs files nightly-17 train model --to .    # makes train/model";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Id of the run
    #[arg(value_name = "RUN")]
    run: String,
    /// Only this step, and the steps in it
    #[arg(value_name = "STEP")]
    step: Option<String>,
    /// Only the files with this name
    #[arg(value_name = "NAME")]
    name: Option<String>,
    /// Fetch the files, each as DIR/STEP/NAME; nothing is overwritten
    #[arg(long, short = 'O', value_name = "DIR")]
    to: Option<PathBuf>,
    #[command(flatten)]
    storage: StorageArgs,
}

/// A file of a run.
#[derive(Debug, Serialize)]
pub(crate) struct Listed {
    step: String,
    name: String,
    #[serde(flatten)]
    file: StoredFile,
}

impl Listed {
    /// Where the file is fetched to. The names come from a worker, so they must not lead elsewhere.
    fn path(&self, folder: &Path) -> PathBuf {
        let entry = |name: &str| if matches!(name, "" | "." | "..") { format!("_{name}") } else { name.replace('/', "_") };
        folder.join(entry(&self.step)).join(entry(&self.name))
    }

    fn is_in(&self, step: &str) -> bool {
        self.step.strip_prefix(step).is_some_and(|rest| rest.is_empty() || rest.starts_with(['[', '.']))
    }
}

pub(crate) async fn run(args: Args, globals: &Globals) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    let run = client.run_outline(v1::GetRunRequest { run_id: args.run.clone(), ..Default::default() }).await?;
    if run.data_hidden {
        let message = format!("you may not see the outputs of run {}, which name its files", run.run_id);
        return Err(Failure::new(exit_code::DENIED, message).hint("this needs the permission `data`, which the role operator has"));
    }
    let mut files = list(&client, &run).await?;
    files.retain(|file| args.step.as_ref().is_none_or(|step| file.is_in(step)) && args.name.as_ref().is_none_or(|name| *name == file.name));
    if files.is_empty() {
        if let Some(step) = &args.step {
            let name = args.name.map_or_else(|| "files".to_owned(), |name| format!("file `{name}`"));
            let hint = format!("see `quorus runs files {}{}`", shell_word(&run.run_id), namespace_option(&run.namespace));
            return Err(Failure::new(exit_code::NOT_FOUND, format!("run {} has no {name} of step `{step}`", run.run_id)).hint(hint));
        }
        term::remark(globals, &format!("run {} has no files", run.run_id));
    } else if let Some(folder) = &args.to {
        fetch(&client, &run, &files, args.storage.open()?, folder, globals).await?;
    }
    let row = |Listed { step, name, file }: &Listed| {
        let name = if file.folder { format!("{name}/") } else { name.clone() };
        [step.clone(), name, HumanBytes(file.bytes).to_string(), file.sha256.chars().take(HASH_SHOWN).collect::<String>()]
    };
    term::print_as(globals, || json!({"files": files}), || table(["STEP", "NAME", "SIZE", "SHA256"], files.iter().map(row)))
}

/// The files of a run, sorted by step and name. Of a step that was executed again, the last files count.
pub(crate) async fn list(client: &Client, run: &v1::Run) -> Result<Vec<Listed>, Failure> {
    let (mut files, mut seen) = (BTreeMap::new(), BTreeSet::new());
    each_value(client, run, |event, value| {
        if matches!(event.r#type(), EventType::AttemptEnded | EventType::StepEnded) {
            // A step that only hands on a file is not listed with it.
            for (name, file) in named_in(value).into_iter().filter(|(_, file)| seen.insert(file.url.clone())) {
                files.insert((event.step.clone(), name), file);
            }
        }
    })
    .await?;
    Ok(files.into_iter().map(|((step, name), file)| Listed { step, name, file }).collect())
}

/// The members of `files` in an output, and its `log`.
fn named_in(output: &[u8]) -> Vec<(String, StoredFile)> {
    let output: Value = serde_json::from_slice(output).unwrap_or_default();
    let stored = |value: &Value| StoredFile::deserialize(value).ok();
    let files = output["files"].as_object().into_iter().flatten().filter_map(|(name, file)| Some((name.clone(), stored(file)?)));
    let log = stored(&output["log"]).map(|log| (log.url.rsplit('/').next().unwrap_or_default().to_owned(), log));
    log.into_iter().chain(files).collect()
}

/// Where the files of a run are read: in their storage, or else through the nodes.
struct Sources<'s> {
    client: &'s Client,
    run: &'s v1::Run,
    /// The other runs that have stored files which this one hands on, by their uids.
    others: BTreeMap<String, Option<v1::Run>>,
    /// The storage of `--files`. Without it, each file is read from the one that its URL names.
    named: Option<Storage>,
    /// The storages by their URLs in the files, or why they can't be read.
    known: BTreeMap<String, Result<Storage, FileError>>,
}

impl Sources<'_> {
    /// The run that has stored a file, such as a child run. If that is not found, the node says so for this run.
    async fn owner(&mut self, file: &StoredFile) -> &v1::Run {
        let Some(uid) = file.url.rsplit('/').nth(2).filter(|uid| *uid != self.run.run_uid) else { return self.run };
        if !self.others.contains_key(uid) {
            let filter = format!("uid={uid}");
            let mut request = v1::ListRunsRequest { namespace: self.run.namespace.clone(), filter, page_size: 1, ..Default::default() };
            let found = loop {
                match self.client.list_runs(request.clone()).await {
                    Ok(page) if page.runs.is_empty() && !page.next_page_token.is_empty() => request.page_token = page.next_page_token,
                    page => break page.ok().and_then(|mut page| page.runs.pop()),
                }
            };
            self.others.insert(uid.to_owned(), found);
        }
        self.others[uid].as_ref().unwrap_or(self.run)
    }

    async fn fetch(&mut self, file: &StoredFile, path: &Path) -> Result<(), FileError> {
        use FileErrorKind::{FileMissing, StorageUnavailable};
        let url = file.storage()?;
        let storage = self.known.entry(url.to_owned()).or_insert_with(|| self.named.clone().map_or_else(|| Storage::open(url), Ok));
        let direct = match storage {
            Ok(storage) => storage.fetch(file, path).await,
            Err(error) => Err(error.clone()),
        };
        let mut first = match direct {
            Err(error) if matches!(error.kind, FileMissing | StorageUnavailable) => error,
            direct => return direct,
        };
        if first.kind == StorageUnavailable {
            *storage = Err(first.clone());
        }
        match fetch_from_node(self.client, self.owner(file).await, file, path).await {
            Err(second) if matches!(second.kind, FileMissing | StorageUnavailable) => {
                first.message = format!("{first}. The cluster can't deliver the file either: {second}");
                first.kind = if second.kind == FileMissing { FileMissing } else { first.kind };
                Err(first)
            }
            through_node => through_node,
        }
    }
}

/// Fetches files of a run into a folder.
pub(crate) async fn fetch(
    client: &Client,
    run: &v1::Run,
    files: &[Listed],
    storage: Option<Storage>,
    folder: &Path,
    globals: &Globals,
) -> Result<(), Failure> {
    if let Some(path) = files.iter().map(|file| file.path(folder)).find(|path| path.symlink_metadata().is_ok()) {
        return Err(Failure::usage(format!("{} exists, so no file was fetched", path.display())).hint("remove it, or name another folder"));
    }
    let mut sources = Sources { client, run, others: BTreeMap::new(), named: storage, known: BTreeMap::new() };
    let mut failed = 0;
    for listed in files {
        let path = listed.path(folder);
        let parent = path.parent().unwrap_or(folder);
        std::fs::create_dir_all(parent).map_err(|error| Failure::error(format!("can't make {}: {error}", parent.display())))?;
        match sources.fetch(&listed.file, &path).await {
            Ok(()) => term::remark(globals, &format!("fetched {}", path.display())),
            // These would fail for each further file.
            Err(error) if error.kind == FileErrorKind::DiskFull => return Err(error.into()),
            Err(error) if error.kind == FileErrorKind::StorageUnavailable => {
                return Err(Failure::from(error).hint("--files names the storage as this machine reaches it"));
            }
            Err(error) => {
                term::note(&format!("{} was not fetched: {error}\n", path.display()));
                failed += 1;
            }
        }
    }
    if failed == 0 { Ok(()) } else { Err(Failure::error(format!("{} of {} could not be fetched", plural(failed, "file"), files.len()))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_a_worker_lead_nowhere_but_into_the_folder() {
        let file = json!({"url": "s3://b/n/r/s/attempt-2.log", "bytes": 1, "sha256": "00"});
        let output = json!({"files": {"../../x": file, "..": file, "/etc/x": file, "no file": 7}, "log": file});
        let listed = named_in(output.to_string().as_bytes()).into_iter().map(|(name, file)| Listed { step: "s".to_owned(), name, file });
        let paths: Vec<_> = listed.map(|file| file.path(Path::new("to")).display().to_string()).collect();
        assert_eq!(paths, ["to/s/attempt-2.log", "to/s/.._.._x", "to/s/_..", "to/s/_etc_x"]);
    }
}
