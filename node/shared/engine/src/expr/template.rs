//! Templates: JSON whose strings may contain `${...}`.
//!
//! A string that consists of a single `${...}` becomes the value, with its type. In a longer string
//! a text is inserted unchanged, and any other value as JSON. `$${` stands for a literal `${`.
//! Parts without expressions are not changed.

use serde_json::Value;

use super::check::{Flaw, StepReference, Steps};
use super::command::{self, Command};
use super::expression::Expression;
use super::placed::Syntax;
use super::reading::Reading;
use super::secret::{Secret, SecretReferences, secret, secret_marker};
use crate::SECRET_MARKER;

/// Each flaw has a copy of its path. Limits the number of flaws times the length of a path.
const FLAW_PATHS_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A finding of the compiler, with its path relative to the template, such as `.a[0]`.
#[derive(Debug)]
pub(crate) struct Located<T> {
    pub(crate) path: String,
    pub(crate) what: T,
}

/// A compiled template. It never changes.
#[derive(Debug)]
pub(crate) enum Template {
    /// JSON without expressions.
    Literal(Value),
    /// A string that consists of a single expression.
    Value(Expression),
    /// A string that contains expressions.
    Text(Vec<Piece>),
    /// A URL or a query that contains expressions.
    Placed(Syntax, Vec<Piece>),
    /// An array that contains expressions.
    Array(Vec<Template>),
    /// An object that contains expressions.
    Object(Vec<(String, Template)>),
    /// The input of a task with expressions in its shell command.
    Command(Box<Command>),
}

/// A part of a string.
#[derive(Debug)]
pub(crate) enum Piece {
    /// Text without expressions, unescaped.
    Literal(String),
    /// The expression of a `${...}`.
    Value(Expression),
    /// The expression that returns the name of a secret, in `${secrets[...]}`.
    Secret(Expression),
}

impl Piece {
    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Literal(one), Self::Literal(two)) => one == two,
            (Self::Value(one), Self::Value(two)) | (Self::Secret(one), Self::Secret(two)) => one.is_same_as(two),
            (Self::Literal(_) | Self::Value(_) | Self::Secret(_), _) => false,
        }
    }
}

/// What the compiler found out, besides the template itself.
#[derive(Debug, Default)]
pub(crate) struct Found {
    pub(crate) flaws: Vec<Located<Flaw>>,
    pub(crate) references: Vec<Located<StepReference>>,
    /// Positions that read `self.output` without checking whether it exists.
    pub(crate) unguarded_outputs: Vec<Located<Option<usize>>>,
    pub(crate) secrets: SecretReferences,
}

impl Template {
    /// Compiles a template. All mistakes are collected, so that they can be reported together.
    pub(crate) fn compile(value: &Value, steps: &dyn Steps, reading: &Reading<'_>) -> (Self, Found) {
        let mut compiler = Compiler { steps, reading, path: String::new(), found: Found::default() };
        let template = compiler.node(value);
        (template, compiler.found)
    }

    /// Compiles the input of a task that runs a command. The values in a shell command become
    /// environment variables.
    pub(crate) fn compile_command(value: &Value, steps: &dyn Steps, reading: &Reading<'_>) -> (Self, Found) {
        let mut compiler = Compiler { steps, reading, path: String::new(), found: Found::default() };
        let template = compiler.command(value).unwrap_or_else(|| compiler.node(value));
        match value.get("command") {
            Some(Value::String(text)) if value["interpreter"] != "python" => {
                let flaws = compiler.found.flaws.iter_mut().filter(|flaw| flaw.path == ".command");
                flaws.for_each(|flaw| command::hint_at_variable(text, &mut flaw.what));
            }
            Some(Value::Array(list)) => {
                compiler.check_list(list);
                for (index, text) in command::scripts(list) {
                    let path = format!(".command[{index}]");
                    let flaws = compiler.found.flaws.iter_mut().filter(|flaw| flaw.path == path);
                    flaws.for_each(|flaw| command::hint_at_variable(text, &mut flaw.what));
                }
            }
            _ => {}
        }
        (template, compiler.found)
    }

    /// Builds an object from members that were compiled separately.
    pub(crate) fn object(members: Vec<(String, Self)>) -> Self {
        if members.iter().all(|(_, member)| is_literal(member)) { literal_object(members) } else { Self::Object(members) }
    }

    /// Builds an array from elements that were compiled separately.
    pub(crate) fn array(elements: Vec<Self>) -> Self {
        if elements.iter().all(is_literal) { literal_array(elements) } else { Self::Array(elements) }
    }

