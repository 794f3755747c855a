//! How a `command` that is a text is executed, for commands, containers and pods alike.

mod python;

use serde::Deserialize;

/// The variable with a script that is no argument. `ps` shows the arguments of a process to every user of the machine, and
/// its environment only to its owner. So a script with secrets in it is passed here.
pub(super) const VARIABLE: &str = "QUORUS_SCRIPT";
/// Lets `sh` run the script in [`VARIABLE`].
pub(super) const FROM_VARIABLE: &str = "eval \"unset QUORUS_SCRIPT\n$QUORUS_SCRIPT\"";
/// The same for Bash, with the script's own line numbers. Without `exit`, `eval` itself would count as a failed line.
const BASH_FROM_VARIABLE: &str = r#"eval "unset QUORUS_SCRIPT; $QUORUS_SCRIPT"$'\n\nexit'"#;
/// How the line on stderr begins that names the failed line of a script. Many programs, such as `test`, fail without a word.
pub(super) const STOPPED_AT: &str = "the script has stopped at line ";
/// Patterns of an exit code with its command, which has said nothing. The last line of stderr is then from an earlier command.
const CONDITIONS: &str = r#"1"test "* | 1"["* | 1"(("* | 1"grep -q"*"#;
const FALSE: &str = "error: the condition does not hold";

/// The member `interpreter` of a task's input.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Interpreter {
    Bash,
    Python,
    Sh,
}

/// What executes a script.
#[derive(Debug)]
pub(super) struct Invocation {
    /// The program and its arguments.
    pub(super) words: Vec<String>,
    /// The value of [`VARIABLE`].
    pub(super) variable: Option<String>,
}

/// Fails with the reason if a value stands at a place where it can't be a text.
pub(super) fn invocation(
    script: &str,
    interpreter: Option<Interpreter>,
    stop_on_error: Option<bool>,
    has_secret: bool,
) -> Result<Invocation, String> {
    let stops = stop_on_error.unwrap_or(interpreter.is_some());
    let of = |words: &[&str], variable| Invocation { words: words.iter().map(ToString::to_string).collect(), variable };
    let hidden = has_secret.then(|| script.to_owned());
    Ok(match interpreter {
        None | Some(Interpreter::Sh) => {
            of(&["sh", if stops { "-ec" } else { "-c" }, if has_secret { FROM_VARIABLE } else { script }], hidden)
        }
        Some(Interpreter::Bash) => {
            // This shares a line with the script, so that the numbers of its lines stay. The Bash of macOS has no `inherit_errexit`.
            // The trap's own stderr is dropped, because `set -x` would trace it.
            let strict = format!(
                "set -Eeo pipefail; shopt -s inherit_errexit 2>/dev/null || :; \
                 trap '{{ case $BASH_SUBSHELL$- in 0*e*) case $?$BASH_COMMAND in {CONDITIONS}) echo \"{FALSE}\"; esac; \
                 echo \"{STOPPED_AT}$LINENO\"; esac; }} >&2 2>/dev/null' ERR; "
            );
            let text = [if stops { strict.as_str() } else { "" }, if has_secret { BASH_FROM_VARIABLE } else { script }].concat();
            of(&["bash", "--norc", "-c", &text], hidden)
        }
        // Without `-u`, the step's log would get the lines only at the end.
        Some(Interpreter::Python) => of(&["python3", "-u", "-c", python::LAUNCHER], Some(python::with_names(script)?)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_of_bash_with_a_secret_is_no_argument_and_keeps_its_line_numbers() {
        let Invocation { words, variable } = invocation("true s3cret\nfalse\ntrue", Some(Interpreter::Bash), None, true).unwrap();
        assert!(!words.concat().contains("s3cret"));
        let output = std::process::Command::new(&words[0]).args(&words[1..]).env(VARIABLE, variable.unwrap()).output().unwrap();
        assert_eq!((output.status.code(), String::from_utf8(output.stderr).unwrap()), (Some(1), format!("{STOPPED_AT}2\n")));
    }

    #[test]
    fn the_trap_of_bash_names_a_false_condition_and_is_not_traced() {
        let Invocation { words, .. } = invocation("set -x\n[ 1 = 2 ]", Some(Interpreter::Bash), None, false).unwrap();
        let output = std::process::Command::new(&words[0]).args(&words[1..]).output().unwrap();
        assert_eq!(String::from_utf8(output.stderr).unwrap(), format!("+ '[' 1 = 2 ']'\n{FALSE}\n{STOPPED_AT}2\n"));
    }
}
