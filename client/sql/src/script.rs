//! Turns `sql` and `parameters` into statements for a driver. Refuses what would end the transaction, before anything is executed.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::{
    failure::Failure,
    tokens::{self, Dialect, Placed, Token, line_at},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// One transaction that can change nothing, and is never committed.
    ReadOnly,
    Transaction,
    /// Each statement is committed by itself.
    Separate,
}

pub(crate) struct Script<'p> {
    pub(crate) mode: Mode,
    /// The pragmas of SQLite that have no effect in a transaction.
    pub(crate) before: Vec<Statement<'p>>,
    pub(crate) statements: Vec<Statement<'p>>,
    /// The parameters that no statement has.
    pub(crate) unused: Vec<&'p str>,
}

pub(crate) struct Statement<'p> {
    /// With the placeholders of the database.
    pub(crate) text: String,
    /// The value of each placeholder.
    pub(crate) values: Vec<&'p Value>,
    /// The line of `sql` in which it begins.
    pub(crate) line: usize,
    /// Its first word, or the first of its main part after `with`.
    pub(crate) verb: String,
    /// True if a part in brackets after `with` changes rows. PostgreSQL does not report their number.
    pub(crate) has_uncounted_changes: bool,
}

impl Statement<'_> {
    /// True if the number that the database reports is one of changed rows.
    pub(crate) fn changes_rows(&self) -> bool {
        matches!(&*self.verb, "insert" | "update" | "delete" | "merge" | "replace")
    }
}

impl<'p> Script<'p> {
    pub(crate) fn read(dialect: Dialect, sql: &str, parameters: &'p Map<String, Value>, mut mode: Mode) -> Result<Self, Failure> {
        if sql.contains('\0') {
            return Err(Failure::mistake("`sql` has the character U+0000"));
        }
        let tokens = tokens::tokens(dialect, sql)?;
        let all = tokens::statements(&tokens);
        let pragmas = all.iter().take_while(|statement| dialect == Dialect::Sqlite && sets_foreign_keys(statement)).count();
        let (before, mut main) = all.split_at(pragmas);
        if let [first, inner @ .., last] = main
            && only(first, &["begin", "start"])
            && only(last, &["commit", "end"])
            && mode != Mode::Separate
        {
            main = inner;
        }
        if before.is_empty() && main.is_empty() {
            return Err(Failure::mistake("`sql` has no statement"));
        }
        if let [single] = main
            && (dialect, mode) == (Dialect::Mysql, Mode::Transaction)
            && !mysql_can_undo(single)
        {
            mode = Mode::Separate;
        }
        if let Some((why, statement)) = main.iter().find_map(|statement| Some((refusal(dialect, mode, statement)?, statement))) {
            return Err(Failure::mistake(why).at(line_at(sql, statement[0].1.start)));
        }
        let (mut line, mut counted) = (1, 0);
        let mut bound = |statement: &&[Placed]| {
            line += sql[counted..statement[0].1.start].matches('\n').count();
            counted = statement[0].1.start;
            bind(dialect, (sql, line), statement, parameters)
        };
        let before = before.iter().map(&mut bound).collect::<Result<_, _>>()?;
        let statements = main.iter().map(&mut bound).collect::<Result<_, _>>()?;
        Ok(Self { mode, before, statements, unused: unused(sql, &tokens, parameters)? })
    }
}

/// Fails if one of them stands in quotes, where it would be used as it is written.
fn unused<'p>(sql: &str, tokens: &[Placed], parameters: &'p Map<String, Value>) -> Result<Vec<&'p str>, Failure> {
    let used: BTreeSet<_> =
        tokens.iter().filter_map(|(token, _)| if let Token::Parameter(name) = token { Some(name) } else { None }).collect();
    for (_, range) in tokens.iter().filter(|(token, _)| *token == Token::Quoted) {
        let pieces = sql[range.clone()].split(':').collect::<Vec<_>>();
        let names = pieces.windows(2).filter(|pair| !pair[0].is_empty() && !pair[0].ends_with(tokens::is_part));
        let mut names = names.filter_map(|pair| pair[1].split(|c| !tokens::is_part(c)).next());
        if let Some(name) = names.find(|name| parameters.contains_key(*name)) {
            let message = format!("`:{name}` is in quotes, where it is no parameter; write it without them, and join texts with `concat`");
            return Err(Failure::mistake(message).at(line_at(sql, range.start)));
        }
    }
    Ok(parameters.keys().filter(|name| !used.contains(name)).map(String::as_str).collect())
}

fn word(statement: &[Placed], index: usize) -> &str {
    statement.get(index).map_or("", |(token, _)| token.word())
}

