//! Parses a shell command just far enough to know how a variable must be written at each position.

use std::{cell::OnceCell, collections::BTreeMap};

use super::failures::{List, Next};
use super::nested::{self, VALUE, Word};
use super::{Piece, Script, Unit, here::Here};

/// Maximum depth of nested substitutions. Deeper ones are copied unparsed, because parsing uses the
/// stack.
const DEPTH_MAX: usize = 40;

/// Words after which a new command begins.
const KEYWORDS: [&str; 13] = ["if", "then", "else", "elif", "fi", "do", "done", "while", "until", "time", "!", "{", "}"];

/// Parser for a text, or for a part of one.
#[derive(Default)]
pub(super) struct Reader<'u> {
    pub(super) units: &'u [Unit],
    pub(super) at: usize,
    /// End of the part that is being parsed.
    pub(super) end: usize,
    depth: usize,
    pub(super) script: Script,
    /// True if the next text must not be appended to the last piece, because that one may still be
    /// replaced.
    sealed: bool,
    word: Word,
    /// Here-documents whose text starts after the next line break.
    pub(super) here: Vec<Here>,
    /// The position of the closing parenthesis for each opening one. A search for each would take quadratic time.
    closing: OnceCell<BTreeMap<usize, usize>>,
}

/// The simple command that is being parsed.
#[derive(Default)]
struct Command {
    words: Vec<Word>,
    /// Index of the first here-document of this command.
    here: usize,
}

impl Command {
    fn is(&self, name: &str) -> bool {
        self.words.first().is_some_and(|word| word.text == name)
    }
}

impl<'u> Reader<'u> {
    pub(super) fn new(units: &'u [Unit], depth: usize) -> Self {
        Self { units, end: units.len(), depth, ..Self::default() }
    }

    pub(super) fn script(mut self) -> Script {
        self.commands(false);
        self.script
    }

    pub(super) fn peek(&self) -> Option<Unit> {
        self.unit(self.at)
    }

    fn unit(&self, at: usize) -> Option<Unit> {
        (at < self.end).then(|| self.units[at])
    }

    fn is_at(&self, at: usize, c: char) -> bool {
        self.unit(at) == Some(Unit::Char(c))
    }

    /// Adds text that is not in the original command.
    pub(super) fn text(&mut self, text: &str) {
        match self.script.pieces.last_mut() {
            Some(Piece::Text(last)) if !self.sealed => last.push_str(text),
            _ => self.script.pieces.push(Piece::Text(text.to_owned())),
        }
        self.sealed = false;
    }

    /// Makes sure that the next text starts a new piece. Returns the index of that piece.
    pub(super) fn seal(&mut self) -> usize {
        self.sealed = true;
        self.script.pieces.len()
    }

    /// Copies the next unit: a character, or a value where a plain variable is right.
    pub(super) fn copy(&mut self) {
        match self.peek() {
            Some(Unit::Char(c)) => self.text(c.encode_utf8(&mut [0; 4])),
            Some(Unit::Value(value)) => self.script.pieces.push(Piece::Variable(value)),
            None => return,
        }
        self.at += 1;
    }

    /// Copies the next unit and adds it to the current word.
    fn keep(&mut self) {
        match self.peek() {
            Some(Unit::Char(c)) => self.word.text.push(c),
            Some(Unit::Value(value)) => {
                self.word.text.push(VALUE);
                self.word.values.push(value);
            }
            None => {}
        }
        self.copy();
    }

