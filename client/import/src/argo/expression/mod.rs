//! Converts the expressions of Argo to CEL.
//!
//! This module reads the language expr, which `{{=...}}` and the fields named `expression` have. `functions` has its functions and those of
//! Sprig, and `json_path` the paths of `jsonpath`. `when` has the other language, that of conditions.

mod functions;
mod json_path;
mod when;

pub(super) use self::when::when;
use super::{
    Refusal,
    document::At,
    scope::Scope,
    text::{bare, quoted},
};

/// The size of the longest expression of Quorus.
pub(super) const BYTES_MAX: usize = 4_096;
/// The most levels of brackets and operators.
const DEPTH_MAX: usize = 40;
const BY_HAND: &str = "write it in CEL by hand; `quorus explain` and the manual list its functions";
/// The name of the element in the functions that visit a list.
const ELEMENT: &str = "each";
/// The only variable of Argo that is no text.
pub(super) const STATUS_CODE: &str = "response.statusCode";

/// The binary operators with their precedence. One that begins with another comes before that.
const OPERATORS: [(&str, u8); 21] = [
    ("||", 10),
    ("or", 10),
    ("&&", 15),
    ("and", 15),
    ("==", 20),
    ("!=", 20),
    ("<=", 20),
    (">=", 20),
    ("<", 20),
    (">", 20),
    ("in", 20),
    ("not in", 20),
    ("matches", 20),
    ("contains", 20),
    ("startsWith", 20),
    ("endsWith", 20),
    ("+", 30),
    ("-", 30),
    ("*", 60),
    ("/", 60),
    ("%", 60),
];
const OF_NOT: u8 = 50;
const OF_MINUS: u8 = 90;

/// What is known of a value before a run.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Text,
    Int,
    /// An int or a double.
    Number,
    Bool,
    Time,
    Any,
}

/// A converted part of an expression.
#[derive(Clone)]
struct Term {
    /// It can stand before a `.` or beside any operator as it is.
    code: String,
    kind: Kind,
    /// Its value, if it is a text in quotes.
    literal: Option<String>,
}

impl Term {
    fn new(code: impl Into<String>, kind: Kind) -> Self {
        Self { code: code.into(), kind, literal: None }
    }

    /// Its code where it will be printed. Go prints a whole double as `4`, and CEL as `4.0`.
    fn printable(&self) -> String {
        let code = bare(&self.code);
        if self.kind == Kind::Number { format!("[{code}].map(it, it == double(int(it)) ? int(it) : it)[0]") } else { code.to_owned() }
    }

    /// `None` for a time, which Go prints in another way.
    fn as_text(&self) -> Option<String> {
        match self.kind {
            Kind::Text => Some(self.code.clone()),
            Kind::Time => None,
            _ => Some(format!("text({})", self.printable())),
        }
    }
}

/// Converts an expression whose value becomes a part of a text.
pub(super) fn text(source: &str, scope: &Scope<'_>, at: &At<'_>) -> Result<String, Refusal> {
    let term = Parser::read(source, scope, at, false)?;
    term.as_text().ok_or_else(|| at.refusal("a time in this expression has no format", "use `sprig.date`"))
}

/// Converts an expression. The result can stand beside any operator.
pub(super) fn value(source: &str, scope: &Scope<'_>, at: &At<'_>) -> Result<String, Refusal> {
    Parser::read(source, scope, at, false).map(|term| term.code)
}

fn too_large(at: &At<'_>) -> Refusal {
    let message = format!("an expression has at most {BYTES_MAX} bytes and {DEPTH_MAX} levels, and this one would have more");
    at.refusal(message, "compute the value in a step")
}

/// The member of a map.
fn member(map: &str, name: &str) -> String {
    let is_plain = word(name) == name && name.starts_with(char::is_alphabetic) && !["in", "true", "false", "null"].contains(&name);
    if is_plain { format!("{map}.{name}") } else { format!("{map}[{}]", quoted(name)) }
}

/// The name or the digits at the beginning of a text.
fn word(text: &str) -> &str {
    &text[..text.find(|c: char| !(c.is_ascii_alphanumeric() || c == '_')).unwrap_or(text.len())]
}

struct Parser<'p> {
    rest: &'p str,
    scope: &'p Scope<'p>,
    at: &'p At<'p>,
    depth: usize,
    /// True where `#` or `@` is the element of a list.
    has_element: bool,
}

impl<'p> Parser<'p> {
    fn read(source: &'p str, scope: &'p Scope<'p>, at: &'p At<'p>, has_element: bool) -> Result<Term, Refusal> {
        let mut parser = Self { rest: source.trim(), scope, at, depth: 0, has_element };
        let term = parser.expression()?;
        if parser.rest.is_empty() { Ok(term) } else { Err(parser.unexpected()) }
    }