fn has(statement: &[Placed], wanted: &str) -> bool {
    statement.iter().any(|(token, _)| token.word() == wanted)
}

fn calls(statement: &[Placed], function: &str) -> bool {
    statement.windows(2).any(|pair| pair[0].0.word() == function && pair[1].0 == Token::Mark('('))
}

/// True if the statement is one of these verbs, without an option that matters.
fn only(statement: &[Placed], verbs: &[&str]) -> bool {
    let is_plain = |(token, _): &Placed| matches!(token.word(), "transaction" | "work" | "immediate" | "deferred");
    verbs.contains(&word(statement, 0)) && statement[1..].iter().all(is_plain)
}

fn sets_foreign_keys(statement: &[Placed]) -> bool {
    word(statement, 0) == "pragma"
        && has(statement, "foreign_keys")
        && statement.iter().any(|(token, _)| matches!(token, Token::Mark('=' | '(')))
}

fn verb(statement: &[Placed]) -> &str {
    let mut depth = 0;
    let is_main = |(token, _): &&Placed| {
        depth += i32::from(*token == Token::Mark('(')) - i32::from(*token == Token::Mark(')'));
        depth == 0 && matches!(token.word(), "select" | "values" | "insert" | "update" | "delete" | "merge" | "replace")
    };
    match word(statement, 0) {
        "with" => statement.iter().find(is_main).map_or("with", |(token, _)| token.word()),
        "" if statement[0].0 == Token::Mark('(') => "select",
        first => first,
    }
}

/// MySQL commits before and after most other statements, even in a read-only transaction.
fn mysql_can_undo(statement: &[Placed]) -> bool {
    match verb(statement) {
        "select" | "with" | "values" | "table" | "insert" | "update" | "delete" | "replace" | "call" | "do" => true,
        "show" | "explain" | "describe" | "desc" | "use" | "savepoint" | "release" | "rollback" => true,
        "set" => !matches!(word(statement, 1), "password" | "default" | "statement"),
        "create" | "drop" => word(statement, 1) == "temporary",
        _ => false,
    }
}

fn refusal(dialect: Dialect, mode: Mode, statement: &[Placed]) -> Option<String> {
    let first = word(statement, 0);
    let controls = match first {
        "begin" | "commit" | "end" | "abort" | "xa" => true,
        "start" | "prepare" => word(statement, 1) == "transaction",
        "rollback" => !has(statement, "to"),
        "savepoint" => mode == Mode::Separate,
        "set" => has(statement, "autocommit"),
        _ => false,
    };
    Some(match dialect {
        _ if controls && mode == Mode::Separate => {
            format!("with `transaction: false`, each statement is committed by itself; remove this `{first}`")
        }
        _ if matches!(first, "begin" | "start") && (has(statement, "isolation") || has(statement, "read")) => {
            "all statements are one transaction; give its options with `read_only: true`, or with `set transaction` in PostgreSQL"
                .to_owned()
        }
        _ if controls => format!("all statements are one transaction; remove this `{first}`, or use a step for each transaction"),
        Dialect::Postgres if first == "copy" && (has(statement, "stdin") || has(statement, "stdout")) => {
            "`copy` can't read from the worker or write to it; use `insert` with parameters, or `select` with `file`".to_owned()
        }
        // They would tell of the query for warnings, which follows each statement.
        Dialect::Mysql if first != "create" && (calls(statement, "row_count") || calls(statement, "found_rows")) => {
            "`row_count()` and `found_rows()` don't work here; the output has `changed` and `count`".to_owned()
        }
        _ if mode == Mode::Separate => return None,
        Dialect::Sqlite if sets_foreign_keys(statement) => "`pragma foreign_keys` only has an effect as the first statement".to_owned(),
        Dialect::Mysql if mode == Mode::ReadOnly && has(statement, "into") && (has(statement, "outfile") || has(statement, "dumpfile")) => {
            "this writes a file on the server; remove `read_only`, or get the rows with `file`".to_owned()
        }
        Dialect::Mysql if !mysql_can_undo(statement) && mode == Mode::ReadOnly => {
            format!("a statement that begins with `{first}` is no query; correct it, or remove `read_only`")
        }
        Dialect::Mysql if !mysql_can_undo(statement) => format!(
            "MySQL can't roll back a statement that begins with `{first}`; give it a step of its own, or write `transaction: false`"
        ),
        _ => return None,
    })
}

