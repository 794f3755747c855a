//! Converts `when`.

use super::{BY_HAND, BYTES_MAX, DEPTH_MAX, Kind, Parser, too_large};
use crate::argo::{
    Refusal,
    document::At,
    scope::{Scope, status_path},
    text::{Text, bare, quoted},
};

/// Longer ones come first.
const OPERATORS: [&str; 14] = ["&&", "||", "==", "!=", "<=", ">=", "=~", "!~", "<", ">", "!", "(", ")", "%"];

enum Token {
    Operator(&'static str),
    Operand(Text),
}

/// Converts a `when`. Argo puts the values into it, and then reads each word as a text or a number.
pub(in crate::argo) fn when(at: &At<'_>, scope: &Scope<'_>) -> Result<String, Refusal> {
    let refusal = || at.refusal("this condition can't be converted", BY_HAND);
    let source = at.text();
    let depths = source.chars().scan(0_usize, |depth, c| {
        *depth = (*depth + usize::from(c == '(')).saturating_sub(usize::from(c == ')'));
        Some(*depth)
    });
    // The names of variables are shorter after the conversion.
    if source.len() > 4 * BYTES_MAX || depths.max() > Some(DEPTH_MAX) {
        return Err(too_large(at));
    }
    if let Some(inner) = source.trim().strip_prefix("{{=").and_then(|rest| rest.strip_suffix("}}")).filter(|inner| !inner.contains("{{")) {
        let term = Parser::read(inner, scope, at, false)?;
        if term.kind == Kind::Bool {
            return Ok(term.code);
        }
    }
    let (mut rest, mut tokens) = (source.trim(), Vec::new());
    while !rest.is_empty() {
        let length = if let Some(operator) = OPERATORS.iter().find(|operator| rest.starts_with(**operator)) {
            tokens.push(Token::Operator(operator));
            operator.len()
        } else if let Some(quote) = rest.chars().next().filter(|first| ['\'', '"'].contains(first)) {
            let end = 1 + end_of(&rest[1..], |c| c == quote);
            tokens.push(Token::Operand(scope.text_of(rest.get(1..end).filter(|_| end < rest.len()).ok_or_else(refusal)?, at)?));
            end + 1
        } else {
            let end = end_of(rest, |c| !(c.is_alphanumeric() || "_.-".contains(c)));
            tokens.push(Token::Operand(scope.text_of(Some(&rest[..end]).filter(|word| !word.is_empty()).ok_or_else(refusal)?, at)?));
            end
        };
        if let [.., Token::Operand(left), Token::Operator("%"), Token::Operand(right)] = tokens.as_slice() {
            let remainder = format!("string(int({}) % int({}))", bare(&left.expression()), bare(&right.expression()));
            tokens.splice(tokens.len() - 3.., [Token::Operand(Text::computed(remainder))]);
        }
        rest = rest[length..].trim_start();
    }
    let (mut parts, mut rest) = (Vec::new(), tokens.as_slice());
    loop {
        let (part, length) = match rest {
            [] => return Ok(parts.join(" ").replace("( ", "(").replace(" )", ")")),
            [Token::Operand(left), Token::Operator(operator), Token::Operand(right), ..] if !["&&", "||"].contains(operator) => {
                (comparison(left, operator, right).ok_or_else(refusal)?, 3)
            }
            [Token::Operand(_), Token::Operand(_), ..] => return Err(refusal()),
            [Token::Operand(only), ..] => (only.fixed().unwrap_or_else(|| format!("({} == 'true')", only.expression())), 1),
            [Token::Operator(operator @ ("&&" | "||" | "!" | "(" | ")")), ..] => ((*operator).to_owned(), 1),
            [Token::Operator(_), ..] => return Err(refusal()),
        };
        parts.push(part);
        rest = &rest[length..];
    }
}

/// The position of the first character that ends a token, outside of `{{...}}`.
fn end_of(text: &str, ends: impl Fn(char) -> bool) -> usize {
    let mut at = 0;
    while let Some(next) = text[at..].chars().next() {
        match text[at..].strip_prefix("{{").and_then(|tag| tag.find("}}")) {
            Some(length) => at += length + 4,
            None if ends(next) => break,
            None => at += next.len_utf8(),
        }
    }
    at
}

fn comparison(left: &Text, operator: &str, right: &Text) -> Option<String> {
    let (one, two) = (left.expression(), right.expression());
    let number = |text: &Text| match text.fixed() {
        Some(fixed) => fixed.parse::<f64>().ok().filter(|number| number.is_finite()).map(|number| format!("{number:?}")),
        None => Some(format!("double({})", bare(&text.expression()))),
    };
    Some(match (operator, status_path(&one).zip(right.fixed())) {
        ("==" | "!=", Some((path, word))) if word == "Succeeded" || (word == "Failed" && path != "run.status") || word == "Skipped" => {
            format!("{path} {operator} {}", quoted(&word.to_lowercase()))
        }
        ("==" | "!=", _) => format!("{one} {operator} {two}"),
        ("=~", _) => format!("{one}.matches({two})"),
        ("!~", _) => format!("!{one}.matches({two})"),
        ("<" | "<=" | ">" | ">=", _) => format!("{} {operator} {}", number(left)?, number(right)?),
        _ => return None,
    })
}