    /// True if both templates were compiled from the same text.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Literal(one), Self::Literal(two)) => one == two,
            (Self::Value(one), Self::Value(two)) => one.is_same_as(two),
            (Self::Text(one), Self::Text(two)) | (Self::Placed(_, one), Self::Placed(_, two)) => {
                one.len() == two.len() && one.iter().zip(two).all(|(one, two)| one.is_same_as(two))
            }
            (Self::Array(one), Self::Array(two)) => one.len() == two.len() && one.iter().zip(two).all(|(one, two)| one.is_same_as(two)),
            (Self::Object(one), Self::Object(two)) => {
                one.len() == two.len() && one.iter().zip(two).all(|(one, two)| one.0 == two.0 && one.1.is_same_as(&two.1))
            }
            (Self::Command(one), Self::Command(two)) => one.is_same_as(two),
            (
                Self::Literal(_) | Self::Value(_) | Self::Text(_) | Self::Placed(..) | Self::Array(_) | Self::Object(_) | Self::Command(_),
                _,
            ) => false,
        }
    }
}

/// A text, split into literals and expressions.
#[derive(Debug, Default)]
pub(super) struct Cuts<'t> {
    pub(super) parts: Vec<Cut<'t>>,
    /// Position of an expression without a closing brace.
    open: Option<usize>,
}

/// A part of a text, before it is compiled.
#[derive(Debug)]
pub(super) enum Cut<'t> {
    /// Text without expressions, unescaped.
    Literal(String),
    /// The source between the braces of `${...}`, and its position.
    Expression { source: &'t str, start: usize },
}

impl<'t> Cuts<'t> {
    pub(super) fn new(text: &'t str) -> Self {
        let mut cuts = Self::default();
        let mut literal = String::new();
        let mut at = 0;
        while let Some(found) = text[at..].find("${") {
            let dollar = at + found;
            if text[at..dollar].ends_with('$') {
                literal.push_str(&text[at..dollar - 1]);
                literal.push_str("${");
                at = dollar + 2;
                continue;
            }
            literal.push_str(&text[at..dollar]);
            let start = dollar + 2;
            let Some(length) = until_closed(&text[start..], '{', '}') else {
                cuts.open = Some(dollar);
                return cuts;
            };
            if !literal.is_empty() {
                cuts.parts.push(Cut::Literal(std::mem::take(&mut literal)));
            }
            cuts.parts.push(Cut::Expression { source: &text[start..start + length], start });
            at = start + length + 1;
        }
        literal.push_str(&text[at..]);
        if !literal.is_empty() {
            cuts.parts.push(Cut::Literal(literal));
        }
        cuts
    }
}

/// The size of all `${...}` in a value.
pub(super) fn expression_bytes(value: &Value) -> usize {
    let of_cut = |cut: &Cut<'_>| match cut {
        Cut::Literal(_) => 0,
        Cut::Expression { source, .. } => source.len() + "${}".len(),
    };
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        Value::String(text) => Cuts::new(text).parts.iter().map(of_cut).sum(),
        Value::Array(elements) => elements.iter().map(expression_bytes).sum(),
        Value::Object(members) => members.values().map(expression_bytes).sum(),
    }
}

pub(super) struct Compiler<'a> {
    steps: &'a dyn Steps,
    reading: &'a Reading<'a>,
    path: String,
    found: Found,
}

