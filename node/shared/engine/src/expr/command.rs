//! The input of an `exec` task with expressions in its shell command. The values become environment
//! variables, and the command refers to them by name (see [`crate::shell`]).
//!
//! Workers don't need to know this: they get a `command` and an `env`. A `command` that consists of
//! a single expression is not rewritten, because the value is the whole command. In Python, each value is only
//! replaced by the name of its variable, and the worker makes code of that.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::check::Flaw;
use super::error::EvaluationError;
use super::expression::Scope;
use super::render::{as_text, evaluate, secret_name, spend};
use super::secret::secret_marker;
use super::template::{Compiler, Cut, Cuts, Piece, Template};
use crate::shell::{self, Script, Unit};

/// Prefix of the variables' names. A number follows.
pub const VALUE_VARIABLE: &str = "QUORUS_VALUE_";
/// Ends the name of a variable that has JSON, in a script in Python.
pub const JSON_VALUE_SUFFIX: &str = "_JSON";
/// Parts of a script with which Bash may read a variable as a number or as a name.
const EVALUATING: [&str; 14] =
    ["((", "$[", "[[", "]=", "]+=", "${", "let ", "declare ", "typeset ", "local ", "read ", "unset ", "printf -v", "[ -v"];
/// How many prefixes are tried, each with one more underscore. Each try reads the whole command.
const PREFIXES_MAX: usize = 64;

/// The compiled input of a task with a shell command.
#[derive(Debug)]
pub(crate) struct Command {
    /// All members of the input except `command`.
    members: Vec<(String, Template)>,
    /// The command. Its pieces refer to values by their index in `variables`.
    text: Vec<shell::Piece>,
    variables: Vec<Variable>,
    is_python: bool,
}

#[derive(Debug)]
struct Variable {
    value: Piece,
    /// True if the value must be a number, because the shell computes with it.
    is_number: bool,
}

/// A position in a command at which a value stands.
struct Occurrence<'t> {
    source: &'t str,
    /// Byte offset at which the source of the expression starts.
    start: usize,
    variable: usize,
}

impl Compiler<'_> {
    /// Compiles an input with a shell command. `None` if its `command` is not a text with
    /// expressions.
    pub(super) fn command(&mut self, input: &Value) -> Option<Template> {
        let members = input.as_object()?;
        let text = members.get("command")?.as_str()?;
        if Cuts::new(text).parts.len() < 2 {
            return None;
        }
        let others = members.iter().filter(|(key, _)| *key != "command");
        let others = others.map(|(key, member)| (key.clone(), self.below(&format!(".{key}"), |compiler| compiler.node(member)))).collect();
        let is_python = input["interpreter"] == "python";
        let (text, variables) = self.below(".command", |compiler| compiler.script(text, is_python));
        Some(Template::Command(Box::new(Command { members: others, text, variables, is_python })))
    }

    /// Warns about values in a command list that its program executes as code, as in `[sh, -c,
    /// "echo ${input.version}"]`.
    pub(super) fn check_list(&mut self, command: &[Value]) {
        let mut places = Vec::new();
        let mut words = Vec::with_capacity(command.len());
        for (index, argument) in command.iter().enumerate() {
            let parts = Cuts::new(argument.as_str().unwrap_or_default()).parts;
            // An argument that consists of a single expression is a complete script from elsewhere,
            // so there is nothing to warn about.
            let is_text = parts.len() > 1;
            let mut word = Vec::new();
            for part in parts {
                match part {
                    Cut::Literal(literal) => word.extend(literal.chars().map(Unit::Char)),
                    Cut::Expression { source, start } if is_text => {
                        word.push(Unit::Value(places.len()));
                        places.push((index, Occurrence { source, start, variable: 0 }));
                    }
                    Cut::Expression { .. } => {}
                }
            }
            words.push(word);
        }
        for (place, program) in shell::code_in_list(&words) {
            let (index, place) = &places[place];
            let flaw = read_as_code(program, place);
            self.below(&format!(".command[{index}]"), |compiler| compiler.flaw(flaw));
        }
    }

    fn script(&mut self, text: &str, is_python: bool) -> (Vec<shell::Piece>, Vec<Variable>) {
        let mut units = Vec::with_capacity(text.len());
        let mut places: Vec<Occurrence<'_>> = Vec::new();
        let mut variables: Vec<Variable> = Vec::new();
        // An expression that occurs several times is evaluated once.
        let mut known = BTreeMap::new();
        for cut in self.cut(text).parts {
            let (source, start) = match cut {
                Cut::Literal(literal) => {
                    units.extend(literal.chars().map(Unit::Char));
                    continue;
                }
                Cut::Expression { source, start } => (source, start),
            };
            let Some(value) = self.piece(Cut::Expression { source, start }) else { continue };
            let variable = *known.entry(source).or_insert(variables.len());
            if variable == variables.len() {
                variables.push(Variable { value, is_number: false });
            }
            units.push(Unit::Value(places.len()));
            places.push(Occurrence { source, start, variable });
        }
        let Script { mut pieces, numbers, code, .. } = if is_python { unread(&units) } else { shell::read(&units) };
        for (place, program) in code {
            self.flaw(read_as_code(program, &places[place]));
        }
        for (place, function) in if is_python { shell::python::read_as_code(&units) } else { Vec::new() } {
            let hint = "pass it as data, such as an element of the list in `subprocess.run([...], check=True)`";
            self.flaw(Flaw { hint: Some(hint.into()), ..read_as_code(function, &places[place]) });
        }
        for place in numbers {
            variables[places[place].variable].is_number = true;
        }
        for piece in &mut pieces {
            if let shell::Piece::Variable(place) | shell::Piece::Word(place) = piece {
                *place = places[*place].variable;
            }
        }
        (pieces, variables)
    }
}