    /// Parses commands up to the end, or up to the closing `)`.
    fn commands(&mut self, in_parentheses: bool) {
        let outer = std::mem::take(&mut self.word);
        self.depth += 1;
        let mut command = Command { here: self.here.len(), ..Command::default() };
        let mut list = self.script.hidden.begin();
        // One entry for each open `case`: whether a pattern comes next.
        let mut cases: Vec<bool> = Vec::new();
        while let Some(unit) = self.peek() {
            let in_pattern = cases.last() == Some(&true);
            match unit {
                Unit::Char(' ' | '\t') => self.copy(),
                Unit::Char('#') => {
                    while self.peek().is_some_and(|unit| unit != Unit::Char('\n')) {
                        self.copy();
                    }
                }
                Unit::Char(';' | '&' | '|' | '<' | '>' | '(' | ')' | '\n') if command.is("[[") => self.copy(),
                Unit::Char('\n') => {
                    self.end_command(&mut command, &mut list, Next::Line);
                    self.copy();
                    self.here_documents();
                    command.here = 0;
                }
                Unit::Char(c @ (';' | '&' | '|')) => {
                    let next = match c {
                        ';' => Next::Line,
                        '|' if !self.is_at(self.at + 1, '|') => Next::Pipe,
                        _ => Next::Other,
                    };
                    self.end_command(&mut command, &mut list, next);
                    self.copy();
                    if c == ';' && (self.is_at(self.at, ';') || self.is_at(self.at, '&')) {
                        self.script.hidden.mark(&mut list, ";;");
                        self.copy();
                        cases.last_mut().into_iter().for_each(|pattern| *pattern = true);
                    }
                }
                Unit::Char('<' | '>') => self.redirection(),
                Unit::Char('(') if in_pattern => self.copy(),
                Unit::Char('(') => self.parentheses(command.words.is_empty()),
                Unit::Char(')') if in_pattern => {
                    self.copy();
                    cases.last_mut().into_iter().for_each(|pattern| *pattern = false);
                }
                Unit::Char(')') if in_parentheses => break,
                Unit::Char(')') => self.copy(),
                Unit::Char(_) | Unit::Value(_) => {
                    let is_first = command.words.is_empty();
                    let word = self.word(is_first && !in_pattern);
                    match word.text.as_str() {
                        "" => {}
                        "esac" if is_first => drop(cases.pop()),
                        _ if in_pattern => {}
                        "]]" if command.is("[[") => self.end_command(&mut command, &mut list, Next::Other),
                        "in" if command.is("case") && command.words.len() == 2 => {
                            cases.push(true);
                            command.words.clear();
                        }
                        text if is_first && (KEYWORDS.contains(&text) || is_assignment(text)) => self.script.hidden.mark(&mut list, text),
                        text if self.is_redirected() && text.bytes().all(|byte| byte.is_ascii_digit()) => {}
                        _ => command.words.push(word),
                    }
                }
            }
        }
        self.end_command(&mut command, &mut list, Next::Line);
        self.script.hidden.end(list);
        self.depth -= 1;
        self.word = outer;
    }

    fn end_command(&mut self, command: &mut Command, list: &mut List, next: Next) {
        self.script.hidden.command(list, &command.words, next);
        self.script.code.extend(nested::code(&command.words));
        self.script.numbers.extend(nested::numbers(&command.words));
        let reader = nested::reads_input(&command.words);
        self.here.iter_mut().skip(command.here).for_each(|here| here.reader = reader);
        *command = Command { here: self.here.len(), ..Command::default() };
    }

    fn is_redirected(&self) -> bool {
        self.is_at(self.at, '<') || self.is_at(self.at, '>')
    }

    /// Parses `<` or `>` with the name of the file, or a here-document.
    fn redirection(&mut self) {
        if self.is_at(self.at, '<') && self.is_at(self.at + 1, '<') && !self.is_at(self.at + 2, '<') {
            return self.here_operator();
        }
        while let Some(Unit::Char('<' | '>' | '&' | '|')) = self.peek() {
            self.copy();
        }
        while let Some(Unit::Char(' ' | '\t')) = self.peek() {
            self.copy();
        }
        if !matches!(self.peek(), Some(Unit::Char('\n' | '#' | ';' | '(' | ')'))) {
            self.word(false);
        }
    }

    /// Parses commands in parentheses, or `((...))` arithmetic at the start of a command.
    fn parentheses(&mut self, is_first: bool) {
        if self.depth >= DEPTH_MAX {
            self.copy();
        } else if is_first && self.is_at(self.at + 1, '(') && self.closes_twice(self.at + 2) {
            self.depth += 1;
            self.arithmetic();
            self.depth -= 1;
        } else {
            self.copy();
            self.commands(true);
            self.copy();
        }
    }

    /// Parses one word. `is_first` is true if it may be an assignment.
    fn word(&mut self, mut is_first: bool) -> Word {
        let outer = std::mem::take(&mut self.word);
        let begin = self.seal();
        while let Some(unit) = self.peek() {
            match unit {
                Unit::Char(' ' | '\t' | '\n' | ';' | '&' | '|' | '<' | '>' | '(' | ')') => break,
                Unit::Char('\\') => self.escape(),
                Unit::Char('\'') => self.single_quotes(false),
                Unit::Char('"') => self.double_quotes(),
                Unit::Char('`') => self.backticks(false),
                Unit::Char('$') => self.dollar(false),
                Unit::Char('{') => self.braces(),
                // Only the first `=` can follow a name. To look at the word for each one would take quadratic time.
                Unit::Char('=') if std::mem::take(&mut is_first) && is_name(&self.word.text) => {
                    for piece in &mut self.script.pieces[begin..] {
                        if let Piece::Variable(value) = *piece {
                            *piece = Piece::Word(value);
                        }
                    }
                    self.keep();
                }
                Unit::Char(_) | Unit::Value(_) => self.keep(),
            }
        }
        std::mem::replace(&mut self.word, outer)
    }

