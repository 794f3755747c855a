//! Converts `when`, and the expressions of `{{=...}}` that CEL can express.

use super::{
    Refusal,
    document::At,
    scope::{Scope, status_path},
    text::{Text, bare, quoted},
};

/// Longer ones come first.
const OPERATORS: [&str; 13] = ["&&", "||", "==", "!=", "<=", ">=", "=~", "!~", "<", ">", "!", "(", ")"];
const BY_HAND: &str = "write it in CEL by hand; `quorus explain` and the manual list its functions";

enum Token {
    Operator(&'static str),
    Operand(Text),
}

/// Converts a `when`. Argo puts the values into it, and then reads each word as a text or a number.
pub(super) fn when(at: &At<'_>, scope: &Scope<'_>) -> Result<String, Refusal> {
    let refusal = || at.refusal("this condition can't be converted", BY_HAND);
    let source = at.text();
    let whole = source.trim().strip_prefix("{{=").and_then(|rest| rest.strip_suffix("}}")).filter(|inner| !inner.contains("{{"));
    if let Some(inner) =
        whole.filter(|inner| ["==", "!=", "<", ">"].iter().any(|operator| inner.contains(operator)) && !inner.contains('?'))
    {
        return expression(inner, scope, at);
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

/// Converts an expression whose value becomes a part of a text.
pub(super) fn text_of_expression(source: &str, scope: &Scope<'_>, at: &At<'_>) -> Result<String, Refusal> {
    Ok(format!("text({})", bare(&expression(source, scope, at)?)))
}

/// Converts an expression of the language expr, as far as it has the same syntax and meaning as CEL.
pub(super) fn expression(source: &str, scope: &Scope<'_>, at: &At<'_>) -> Result<String, Refusal> {
    let refusal = |part: &str| at.refusal(format!("`{part}` in this expression can't be converted"), BY_HAND);
    let (mut rest, mut converted) = (source.trim(), String::new());
    while let Some(first) = rest.chars().next() {
        let length = if ['\'', '"'].contains(&first) {
            let end = 2 + rest[1..].find(first).filter(|end| !rest[..=*end].contains('\\')).ok_or_else(|| refusal(rest))?;
            converted.push_str(&quoted(&rest[1..end - 1]));
            end
        } else if let Some(call) = rest.strip_prefix("jsonpath(") {
            let (document, path, length) = simple_path(call).ok_or_else(|| refusal("jsonpath"))?;
            converted.push_str(&format!("json.decode({}){path}", expression(document, scope, at)?));
            "jsonpath(".len() + length
        } else if first.is_ascii_alphabetic() {
            let (name, mut length) = path_at(rest);
            converted.push_str(&match name.as_str() {
                "true" | "false" | "in" => name,
                "nil" => "null".to_owned(),
                "and" | "or" => if name == "and" { "&&" } else { "||" }.to_owned(),
                _ if rest[length..].starts_with('(') => function(&name).ok_or_else(|| refusal(&name))?.to_owned(),
                _ => match (name.split_once('.').unwrap_or((&name, "")), scope.item) {
                    (("item", _), Some(item)) => rest[..length].replacen("item", item.expression, 1),
                    (("steps" | "tasks", path), _) => match default_at(&rest[length..]) {
                        Some((default, more)) => {
                            length += more;
                            scope.with_default(default).of_step(path, at)?
                        }
                        None => scope.of_step(path, at)?,
                    },
                    _ => scope.variable(&name, at)?.expression(),
                },
            });
            length
        } else if ["??", "?.", "..", "**", "?:"].iter().any(|own| rest.starts_with(own))
            || !(first.is_ascii_digit() || "+-*<>=!&|?:(),.[] \n".contains(first))
        {
            return Err(refusal(&rest.chars().take(2).collect::<String>()));
        } else {
            converted.push(if first == '\n' { ' ' } else { first });
            1
        };
        rest = &rest[length..];
    }
    Ok(converted)
}

/// Reads `?? 'text'`. Also returns the length.
fn default_at(source: &str) -> Option<(&str, usize)> {
    let literal = source.trim_start().strip_prefix("??")?.trim_start();
    let quote = literal.chars().next().filter(|first| ['\'', '"'].contains(first))?;
    let (text, after) = literal[1..].split_once(quote).filter(|(text, _)| !text.contains('\\'))?;
    Some((text, source.len() - after.len()))
}

fn function(name: &str) -> Option<&'static str> {
    Some(match name {
        "asInt" | "int" => "int",
        "asFloat" | "float" => "double",
        "string" => "text",
        "toJson" | "toJSON" => "json.encode",
        "fromJSON" => "json.decode",
        "len" => "size",
        _ => return None,
    })
}

/// The name at the beginning of an expression, such as `steps['a-b'].outputs.result`, with dots, and its length.
fn path_at(source: &str) -> (String, usize) {
    let word = |text: &str| text.find(|c: char| !(c.is_ascii_alphanumeric() || c == '_')).unwrap_or(text.len());
    let mut end = word(source);
    let mut name = source[..end].to_owned();
    loop {
        let rest = &source[end..];
        let in_brackets = ["['", "[\""].iter().find_map(|open| rest.strip_prefix(open)?.split_once(']')).map(|(key, _)| key);
        let (key, length) = match (rest.strip_prefix('.').filter(|after| word(after) > 0), in_brackets) {
            (Some(after), _) => (&after[..word(after)], word(after) + 1),
            (None, Some(key)) => (key.trim_end_matches(['\'', '"']), key.len() + 3),
            (None, None) => return (name, end),
        };
        name = format!("{name}.{key}");
        end += length;
    }
}

/// Reads `DOCUMENT, '$.a[0].b')`, if the path has only names and indices. Also returns the length.
fn simple_path(arguments: &str) -> Option<(&str, &str, usize)> {
    let (whole, _) = arguments.split_once(')')?;
    let (document, path) = whole.split_once(',')?;
    let path = path.trim().trim_matches(['\'', '"']).strip_prefix('$')?;
    let is_simple = path.chars().all(|c| c.is_ascii_alphanumeric() || "_.[]".contains(c)) && !path.contains("..");
    is_simple.then_some((document, path, whole.len() + 1))
}
