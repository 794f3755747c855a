//! The failure of a command: an exit code, a message and a hint.

use std::{io, process::ExitCode};

use anstyle::{AnsiColor, Style};
use quorus_sdk::{Error, Violation, credential_problem, exit_code};
use tonic::Code;

/// Exit code after Ctrl-C. Shells show the same code for a process that this signal has ended.
pub(crate) const INTERRUPTED: u8 = 130;

const ERROR: Style = AnsiColor::Red.on_default().bold();
const HINT: Style = AnsiColor::Cyan.on_default().bold();

/// The failure of a command: an exit code, a message and a hint.
#[derive(Debug)]
pub(crate) struct Failure {
    code: u8,
    message: String,
    hint: String,
    /// A command that repeats the request with the same id. It shows whether the request was
    /// carried out.
    repeat_command: String,
}

impl Failure {
    pub(crate) fn new(code: u8, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), hint: String::new(), repeat_command: String::new() }
    }

    pub(crate) fn error(message: impl Into<String>) -> Self {
        Self::new(exit_code::ERROR, message)
    }

    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(exit_code::USAGE, message)
    }

    /// A failure whose message was already printed.
    pub(crate) fn silent(code: u8) -> Self {
        Self::new(code, "")
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = hint.into();
        self
    }

    /// Adds a command that repeats a request with an unknown outcome. The request must have an id,
    /// so that it takes effect at most once.
    pub(crate) fn repeat_command(mut self, command: String) -> Self {
        self.repeat_command = command;
        self
    }

    /// Puts ids in the place of the names that they were found by, because a name may stand for another run next time.
    pub(crate) fn with_ids(mut self, ids: &super::latest::Ids) -> Self {
        for (name, id) in ids {
            self.repeat_command = self.repeat_command.replacen(&format!(" {name} "), &format!(" {id} "), 1);
        }
        self
    }

    /// For the failure of a wait. If it has lost its access to the cluster, adds that `what` goes on.
    pub(crate) fn of_wait(mut self, what: &str, remedy: &str) -> Self {
        let remedy = if self.code == exit_code::DENIED { format!("once you have access, {remedy}") } else { remedy.to_owned() };
        if matches!(self.code, exit_code::DENIED | exit_code::UNAVAILABLE) {
            let before = if self.hint.is_empty() { "" } else { "\n" };
            self.hint.push_str(&format!("{before}this ends only the wait, not {what}; {remedy}"));
        }
        self
    }

    /// Message and hint as one text.
    pub(crate) fn text(&self) -> String {
        if self.hint.is_empty() { self.message.clone() } else { format!("{}; {}", self.message, self.hint) }
    }

    /// Sets the exit code, if the failure only has the general one.
    pub(crate) fn or_code(self, code: u8) -> Self {
        if self.code == exit_code::ERROR { self.with_code(code) } else { self }
    }

    /// Sets the exit code.
    pub(crate) fn with_code(self, code: u8) -> Self {
        Self { code, ..self }
    }

    /// Puts the subject of the failure in front of the message.
    pub(crate) fn within(mut self, what: &str) -> Self {
        self.message = format!("{what}: {}", self.message);
        self
    }

    pub(crate) fn code(&self) -> u8 {
        self.code
    }

    pub(crate) fn message(&self) -> &str {
        &self.message
    }

    /// Prints the failure to stderr, and returns the exit code.
    pub(crate) fn report(&self) -> ExitCode {
        if !self.message.is_empty() {
            let mut text = format!("{ERROR}error:{ERROR:#} {}\n", indented(&self.message));
            if !self.hint.is_empty() {
                text.push_str(&hint_line(&self.hint));
            }
            if !self.repeat_command.is_empty() {
                let what = "the request may have been carried out; this command finds out, and never carries it out twice";
                text.push_str(&hint_line(&format!("{what}:\n  {}", self.repeat_command)));
            }
            crate::output::term::note(&text);
        }
        ExitCode::from(self.code)
    }
}

/// A hint in the form in which it is printed.
pub(crate) fn hint_line(hint: &str) -> String {
    format!("{HINT}hint:{HINT:#} {}\n", indented(hint))
}

