//! Converts the command of a container or a script.
//!
//! Argo pastes values into a command, so they can be code. A script for `sh` becomes a text, whose values stay text, unless it seems to
//! rely on that. Each other command keeps Argo's way. A note says which it is.

use serde_json::{Map, Value, json};

use super::{
    Refusal,
    document::At,
    scope::Scope,
    template::Converter,
    text::{Piece, Text},
};

/// The characters with which a value would be more than words for a shell.
const SYNTAX: &str = "\"'`$;|&<>()\\\n#~";

/// A script with one of these words may depend on being a file.
const NEEDS_FILE: &str = "$0 ${0 BASH_SOURCE __file__ __FILE__ __filename __dirname require.main multiprocessing inspect";

/// What a shell has to do around the command, because Argo does it in other containers of the pod.
#[derive(Default)]
pub(super) struct Around {
    pub(super) before: Vec<String>,
    pub(super) after: Vec<String>,
    /// True if the standard output is a result. The log of a pod has both streams.
    pub(super) keeps_output: bool,
}

impl Around {
    fn is_empty(&self) -> bool {
        self.before.is_empty() && self.after.is_empty() && !self.keeps_output
    }

    /// A script that does all this around `command`, or before `last` if nothing has to follow.
    ///
    /// The command never stands before a `||`, because that would turn off its own `set -e`.
    fn script(&self, command: Text, last: Text) -> Text {
        let lines = |lines: &[String]| lines.iter().map(|line| format!("{line}\n")).collect::<String>();
        let mut script = Text::literal(format!("set -e\n{}", lines(&self.before)));
        if !self.keeps_output && self.after.is_empty() {
            script.append(last);
            return script;
        }
        let (print, keep) =
            if self.keeps_output { ("trap 'cat \"$QUORUS_RESULTS/result\"' EXIT\n", " >\"$QUORUS_RESULTS/result\"") } else { ("", "") };
        script.append(Text::literal(print));
        script.append(command);
        script.append(Text::literal(format!("{keep}\n{}", lines(&self.after))));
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
        if self.is_empty() { own.clone() } else { self.script(between("(set +e\n", ")"), between("set +e\n", "")) }
    }
}

