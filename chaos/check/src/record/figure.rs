//! The record of a figure that was measured during an experiment.

use std::{
    fs::{self, File},
    io::{ErrorKind, Write as _},
    path::Path,
};

use anyhow::{Context as _, bail};
use quorus_sdk::monotonic_us;
use serde::{Deserialize, Serialize};

/// Name of the file with the figures, in the folder of a cluster and in a results folder.
pub const FIGURES: &str = "figures.jsonl";

/// A measured figure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Figure {
    /// The kind of the fault or the name of the measurement, and what was measured, such as `drain.gap_ms`.
    pub name: String,
    /// The value. The name says the unit.
    pub value: u64,
    /// Time of the record, in microseconds.
    pub at_us: u64,
}

/// Appends figures, given by name and value, to the file in a cluster's folder.
pub fn add(folder: &Path, figures: impl IntoIterator<Item = (String, u64)>) -> anyhow::Result<()> {
    let (path, at_us) = (folder.join(FIGURES), monotonic_us());
    let mut lines = String::new();
    for (name, value) in figures {
        lines.push_str(&serde_json::to_string(&Figure { name, value, at_us })?);
        lines.push('\n');
    }
    let file = File::options().create(true).append(true).open(&path);
    file.and_then(|mut file| file.write_all(lines.as_bytes())).with_context(|| format!("writing {}", path.display()))
}

/// Reads the figures of a cluster. Empty if there are none.
pub fn read(folder: &Path) -> anyhow::Result<Vec<Figure>> {
    let path = folder.join(FIGURES);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error).with_context(|| format!("reading {}", path.display())),
    };
    text.lines().map(|line| serde_json::from_str(line).with_context(|| format!("reading {}", path.display()))).collect()
}

/// Checks the name of a measurement on the command line. It becomes a part of the names of figures.
pub fn measurement(text: &str) -> anyhow::Result<String> {
    if text.is_empty() || !text.chars().all(|letter| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '-') {
        bail!("`{text}` is no name of a measurement; take lower-case letters, digits and hyphens");
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_added_to_those_that_are_there() {
        let folder = tempfile::tempdir().unwrap();
        assert!(read(folder.path()).unwrap().is_empty());
        add(folder.path(), [("drain.gap_ms".to_owned(), 7), ("drain.elections".to_owned(), 0)]).unwrap();
        add(folder.path(), [("leaders-home.no".to_owned(), 1)]).unwrap();
        let figures = read(folder.path()).unwrap();
        let found: Vec<(&str, u64)> = figures.iter().map(|figure| (figure.name.as_str(), figure.value)).collect();
        assert_eq!(found, [("drain.gap_ms", 7), ("drain.elections", 0), ("leaders-home.no", 1)]);
        assert!(add(&folder.path().join("nowhere"), []).unwrap_err().to_string().contains(FIGURES));
        fs::write(folder.path().join(FIGURES), "nonsense\n").unwrap();
        assert!(read(folder.path()).unwrap_err().to_string().contains(FIGURES));
    }

    #[test]
    fn a_name_that_would_not_fit_into_those_of_figures_is_refused() {
        assert_eq!(measurement("with-backup-2").unwrap(), "with-backup-2");
        for wrong in ["", "a.b", "A", "a b", "ä"] {
            assert!(measurement(wrong).unwrap_err().to_string().contains("no name of a measurement"), "{wrong}");
        }
    }
}