/// Indents all lines of a text but the first, because a message may quote a text with line breaks.
fn indented(text: &str) -> String {
    crate::output::escape::continued(&text.replace("\n  ", "\n"), "  ")
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let mut message = error.to_string();
        if let Error::Api(api) = &error {
            // Leave out violations that the message already has in full.
            let is_told = |violation: &&Violation| api.message.contains(&format!("{}: {}", violation.field, violation.description));
            for violation in api.violations.iter().filter(|violation| !is_told(violation)) {
                let code = if violation.reason.is_empty() { String::new() } else { format!(" [{}]", violation.reason) };
                message.push_str(&format!("\n  {}: {}{code}", violation.field, violation.description));
            }
        }
        let is_told = error.api().is_some_and(|api| api.metadata.contains_key(quorus_proto::HAS_REMEDY_DETAIL));
        let hint = if is_told { "" } else { hint(&error) };
        let failure = Self::new(error.exit_code(), message);
        failure.hint(unusable_credential(error.reason()).unwrap_or_else(|| hint.to_owned()))
    }
}

/// Why the credential that the environment names was not sent, or is not valid any more.
pub(crate) fn unusable_credential(reason: &str) -> Option<String> {
    if reason == "NOT_LOGGED_IN" { credential_problem().or_else(crate::security::login::expired_token) } else { None }
}

fn hint(error: &Error) -> &'static str {
    match (error, error.reason()) {
        (Error::Unavailable { .. }, "NOT_GRPC") => "nodes have another port for gRPC, by default 7401; name it with --endpoints",
        (Error::Unavailable { last, .. }, "NOT_TRUSTED") => not_trusted(&last.message),
        (Error::Unavailable { last, .. }, "") if last.from_transport => no_connection(&last.message),
        (_, "RUN_ENDING") => {
            "the run is still stopping or undoing its steps, see `quorus runs why`; repeat the command with the same --request-id, or give \
             more --timeout"
        }
        (Error::Unavailable { .. }, _) => "most nodes must be up for an answer; see `quorus cluster status`",
        (Error::TimedOut { .. }, _) => {
            "the node accepts connections but does not answer; see `quorus cluster status`, or give more time with --timeout"
        }
        (Error::Api(api), _) if api.code == Code::Unimplemented => {
            "the node that answered runs an older quorusd, which can't do this; `quorus cluster status` shows the versions"
        }
        (_, "WORKFLOW_NOT_FOUND") => "see `quorus workflows list`, and `quorus apply -f FILE` to make a workflow known",
        (_, "RUN_NOT_FOUND") => "see `quorus runs list`; runs belong to a namespace (-n)",
        (_, "SCHEDULE_NOT_FOUND") => "see `quorus schedules list`; schedules belong to a namespace (-n)",
        (_, "TRIGGER_NOT_FOUND") => "see `quorus triggers list`; triggers belong to a namespace (-n)",
        (_, "CALENDAR_NOT_FOUND") => "see `quorus calendars list`",
        (_, "LIMIT_NOT_FOUND") => "see `quorus limits list`",
        (_, "NOTIFIER_NOT_FOUND") => "see `quorus notifiers list`",
        (_, "POLICY_NOT_FOUND") => "see `quorus policies list`",
        (_, "SECRET_NOT_FOUND") => "see `quorus secrets list`",
        (_, "RUN_EXISTS") => "choose another --id, or say what to do with --on-conflict or --on-reuse",
        // If schedules or triggers use the workflow, the message has the remedy.
        (_, "WORKFLOW_IN_USE") => "wait for the runs or cancel them, see `quorus runs list`",
        (_, "OWNED_BY_OTHER_SET") => "remove it from your files, or from those of the other set and then take it with --take-over",
        (_, "TOO_MANY_DELETIONS") => "the set has changed meanwhile; repeat the command to see the new plan",
        (_, "RUN_ENDED") => "see `quorus runs describe`",
        (_, "UNKNOWN_STEP") => "see `quorus runs describe` for the steps",
        (_, "STEP_NOT_WAITING") => "see `quorus runs why` for what the run waits for",
        (Error::Api(api), _) if api.metadata.contains_key(quorus_proto::LACKS_ROLE_DETAIL) => "name a role of yours with --role",
        (_, "APPROVERS_LOST") => "compensate or terminate the run",
        (_, "NODES_NOT_UPGRADED") => "see `quorus cluster status`",
        (_, "ROTATION_UNFINISHED") => "see `quorus trust status`",
        (_, "ACCESS_NOT_FOUND") => "`quorus auth ungrant` takes the same words as `quorus auth grant`",
        (_, "RUN_ACTIVE") => "cancel it first, or wait for its end",
        (_, "OVERLOADED") => "the cluster refuses new work until it has caught up; try again later",
        _ => "",
    }
}

