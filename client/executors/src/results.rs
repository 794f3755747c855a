//! Named results: small files that a command writes, and that become values in its output.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use quorus_rules::PayloadFault;
use quorus_sdk::{TaskContext, TaskError};
use quorus_secrets::decode_text;
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

/// The variable with the folder of the results that name no path.
pub(super) const VARIABLE: &str = "QUORUS_RESULTS";
/// Size of all results of a step.
const RESULTS_BYTES_MAX: usize = 1024 * 1024;
const RESULTS_MAX: usize = 100;

/// The member `results` of a task's input.
#[derive(Clone, Debug, Default)]
pub(super) struct Results(BTreeMap<String, Wanted>);

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    path: Option<PathBuf>,
    #[serde(default)]
    json: bool,
    /// The value if there is no file. It may be null.
    #[serde(default, deserialize_with = "given")]
    default: Option<Value>,
}

fn given<'de, D: Deserializer<'de>>(value: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(value).map(Some)
}

impl<'de> Deserialize<'de> for Results {
    fn deserialize<D: Deserializer<'de>>(value: D) -> Result<Self, D::Error> {
        let all = Option::<BTreeMap<String, Option<Wanted>>>::deserialize(value)?.unwrap_or_default();
        let is_name = |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
        if let Some(name) = all.keys().find(|name| !is_name(name)) {
            return Err(serde::de::Error::custom(format!("`results` has the name {name:?}, expected letters, digits, `_` and `-`")));
        }
        if all.len() > RESULTS_MAX {
            return Err(serde::de::Error::custom(format!("`results` has {} names, more than {RESULTS_MAX}", all.len())));
        }
        Ok(Self(all.into_iter().map(|(name, wanted)| (name, wanted.unwrap_or_default())).collect()))
    }
}

/// The text of each result: `None` if it has no file, or why that can't be used.
pub(super) type Contents = BTreeMap<String, Result<Option<String>, String>>;

/// Whether the path of a result may lead through a symbolic link.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Links {
    Followed,
    Refused,
}

impl Results {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The file of each result. Those without a path are in `folder`.
    pub(super) fn paths(&self, folder: &Path) -> BTreeMap<String, PathBuf> {
        self.0.iter().map(|(name, wanted)| (name.clone(), wanted.path.clone().unwrap_or_else(|| folder.join(name)))).collect()
    }

    /// The member `results` of the output. No message has a part of a content, which may be secret.
    pub(super) fn values(&self, mut contents: Contents) -> Result<Value, TaskError> {
        let mut values = Map::new();
        for (name, wanted) in &self.0 {
            let invalid = |why: String| TaskError::failed("InvalidResult", format!("the result `{name}` {why}")).non_retryable();
            let value = match (contents.remove(name).unwrap_or(Ok(None)).map_err(invalid)?, &wanted.default) {
                (Some(text), _) if wanted.json => json_value(&text).map_err(invalid)?,
                (Some(text), _) => text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n')).unwrap_or(&text).into(),
                (None, Some(default)) => default.clone(),
                (None, None) => {
                    let path = wanted.path.clone().unwrap_or_else(|| Path::new(&format!("${VARIABLE}")).join(name));
                    let message = format!("the command has not written {} for the result `{name}`, which has no `default`", path.display());
                    return Err(TaskError::failed("OutputMissing", message).non_retryable());
                }
            };
            values.insert(name.clone(), value);
        }
        let values = Value::Object(values);
        if values.to_string().len() > RESULTS_BYTES_MAX {
            return Err(TaskError::failed("InvalidResult", format!("one of the results {TOO_LARGE}")).non_retryable());
        }
        Ok(values)
    }

    /// The results of a command that has failed. One that can't be used is only logged, because it must not hide that failure.
    pub(super) fn kept(&self, context: &TaskContext, mut contents: Contents) -> Value {
        let (mut values, mut room) = (Map::new(), RESULTS_BYTES_MAX);
        for (name, wanted) in &self.0 {
            let content = contents.remove_entry(name).filter(|(_, content)| *content != Ok(None));
            if content.is_none() && wanted.default.is_none() {
                continue;
            }
            let value = Self([(name.clone(), wanted.clone())].into()).values(content.into_iter().collect());
            match value.map(|value| (room.checked_sub(value.to_string().len()), value)) {
                Ok((Some(left), mut value)) => {
                    room = left;
                    values.insert(name.clone(), value[name].take());
                }
                Ok((None, _)) => context.log(format!("the result `{name}` is not kept: it {TOO_LARGE}")),
                Err(error) => context.log(format!("a result is not kept: {error}")),
            }
        }
        values.into()
    }
}

const TOO_LARGE: &str = "is too large: all results of a step may have 1 MiB as JSON. Pass large data in `files`";

fn json_value(text: &str) -> Result<Value, String> {
    // As numbers, these integers would be rounded.
    let is_wide = matches!(quorus_rules::check_payload(text.as_bytes(), ""), Err(PayloadFault::WideInteger(_)));
    let value = if is_wide { serde_json::from_str(&quorus_rules::wide_integers_as_texts(text)) } else { serde_json::from_str(text) };
    value.map_err(|error| format!("is not JSON: {error}"))
}