impl Compiler<'_> {
    pub(super) fn node(&mut self, value: &Value) -> Template {
        match value {
            Value::Null | Value::Bool(_) | Value::Number(_) => Template::Literal(value.clone()),
            Value::String(text) => self.text(text),
            Value::Array(elements) => {
                let elements: Vec<_> = elements
                    .iter()
                    .enumerate()
                    .map(|(index, element)| self.below(&format!("[{index}]"), |compiler| compiler.node(element)))
                    .collect();
                Template::array(elements)
            }
            Value::Object(members) => {
                let members: Vec<_> = members
                    .iter()
                    .map(|(key, member)| (key.clone(), self.below(&format!(".{key}"), |compiler| compiler.node(member))))
                    .collect();
                Template::object(members)
            }
        }
    }

    /// Compiles a part of the template that is at `segment` below the current path.
    pub(super) fn below<T>(&mut self, segment: &str, compile: impl FnOnce(&mut Self) -> T) -> T {
        let length = self.path.len();
        self.path.push_str(segment);
        let compiled = compile(self);
        self.path.truncate(length);
        compiled
    }

    fn text(&mut self, text: &str) -> Template {
        let mut pieces = Vec::new();
        let mut literal = String::new();
        for cut in self.cut(text).parts {
            match self.piece(cut) {
                Some(Piece::Literal(text)) => literal.push_str(&text),
                Some(piece) => {
                    if !literal.is_empty() {
                        pieces.push(Piece::Literal(std::mem::take(&mut literal)));
                    }
                    pieces.push(piece);
                }
                None => {}
            }
        }
        if !literal.is_empty() {
            pieces.push(Piece::Literal(literal));
        }
        match (pieces.pop(), pieces.is_empty()) {
            (None, _) => Template::Literal(Value::String(String::new())),
            (Some(Piece::Literal(text)), true) => Template::Literal(Value::String(text)),
            (Some(Piece::Value(expression)), true) => Template::Value(expression),
            (Some(last), _) => {
                pieces.push(last);
                Template::Text(pieces)
            }
        }
    }

    /// Splits a text at its expressions, and reports mistakes outside of them.
    pub(super) fn cut<'t>(&mut self, text: &'t str) -> Cuts<'t> {
        if let Some(at) = text.find(SECRET_MARKER) {
            let message = format!("`{SECRET_MARKER}` is reserved");
            let hint = "write `${secrets.<name>}`".to_owned();
            self.flaw(Flaw { offset: Some(at), code: "reserved-text", message, hint: Some(hint.into()), warning: false });
        }
        let cuts = Cuts::new(text);
        if let Some(open) = cuts.open {
            let hint = "close it with `}`, or write `$${` for the characters themselves".to_owned();
            let message = "`${` without its `}`".to_owned();
            self.flaw(Flaw { offset: Some(open), code: "unterminated-expression", message, hint: Some(hint.into()), warning: false });
        }
        cuts
    }

    /// Compiles one part of a text. `None` if it has a mistake.
    pub(super) fn piece(&mut self, cut: Cut<'_>) -> Option<Piece> {
        let (source, start) = match cut {
            Cut::Literal(text) => return Some(Piece::Literal(text)),
            Cut::Expression { source, start } => (source, start),
        };
        match self.reading.secrets.then(|| secret(source)).flatten() {
            Some(Secret::Named(name)) => {
                self.found.secrets.names.insert(name.to_owned());
                Some(Piece::Literal(secret_marker(name)))
            }
            Some(Secret::Computed { name, offset }) => {
                self.found.secrets.computed = true;
                self.expression(name, start + offset).map(Piece::Secret)
            }
            None => self.expression(source, start).map(Piece::Value),
        }
    }

    fn expression(&mut self, source: &str, start: usize) -> Option<Expression> {
        match Expression::compile(source, self.steps, self.reading) {
            Ok((expression, noted)) => {
                for reference in noted.references {
                    let what = StepReference { offset: reference.offset.map(|offset| start + offset), ..reference };
                    self.found.references.push(Located { path: self.path.clone(), what });
                }
                if let Some(offset) = noted.unguarded_output {
                    self.found.unguarded_outputs.push(Located { path: self.path.clone(), what: offset.map(|offset| start + offset) });
                }
                for flaw in noted.warnings {
                    self.flaw(Flaw { offset: Some(start + flaw.offset.unwrap_or_default()), ..flaw });
                }
                Some(expression)
            }
            Err(flaws) => {
                for flaw in flaws {
                    self.flaw(Flaw { offset: Some(start + flaw.offset.unwrap_or_default()), ..flaw });
                }
                None
            }
        }
    }

    pub(super) fn flaw(&mut self, what: Flaw) {
        let flaws = &self.found.flaws;
        let is_full = flaws.len().saturating_mul(self.path.len()) > FLAW_PATHS_BYTES_MAX;
        // The first error is always kept, because it refuses the template.
        if is_full && (what.warning || flaws.iter().rev().any(|flaw| !flaw.what.warning)) {
            return;
        }
        self.found.flaws.push(Located { path: self.path.clone(), what });
    }
}

/// Position of the bracket that closes one opened before this text. Brackets in strings and
/// complete pairs are skipped.
pub(super) fn until_closed(text: &str, open: char, close: char) -> Option<usize> {
    let mut depth = 0_usize;
    let mut quote: Option<char> = None;
    let mut escaped = false;
    for (at, c) in text.char_indices() {
        match quote {
            Some(_) if escaped => escaped = false,
            Some(_) if c == '\\' => escaped = true,
            Some(opened) if c == opened => quote = None,
            Some(_) => {}
            None if matches!(c, '\'' | '"') => quote = Some(c),
            None if c == open => depth += 1,
            None if c == close && depth == 0 => return Some(at),
            None if c == close => depth -= 1,
            None => {}
        }
    }
    None
}

fn is_literal(template: &Template) -> bool {
    matches!(template, Template::Literal(_))
}

fn literal_array(elements: Vec<Template>) -> Template {
    Template::Literal(Value::Array(elements.into_iter().filter_map(into_literal).collect()))
}

fn literal_object(members: Vec<(String, Template)>) -> Template {
    Template::Literal(Value::Object(
        members.into_iter().filter_map(|(key, member)| into_literal(member).map(|value| (key, value))).collect(),
    ))
}

fn into_literal(template: Template) -> Option<Value> {
    match template {
        Template::Literal(value) => Some(value),
        Template::Value(_) | Template::Text(_) | Template::Placed(..) | Template::Array(_) | Template::Object(_) | Template::Command(_) => {
            None
        }
    }
}
