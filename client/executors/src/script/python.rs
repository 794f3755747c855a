//! Lets a script in Python read the values that the workflow has put into it.
//!
//! The engine writes `${QUORUS_VALUE_1}` for a text and `${QUORUS_VALUE_1_JSON}` for any other value, and puts the value into the
//! environment. Here each becomes the name of a global variable. A string with a value in it becomes an f-string.
//!
//! Invariant: the code does not depend on the values. If a script is misread, a value may be garbled, but is never executed.

use quorus_engine::{JSON_VALUE_SUFFIX, VALUE_VARIABLE};

/// Defines the variables, and runs the script as the main module.
///
/// A process that `multiprocessing` spawns reads the main module from a file. It gets this launcher, which has no values.
pub(super) const LAUNCHER: &str = r#"_run = """def _run(launcher):
    import json, os
    names = globals()
    del names["_run"]
    for name, text in os.environ.items():
        if name.startswith("QUORUS_VALUE_"):
            names[name] = text
            if name.endswith("_JSON"):
                names[name[:-5]] = json.loads(text)
    script = os.environ["QUORUS_SCRIPT"]
    if "multiprocessing" not in script and "ProcessPool" not in script:
        del os.environ["QUORUS_SCRIPT"]
    elif __name__ == "__main__":
        import atexit, contextlib, tempfile
        with contextlib.suppress(OSError), tempfile.NamedTemporaryFile("w", suffix=".py", delete=False) as file:
            atexit.register(os.remove, file.name)
            file.write("_run = %r; (lambda text: (exec(text, globals()), _run(text)))(_run)" % launcher)
            names["__file__"] = file.name
    exec(compile(script, "<command>", "exec"), names)
