//! Tests that each described metric is recorded. The calls are read from the source code of the node and of `raft`.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use super::names::{DESCRIPTIONS, Kind};

const CRATE: &str = env!("CARGO_MANIFEST_DIR");

/// All source files below a folder, without the folders of tests.
fn sources(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    entries.filter(|path| !path.ends_with("tests")).flat_map(|path| if path.is_dir() { sources(&path) } else { vec![path] }).collect()
}

/// The name of the metric in the first argument: a literal, or a constant of `names.rs`.
fn name<'a>(arguments: &'a str, names: &'a str) -> &'a str {
    let constant = arguments.split([',', ')']).next().unwrap().strip_prefix("names::");
    let text = match constant {
        Some(constant) => names.split_once(&format!("pub const {constant}: &str = ")).unwrap().1,
        None => arguments,
    };
    text.split('"').nth(1).unwrap()
}

/// The name and the kind of each metric that is recorded.
fn recorded() -> BTreeSet<(String, &'static str)> {
    let names = fs::read_to_string(format!("{CRATE}/src/observe/names.rs")).unwrap();
    let mut found = BTreeSet::new();
    for path in ["..", "../../raft/src", "../../raft/tasks"].iter().flat_map(|folder| sources(&Path::new(CRATE).join(folder))) {
        let text = fs::read_to_string(&path).unwrap_or_default();
        let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        for kind in ["counter", "gauge", "histogram"] {
            for arguments in text.split(&format!("metrics::{kind}!(")).skip(1) {
                found.insert((name(arguments, &names).to_owned(), kind));
            }
        }
    }
    found
}

#[test]
fn each_described_metric_is_recorded_with_its_kind() {
    let recorded = recorded();
    for description in DESCRIPTIONS {
        let kind = match description.kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        };
        assert!(recorded.contains(&(description.name.to_owned(), kind)), "{} is never recorded as a {kind}", description.name);
    }
}