/// Reads the files of results.
pub(super) fn read(paths: &BTreeMap<String, PathBuf>, links: Links) -> Contents {
    let mut room = RESULTS_BYTES_MAX;
    let mut one = |path: &Path| {
        let unreadable = |error: io::Error| match error.kind() {
            io::ErrorKind::PermissionDenied => {
                format!("can't be read: {error}. Let all users read it, as with `chmod a+r`, or give a pod one `runAsUser`")
            }
            _ => format!("can't be read: {error}"),
        };
        let not_plain = || "must be a plain file, and no folder or link".to_owned();
        let real = match fs::canonicalize(path) {
            // The target of a link may exist where the command ran, and not here.
            Err(_) if path.ancestors().any(|part| part.is_symlink() && !part.exists()) => return Err(not_plain()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            real => real.map_err(unreadable)?,
        };
        if !real.is_file() || (links == Links::Refused && real != path) {
            return Err(not_plain());
        }
        let mut bytes = Vec::new();
        File::open(real).and_then(|file| file.take(room as u64 + 1).read_to_end(&mut bytes)).map_err(unreadable)?;
        room = room.checked_sub(bytes.len()).ok_or(TOO_LARGE)?;
        decode_text(&bytes).map(Some).map_err(|why| format!("{}; save it as UTF-8, or pass such data in `files`", why.cause()))
    };
    paths.iter().map(|(name, path)| (name.clone(), one(path))).collect()
}

/// The files of a command's results on this machine, as they were before it began.
pub(super) struct Before(BTreeMap<String, (PathBuf, Option<Stamp>)>);

/// The number of a file, and the time of its last change.
type Stamp = (u64, i64, i64);

fn stamp(path: &Path) -> Option<Stamp> {
    fs::metadata(path).ok().map(|file| (file.ino(), file.ctime(), file.ctime_nsec()))
}

impl Before {
    /// Relative paths begin at `workdir`.
    pub(super) fn of(paths: BTreeMap<String, PathBuf>, workdir: &Path) -> Self {
        Self(paths.into_iter().map(|(name, path)| (name, (workdir.join(&path), stamp(&workdir.join(path))))).collect())
    }

    /// Reads the files that the command has written. One that an earlier command has left does not count.
    pub(super) fn read_new(self) -> Contents {
        let new = self.0.into_iter().filter(|(_, (path, before))| stamp(path) != *before);
        read(&new.map(|(name, (path, _))| (name, path)).collect(), Links::Followed)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn values(wanted: Value, content: Option<&[u8]>) -> Result<Value, String> {
        let (folder, results) = (tempfile::tempdir().unwrap(), serde_json::from_value::<Results>(json!({"a": wanted})).unwrap());
        let before = Before::of(results.paths(folder.path()), folder.path());
        content.into_iter().for_each(|content| fs::write(folder.path().join("a"), content).unwrap());
        results.values(before.read_new()).map(|values| values["a"].clone()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_result_is_its_text_or_its_json_however_it_was_saved() {
        for content in [&b"1.2"[..], b"1.2\n", b"\xef\xbb\xbf1.2\r\n", b"\xff\xfe1\x00.\x002\x00\n\x00"] {
            assert_eq!(
                (values(json!(null), Some(content)), values(json!({"json": true}), Some(content))),
                (Ok(json!("1.2")), Ok(json!(1.2)))
            );
        }
        assert_eq!(values(json!({"json": true}), Some(b"[123456789012345678901234567890]")), Ok(json!(["123456789012345678901234567890"])));
        assert_eq!(values(json!({"default": null}), None), Ok(json!(null)));
        assert_eq!(values(json!({"default": "d"}), Some(b"")), Ok(json!("")));
    }

    #[test]
    fn a_result_that_is_missing_broken_or_large_says_so() {
        for (wanted, content, expected) in [
            (json!({}), None, "OutputMissing: the command has not written $QUORUS_RESULTS/a"),
            (json!({"json": true}), Some(&b"{s3cret"[..]), "InvalidResult: the result `a` is not JSON"),
            (json!({}), Some(b"\xe9"), "InvalidResult: the result `a` is not text"),
            (json!({}), Some(b"o\0k\0"), "InvalidResult: the result `a` has NUL characters"),
            (json!({}), Some(&vec![b'a'; RESULTS_BYTES_MAX + 1]), "InvalidResult: the result `a` is too large"),
        ] {
            let error = values(wanted, content).unwrap_err();
            assert!(error.starts_with(expected) && !error.contains("s3cret"), "{error}");
        }
    }

    #[test]
    fn an_old_file_and_a_link_are_no_results() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path().canonicalize().unwrap();
        fs::write(folder.join("old"), "1").unwrap();
        std::os::unix::fs::symlink(&folder, folder.join("link")).unwrap();
        let paths = |path: &str| BTreeMap::from([("a".to_owned(), folder.join(path))]);
        assert_eq!(Before::of(paths("old"), &folder).read_new(), Contents::new());
        assert!(read(&paths("link/old"), Links::Refused)["a"].is_err() && read(&paths("old"), Links::Refused)["a"].is_ok());
    }
}
