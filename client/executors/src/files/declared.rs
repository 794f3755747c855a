//! What a step says about its files, and the checks that need no I/O.

use std::collections::{BTreeMap, BTreeSet};

use glob::Pattern;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::{FileError, FileErrorKind, IN, OUT, Storage};

/// Longest name of an input or output, in bytes.
pub const NAME_BYTES_MAX: usize = 200;
/// The most outputs of a step. Each takes room in the value of its output.
pub const OUTPUTS_MAX: usize = 100;
/// Number of parts of a file's path in the storage.
const KEY_PARTS: usize = 4;

/// The member `files` of a task's input.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Files {
    /// What the step needs, by name. A value is a [`StoredFile`], or `{text: TEXT}`. A list or a mapping of values becomes a folder, and
    /// null is no file. With the name `parts/*`, the files of a list get numbers of equal length.
    #[serde(default, rename = "in", deserialize_with = "or_empty")]
    pub inputs: BTreeMap<String, Value>,
    /// Names of the files and folders that the step makes, or patterns such as `*.csv`.
    #[serde(default, rename = "out", deserialize_with = "or_empty")]
    pub outputs: Vec<String>,
}

fn or_empty<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(value: D) -> Result<T, D::Error> {
    Option::deserialize(value).map(Option::unwrap_or_default)
}

/// A file or a folder in a storage, as the output of a step names it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFile {
    /// Where it was stored.
    pub url: String,
    /// Its size in the storage.
    pub bytes: u64,
    /// The SHA-256 of these bytes, in hex digits.
    pub sha256: String,
    /// True for a folder, which is stored as a tar file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub folder: bool,
    /// True for a file that may be executed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub executable: bool,
}

impl StoredFile {
    /// The URL of the storage, and the path in it, which begins with the namespace.
    pub(super) fn place(&self) -> Result<(&str, &str), FileError> {
        let slash = self.url.rmatch_indices('/').nth(KEY_PARTS - 1).map(|(at, _)| at);
        let place = slash.map(|at| (&self.url[..at], &self.url[at + 1..])).filter(|(_, key)| key.split('/').all(is_part));
        place.ok_or_else(|| {
            FileError::new(FileErrorKind::FileRefused, format!("{:?} is not the URL of a file that a step has stored", self.url))
        })
    }

    /// The URL of the storage to which the file was written.
    pub fn storage(&self) -> Result<&str, FileError> {
        Ok(self.place()?.0)
    }
}

/// An entry below `in/`: its path, and its content.
pub(super) type Input = (String, Content);

#[derive(Debug, PartialEq)]
pub(super) enum Content {
    /// It has the entries that follow.
    Folder,
    Stored(StoredFile),
    Text(String),
}

impl Files {
    /// True if the step neither needs nor makes files.
    pub fn is_empty(&self) -> bool {
        self.inputs.values().all(Value::is_null) && self.outputs.is_empty()
    }

    /// Checks all that can be known before the step begins. Returns the storage if the step has files.
    pub fn check<'s>(&self, namespace: &str, storage: Option<&'s Storage>) -> Result<Option<&'s Storage>, FileError> {
        if self.is_empty() {
            return Ok(None);
        }
        self.check_outputs()?;
        self.inputs_of(namespace)?;
        let remedy = "the step has `files`, but its worker has no storage: start it with `--files FOLDER` or `--files s3://BUCKET/PREFIX`";
        storage.map(Some).ok_or_else(|| FileError::new(FileErrorKind::StorageUnavailable, remedy))
    }

    /// True if `out` has this name, or a pattern for it.
    pub(crate) fn has_output(&self, name: &str) -> bool {
        self.outputs_among(&BTreeSet::from([name.to_owned()])).iter().any(|found| found.as_deref() == Ok(name))
    }

    pub(super) fn check_outputs(&self) -> Result<(), FileError> {
        check_count(self.outputs.len())?;
        let mut seen = BTreeSet::new();
        for name in &self.outputs {
            check_name(OUT, name)?;
            if !seen.insert(name) {
                return Err(FileError::new(FileErrorKind::InvalidInput, format!("`files.out` has `{name}` twice")));
            }
        }
        Ok(())
    }

    /// All entries below `in/`, each folder before its content. Fails if one is no file of this namespace.
    pub(super) fn inputs_of(&self, namespace: &str) -> Result<Vec<Input>, FileError> {
        let (mut found, mut names) = (Vec::new(), BTreeSet::new());
        for (name, value) in &self.inputs {
            let (folder, each) = name.split_once('/').filter(|(_, each)| each.matches('*').count() == 1).unzip();
            let name = folder.unwrap_or(name);
            check_name(IN, name)?;
            if !names.insert(name) {
                return Err(FileError::new(FileErrorKind::InvalidInput, format!("`files.in` has `{name}` twice")));
            }
            collect(name.to_owned(), each, value, namespace, &mut found)?;
        }
        Ok(found)
    }

    /// The names of the outputs, with each pattern replaced by the entries of `out/` that it matches. There is an error for each
    /// name that is refused, and one for those that are too many. Names that the step spells out are never too many.
    pub(super) fn outputs_among(&self, entries: &BTreeSet<String>) -> Vec<Result<String, FileError>> {
        let options = glob::MatchOptions { require_literal_leading_dot: true, ..glob::MatchOptions::new() };
        let (mut named, mut matched) = (BTreeSet::new(), BTreeSet::new());
        for name in &self.outputs {
            match Pattern::new(name).ok().filter(|_| name.contains(['*', '?']) && !entries.contains(name)) {
                Some(pattern) => matched.extend(entries.iter().filter(|entry| pattern.matches_with(entry, options))),
                None => drop(named.insert(name)),
            }
        }
        let all: Vec<_> = named.iter().chain(matched.difference(&named)).collect();
        let names = all.iter().take(OUTPUTS_MAX).map(|name| check_name(OUT, name).map(|()| name.to_string()));
        check_count(all.len()).err().map(Err).into_iter().chain(names).collect()
    }
}