    fn refusal(&self, part: &str) -> Refusal {
        self.at.refusal(format!("`{part}` in this expression can't be converted"), BY_HAND)
    }

    fn unexpected(&self) -> Refusal {
        match self.rest.split_whitespace().next() {
            Some(next) => self.refusal(&next.chars().take(20).collect::<String>()),
            None => self.at.refusal("this expression ends too early", "complete it; a tag ends at the first `}}`, as in Argo"),
        }
    }

    fn skip(&mut self, bytes: usize) {
        self.rest = self.rest[bytes..].trim_start();
    }

    fn is_at(&self, token: &str) -> bool {
        self.rest.strip_prefix(token).is_some_and(|after| word(token).is_empty() || word(after).is_empty())
    }

    fn take(&mut self, token: &str) -> bool {
        let is_there = self.is_at(token);
        self.skip(if is_there { token.len() } else { 0 });
        is_there
    }

    fn need(&mut self, token: &str) -> Result<(), Refusal> {
        if self.take(token) { Ok(()) } else { Err(self.unexpected()) }
    }

    fn checked(&self, term: Term) -> Result<Term, Refusal> {
        if term.code.len() > BYTES_MAX { Err(too_large(self.at)) } else { Ok(term) }
    }

    fn deeper(&mut self, read: impl FnOnce(&mut Self) -> Result<Term, Refusal>) -> Result<Term, Refusal> {
        self.depth += 1;
        let term = if self.depth > DEPTH_MAX { Err(too_large(self.at)) } else { read(self) };
        self.depth -= 1;
        self.checked(term?)
    }

    fn expression(&mut self) -> Result<Term, Refusal> {
        self.deeper(|parser| {
            let mut term = parser.binary(0)?;
            while parser.take("|") {
                let name = parser.path().join(".");
                parser.need("(")?;
                term = parser.call(&name, vec![term])?;
            }
            if parser.is_at("??") || parser.is_at("?.") || parser.is_at("?:") || !parser.take("?") {
                return Ok(term);
            }
            let then = parser.expression()?;
            parser.need(":")?;
            Ok(functions::choice(&term, &then, &parser.expression()?))
        })
    }

    /// Reads operands and the operators between them that have at least this precedence.
    fn binary(&mut self, least: u8) -> Result<Term, Refusal> {
        let mut left = if self.take("!") || self.take("not") {
            Term::new(format!("(!{})", self.deeper(|parser| parser.binary(OF_NOT))?.code), Kind::Bool)
        } else if self.take("-") {
            let operand = self.deeper(|parser| parser.binary(OF_MINUS))?;
            Term::new(format!("(-{})", operand.code), operand.kind)
        } else {
            self.operand()?
        };
        while let Some(&(operator, precedence)) =
            OPERATORS.iter().find(|(operator, _)| self.is_at(operator)).filter(|found| found.1 >= least)
        {
            self.skip(operator.len());
            let right = self.binary(precedence + 1)?;
            left = self.checked(functions::operation(&left, operator, &right).ok_or_else(|| self.refusal(operator))?)?;
        }
        Ok(left)
    }

    /// Reads a value with its members and indices.
    fn operand(&mut self) -> Result<Term, Refusal> {
        let mut term = self.primary()?;
        loop {
            let code = if let Some(name) = self.rest.strip_prefix('.').map(word).filter(|name| !name.is_empty()) {
                self.skip(name.len() + 1);
                if self.is_at("(") {
                    return Err(self.refusal(name));
                }
                member(&term.code, name)
            } else if self.take("[") {
                // In expr, a negative index counts from the end.
                let from_end = if self.is_at("-") { format!("size({}) + ", term.code) } else { String::new() };
                let index = self.expression()?;
                self.need("]")?;
                format!("{}[{from_end}{}]", term.code, bare(&index.code))
            } else {
                return Ok(term);
            };
            term = self.checked(Term::new(code, Kind::Any))?;
        }
    }

