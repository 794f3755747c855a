//! Converts the command of a container or a script.
//!
//! Argo pastes values into a command, so they can be code. A script for `sh` becomes a text, whose values stay text, unless it seems to
//! rely on that. Each other command keeps Argo's way. A note says which it is.

use std::collections::BTreeSet;

use quorus_text::shell_word;
use serde_json::{Map, Value, json};

use super::{
    Refusal,
    container::variables::{Expanded, Variables, only_in_pod},
    document::At,
    scope::Scope,
    template::Converter,
    text::{Piece, Text},
};

/// The characters with which a value would be more than words for a shell.
const SYNTAX: &str = "\"'`$;|&<>()\\\n#~";

/// The words after which a shell reads a command.
const BEFORE_COMMAND: &str = "then do else elif if while until ! { time exec eval command env sudo nohup nice xargs timeout";

/// A script with one of these words may depend on being a file.
const NEEDS_FILE: &str = "$0 ${0 BASH_SOURCE __file__ __FILE__ __filename __dirname require.main multiprocessing inspect";

pub(super) const NEEDS_COMMAND: &str = "write the entry point of the image in `command`";

/// What a shell has to do around the command, because Argo does it in other containers of the pod.
#[derive(Clone, Default)]
pub(super) struct Around {
    /// The variables whose values are known only in the pod.
    pub(super) exports: Vec<(String, Text)>,
    pub(super) before: Vec<String>,
    pub(super) after: Vec<String>,
    /// True if the standard output is a result. The log of a pod has both streams.
    pub(super) keeps_output: bool,
}

impl Around {
    fn is_empty(&self) -> bool {
        self.exports.is_empty() && self.before.is_empty() && self.after.is_empty() && !self.keeps_output
    }

    /// A script that does all this around `command`, or before `last` if nothing has to follow.
    ///
    /// The command never stands before a `||`, because that would turn off its own `set -e`.
    fn script(&self, command: Text, last: Text) -> Text {
        let lines = |lines: &[String]| lines.iter().map(|line| format!("{line}\n")).collect::<String>();
        let mut script = Text::default();
        for (name, value) in &self.exports {
            [Text::literal(format!("export {}=", shell_word(name))), value.shell_word(), Text::literal("\n")]
                .into_iter()
                .for_each(|part| script.append(part));
        }
        if !self.before.is_empty() {
            script.append(Text::literal(format!("set -e\n{}set +e\n", lines(&self.before))));
        }
        if !self.keeps_output && self.after.is_empty() {
            script.append(last);
            return script;
        }
        let (print, keep) =
            if self.keeps_output { ("trap 'cat \"$QUORUS_RESULTS/result\"' EXIT\n", " >\"$QUORUS_RESULTS/result\"") } else { ("", "") };
        // As in Argo, a command that fails keeps the outputs that it has made. Those that are missing must not hide its own message.
        const AT_END: &str = "code=$?\nif [ $code = 0 ]; then set -e; else exec 2>/dev/null; fi\n";
        let after = if self.after.is_empty() { String::new() } else { format!("{AT_END}{}exit $code\n", lines(&self.after)) };
        script.append(Text::literal(print));
        script.append(command);
        script.append(Text::literal(format!("{keep}\n{after}")));
        script
    }

    /// The same for a script of the shell.
    fn script_around(&self, own: &Text) -> Text {
        let between = |before: &str, after: &str| {
            let mut text = Text::literal(before);
            text.append(own.clone());
            let has_break = matches!(own.0.last(), Some(Piece::Literal(end)) if end.ends_with('\n'));
            text.append(Text::literal(format!("{}{after}", if has_break { "" } else { "\n" })));
            text
        };
        if self.is_empty() { own.clone() } else { self.script(between("(\n", ")"), between("", "")) }
    }
}

