//! Why the statements have failed, in the form in which the worker takes it.

use std::{env, error::Error, fmt::Write as _, fs, io, iter, path::Path};

use serde_json::json;

/// The database's message may repeat a long value.
const MESSAGE_CHARS_MAX: usize = 2000;

/// Each is a type of failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The statements, the parameters or the address are wrong.
    Mistake,
    Constraint,
    /// The login, a right or a certificate is refused.
    Denied,
    TooLarge,
    /// Another transaction was in the way.
    Conflict,
    Unavailable,
    InDoubt,
}

#[derive(Debug)]
pub(crate) struct Failure {
    kind: Kind,
    message: String,
    /// The database's code of the error.
    code: Option<String>,
    /// The line in `sql`.
    line: Option<usize>,
    may_have_changed: bool,
}

impl Failure {
    pub(crate) fn new(kind: Kind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), code: None, line: None, may_have_changed: kind == Kind::InDoubt }
    }

    pub(crate) fn mistake(message: impl Into<String>) -> Self {
        Self::new(Kind::Mistake, message)
    }

    /// An error with which the database has answered.
    pub(crate) fn of_database(kind: Kind, code: &str, message: impl Into<String>) -> Self {
        Self { code: Some(code.to_owned()), ..Self::new(kind, message) }
    }

    /// An error of a driver. Only one of the network can pass by itself.
    pub(crate) fn of_driver(error: &(dyn Error + 'static)) -> Self {
        let causes = || iter::successors(Some(error), |&cause| cause.source());
        let network = causes().find_map(|cause| cause.downcast_ref::<io::Error>());
        if let Some(tls) = network.and_then(|error| error.get_ref()?.downcast_ref::<rustls::Error>()) {
            let remedy = "in `database`, `sslrootcert=FILE` names the server's authority, and `sslmode=require` checks no certificate";
            return Self::new(Kind::Denied, format!("TLS has failed: {tls}; {remedy}"));
        }
        let mut message = String::new();
        for cause in causes().map(ToString::to_string) {
            if !message.contains(&cause) {
                message += &format!("{}{cause}", if message.is_empty() { "" } else { ": " });
            }
        }
        if message.contains("server does not support TLS") {
            return Self::new(Kind::Denied, "the server has no TLS; add `sslmode=disable` to `database` to connect without encryption");
        }
        Self::new(if network.is_some() { Kind::Unavailable } else { Kind::Mistake }, message)
    }

    /// An earlier line stays, because it is more exact.
    pub(crate) fn at(self, line: usize) -> Self {
        Self { line: self.line.or(Some(line)), ..self }
    }

    /// For statements that no rollback has undone.
    pub(crate) fn after_changes(self) -> Self {
        let kind = if self.kind == Kind::Unavailable { Kind::InDoubt } else { self.kind };
        Self { kind, may_have_changed: true, ..self }
    }

    /// For an error of the commit. Only a refusal proves that nothing was committed.
    pub(crate) fn of_commit(self) -> Self {
        let is_refusal = self.code.is_some() && self.kind != Kind::Unavailable;
        if is_refusal { self } else { Self { kind: Kind::InDoubt, ..self.after_changes() } }
    }

    /// Writes the failure to stderr, and to the files that the worker reads.
    pub(crate) fn report(&self, results: Option<&Path>) {
        let mut message = self.line.map(|line| format!("line {line}: ")).unwrap_or_default() + &self.message;
        if let Some(code) = &self.code {
            let _ = write!(message, " ({code})");
        }
        eprintln!("error: {message}");
        if message.chars().count() > MESSAGE_CHARS_MAX {
            message = "the database's message is too long, and stands in the step's log".to_owned();
        }
        if self.may_have_changed {
            message += "; changes may have been kept, so check the database before you retry";
        }
        let name = match self.kind {
            Kind::Mistake => "SqlError",
            Kind::Constraint => "SqlConstraint",
            Kind::Denied => "SqlDenied",
            Kind::TooLarge => "SqlResultTooLarge",
            Kind::Conflict => "SqlConflict",
            Kind::Unavailable => "SqlUnavailable",
            Kind::InDoubt => "SqlInDoubt",
        };
        let retryable = matches!(self.kind, Kind::Conflict | Kind::Unavailable) && !self.may_have_changed;
        let told = json!({"type": name, "message": message, "retryable": retryable, "nothing_done": !self.may_have_changed});
        let named = env::var_os("QUORUS_FAILURE").map(|path| fs::write(path, told.to_string()));
        let code = results.zip(self.code.as_ref()).map(|(folder, code)| fs::write(folder.join("code"), code));
        for error in [named, code].into_iter().flatten().filter_map(Result::err) {
            eprintln!("the failure can't be written for the worker: {error}");
        }
    }
}