    fn primary(&mut self) -> Result<Term, Refusal> {
        if let Some(text) = self.literal() {
            return Ok(Term { code: quoted(&text), kind: Kind::Text, literal: Some(text) });
        }
        if self.rest.starts_with(|c: char| c.is_ascii_digit()) {
            let whole = word(self.rest);
            let fraction = self.rest[whole.len()..].strip_prefix('.').map(word).filter(|digits| !digits.is_empty());
            let number = &self.rest[..whole.len() + fraction.map_or(0, |digits| digits.len() + 1)];
            if number.contains(|c: char| c.is_ascii_alphabetic() || c == '_') || (whole.len() > 1 && whole.starts_with('0')) {
                return Err(self.refusal(number));
            }
            self.skip(number.len());
            return Ok(Term::new(number, if fraction.is_some() { Kind::Number } else { Kind::Int }));
        }
        if self.has_element && !self.is_at("#index") && (self.is_at(".") || self.take("#") || self.take("@")) {
            return Ok(Term::new(ELEMENT, Kind::Any));
        }
        if self.take("(") {
            let term = self.expression()?;
            return self.need(")").map(|()| term);
        }
        if self.take("[") {
            let elements = self.list("]", |parser| Ok(parser.expression()?.printable()))?;
            return Ok(Term::new(format!("[{}]", elements.join(", ")), Kind::Any));
        }
        if self.take("{") {
            let members = self.list("}", |parser| {
                let key = parser.literal().or_else(|| parser.name().map(str::to_owned)).ok_or_else(|| parser.unexpected())?;
                parser.need(":")?;
                Ok(format!("{}: {}", quoted(&key), parser.expression()?.printable()))
            })?;
            return Ok(Term::new(format!("{{{}}}", members.join(", ")), Kind::Any));
        }
        match self.path().join(".").as_str() {
            "" => Err(self.unexpected()),
            name @ ("true" | "false") => Ok(Term::new(name, Kind::Bool)),
            "nil" => Ok(Term::new("null", Kind::Any)),
            name if self.take("(") => self.call(name, Vec::new()),
            name => self.variable(name),
        }
    }

    fn variable(&mut self, name: &str) -> Result<Term, Refusal> {
        // Of the variables that can be converted, only the output of a skipped step may be missing.
        let default = if self.take("??") { Some(self.literal().ok_or_else(|| self.refusal("??"))?) } else { None };
        let value = match default {
            Some(default) => self.scope.with_default(&default).variable(name, self.at)?,
            None => self.scope.variable(name, self.at)?,
        };
        Ok(Term::new(value.expression(), if name == STATUS_CODE { Kind::Int } else { Kind::Text }))
    }

    /// Reads the arguments of a function, after those that a `|` has given.
    fn call(&mut self, name: &str, mut arguments: Vec<Term>) -> Result<Term, Refusal> {
        let mut position = arguments.len();
        arguments.extend(self.list(")", |parser| {
            position += 1;
            if position != 2 || !functions::visits_elements(name) {
                return parser.expression();
            }
            let (had_element, has_braces) = (std::mem::replace(&mut parser.has_element, true), parser.take("{"));
            let term = parser.expression()?;
            parser.has_element = had_element;
            if has_braces { parser.need("}").map(|()| term) } else { Ok(term) }
        })?);
        let term = match (name, arguments.as_slice()) {
            // A filter in a path can't have a path itself, so this recursion ends.
            ("jsonpath", [document, Term { literal: Some(path), .. }]) if !path.contains("jsonpath") => {
                json_path::query(&document.code, path, |filter| Parser::read(filter, self.scope, self.at, true).ok().map(|term| term.code))
            }
            _ => functions::call(name, arguments),
        };
        self.checked(term.ok_or_else(|| self.refusal(name))?)
    }

    /// Reads elements with commas between them, and the bracket after them.
    fn list<T>(&mut self, end: &str, mut element: impl FnMut(&mut Self) -> Result<T, Refusal>) -> Result<Vec<T>, Refusal> {
        let mut elements = Vec::new();
        while !self.take(end) {
            if elements.len() > BYTES_MAX {
                return Err(too_large(self.at));
            }
            elements.push(element(self)?);
            if !self.is_at(end) {
                self.need(",")?;
            }
        }
        Ok(elements)
    }

    fn name(&mut self) -> Option<&'p str> {
        let name = Some(word(self.rest)).filter(|name| !name.is_empty())?;
        self.skip(name.len());
        Some(name)
    }

    /// Reads a name such as `steps['a-b'].outputs.result`.
    fn path(&mut self) -> Vec<String> {
        let mut parts = Vec::from_iter(self.name().map(str::to_owned));
        while !parts.is_empty() {
            let before = self.rest;
            let part = if self.take(".") || self.take("?.") {
                self.name().map(str::to_owned)
            } else if self.take("[") {
                self.literal().filter(|_| self.take("]"))
            } else {
                None
            };
            let Some(part) = part else {
                self.rest = before;
                break;
            };
            parts.push(part);
        }
        parts
    }

    /// Reads a text in quotes, unless it has an unusual escape.
    fn literal(&mut self) -> Option<String> {
        let mut characters = self.rest.chars();
        let (quote, mut text) = (characters.next().filter(|first| ['\'', '"', '`'].contains(first))?, String::new());
        loop {
            text.push(match characters.next()? {
                end if end == quote => break,
                '\\' if quote != '`' => match characters.next()? {
                    'n' => '\n',
                    'r' => '\r',
                    't' => '\t',
                    same @ ('\\' | '\'' | '"') => same,
                    _ => return None,
                },
                other => other,
            });
        }
        self.rest = characters.as_str().trim_start();
        Some(text)
    }
}
