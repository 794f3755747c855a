//! The commands of the shipped templates for Kubernetes and S3. A step starts one as `quorus worker template NAME`, on a worker or in a
//! container.
//!
//! A command reads its parameters as JSON, and writes results and files like any other. The template turns its exit code into the type of
//! a failure.

mod kubectl;

use std::{
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use quorus_engine::STDIN_VARIABLE;
use serde::{Deserialize, de::DeserializeOwned};

use crate::files::{FileError, FileErrorKind, bucket::Place};

/// The beginning of the `command` of these steps.
pub(crate) const COMMAND: [&str; 3] = ["quorus", "worker", "template"];

/// The name of a command.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum Name {
    /// For `quorus/kubectl`
    Kubectl,
    /// For `quorus/s3-get`
    S3Get,
    /// For `quorus/s3-put`
    S3Put,
}

/// Why a command has failed. Its number is the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Another attempt may succeed.
    Other = 1,
    /// The parameters can't work.
    Invalid = 2,
    /// An object has met the condition for a failure.
    Failed = 3,
    /// What the command needs does not exist.
    Missing = 4,
}

/// The cause of a failure, and the message for people.
#[derive(Debug)]
pub struct Failure(pub Cause, pub String);

impl From<FileError> for Failure {
    fn from(error: FileError) -> Self {
        let cause = match error.kind {
            FileErrorKind::InvalidInput | FileErrorKind::FileRefused | FileErrorKind::FileDamaged => Cause::Invalid,
            FileErrorKind::FileMissing => Cause::Missing,
            _ => Cause::Other,
        };
        // An answer of S3 is XML with several lines, and the message of a step is its last one.
        let code = error.message.split_once("<Code>").and_then(|(_, rest)| rest.split_once('<')).map_or("", |(code, _)| code);
        let remedy = if error.message.contains("403 Forbidden") { "; check the keys, and their rights for this bucket" } else { "" };
        let begin = error.message.split("<?xml").next().unwrap_or_default();
        Self(cause, format!("{}{code}{remedy}", begin.replace('\n', " ")))
    }
}

#[derive(Deserialize)]
struct Get {
    #[serde(flatten)]
    place: Place,
    unpack: bool,
    optional: bool,
}

#[derive(Deserialize)]
struct Put {
    #[serde(flatten)]
    place: Place,
    pack_as: String,
}

/// Runs a command in the environment of its step.
pub async fn run(name: Name) -> Result<(), Failure> {
    match name {
        Name::Kubectl => kubectl::run(parameters()?).await,
        Name::S3Get => {
            let Get { place, unpack, optional } = parameters()?;
            match place.get(&folder("QUORUS_OUT")?.join("file"), unpack).await {
                Err(error) if optional && error.kind == FileErrorKind::FileMissing => log(&error.message),
                fetched => fetched?,
            }
            Ok(())
        }
        Name::S3Put => {
            let Put { place, pack_as } = parameters()?;
            let url = place.put(&folder("QUORUS_IN")?.join("file"), &pack_as, |line| log(&line)).await?;
            write_result("url", &url)
        }
    }
}

fn parameters<T: DeserializeOwned>() -> Result<T, Failure> {
    let text = std::env::var(STDIN_VARIABLE).or_else(|_| io::read_to_string(io::stdin()));
    let text = text.map_err(|error| Failure(Cause::Other, format!("can't read the parameters: {error}")))?;
    // The parser's own message may quote a secret.
    serde_json::from_str(&text).map_err(|_| Failure(Cause::Invalid, "the parameters don't fit this version of `quorus`".to_owned()))
}

fn folder(variable: &str) -> Result<PathBuf, Failure> {
    std::env::var_os(variable).map(PathBuf::from).ok_or_else(|| Failure(Cause::Invalid, format!("{variable} is not set")))
}

fn write_result(name: &str, text: &str) -> Result<(), Failure> {
    write(&folder(crate::results::VARIABLE)?.join(name), text)
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    Ok(std::fs::write(path, text).map_err(|error| FileError::local("write", path, &error))?)
}

fn log(line: &str) {
    // The work goes on without its log.
    drop(writeln!(io::stderr(), "{line}"));
}