impl Converter<'_, '_> {
    /// Adds `command` and `args` to a `with`, and `env` for the source of a script that is none of a shell.
    pub(super) fn command(
        &mut self,
        (container, mut variables): (&At<'_>, Variables),
        scope: &Scope<'_>,
        around: &Around,
        with: &mut Map<String, Value>,
    ) -> Result<(), Refusal> {
        let mut list = |key| container.list(key).iter().map(|part| variables.expand(part, scope)).collect::<Result<Vec<_>, _>>();
        let parts = [list("command")?, list("args")?];
        let mut left: BTreeSet<String> = parts.iter().flatten().flat_map(Expanded::names).collect();
        // Argo pastes a value before Kubernetes reads the command.
        if parts.iter().flatten().any(Expanded::is_computed) {
            left.extend(self.definitions.variables_in_values(container.document).filter(|name| variables.may_have(name)).cloned());
        }
        if let Some(name) = left.iter().find(|name| parts.iter().flatten().any(|part| part.spells(name))) {
            return Err(container.refusal(format!("a command can't have both `$({name})` and `$$({name})`"), "put one of them into `env`"));
        }
        let [mut command, arguments] = parts.map(|list| list.iter().map(Expanded::for_step).collect::<Vec<_>>());
        if let Some(name) = left.first() {
            if container.get("source").is_some() || !around.exports.is_empty() || command.iter().chain(&arguments).any(Text::needs_shell) {
                return Err(only_in_pod(container, name));
            }
            with.insert("expand".to_owned(), json!(left));
        }
        let written = |list: &[Text]| list.iter().map(Text::written).collect::<Value>();
        if command.is_empty() {
            if !around.is_empty() || container.get("source").is_some() || arguments.iter().any(Text::needs_shell) {
                let message = "a shell has to run around this container, for its `result`, a script, an input or a value of its pod";
                return Err(container.refusal(message, NEEDS_COMMAND));
            }
            if has_pasted_code(&arguments) {
                self.note(
                    container,
                    "values are pasted into this script as in Argo, so they are run as code; read them from `env` instead",
                );
            }
            with.extend((!arguments.is_empty()).then(|| ("args".to_owned(), written(&arguments))));
            return Ok(());
        }
        command.extend(arguments);
        let program = command[0].fixed().unwrap_or_default();
        let program = program.rsplit('/').next().unwrap_or_default();
        let mut around = around.clone();
        if let Some(source) = container.get("source") {
            let (written, source) = (source.text(), scope.text(&source)?);
            let options: Vec<String> = command[1..].iter().map(|option| option.fixed().unwrap_or_default()).collect();
            // Argo adds the path of the script to the command, so `sh -c` executes that file.
            let executes = program.ends_with("sh") && options == ["-c"] && !written.starts_with("#!");
            let is_flag = |option: &String| option.starts_with('-') && !option.ends_with(['c', 'm', '-']) && !takes_script(option);
            let are_flags = options.iter().all(is_flag);
            let needs_file = NEEDS_FILE.split(' ').any(|word| written.contains(word));
            match inline_option(program).filter(|_| (executes || are_flags) && !needs_file) {
                Some(_) if executes => command.push(source),
                Some(option) => command.extend([Text::literal(option), source]),
                None => {
                    if source.needs_shell() {
                        around.exports.push(("SCRIPT_SOURCE".to_owned(), source));
                    } else {
                        with.insert("env".to_owned(), json!({"SCRIPT_SOURCE": source.written()}));
                    }
                    around.before.push("printf %s \"$SCRIPT_SOURCE\" >/tmp/script".to_owned());
                    around.before.push("chmod +x /tmp/script".to_owned());
                    command.push(Text::literal("/tmp/script"));
                }
            }
        }
        let pastes = container.get("source").is_some_and(|source| source.text().contains("{{"))
            && (with.contains_key("env") || command.iter().chain(around.exports.iter().map(|(_, value)| value)).any(Text::is_computed))
            || has_pasted_code(&command);
        if let [_, option, script] = command.as_slice()
            && program == "sh"
            && left.is_empty()
            && option.fixed().as_deref() == Some("-c")
            && !script.needs_shell()
            && !self.relies_on_pasting(script, container)
        {
            if pastes {
                self.note(container, "the values in this script stay text: quotes, `$` and `;` in a value have no effect, unlike in Argo");
            }
            with.insert("command".to_owned(), around.script_around(script).written());
            return Ok(());
        }
        if pastes {
            self.note(
                container,
                format!("values are pasted into this script as in Argo, so `{program}` runs them as code; read them from `env` instead"),
            );
        }
        if !around.exports.is_empty() || command.iter().any(Text::needs_shell) {
            self.note(container, "the image needs `sh`, which puts the name of the pod or the number of the retry into the command");
            let (mut line, mut last) = (Text::default(), Text::literal("exec "));
            for (position, part) in command.iter().enumerate() {
                line.append(Text::literal(if position == 0 { "" } else { " " }));
                line.append(part.shell_word());
            }
            last.append(line.clone());
            with.insert("command".to_owned(), around.script(line, last).written());
            return Ok(());
        }
        if !around.is_empty() {
            self.note(container, "the image needs `sh`, which handles the files and results of this step");
            let shell = [
                Text::literal("sh"),
                Text::literal("-c"),
                around.script(Text::literal("\"$@\""), Text::literal("exec \"$@\"\n")),
                Text::literal("sh"),
            ];
            command.splice(..0, shell);
        }
        with.insert("command".to_owned(), written(&command));
        Ok(())
    }

    /// True if a value stands where a command begins, or if a definition has an argument that a shell would read as syntax.
    fn relies_on_pasting(&self, script: &Text, container: &At<'_>) -> bool {
        let has_case = script.0.iter().any(|piece| matches!(piece, Piece::Literal(text) if text.contains("esac")));
        let mut line = String::new();
        for piece in &script.0 {
            match piece {
                Piece::Literal(text) => line.push_str(text),
                Piece::Computed(_) if begins_command(&line, has_case) => return true,
                Piece::Computed(_) | Piece::OfPod(_) => {
                    line.drain(..line.rfind('\n').unwrap_or(0));
                    line.push_str("value");
                }
            }
        }
        script.fixed().is_none() && [self.document, container.document].iter().any(|document| self.definitions.gets_syntax(document))
    }
}

/// True if a command begins after this part of a script.
fn begins_command(before: &str, has_case: bool) -> bool {
    let line = before.rsplit(['\n', ';', '|', '&', '(', '`']).next().unwrap_or_default();
    let line = line.rsplit(')').next().filter(|_| has_case).unwrap_or(line);
    let is_whole = line.is_empty() || line.ends_with([' ', '\t']);
    let is_prefix = |word: &str| BEFORE_COMMAND.split(' ').any(|known| known == word);
    let is_assignment = |word: &str| word.split_once('=').is_some_and(|(name, _)| name.chars().all(|c| c.is_alphanumeric() || c == '_'));
    // Such as the options and the time in `timeout -k 1 5m`.
    let is_option = |position: usize, word: &str| position > 0 && word.starts_with(|c: char| c == '-' || c.is_ascii_digit());
    is_whole
        && line.split_whitespace().enumerate().all(|(position, word)| is_prefix(word) || is_assignment(word) || is_option(position, word))
}

/// True for options such as `-c` and `-ecx`, after which a shell takes its script as an argument.
fn takes_script(option: &str) -> bool {
    option.strip_prefix('-').is_some_and(|letters| letters.contains('c') && letters.chars().all(|c| "abcefhiklmnpuvxEB".contains(c)))
}

/// True if an argument with a value is the script of an interpreter.
fn has_pasted_code(command: &[Text]) -> bool {
    let mut is_code = false;
    for part in command {
        match part.fixed() {
            None if is_code && part.is_computed() => return true,
            Some(option) if option.starts_with('-') => is_code |= takes_script(&option) || option == "-e",
            _ => is_code = false,
        }
    }
    false
}

/// The values of all parameters and items in a definition that have syntax of the shell.
pub(super) fn with_syntax(value: &Value) -> Vec<&str> {
    match value {
        Value::Object(members) => {
            let parameters = members.get("parameters").and_then(Value::as_array).into_iter().flatten();
            let items = members.get("withItems").and_then(Value::as_array).into_iter().flatten();
            let values = parameters.flat_map(|parameter| [&parameter["value"], &parameter["default"]]).chain(items);
            let own = values.filter_map(Value::as_str).filter(|text| !text.starts_with("{{") && text.contains(|c| SYNTAX.contains(c)));
            own.chain(members.values().flat_map(with_syntax)).collect()
        }
        Value::Array(elements) => elements.iter().flat_map(with_syntax).collect(),
        _ => Vec::new(),
    }
}

/// The option with which an interpreter takes its script as an argument.
fn inline_option(program: &str) -> Option<&'static str> {
    match program.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.') {
        "sh" | "bash" | "ash" | "dash" | "zsh" | "python" => Some("-c"),
        "node" | "ruby" | "perl" => Some("-e"),
        _ => None,
    }
}