/// The pieces of a script that no shell executes.
fn unread(units: &[Unit]) -> Script {
    let mut script = Script::default();
    for unit in units {
        match (*unit, script.pieces.last_mut()) {
            (Unit::Value(place), _) => script.pieces.push(shell::Piece::Variable(place)),
            (Unit::Char(c), Some(shell::Piece::Text(text))) => text.push(c),
            (Unit::Char(c), _) => script.pieces.push(shell::Piece::Text(c.into())),
        }
    }
    script
}

/// The failures that `sh` would hide in a `command` as it is written.
pub(crate) fn hidden_failures(command: &str) -> shell::Hidden {
    let units = Cuts::new(command).parts.into_iter().flat_map(|part| match part {
        Cut::Literal(text) => text.chars().map(Unit::Char).collect(),
        Cut::Expression { .. } => vec![Unit::Value(0)],
    });
    shell::read(&units.collect::<Vec<_>>()).hidden
}

fn read_as_code(program: &str, place: &Occurrence<'_>) -> Flaw {
    let source = place.source;
    let hint = match program {
        "ssh" => format!("send it as data: printf '%s\\n' \"${{{source}}}\" | ssh HOST 'read -r value; echo \"$value\"'"),
        "eval" | "trap" => format!("hand it over as data: with `env: {{VALUE: \"${{{source}}}\"}}`, write {program} 'echo \"$VALUE\"'"),
        _ if program.ends_with("sh") => {
            format!("hand it over as data: with `env: {{VALUE: \"${{{source}}}\"}}`, write {program} -c 'echo \"$VALUE\"'")
        }
        _ => format!("hand it over as data: with `env: {{VALUE: \"${{{source}}}\"}}`, read the variable VALUE there"),
    };
    let message = format!("`{program}` reads this value as code");
    Flaw { offset: Some(place.start), code: "value-as-code", message, hint: Some(hint.into()), warning: true }
}

/// The scripts in a command list that starts a shell: the texts after the options in `[sh, -c,
/// "..."]`.
pub(super) fn scripts(command: &[Value]) -> impl Iterator<Item = (usize, &str)> {
    let is_shell = command.first().and_then(Value::as_str).is_some_and(|program| program.ends_with("sh"));
    let texts = command.iter().enumerate().skip(1).filter_map(|(index, argument)| Some((index, argument.as_str()?)));
    texts.filter(move |(_, text)| is_shell && !text.starts_with('-'))
}