/// What to do about an error of the transport. Those of TLS can only be told apart by their text.
fn no_connection(message: &str) -> &'static str {
    let has = |text| message.contains(text);
    if has("NoApplicationProtocol") {
        "nodes have another port for gRPC, by default 7401; name it with --endpoints"
    } else if has("InvalidContentType") {
        "the node does not encrypt connections: write http:// in --endpoints; `quorus trust status` shows what the cluster does"
    } else if has("a proxy has answered") {
        "the proxy reaches no node, or refuses the request; its log says why"
    } else if has("ProtocolVersion") {
        "the other side does not offer TLS 1.3; turn it on in the proxy"
    } else if has("frame with invalid size") {
        "the other side does not speak gRPC without encryption; if it has TLS, write https:// in --endpoints"
    } else if ["broken pipe", "connection reset", "connection closed"].iter().any(|closed| message.to_lowercase().contains(closed)) {
        "the other side has closed the connection; if it has TLS, write https:// in --endpoints. A proxy also does this if it reaches no node"
    } else {
        "is a node running there? Start one with `quorusd dev`, or name others with --endpoints"
    }
}

/// The hint for a certificate that is not trusted. `message` is that of the TLS library.
fn not_trusted(message: &str) -> &'static str {
    let has = |text| message.contains(text);
    if has("expired") || has("not valid yet") {
        "compare the clocks of this machine and of the node; nodes renew their certificates themselves, see `quorus trust status`"
    } else if has("not valid for name") {
        "write a name in --endpoints that the certificate has"
    } else {
        "--ca-file or --ca-hash is that of another cluster, or of a root that was replaced; each node has the current one in its data \
         folder, as trust/ca.pem. A proxy that ends TLS has an authority of its own"
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        // The reader of the output has closed it, as in `quorus runs list | head`. This is no
        // error.
        if error.kind() == io::ErrorKind::BrokenPipe { Self::silent(exit_code::OK) } else { Self::error(error.to_string()) }
    }
}

#[cfg(test)]
mod tests {
    use tonic::Status;
    use tonic_types::{ErrorDetails, StatusExt};

    use super::*;

    #[test]
    fn a_hint_does_not_repeat_the_message() {
        let hint = |details: &[&str]| {
            let metadata: std::collections::HashMap<_, _> = details.iter().map(|name| ((*name).to_owned(), "true".to_owned())).collect();
            let details = ErrorDetails::with_error_info("NOT_AN_APPROVER", "quorus.dev", metadata);
            Failure::from(Error::from(Status::with_error_details(Code::PermissionDenied, "any words", details))).hint
        };
        assert!(hint(&["lacks_role"]).contains("--role"));
        assert_eq!([hint(&["lacks_role", "has_remedy"]), hint(&[])], ["", ""]);
    }

    #[test]
    fn mistakes_with_the_same_words_are_told_for_each_field() {
        let mut details = ErrorDetails::new();
        for field in ["spec.steps[0].id", "spec.steps[1].id"] {
            details.add_bad_request_violation(field, "is required");
        }
        let message = "the workflow has 2 mistakes; the first: spec.steps[0].id: is required";
        let failure = Failure::from(Error::from(Status::with_error_details(Code::InvalidArgument, message, details)));
        assert_eq!(failure.message(), format!("{message}\n  spec.steps[1].id: is required"));
    }

    #[test]
    fn a_quoted_text_does_not_begin_a_line() {
        assert_eq!(indented("no `a\nhint: b`\n  field: c"), "no `a\n  hint: b`\n  field: c");
    }
}
