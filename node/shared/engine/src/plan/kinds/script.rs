//! Warns of a `command` that is executed in another way than its author expects.

use serde_json::{Map, Value};

use super::command::{is_computed, warning};
use crate::expr::hidden_failures;
use crate::plan::Problem;

/// Checks the members of a `with`, whose path is `path`.
pub(super) fn check(path: &str, with: &Map<String, Value>) -> Option<Problem> {
    let (interpreter, stop_on_error) = (with.get("interpreter").and_then(Value::as_str), with.get("stop_on_error"));
    let no_effect = |member: &str, on: &str| warning(&format!("{path}.{member}"), "no-effect", format!("`{member}` has no effect on {on}"));
    let script = match with.get("command") {
        Some(command) if is_computed(command) => return None,
        Some(Value::String(script)) => script,
        Some(Value::Array(_)) if stop_on_error == Some(&Value::Bool(true)) => {
            let problem = no_effect("stop_on_error", "a list, which no shell executes");
            return Some(problem.with_hint("write `command` as a text, or give the shell in the list the option `-e`"));
        }
        _ => {
            return interpreter
                .map(|_| no_effect("interpreter", "a list, or on the command of an image").with_hint("write `command` as a text"));
        }
    };
    let path = format!("{path}.command");
    if let Some(line) = script.lines().next().and_then(|line| line.strip_prefix("#!"))
        && let Some(problem) = first_line(&path, line, interpreter)
    {
        return Some(problem);
    }
    if interpreter == Some("python") && stop_on_error == Some(&Value::Bool(false)) {
        return Some(no_effect("stop_on_error", "Python, which stops at each exception"));
    }
    if interpreter.is_some_and(|name| name != "sh") || stop_on_error.is_some_and(|stops| stops != true) {
        return None;
    }
    let hidden = hidden_failures(script);
    let goes_on = interpreter.is_none() && stop_on_error.is_none() && !script.contains("$?");
    let message = match (hidden.line.filter(|_| goes_on), hidden.pipe.filter(|_| !script.contains("pipefail"))) {
        (Some(program), _) => format!("if `{program}` fails, the script goes on, and the step can succeed"),
        (None, Some(program)) => format!("if `{program}` fails, the pipe hides that, and the step can succeed"),
        (None, None) => return None,
    };
    let hint = "add `interpreter: bash`, which stops at a failed line or pipe; if failures don't matter, add `stop_on_error: false`";
    Some(warning(&path, "hidden-failure", message).with_hint(hint))
}

/// Warns of a line with `#!`, unless it only names the interpreter that the script has.
fn first_line(path: &str, line: &str, interpreter: Option<&str>) -> Option<Problem> {
    let mut words =
        line.split_whitespace().map(|word| word.rsplit('/').next().unwrap_or(word)).skip_while(|word| ["env", "-S"].contains(word));
    let program = words.next()?;
    let named = if program.starts_with("python") { "python" } else { program };
    let actual = interpreter.unwrap_or("sh");
    let hint = match (named, words.next()) {
        (_, None) if named == actual => return None,
        (_, Some("-e")) if Some(named) == interpreter => return None,
        _ if named == actual => "remove the line, and set its options in the script, as with `set -e`".to_owned(),
        ("bash" | "python" | "sh", _) => format!("write `interpreter: {named}` beside `command`"),
        _ => format!("write `command` as a list that begins with `{program}`, and hand values over with `env`"),
    };
    Some(warning(path, "ignored-shebang", format!("the line with `#!` is ignored: `{actual}` executes this script")).with_hint(hint))
}
