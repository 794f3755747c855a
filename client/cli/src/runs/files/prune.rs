//! `quorus files prune`: deletes the files of removed runs.
//!
//! Invariant: files are deleted only if the cluster that wrote them says, confirmed by a quorum, that it does not have their
//! run, and no other run or definition of the namespace names one of them. Any other answer keeps them.

use std::{collections::BTreeMap, time::Duration};

use futures::{StreamExt, TryStreamExt, stream};
use indicatif::HumanBytes;
use quorus_executors::files::{RunFiles, Storage};
use quorus_language::applying::{Definition, KINDS};
use quorus_sdk::{Client, v1};
use serde::Serialize;
use serde_json::json;

use super::{StorageArgs, each_value};
use crate::{
    base::{Failure, Globals, args::duration, client},
    definitions::definition,
    output::{table::table, term, text::plural},
    runs::select::Pages,
};

/// How many runs are looked at at a time.
const AT_ONCE: usize = 16;

pub(super) const EXAMPLES: &str = "\
Files stay while a definition or another run names them, such as the parent of a child run. Files of other clusters stay, too.

Examples:
  quorus files prune --files s3://data/quorus --dry-run
  quorus files prune --files /mnt/files --all-namespaces --older-than 60d";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    storage: StorageArgs,
    /// All namespaces that have files
    #[arg(long, short = 'A')]
    all_namespaces: bool,
    /// Keep the files of a removed run until its last file is this old, for example while a backup has the run
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    older_than: Option<Duration>,
    /// Id of a cluster whose backup this one was restored from; its files count as this cluster's. May be repeated
    #[arg(long, value_name = "ID")]
    restored_from: Vec<String>,
    /// Show what would be deleted, and delete nothing
    #[arg(long)]
    dry_run: bool,
}

/// A removed run that has files.
#[derive(Debug, Serialize)]
struct Removed {
    namespace: String,
    run_id: String,
    run_uid: String,
    files: u64,
    bytes: u64,
}

enum Verdict {
    Removed(Removed),
    /// The reason, in words that follow "kept the files of 3 runs".
    Kept(String),
}

struct Pruner<'a> {
    args: &'a Args,
    storage: &'a Storage,
    client: Client,
    namespace: &'a str,
    cluster_id: &'a str,
}

pub(super) async fn run(args: Args, globals: &Globals) -> Result<(), Failure> {
    let storage = args.storage.open()?.ok_or_else(|| Failure::usage("name the storage with --files or QUORUS_FILES"))?;
    let cluster_id = client::connect(globals)?.cluster_status().await?.cluster_id;
    let namespaces = if args.all_namespaces {
        storage.namespaces().await?
    } else {
        vec![globals.namespace.clone().filter(|name| !name.is_empty()).unwrap_or_else(|| "default".to_owned())]
    };
    let (mut pruned, mut kept) = (Vec::new(), BTreeMap::new());
    let mut result = Ok(());
    for namespace in &namespaces {
        let client = client::connect(&Globals { namespace: Some(namespace.clone()), ..globals.clone() })?;
        let pruner = Pruner { args: &args, storage: &storage, client, namespace, cluster_id: &cluster_id };
        result = pruner.prune(&mut pruned, &mut kept).await.map_err(|failure| failure.within(&format!("namespace {namespace}")));
        if result.is_err() {
            break;
        }
    }
    // What was deleted before an error is shown, too.
    let row = |run: &Removed| [run.namespace.clone(), run.run_id.clone(), run.files.to_string(), HumanBytes(run.bytes).to_string()];
    let value = || json!({"dry_run": args.dry_run, "pruned": pruned, "kept_runs": kept.values().sum::<usize>()});
    term::print_as(globals, value, || table(["NAMESPACE", "RUN", "FILES", "SIZE"], pruned.iter().map(row)))?;
    let (verb, bytes) = (if args.dry_run { "would delete" } else { "deleted" }, HumanBytes(pruned.iter().map(|run| run.bytes).sum()));
    term::remark(globals, &format!("{verb} the files of {}, {bytes}", plural(pruned.len(), "run")));
    for (reason, count) in &kept {
        term::remark(globals, &format!("kept the files of {} {reason}", plural(*count, "run")));
    }
    result
}