impl Converter<'_, '_> {
    /// Adds `command` and `args` to a `with`, and `env` for the source of a script that is none of a shell.
    pub(super) fn command(
        &mut self,
        container: &At<'_>,
        scope: &Scope<'_>,
        around: &Around,
        with: &mut Map<String, Value>,
    ) -> Result<(), Refusal> {
        let list = |key| container.list(key).iter().map(|part| expanded(part, container, scope)).collect::<Result<Vec<_>, _>>();
        let (mut command, arguments) = (list("command")?, list("args")?);
        let written = |list: &[Text]| list.iter().map(Text::written).collect::<Value>();
        if command.is_empty() {
            if !around.is_empty() || container.get("source").is_some() {
                return Err(
                    container.refusal("files, results and scripts need to know the entry point of the image", "write it in `command`")
                );
            }
            with.extend((!arguments.is_empty()).then(|| ("args".to_owned(), written(&arguments))));
            return Ok(());
        }
        command.extend(arguments);
        let program = command[0].fixed().unwrap_or_default();
        let program = program.rsplit('/').next().unwrap_or_default();
        let mut around = Around { before: around.before.clone(), after: around.after.clone(), ..*around };
        if let Some(source) = container.get("source") {
            let (written, source) = (source.text(), scope.text(&source)?);
            let options: Vec<String> = command[1..].iter().map(|option| option.fixed().unwrap_or_default()).collect();
            // Argo adds the path of the script to the command, so `sh -c` executes that file.
            let executes = program.ends_with("sh") && options == ["-c"] && !written.starts_with("#!");
            let are_flags = options.iter().all(|option| option.starts_with('-') && !option.ends_with(['c', 'm', '-']));
            let needs_file = NEEDS_FILE.split(' ').any(|word| written.contains(word));
            match inline_option(program).filter(|_| (executes || are_flags) && !needs_file) {
                Some(_) if executes => command.push(source),
                Some(option) => command.extend([Text::literal(option), source]),
                None => {
                    with.insert("env".to_owned(), json!({"SCRIPT_SOURCE": source.written()}));
                    around.before.push("printf %s \"$SCRIPT_SOURCE\" >/tmp/script".to_owned());
                    around.before.push("chmod +x /tmp/script".to_owned());
                    command.push(Text::literal("/tmp/script"));
                }
            }
        }
        let is_code = |position: usize| {
            position > 0 && command[position - 1].fixed().is_some_and(|option| option.starts_with('-') && option.ends_with(['c', 'e']))
        };
        let has_values = |text: &Text| text.fixed().is_none();
        let pastes = container.get("source").is_some_and(|source| source.text().contains("{{"))
            && (with.contains_key("env") || command.iter().any(has_values))
            || (0..command.len()).any(|position| is_code(position) && has_values(&command[position]));
        if let [_, option, script] = command.as_slice()
            && program == "sh"
            && option.fixed().as_deref() == Some("-c")
            && !self.relies_on_pasting(script)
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

    /// True if a value stands where a command begins, or if the definition has an argument that a shell would read as syntax.
    fn relies_on_pasting(&self, script: &Text) -> bool {
        let mut before = "\n";
        for piece in &script.0 {
            match piece {
                Piece::Literal(text) => before = text,
                Piece::Computed(_) if before.trim_end_matches([' ', '\t']).ends_with(['\n', ';', '|', '&', '(', '`']) => return true,
                Piece::Computed(_) => before = "value",
            }
        }
        script.fixed().is_none() && has_syntax(self.document.root().value)
    }
}

/// True if some parameter in a definition has a value with syntax of the shell.
fn has_syntax(value: &Value) -> bool {
    let is_syntax = |value: &Value| value.as_str().is_some_and(|text| !text.starts_with("{{") && text.contains(|c| SYNTAX.contains(c)));
    match value {
        Value::Object(members) => {
            let parameters = members.get("parameters").and_then(Value::as_array).into_iter().flatten();
            let items = members.get("withItems").and_then(Value::as_array).into_iter().flatten();
            let mut values = parameters.flat_map(|parameter| [&parameter["value"], &parameter["default"]]).chain(items);
            values.any(is_syntax) || members.values().any(has_syntax)
        }
        Value::Array(elements) => elements.iter().any(has_syntax),
        _ => false,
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

/// A part of a command or the value of a variable, after Kubernetes has replaced each `$(NAME)` of the container's `env` and each `$$`.
pub(super) fn expanded(at: &At<'_>, container: &At<'_>, scope: &Scope<'_>) -> Result<Text, Refusal> {
    let source = at.text();
    let mut parts = Vec::new();
    for part in source.split("$$") {
        let mut part = part.to_owned();
        for variable in container.list("env").iter().rev() {
            let reference = format!("$({})", variable.name());
            if part.contains(&reference) && !at.path.starts_with(&variable.path) {
                let hint = "read the variable in a script of the shell, as `$NAME`";
                let value = variable.get("value").ok_or_else(|| at.refusal(format!("`{reference}` has a value only in the pod"), hint))?;
                part = part.replace(&reference, &value.text());
            }
        }
        let is_variable =
            |rest: &str| rest.split_once(')').is_some_and(|(name, _)| name.chars().all(|c| c.is_ascii_uppercase() || c == '_'));
        if container.get("envFrom").is_some() && part.split("$(").skip(1).any(is_variable) {
            return Err(
                at.refusal("this `$(...)` may be a variable of `envFrom`", "read the variable in a script of the shell, as `$NAME`")
            );
        }
        parts.push(part);
    }
    scope.text_of(&parts.join("$"), at)
}
