//! Tests that metrics keep their names and labels. The labels are read from the source code of the
//! node and of `raft`, because they are not listed elsewhere.

use std::{
    fs,
    path::{Path, PathBuf},
};

use quorus_surface::Surface;

use super::names::{DESCRIPTIONS, Kind};

const CRATE: &str = env!("CARGO_MANIFEST_DIR");

/// All source files below a folder, without the folders of tests.
fn sources(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    entries.filter(|path| !path.ends_with("tests")).flat_map(|path| if path.is_dir() { sources(&path) } else { vec![path] }).collect()
}

/// The arguments of a macro call. `text` begins after the opening parenthesis.
fn arguments(text: &str) -> &str {
    let mut depth = 1;
    let end = text.find(|c: char| {
        depth += i32::from(c == '(') - i32::from(c == ')');
        depth == 0
    });
    &text[..end.unwrap()]
}

/// The name of the metric in the first argument: a literal, or a constant of `names.rs`.
fn name<'a>(arguments: &'a str, names: &'a str) -> &'a str {
    let constant = arguments.split(',').next().unwrap().strip_prefix("names::");
    let text = match constant {
        Some(constant) => names.split_once(&format!("pub const {constant}: &str = ")).unwrap().1,
        None => arguments,
    };
    text.split('"').nth(1).unwrap()
}

fn recorded() -> Surface {
    let names = fs::read_to_string(format!("{CRATE}/src/observe/names.rs")).unwrap();
    let mut surface = Surface::default();
    for path in ["..", "../../raft/src"].iter().flat_map(|folder| sources(&Path::new(CRATE).join(folder))) {
        let text = fs::read_to_string(&path).unwrap_or_default();
        let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        for kind in ["counter", "gauge", "histogram"] {
            for (at, call) in text.match_indices(&format!("metrics::{kind}!(")) {
                let arguments = arguments(&text[at + call.len()..]);
                let labels = arguments.match_indices("\" =>").map(|(end, _)| arguments[..end].rsplit('"').next().unwrap());
                surface.add(name(arguments, &names), [kind.to_owned()].into_iter().chain(labels.map(|label| format!("label {label}"))));
            }
        }
    }
    surface
}

#[test]
fn metrics_keep_their_names_kinds_and_labels() {
    let surface = recorded();
    let mut described = Surface::default();
    for description in DESCRIPTIONS {
        let kind = match description.kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        };
        described.add(description.name, [kind.to_owned()]);
    }
    assert_eq!(surface.lacks(&described), [""; 0], "described, but never recorded as such");
    surface.keeps("metrics", "Dashboards and alarms");
}
