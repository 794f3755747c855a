//! Outputs of commands that did not fit into a value.
//!
//! The worker lists the members that it had to cut or leave out under `incomplete`. An expression that reads such a member,
//! or the whole output, fails. Otherwise, the next step would silently work with a part of the data. A workflow allows the
//! cut if one of its expressions reads the step's `stdout_truncated` or `stderr_truncated`.
//!
//! The command's own step succeeds, because its work is done, and most long output is never read.

use serde_json::Value;

use super::check::Binding;
use super::expression::Scope;
use super::path::{Root, Segment};

/// The member of a command's output that lists its incomplete members.
pub const INCOMPLETE_MEMBER: &str = "incomplete";

const STDOUT_FLAG: &str = "stdout_truncated";
const STDERR_FLAG: &str = "stderr_truncated";

/// The outputs whose cut an expression allows, each with the flag that it reads.
pub(super) fn allowed_by<'e>(source: &'e str, bindings: &'e [Binding]) -> impl Iterator<Item = (Root, &'static str)> + 'e {
    bindings.iter().flat_map(move |binding| {
        let member = first_member(binding);
        // In `steps.a.output.?stdout_truncated`, the path ends before the flag.
        let reads = move |flag: &&str| member.is_some_and(|member| member.map_or_else(|| source.contains(*flag), |member| member == *flag));
        [STDOUT_FLAG, STDERR_FLAG].into_iter().filter(reads).map(move |flag| (binding.path.root, flag))
    })
}

/// The member of an output with which a path begins. `Some(None)` if it reads the whole output, and `None` if it reads no output.
fn first_member(binding: &Binding) -> Option<Option<&str>> {
    let segments = match (binding.path.root, binding.path.segments.as_slice()) {
        (Root::Output(_), segments) | (Root::This, segments @ []) => segments,
        (Root::This, [Segment::Key(key), segments @ ..]) if key == "output" => segments,
        _ => return None,
    };
    match segments.first() {
        None => Some(None),
        Some(Segment::Key(key)) => Some(Some(key.as_str())),
        Some(Segment::Index(_)) => None,
    }
}

/// Fails if the path reads something that is incomplete, and the workflow does not allow that.
pub(super) fn check(binding: &Binding, document: &Value, scope: &dyn Scope) -> Result<(), String> {
    let Some(read) = first_member(binding) else { return Ok(()) };
    let root = binding.path.root;
    let output = if root == Root::This { &document["output"] } else { document };
    if output.get(STDOUT_FLAG).is_none() {
        return Ok(());
    }
    for member in output[INCOMPLETE_MEMBER].as_array().into_iter().flatten().filter_map(Value::as_str) {
        // A cut stream is still there, but `json` is not. So `has` would be wrong only about `json`.
        let is_read = read.map_or(!binding.presence, |read| read == member && (!binding.presence || member == "json"));
        let (stream, flag) = if member == "stderr" { ("stderr", STDERR_FLAG) } else { ("stdout", STDOUT_FLAG) };
        if !is_read || !scope.refuses_cut(root, flag) {
            continue;
        }
        let cause = match output[format!("{stream}_bytes")].as_u64() {
            Some(bytes) => format!("`{stream}` was cut: the command wrote {bytes} bytes, and a step's output has at most 2 MiB as JSON"),
            None => format!("`{member}` was left out: it does not fit into the 2 MiB of the step's output beside `{stream}`"),
        };
        return Err(format!(
            "{cause}. Let the command write to a file or a store, and pass on its name. \
             To work with what is left, set `allow_truncated: true` in its `with`, or read its `{flag}`"
        ));
    }
    Ok(())
}