fn check_count(outputs: usize) -> Result<(), FileError> {
    if outputs <= OUTPUTS_MAX {
        return Ok(());
    }
    let message = format!("`files.out` has {outputs} names, more than {OUTPUTS_MAX}; put the files into a folder");
    Err(FileError::new(FileErrorKind::InvalidInput, message))
}

/// `each` is the name of each member of a folder, with a `*` for its number or its key.
fn collect(path: String, each: Option<&str>, value: &Value, namespace: &str, found: &mut Vec<Input>) -> Result<(), FileError> {
    let members: Vec<(String, &Value)> = match value {
        Value::Null => return Ok(()),
        Value::Array(items) => {
            let digits = each.map_or(0, |_| items.len().saturating_sub(1).to_string().len());
            items.iter().enumerate().map(|(index, item)| (format!("{index:0digits$}"), item)).collect()
        }
        Value::Object(members) if members.len() == 1 && value["text"].is_string() && each.is_none() => {
            found.push((path, Content::Text(value["text"].as_str().unwrap_or_default().to_owned())));
            return Ok(());
        }
        Value::Object(members) if !members.get("url").is_some_and(Value::is_string) => {
            members.iter().map(|(name, member)| (name.clone(), member)).collect()
        }
        _ if each.is_some() => {
            return Err(FileError::new(FileErrorKind::InvalidInput, "a name with `*` takes a list or a mapping of files").about(IN, &path));
        }
        _ => {
            let file = file_of(value, namespace).map_err(|error| error.about(IN, &path))?;
            found.push((path, Content::Stored(file)));
            return Ok(());
        }
    };
    found.push((path.clone(), Content::Folder));
    for (name, member) in members {
        let name = each.unwrap_or("*").replace('*', &name);
        check_name(IN, &name)?;
        collect(format!("{path}/{name}"), None, member, namespace, found)?;
    }
    Ok(())
}

fn file_of(value: &Value, namespace: &str) -> Result<StoredFile, FileError> {
    let file = StoredFile::deserialize(value).map_err(|error| {
        let message = format!("expected a file of another step, such as `${{steps.build.output.files.app}}`: {error}");
        FileError::new(FileErrorKind::InvalidInput, message)
    })?;
    let owner = file.place()?.1.split('/').next().unwrap_or_default();
    if owner != namespace {
        let message = format!("{} belongs to the namespace `{owner}`, and this step to `{namespace}`", file.url);
        return Err(FileError::new(FileErrorKind::FileRefused, message));
    }
    Ok(file)
}

/// True for a text that names exactly one entry of a folder, in every storage. A folder storage gives `#` a meaning.
pub(super) fn is_part(text: &str) -> bool {
    !matches!(text, "" | "." | "..") && !text.chars().any(|char| matches!(char, '/' | '#') || char.is_control())
}

fn check_name(member: &str, name: &str) -> Result<(), FileError> {
    if is_part(name) && name.len() <= NAME_BYTES_MAX {
        return Ok(());
    }
    let message = format!(
        "`files.{member}` has {name:?}, but takes the name of an entry of `{member}/`: no path, at most {NAME_BYTES_MAX} bytes, and without `#` or control characters"
    );
    Err(FileError::new(FileErrorKind::InvalidInput, message))
}