fn bind<'p>(
    dialect: Dialect,
    (sql, line): (&str, usize),
    statement: &[Placed],
    parameters: &'p Map<String, Value>,
) -> Result<Statement<'p>, Failure> {
    let (mut text, mut values, mut copied) = (String::new(), Vec::<&Value>::new(), statement[0].1.start);
    for (index, (token, range)) in statement.iter().enumerate() {
        let Token::Parameter(name) = token else { continue };
        let value = parameters.get(name).ok_or_else(|| {
            let known = parameters.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
            let remedy = if known.is_empty() { "add it there".to_owned() } else { format!("it has: {known}") };
            Failure::mistake(format!("`parameters` has no `{name}`; {remedy}")).at(line_at(sql, range.start))
        })?;
        let is_mark = |index: usize, mark| statement.get(index).is_some_and(|(token, _)| *token == Token::Mark(mark));
        let follows_in = |back: usize| index.checked_sub(back).is_some_and(|at| word(statement, at) == "in");
        // In `in (:name)` and `in :name`, a list stands for its elements.
        let around = match value {
            Value::Array(list) if follows_in(2) && is_mark(index - 1, '(') && is_mark(index + 1, ')') => Some((list, index - 2, index + 1)),
            Value::Array(list) if follows_in(1) => Some((list, index - 1, index)),
            Value::Array(_) if is_element_of_in(statement, index) => {
                let message = format!("the list `:{name}` must stand alone, as `in (:{name})`; add other values to it in `parameters`");
                return Err(Failure::mistake(message).at(line_at(sql, range.start)));
            }
            _ => None,
        };
        let mut place = range.clone();
        let placeholder = if dialect == Dialect::Postgres {
            // One number for each name lets the server see that two expressions are the same, as `group by` needs.
            let number = 1 + values.iter().position(|known| std::ptr::eq(*known, value)).unwrap_or(values.len());
            values.extend((number > values.len()).then_some(value));
            match around {
                Some((_, first, last)) => {
                    let is_negated = first > 0 && word(statement, first - 1) == "not";
                    place = statement[first - usize::from(is_negated)].1.start..statement[last].1.end;
                    format!("{}(${number})", if is_negated { "<> all" } else { "= any" })
                }
                None => format!("${number}"),
            }
        } else if let Some((list, first, last)) = around {
            place = statement[first].1.end..statement[last].1.end;
            values.extend(list);
            match dialect {
                Dialect::Mysql if list.is_empty() => " (select null from dual where false)".to_owned(),
                _ => format!(" ({})", vec!["?"; list.len()].join(", ")),
            }
        } else {
            values.push(value);
            let is_operand = [index.wrapping_sub(1), index + 1].into_iter().any(|at| "+-*/%".chars().any(|mark| is_mark(at, mark)));
            // MySQL would calculate with a text as with a double.
            let digits = value.as_str().filter(|_| dialect == Dialect::Mysql && is_operand).and_then(decimal_digits);
            digits.map_or("?".to_owned(), |(all, scale)| format!("cast(? as decimal({all}, {scale}))"))
        };
        text += &sql[copied..place.start];
        text += &placeholder;
        copied = place.end;
    }
    text += &sql[copied..statement[statement.len() - 1].1.end];
    let begins_change =
        |pair: &[Placed]| pair[0].0 == Token::Mark('(') && matches!(pair[1].0.word(), "insert" | "update" | "delete" | "merge");
    let has_uncounted_changes = dialect == Dialect::Postgres && word(statement, 0) == "with" && statement.windows(2).any(begins_change);
    Ok(Statement { text, values, line, verb: verb(statement).to_owned(), has_uncounted_changes })
}

/// True if the token is one of the values between the brackets after `in`.
fn is_element_of_in(statement: &[Placed], index: usize) -> bool {
    let mark = |at: usize| if let Some((Token::Mark(mark), _)) = statement.get(at) { *mark } else { ' ' };
    let mut depth = 0;
    let open = (0..index).rev().find(|at| {
        depth += i32::from(mark(*at) == ')') - i32::from(mark(*at) == '(');
        depth < 0
    });
    let before = open.and_then(|open| (0..open).rev().find(|at| mark(*at) != '('));
    matches!((mark(index.wrapping_sub(1)), mark(index + 1)), ('(' | ',', ')' | ',')) && before.is_some_and(|at| word(statement, at) == "in")
}

/// The digits of a decimal, in all and after its point, if MySQL has a type for it.
fn decimal_digits(text: &str) -> Option<(usize, usize)> {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let (all, is_digits) = (whole.len() + fraction.len(), whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()));
    (is_digits && (1..=65).contains(&all) && fraction.len() <= 30).then_some((all, fraction.len()))
}

/// The integer that a parameter is, also if an expression has made it `12.0`.
pub(crate) fn integer(value: &Value) -> Option<i64> {
    const EXACT_MAX: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
    value.as_i64().or_else(|| value.as_f64().filter(|number| number.fract() == 0.0 && number.abs() < EXACT_MAX).map(|number| number as i64))
}
