//! Finds out whether the expressions in a text of a template read a parameter.

/// The fields that contain only an expression, without `${...}`.
const BARE: [&str; 6] = [".if", ".until", ".match", ".condition", ".fail_if", "_expression"];

/// True if an expression reads the value of this parameter, or reads `input` as a whole. `path` is the path of the text.
pub(super) fn reads(path: &str, text: &str, name: &str) -> bool {
    let is_in_value = [".with.", ".set.", ".body.", ".output."].iter().any(|field| path.contains(field));
    if !is_in_value && BARE.iter().any(|field| path.ends_with(field)) {
        return expression_reads(text, name);
    }
    text.match_indices("${").any(|(at, _)| !text[..at].ends_with('$') && expression_reads(&text[at + 2..], name))
}

fn is_part(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Reads `source` up to its end, or up to the brace that closes the expression.
fn expression_reads(source: &str, name: &str) -> bool {
    let (mut depth, mut quote, mut chars) = (0_usize, None, source.char_indices());
    while let Some((at, c)) = chars.next() {
        match (quote, c) {
            (Some(_), '\\') => drop(chars.next()),
            (Some(open), _) => quote = (c != open).then_some(open),
            (None, '\'' | '"') => quote = Some(c),
            (None, '{') => depth += 1,
            (None, '}') if depth == 0 => break,
            (None, '}') => depth -= 1,
            (None, _) => {
                let (before, rest) = source.split_at(at);
                let is_root = !before.ends_with(is_part) && !before.ends_with('.') && !before.ends_with(".?");
                if let Some(after) = rest.strip_prefix("input").filter(|after| is_root && !after.starts_with(is_part))
                    && member(after).is_none_or(|member| member == name && !before.trim_end().ends_with("has("))
                {
                    return true;
                }
            }
        }
    }
    false
}

/// The name in a `.name`, `.?name` or `['name']` at the beginning of a text. `None` for a call such as `.size()`, and for a computed name.
fn member(text: &str) -> Option<&str> {
    let (mark, rest) = text.trim_start().split_at_checked(1)?;
    let rest = rest.trim_start().trim_start_matches('?');
    let (name, after) = match mark {
        "." => rest.split_at(rest.find(|c| !is_part(c)).unwrap_or(rest.len())),
        "[" => rest.strip_prefix(['\'', '"'])?.split_once(['\'', '"']).filter(|(_, after)| after.trim_start().starts_with(']'))?,
        _ => return None,
    };
    (!after.starts_with('(')).then_some(name)
}