/// Adds a hint if an invalid expression looks like a shell variable.
pub(super) fn hint_at_variable(command: &str, flaw: &mut Flaw) {
    let Some(before) = flaw.offset.filter(|_| !flaw.warning).and_then(|offset| command.get(..offset)) else { return };
    let Some(start) = before.rfind("${").map(|dollar| dollar + 2) else { return };
    let source = command[start..].split('}').next().unwrap_or_default();
    // No CEL expression starts with these characters, as in `${#LIST[@]}` or `${@}`.
    if source.starts_with(['#', '@', '*', '?', '$']) {
        flaw.hint = Some(format!("for the shell this is written `$${{{source}}}`").into());
        return;
    }
    let name = source.split(|c: char| !(c.is_ascii_alphanumeric() || c == '_')).next().unwrap_or_default();
    let is_upper = name.contains(|c: char| c.is_ascii_uppercase()) && !name.contains(|c: char| c.is_ascii_lowercase());
    let is_meant = flaw.hint.as_ref().is_some_and(|hint| hint.is_correction);
    let is_unknown = flaw.code == "unknown-root" && flaw.offset == Some(start);
    if (!is_upper && is_meant) || !(is_unknown || flaw.code == "bad-expression") {
        return;
    }
    if name == source {
        flaw.hint = Some(format!("a variable of the shell is written `${name}` or `$${{{name}}}`").into());
        return;
    }
    let rest = &source[name.len()..];
    let is_expansion = rest.starts_with([':', '-', '=', '?', '+', '#', '%', '/', '^', ',']) || (is_upper && rest.starts_with('['));
    if !name.is_empty() && is_expansion {
        flaw.hint = Some(format!("for the shell this is written `$${{{source}}}`").into());
    }
}

impl Command {
    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        let is_same = |(one, two): (&(String, Template), &(String, Template))| one.0 == two.0 && one.1.is_same_as(&two.1);
        self.text == other.text
            && self.members.len() == other.members.len()
            && self.members.iter().zip(&other.members).all(is_same)
            && self.variables.len() == other.variables.len()
            && self.variables.iter().zip(&other.variables).all(|(one, two)| one.value.is_same_as(&two.value))
    }

    pub(super) fn render(&self, scope: &dyn Scope, budget: &mut usize) -> Result<Value, EvaluationError> {
        let mut input = Map::new();
        for (key, member) in &self.members {
            spend(budget, key.len() + 3)?;
            input.insert(key.clone(), member.render_within(scope, budget)?);
        }
        let values = self.variables.iter().map(|variable| variable.text(scope)).collect::<Result<Vec<_>, _>>()?;
        let (values, is_text): (Vec<String>, Vec<bool>) = values.into_iter().unzip();
        match input.get("interpreter").and_then(Value::as_str) {
            Some("python") if !self.is_python => {
                return Err(EvaluationError::new(
                    "interpreter",
                    "it can't be computed for a script in Python with `${...}`; write `python`",
                ));
            }
            Some("bash") => self.check_for_bash(&values)?,
            _ => {}
        }
        // If `env` has another type, the worker rejects the task.
        let env = input.entry("env").or_insert_with(|| Value::Object(Map::new())).as_object_mut();
        let prefix = self.prefix(env.as_deref())?;
        let name =
            |index: usize| format!("{prefix}{}{}", index + 1, if self.is_python && !is_text[index] { JSON_VALUE_SUFFIX } else { "" });
        let mut text = String::new();
        for piece in &self.text {
            match piece {
                shell::Piece::Text(literal) => text.push_str(literal),
                shell::Piece::Variable(variable) => text.push_str(&format!("${{{}}}", name(*variable))),
                shell::Piece::Word(variable) => text.push_str(self.variables[*variable].word(&values[*variable])?),
            }
        }
        spend(budget, text.len() + 2)?;
        if let Some(env) = env {
            for (variable, value) in values.into_iter().enumerate() {
                let name = name(variable);
                spend(budget, name.len() + value.len() + 5)?;
                env.insert(name, Value::String(value));
            }
        }
        input.insert("command".to_owned(), Value::String(text));
        Ok(Value::Object(input))
    }

    /// Bash executes the command in `a[$(command)]` if it computes with a variable that has this text, as in `n=${...}; $((n + 1))`.
    fn check_for_bash(&self, values: &[String]) -> Result<(), EvaluationError> {
        let has_code = |value: &str| {
            let is_index = |at: &usize| value[..*at].ends_with(|c: char| c.is_ascii_alphanumeric() || c == '_');
            let index = value.match_indices('[').map(|(at, _)| at).find(is_index);
            index.is_some_and(|at| ["$(", "${", "`", "<(", ">("].iter().any(|code| value[at..].contains(code)))
        };
        let evaluates =
            |piece: &shell::Piece| matches!(piece, shell::Piece::Text(text) if EVALUATING.iter().any(|part| text.contains(part)));
        match self.variables.iter().zip(values).find(|(_, value)| has_code(value)) {
            Some((variable, _)) if self.text.iter().any(evaluates) => Err(EvaluationError::new(
                variable.source(),
                "the value has the form `name[$(...)]`, which Bash executes in arithmetic; if the script needs it, pass it in `stdin` or `env`",
            )),
            _ => Ok(()),
        }
    }

    /// A prefix that occurs neither in the command nor in the variables of the definition.
    fn prefix(&self, env: Option<&Map<String, Value>>) -> Result<String, EvaluationError> {
        let is_in_text = |prefix: &str| self.text.iter().any(|piece| matches!(piece, shell::Piece::Text(text) if text.contains(prefix)));
        let is_free = |prefix: &String| !is_in_text(prefix) && !env.is_some_and(|env| env.keys().any(|name| name.starts_with(prefix)));
        let free = (0..PREFIXES_MAX).map(|count| format!("{VALUE_VARIABLE}{}", "_".repeat(count))).find(is_free);
        free.ok_or_else(|| {
            EvaluationError::new(VALUE_VARIABLE, "the command or its `env` has this name with too many underscores; rename it")
        })
    }
}