    /// Parses a backslash outside of quotes. Before a value it is dropped: the value needs no
    /// escape.
    fn escape(&mut self) {
        match self.unit(self.at + 1) {
            Some(Unit::Value(_)) => self.at += 1,
            Some(Unit::Char('\n')) => {
                self.copy();
                self.copy();
            }
            Some(Unit::Char(_)) | None => {
                self.copy();
                self.keep();
            }
        }
    }

    /// Parses a backslash where it only escapes characters that would be expanded. Before any other
    /// character it is an ordinary character.
    pub(super) fn escape_in_quotes(&mut self) {
        self.copy();
        match self.peek() {
            Some(Unit::Value(_)) => self.text("\\"),
            Some(Unit::Char(_)) | None => self.keep(),
        }
    }

    /// Parses `'...'`, or `$'...'` if `with_escapes` is true.
    fn single_quotes(&mut self, with_escapes: bool) {
        self.copy();
        while let Some(unit) = self.peek() {
            match unit {
                Unit::Char('\'') => return self.copy(),
                Unit::Char('\\') if with_escapes => self.escape_in_quotes(),
                Unit::Char(_) => self.keep(),
                Unit::Value(_) => {
                    self.text("'\"");
                    self.keep();
                    self.text(if with_escapes { "\"$'" } else { "\"'" });
                }
            }
        }
    }

    fn double_quotes(&mut self) {
        self.copy();
        while let Some(unit) = self.peek() {
            match unit {
                Unit::Char('"') => return self.copy(),
                Unit::Char('\\') => self.escape_in_quotes(),
                Unit::Char('`') => self.backticks(true),
                Unit::Char('$') => self.dollar(true),
                Unit::Char(_) | Unit::Value(_) => self.keep(),
            }
        }
    }

    pub(super) fn dollar(&mut self, in_quotes: bool) {
        self.copy();
        match self.peek() {
            Some(Unit::Char('\'')) if !in_quotes => self.single_quotes(true),
            Some(Unit::Char('(' | '{')) if self.depth >= DEPTH_MAX => self.copy(),
            Some(Unit::Char('(')) => self.parentheses(true),
            Some(Unit::Char('{')) => {
                self.depth += 1;
                self.parameter(in_quotes);
                self.depth -= 1;
            }
            _ => {}
        }
    }

    /// True if the two parentheses that were opened before `from` are also closed by two in a row.
    /// Only then they are arithmetic, and not a subshell inside of another.
    fn closes_twice(&self, from: usize) -> bool {
        let closing = self.closing.get_or_init(|| {
            let (mut open, mut closing) = (Vec::new(), BTreeMap::new());
            for (at, unit) in self.units.iter().enumerate() {
                match unit {
                    Unit::Char('(') => open.push(at),
                    Unit::Char(')') => closing.extend(open.pop().map(|opened| (opened, at))),
                    _ => {}
                }
            }
            closing
        });
        closing.get(&(from - 1)).is_some_and(|at| self.is_at(at + 1, ')'))
    }

    /// Parses arithmetic in `((...))`.
    fn arithmetic(&mut self) {
        self.copy();
        self.copy();
        let mut open = 2_usize;
        while let Some(unit) = self.peek() {
            match unit {
                Unit::Char('(') => open += 1,
                Unit::Char(')') => open -= 1,
                // Deeper substitutions count as arithmetic, so their values must be numbers.
                Unit::Char('$') if self.depth < DEPTH_MAX => {
                    self.dollar(true);
                    continue;
                }
                Unit::Char('`') => {
                    self.backticks(true);
                    continue;
                }
                Unit::Value(value) => drop(self.script.numbers.insert(value)),
                Unit::Char(_) => {}
            }
            self.copy();
            if open == 0 {
                return;
            }
        }
    }

