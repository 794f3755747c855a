//! The experiments that are built into the program, and those in folders.

use std::{
    borrow::Cow,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};
use quorus_secrets::read_text;

macro_rules! shipped {
    ($($name:literal),* $(,)?) => { &[$(($name, include_str!(concat!("../../experiments/", $name, ".json")))),*] };
}

/// The shipped experiments as pairs of name and text.
pub const SHIPPED: &[(&str, &str)] = shipped![
    "all-nodes-at-once",
    "backup-under-load",
    "bit-flip",
    "cable-pulled",
    "clock-jump",
    "disk-full",
    "disk-slow",
    "drained",
    "follower-kill",
    "graceful-drain",
    "grow",
    "grow-and-shrink",
    "large-copy",
    "leader-isolated",
    "leader-kill",
    "leader-kill-repeated",
    "lost-node",
    "midnight",
    "misbehaving-workers",
    "moves-under-fire",
    "one-way-partition",
    "overload",
    "partial-partition",
    "paused-leader",
    "power-loss-everywhere",
    "random-nemesis",
    "random-nemesis-disks",
    "region-cut",
    "region-latency",
    "region-lost",
    "region-lost-five-nodes",
    "region-lost-uneven",
    "region-slow",
    "region-switch",
    "rolling-restart",
    "rolling-upgrade",
    "sick-node",
    "slow-links",
    "stalled-link",
    "worker-cut-off",
    "worker-kill",
    "worker-paused-beyond-lease",
];

/// The shipped experiments for a team's own cluster, which can't run on a private stage.
pub const FOR_OWN_CLUSTERS: &[(&str, &str)] = &[("pod-delete", include_str!("../../experiments/own/pod-delete.yaml"))];

/// An experiment that can be run.
#[derive(Clone, Debug)]
pub struct Entry {
    /// Name of the experiment: the file name without its extension.
    pub name: String,
    /// Path of the file; None if the experiment is shipped.
    pub path: Option<PathBuf>,
    /// The text of the file.
    pub text: Cow<'static, str>,
}

impl Entry {
    /// The name of the experiment in messages.
    pub fn label(&self) -> String {
        self.path.as_ref().map_or_else(|| format!("{} (shipped)", self.name), |path| path.display().to_string())
    }
}

/// The name and the text of the shipped experiment with this name.
pub fn built_in(name: &str) -> Option<(&'static str, &'static str)> {
    SHIPPED.iter().chain(FOR_OWN_CLUSTERS).find(|(shipped, _)| *shipped == name).copied()
}

/// All shipped experiments for a private stage.
pub fn shipped() -> Vec<Entry> {
    SHIPPED.iter().map(|(name, text)| Entry { name: (*name).to_owned(), path: None, text: Cow::Borrowed(text) }).collect()
}

/// All JSON and YAML files in a folder.
pub fn in_folder(folder: &Path) -> anyhow::Result<Vec<Entry>> {
    let mut paths = Vec::new();
    for file in std::fs::read_dir(folder).with_context(|| format!("reading {}", folder.display()))? {
        let path = file?.path();
        if path.extension().is_some_and(|end| ["json", "yaml", "yml"].iter().any(|known| end == *known)) {
            paths.push(path);
        }
    }
    paths.sort();
    paths.iter().map(|path| from_file(path)).collect()
}

/// Finds an experiment by the path of its file or by the name of a shipped one.
pub fn find(name: &str) -> anyhow::Result<Entry> {
    let path = Path::new(name);
    if path.is_file() {
        return from_file(path);
    }
    if let Some((name, text)) = built_in(name) {
        return Ok(Entry { name: name.to_owned(), path: None, text: Cow::Borrowed(text) });
    }
    let names: Vec<&str> = SHIPPED.iter().chain(FOR_OWN_CLUSTERS).map(|(name, _)| *name).collect();
    bail!("there is no file and no shipped experiment `{name}`; shipped are: {}", names.join(", "))
}

fn from_file(path: &Path) -> anyhow::Result<Entry> {
    let text = read_text(path).with_context(|| format!("reading {}", path.display()))?;
    let name = path.file_stem().map(|stem| stem.to_string_lossy().into_owned()).unwrap_or_default();
    Ok(Entry { name, path: Some(path.to_owned()), text: Cow::Owned(text) })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{
        super::{model::Provider, read::read},
        *,
    };

    #[test]
    fn every_shipped_experiment_is_read_without_a_remark_and_says_what_it_risks() {
        for entry in shipped() {
            let (experiment, findings) = read(&entry.text);
            assert!(findings.list.is_empty(), "{}", findings.render(&entry.name));
            let experiment = experiment.unwrap();
            let day = &experiment.game_day;
            assert!(!day.blast_radius.is_empty() && !day.abort_conditions.is_empty(), "{}", entry.name);
            assert!(experiment.hypothesis.is_some() && !experiment.rollbacks.is_empty() && !experiment.tags.is_empty(), "{}", entry.name);
            assert!(!day.expects.is_empty(), "{} proves nothing about its coverage", entry.name);
            for activity in experiment.method.iter().chain(&experiment.rollbacks) {
                let Provider::Process { path, arguments } = &activity.provider else {
                    panic!("{}: {} is no process", entry.name, activity.name)
                };
                assert!(["quorus-chaos", "quorus"].contains(&path.as_str()), "{}: {}", entry.name, activity.name);
                assert!(!activity.timeout.is_null(), "{}: {} has no bound", entry.name, activity.name);
                // An answer that is recorded must also be judged.
                let arguments = arguments.as_array().unwrap();
                for pair in arguments.windows(2).filter(|pair| pair[0] == "--figure") {
                    let demand = format!("max.{}.no", pair[1].as_str().unwrap());
                    assert!(day.expects.contains_key(&demand), "{}: nothing demands {demand}", entry.name);
                }
            }
        }
    }

    #[test]
    fn the_experiments_for_own_clusters_mark_their_faults_and_stand_in_the_manual() {
        let manual = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/game-days.md")).unwrap();
        for (name, text) in FOR_OWN_CLUSTERS {
            let (experiment, findings) = read(text);
            assert!(findings.list.is_empty(), "{}", findings.render(name));
            let experiment = experiment.unwrap();
            assert!(experiment.game_day.runs_of.is_some() && experiment.method.iter().any(|action| action.raw["fault"].is_string()));
            assert!(manual.contains(text), "docs/game-days.md has another text of {name}");
        }
    }

    #[test]
    fn all_files_of_the_folder_are_shipped_and_can_be_found() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("experiments");
        let files: BTreeSet<String> = in_folder(&folder).unwrap().into_iter().map(|entry| entry.name).collect();
        let names: BTreeSet<String> = shipped().into_iter().map(|entry| entry.name).collect();
        assert_eq!(files, names);
        assert!(names.len() >= 14, "{names:?}");
        assert_eq!(find("leader-kill").unwrap().path, None);
        assert!(find("no-such").unwrap_err().to_string().contains("leader-kill"));
    }

    #[test]
    fn a_file_may_be_in_utf_16() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            std::fs::write(&file, "\u{feff}title: ü".encode_utf16().flat_map(order).collect::<Vec<u8>>()).unwrap();
            assert_eq!(from_file(file.path()).unwrap().text, "title: ü");
        }
    }
}