impl Pruner<'_> {
    async fn prune(&self, pruned: &mut Vec<Removed>, kept: &mut BTreeMap<String, usize>) -> Result<(), Failure> {
        let mut removed = BTreeMap::new();
        let mut verdicts = stream::iter(self.storage.run_uids(self.namespace).await?).map(|uid| self.judge(uid)).buffer_unordered(AT_ONCE);
        while let Some(verdict) = verdicts.try_next().await? {
            match verdict {
                Verdict::Removed(run) => drop(removed.insert(run.run_uid.clone(), run)),
                Verdict::Kept(reason) => *kept.entry(reason).or_default() += 1,
            }
        }
        if !removed.is_empty() {
            for uid in self.named_by_definitions(&removed).await? {
                if removed.remove(&uid).is_some() {
                    *kept.entry("that definitions refer to".to_owned()).or_default() += 1;
                }
            }
        }
        let mut pages = Pages::new(String::new(), usize::MAX).max_staleness(Some(prost_types::Duration::default()));
        while !removed.is_empty()
            && let Some(page) = pages.next(&self.client).await?
        {
            let named = stream::iter(&page).map(|run| self.named_by(run, &removed)).buffer_unordered(AT_ONCE);
            let named: Vec<Vec<String>> = named.try_collect().await?;
            for uid in named.into_iter().flatten() {
                if removed.remove(&uid).is_some() {
                    *kept.entry("that other runs refer to".to_owned()).or_default() += 1;
                }
            }
        }
        let mut deleted = stream::iter(removed.into_values()).map(|run| self.delete(run)).buffered(AT_ONCE);
        while let Some(run) = deleted.try_next().await? {
            pruned.push(run);
        }
        Ok(())
    }

    async fn judge(&self, run_uid: String) -> Result<Verdict, Failure> {
        let Some(record) = self.storage.run(self.namespace, &run_uid).await?.filter(|record| !record.cluster_id.is_empty()) else {
            return Ok(Verdict::Kept("whose cluster is not known: no run.json names it".to_owned()));
        };
        if record.cluster_id != self.cluster_id && !self.args.restored_from.contains(&record.cluster_id) {
            return Ok(Verdict::Kept(format!("of another cluster, {}; see --restored-from", record.cluster_id)));
        }
        let (namespace, run_id) = (self.namespace.to_owned(), record.run_id);
        let request =
            v1::GetRunRequest { namespace: namespace.clone(), run_id: run_id.clone(), run_uid: run_uid.clone(), ..Default::default() };
        match self.client.run_outline(request).await {
            Ok(_) => return Ok(Verdict::Kept("that the cluster has".to_owned())),
            Err(error) if error.reason() == "RUN_NOT_FOUND" => {}
            Err(error) => return Err(error.into()),
        }
        let RunFiles { count, bytes, written_at } = self.storage.run_files(self.namespace, &run_uid).await?;
        if self.args.older_than.zip(written_at).is_some_and(|(age, time)| time.elapsed().unwrap_or_default() < age) {
            return Ok(Verdict::Kept("because of --older-than".to_owned()));
        }
        Ok(Verdict::Removed(Removed { namespace, run_id, run_uid, files: count, bytes }))
    }

    /// The uids of the removed runs that occur in a path, in a definition or in any version of a workflow.
    async fn named_by_definitions(&self, removed: &BTreeMap<String, Removed>) -> Result<Vec<String>, Failure> {
        let mut named = Vec::new();
        let mut search = |definition: &Definition| named.extend(uids_in(&definition.value().to_string(), removed));
        for kind in KINDS.iter().filter(|kind| !kind.is_shared) {
            for definition in definition::list(&self.client, kind, self.namespace).await? {
                search(&definition);
                let first = v1::ListWorkflowVersionsRequest { name: definition.metadata.name, ..Default::default() };
                let mut next = kind.is_workflow().then_some(first);
                while let Some(request) = next {
                    let page = self.client.list_workflow_versions(request.clone()).await?;
                    page.versions.iter().flat_map(|version| &version.workflow).for_each(|workflow| search(&Definition::of(workflow)));
                    let page_token = Some(page.next_page_token).filter(|token| !token.is_empty());
                    next = page_token.map(|page_token| v1::ListWorkflowVersionsRequest { page_token, ..request });
                }
            }
        }
        Ok(named)
    }

    /// The uids of the removed runs that occur in a path, in any value of this run.
    async fn named_by(&self, run: &v1::Run, removed: &BTreeMap<String, Removed>) -> Result<Vec<String>, Failure> {
        let mut named = Vec::new();
        let read = each_value(&self.client, run, |_, value| named.extend(uids_in(&String::from_utf8_lossy(value), removed))).await;
        match read {
            Err(error) if error.reason() != "RUN_NOT_FOUND" => Err(error.into()),
            _ => Ok(named),
        }
    }

    async fn delete(&self, run: Removed) -> Result<Removed, Failure> {
        if !self.args.dry_run {
            self.storage.delete_run(&run.namespace, &run.run_uid).await?;
        }
        Ok(run)
    }
}

fn uids_in(json: &str, removed: &BTreeMap<String, Removed>) -> Vec<String> {
    // JSON may have a backslash before each slash.
    json.split(['/', '\\']).filter(|part| removed.contains_key(*part)).map(str::to_owned).collect()
}
