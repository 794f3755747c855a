//! Warns of fields in `--encrypt` that don't exist. A misspelt name would leave the real field readable.

use quorus_sdk::v1::Payload;
use serde_json::Value;

use super::{Failure, Globals, names};
use crate::output::term;

/// The members of a command's output that can have data.
const OF_COMMANDS: [&str; 6] = ["stdout", "stderr", "json", "results", "files", "log"];

/// Warns of the fields that a value lacks. `what` names the value, such as "the input".
pub(crate) fn warn_of_missing(globals: &Globals, what: &str, payload: Option<&Payload>) {
    let (Some(encryption), Some(payload)) = (&globals.encryption, payload) else { return };
    if encryption.misses_fields(payload) {
        let warning = format!("{what} has none of the fields that are to be encrypted, so all of it can be read in the cluster");
        return term::warn(globals, &[warning]);
    }
    if let Ok(value) = serde_json::from_slice(&payload.data) {
        warn(globals, what, &value, usize::MAX);
    }
}

/// Nodes check and show the values of an approval, so none can be encrypted. For the fields of a context, that is only a warning.
pub(crate) fn check_approval(globals: &Globals, values: Option<&Payload>) -> Result<(), Failure> {
    let Some(values) = values.and_then(|values| serde_json::from_slice(&values.data).ok()) else { return Ok(()) };
    let is_given = |field: &&String| find(&values, &field.split('.').filter(|name| !name.is_empty()).collect::<Vec<_>>()).is_ok();
    let Some(field) = globals.encrypt.iter().find(is_given) else { return Ok(()) };
    let message = format!("`{field}` is to be encrypted, but the values of an approval never are");
    if !globals.is_encrypt_of_context {
        return Err(Failure::usage(message).hint("send that value in a signal, or approve without --encrypt and QUORUS_ENCRYPT"));
    }
    term::warn(globals, &[message]);
    Ok(())
}

/// Warns of the fields that no output of a command has.
pub(crate) fn warn_for_commands(globals: &Globals) {
    let others = ["exit_code", "duration_ms"];
    warn(globals, "the output of a command", &OF_COMMANDS.into_iter().chain(others).map(|name| (name, true)).collect(), 1);
}

/// Compares only the first `depth` names of each field.
fn warn(globals: &Globals, what: &str, value: &Value, depth: usize) {
    for field in &globals.encrypt {
        let path: Vec<&str> = field.split('.').filter(|name| !name.is_empty()).take(depth).collect();
        let Err(meant) = find(value, &path) else { continue };
        // A context names the fields of all workflows, so a value lacks most of them.
        let meant = meant.filter(|meant| !globals.encrypt.iter().any(|other| other.split('.').any(|name| name == *meant)));
        if meant.is_some() || !globals.is_encrypt_of_context {
            let hint = meant.map(|name| format!("; did you mean `{name}`?")).unwrap_or_default();
            term::warn(globals, &[format!("`{field}` is to be encrypted, but {what} has no such field{hint}")]);
        }
    }
}

/// Fails if no value is at the path, with the name that was probably meant.
fn find<'v>(value: &'v Value, path: &[&str]) -> Result<(), Option<&'v str>> {
    match (value, path) {
        (_, []) => Ok(()),
        (Value::Array(elements), _) => elements.iter().map(|element| find(element, path)).reduce(Result::or).unwrap_or(Ok(())),
        (Value::Object(members), [name, rest @ ..]) => match members.get(*name) {
            Some(member) => find(member, rest),
            None => Err(names::nearest(name, members.keys().map(String::as_str))),
        },
        _ => Err(None),
    }
}