"""; (lambda text: (exec(text, globals()), _run(text)))(_run)"#;

/// What is open at a position of the script.
enum Open {
    Text(Text),
    /// The code between the braces of an f-string, with the number of its open brackets.
    Field(usize),
    /// What follows the `:` of a field.
    Format,
}

/// A string literal.
struct Text {
    quote: &'static str,
    /// Its letters before the quote, in lower case.
    prefix: String,
    /// Where these begin in the result.
    start: usize,
    /// Where it has braces in the result. They are doubled if it becomes an f-string.
    braces: Vec<usize>,
    has_value: bool,
}

impl Text {
    fn has_fields(&self) -> bool {
        self.prefix.contains(['f', 't'])
    }

    /// Makes an f-string of a string that has a value.
    fn close(self, code: &mut String) {
        if !self.has_value || self.has_fields() {
            return;
        }
        let written = code.split_off(self.start);
        let mut from = self.prefix.len();
        // A keyword may stand directly before the quote.
        code.extend(code.ends_with(char::is_alphanumeric).then_some(' '));
        code.push_str(if self.prefix == "r" { "rf" } else { "f" });
        for brace in self.braces.iter().map(|brace| brace - self.start) {
            code.push_str(&written[from..=brace]);
            from = brace;
        }
        code.push_str(&written[from..]);
    }
}

/// The name of the variable at the beginning of a text.
fn value_at(text: &str) -> Option<&str> {
    let name = text.strip_prefix("${").filter(|name| name.starts_with(VALUE_VARIABLE))?;
    let end = name.find(|c: char| !c.is_ascii_alphanumeric() && c != '_')?;
    name[end..].starts_with('}').then_some(&name[..end])
}

/// Replaces the values of a script by names. Its lines keep their numbers.
pub(super) fn with_names(script: &str) -> Result<String, String> {
    let (mut code, mut open, mut rest) = (String::with_capacity(script.len()), Vec::new(), script);
    while let Some(next) = rest.chars().next() {
        if let Some(name) = value_at(rest) {
            match open.last_mut() {
                Some(Open::Text(text)) if text.prefix.contains('b') => {
                    return Err("a value can't stand in bytes of Python: write \"${...}\".encode()".to_owned());
                }
                Some(Open::Text(text)) => {
                    text.has_value = true;
                    code.extend(["{", name, "}"]);
                }
                Some(Open::Format) => code.extend(["{", name, "}"]),
                Some(Open::Field(_)) | None => code.push_str(name.strip_suffix(JSON_VALUE_SUFFIX).unwrap_or(name)),
            }
            rest = &rest[name.len() + "${}".len()..];
            continue;
        }
        let length = match open.pop() {
            Some(Open::Text(text)) if rest.starts_with(text.quote) => {
                let length = text.quote.len();
                text.close(&mut code);
                length
            }
            Some(Open::Text(text)) => in_text(text, rest, &mut code, &mut open),
            Some(Open::Format) => {
                open.extend((next != '}').then_some(Open::Format).into_iter().chain((next == '{').then_some(Open::Field(0))));
                1
            }
            Some(Open::Field(depth)) => {
                open.extend(match (next, depth) {
                    ('}', 0) => None,
                    (':', 0) => Some(Open::Format),
                    ('(' | '[' | '{', _) => Some(Open::Field(depth + 1)),
                    (')' | ']' | '}', _) => Some(Open::Field(depth.saturating_sub(1))),
                    _ => Some(Open::Field(depth)),
                });
                in_code(rest, &code, &mut open)
            }
            None => in_code(rest, &code, &mut open),
        };
        let (copied, after) = rest.split_at(rest.ceil_char_boundary(length));
        code.push_str(copied);
        rest = after;
    }
    Ok(code)
}

/// Opens a string if one begins here. Returns how many bytes are copied.
fn in_code(rest: &str, code: &str, open: &mut Vec<Open>) -> usize {
    if rest.starts_with('#') {
        return rest.find('\n').unwrap_or(rest.len());
    }
    let Some(quote) = ["\"\"\"", "'''", "\"", "'"].into_iter().find(|quote| rest.starts_with(quote)) else { return 1 };
    let word = code[code.trim_end_matches(|c: char| c.is_ascii_alphanumeric() || c == '_').len()..].to_ascii_lowercase();
    let is_prefix = ["r", "u", "b", "f", "t", "br", "rb", "fr", "rf", "tr", "rt"].contains(&word.as_str());
    let prefix = if is_prefix { word } else { String::new() };
    let start = code.len() - prefix.len();
    open.push(Open::Text(Text { quote, prefix, start, braces: Vec::new(), has_value: false }));
    quote.len()
}

/// Reads the next part of a string that goes on. Returns how many bytes are copied.
fn in_text(mut text: Text, rest: &str, code: &mut String, open: &mut Vec<Open>) -> usize {
    let is_raw = text.prefix.contains('r');
    let opens_field = text.has_fields() && rest.starts_with('{') && !rest.starts_with("{{");
    let length = match rest.as_bytes() {
        [b'\\', b'N', b'{', ..] if !is_raw => rest.find(['}', '\n']).map_or(1, |end| end + 1),
        [b'\\', ..] if value_at(&rest[1..]).is_some() => {
            code.extend((!is_raw).then_some('\\'));
            1
        }
        [b'\\', b'\\' | b'"' | b'\'', ..] => 2,
        [b'{', b'{', ..] if text.has_fields() => 2,
        [b'{' | b'}', ..] => {
            text.braces.push(code.len());
            1
        }
        _ => 1,
    };
    open.push(Open::Text(text));
    open.extend(opens_field.then_some(Open::Field(0)));
    length
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_of_python_is_a_name_in_code_and_a_field_in_a_string() {
        for (script, expected) in [
            ("print(<T>, <J> + 1)", "print(T, V + 1)"),
            ("a = 'é {<T>} \\'<J>' \"{}\"", "a = f'é {{{T}}} \\'{V_JSON}' \"{}\""),
            ("# don't <T>\nR'''\\<T>'\n''' u'\\<T>\\N{DASH}'", "# don't ${T}\nrf'''\\{T}'\n''' f'\\\\{T}\\N{DASH}'"),
            ("f\"{{<T>}} {a['<T>'] + <J>:#>{b}<J>} <T>\"", "f\"{{{T}}} {a[f'{T}'] + V:#>{b}{V_JSON}} {T}\""),
            ("a if'<T>'else '${HOME}'", "a if f'{T}'else '${HOME}'"),
        ] {
            let script = script.replace("<T>", "${QUORUS_VALUE_1}").replace("<J>", "${QUORUS_VALUE_2_JSON}");
            assert_eq!(with_names(&script).unwrap().replace("QUORUS_VALUE_1", "T").replace("QUORUS_VALUE_2", "V"), expected);
        }
        assert!(with_names("b'${QUORUS_VALUE_1}'").unwrap_err().contains("encode()"));
    }
}