    /// Parses `${name}`, `${name:-word}` and similar expansions.
    fn parameter(&mut self, in_quotes: bool) {
        self.copy();
        if let Some(Unit::Char('#' | '!' | '@' | '*' | '?' | '-' | '$')) = self.peek() {
            self.copy();
        }
        while let Some(unit) = self.peek() {
            match unit {
                Unit::Char(c) if is_name_part(c) => self.copy(),
                Unit::Value(value) => {
                    self.script.pieces.push(Piece::Word(value));
                    self.at += 1;
                }
                Unit::Char(_) => break,
            }
        }
        let colon = usize::from(self.is_at(self.at, ':'));
        let is_default = matches!(self.unit(self.at + colon), Some(Unit::Char('-' | '=' | '?' | '+')));
        let is_number = !is_default && (colon == 1 || self.is_at(self.at, '['));
        // The quotes around the expansion also apply to a default value, but not to a pattern.
        let in_quotes = in_quotes && is_default;
        while let Some(unit) = self.peek() {
            match unit {
                Unit::Char('}') => return self.copy(),
                Unit::Char('\\') if in_quotes => self.escape_in_quotes(),
                Unit::Char('\\') => self.escape(),
                Unit::Char('"') => self.double_quotes(),
                Unit::Char('\'') if !in_quotes => self.single_quotes(false),
                Unit::Char('`') => self.backticks(in_quotes),
                Unit::Char('$') => self.dollar(in_quotes),
                Unit::Value(value) if is_number => {
                    self.script.numbers.insert(value);
                    self.copy();
                }
                Unit::Char(_) | Unit::Value(_) => self.keep(),
            }
        }
    }

    /// Parses `{1..9}`, where some shells expand no variable. Any other brace is an ordinary
    /// character.
    fn braces(&mut self) {
        let is_plain =
            |unit: &&Unit| matches!(unit, Unit::Value(_)) || matches!(unit, Unit::Char(c) if is_name_part(*c) || "-.".contains(*c));
        let inside = self.units[self.at + 1..self.end].iter().take_while(is_plain).count();
        let close = self.at + 1 + inside;
        let dots = self.units[self.at + 1..close].windows(2).any(|two| two == [Unit::Char('.'); 2]);
        self.keep();
        if !(dots && self.is_at(close, '}')) {
            return;
        }
        while self.at < close {
            match self.units[self.at] {
                Unit::Value(value) => {
                    self.script.pieces.push(Piece::Word(value));
                    self.at += 1;
                }
                Unit::Char(_) => self.keep(),
            }
        }
    }

    /// Parses a command in backticks, which needs an extra level of escapes. If it contains a
    /// value, it is rewritten to `$(...)`, which does not.
    pub(super) fn backticks(&mut self, in_quotes: bool) {
        let mut inside = Vec::new();
        let mut close = self.at + 1;
        loop {
            match self.unit(close) {
                None | Some(Unit::Char('`')) => break,
                Some(Unit::Char('\\')) => {
                    let next = self.unit(close + 1);
                    let is_escaped = matches!(next, Some(Unit::Char('\\' | '`' | '$'))) || (in_quotes && next == Some(Unit::Char('"')));
                    close += usize::from(is_escaped);
                    inside.extend(self.unit(close));
                }
                Some(unit) => inside.push(unit),
            }
            close += 1;
        }
        let has_values = inside.iter().any(|unit| matches!(unit, Unit::Value(_)));
        if close == self.end || !has_values || self.depth >= DEPTH_MAX {
            while self.at <= close && self.at < self.end {
                self.copy();
            }
            return;
        }
        let Script { pieces, numbers, code, .. } = Reader::new(&inside, self.depth + 1).script();
        self.script.numbers.extend(numbers);
        self.script.code.extend(code);
        // A space, because `$((` would start arithmetic.
        self.text(if inside.first() == Some(&Unit::Char('(')) { "$( " } else { "$(" });
        for piece in pieces {
            match piece {
                Piece::Text(text) => self.text(&text),
                Piece::Variable(_) | Piece::Word(_) => self.script.pieces.push(piece),
            }
        }
        // A backslash at the end is an ordinary character. Escape it, so that it does not affect
        // the next character.
        if inside.iter().rev().take_while(|unit| **unit == Unit::Char('\\')).count() % 2 == 1 {
            self.text("\\");
        }
        // A comment or a here-document needs a line break before the closing parenthesis.
        let is_open = inside.iter().any(|unit| matches!(unit, Unit::Char('#' | '<')));
        self.text(if is_open { "\n)" } else { ")" });
        self.at = close + 1;
    }
}

fn is_name_part(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// True if this text may stand before the `=` of an assignment.
fn is_name(text: &str) -> bool {
    !text.is_empty() && !text.starts_with(|c: char| c.is_ascii_digit()) && text.chars().all(|c| is_name_part(c) || c == VALUE)
}

fn is_assignment(text: &str) -> bool {
    text.split_once('=').is_some_and(|(name, _)| is_name(name.trim_end_matches('+')))
}