impl Variable {
    fn source(&self) -> &str {
        if let Piece::Value(expression) = &self.value { expression.source() } else { "secrets" }
    }

    /// The value as a text, and whether it is one. Any other value is written as JSON.
    fn text(&self, scope: &dyn Scope) -> Result<(String, bool), EvaluationError> {
        let expression = match &self.value {
            Piece::Literal(text) => return Ok((text.clone(), true)),
            Piece::Secret(name) => return Ok((secret_marker(&secret_name(name, scope)?), true)),
            Piece::Value(expression) => expression,
        };
        let value = evaluate(expression, scope)?;
        let (is_word, is_text) = (value.is_null() || value.is_boolean(), value.is_string());
        let text = as_text(value);
        if self.is_number && !is_word && !is_arithmetic(&text) {
            return Err(EvaluationError::new(expression.source(), "the command computes with the value, which is not a number"));
        }
        Ok((text, is_text))
    }

    /// Checks a value that is inserted directly, at a position where the shell expands no variable.
    fn word<'v>(&self, value: &'v str) -> Result<&'v str, EvaluationError> {
        if value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte)) {
            return Ok(value);
        }
        Err(EvaluationError::new(
            self.source(),
            "the value is a part of a name in the command, where only letters, digits, `_` and `-` can stand",
        ))
    }
}

/// Puts the values of a command back into its text, as the author of the workflow wrote it. The
/// result is for people to read and compare. It must never be executed.
pub fn with_values_in_place(mut input: Value) -> Value {
    let Some(env) = input.get("env").and_then(Value::as_object) else { return input };
    let Some(mut text) = input.get("command").and_then(Value::as_str).map(str::to_owned) else { return input };
    let (mut env, is_shell) = (env.clone(), input["interpreter"] != "python");
    env.retain(|name, value| {
        let variable = format!("${{{name}}}");
        let Some(value) = value.as_str().filter(|_| name.starts_with(VALUE_VARIABLE) && text.contains(&variable)) else { return true };
        if is_shell {
            text = text.replace(&format!("'\"{variable}\"'"), value);
        }
        text = text.replace(&variable, value);
        false
    });
    input["command"] = text.into();
    input["env"] = env.into();
    input
}

/// True if the text has only numbers and operators. Names are refused, because a shell variable
/// could hold something else.
fn is_arithmetic(text: &str) -> bool {
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
    text.chars().all(|c| is_part(c) || " \t\n+-*/%()<>=!&|^~?:,.".contains(c))
        && text.split(|c| !is_part(c)).all(|word| word.is_empty() || word.starts_with(|c: char| c.is_ascii_digit()))
}
