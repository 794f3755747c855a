//! Runs conformance cases of CEL. They are not part of this project: `QUORUS_CEL_SPEC` names a folder with files of cel-spec, in the text
//! format of protobuf.

use std::{env, fs, iter::Peekable, sync::Arc};

use quorus_engine::Formula;
use serde_json::{Value, json};

/// A value of the text format: a scalar, or a message with fields.
#[derive(Debug, Default)]
struct Node {
    scalar: String,
    fields: Vec<(String, Node)>,
}

impl Node {
    fn read(tokens: &mut Peekable<impl Iterator<Item = String>>) -> Self {
        let mut message = Self::default();
        while let Some(name) = tokens.next().filter(|token| token != "}") {
            let value = match tokens.next().unwrap().as_str() {
                "{" => Self::read(tokens),
                token => {
                    let mut scalar = token.strip_prefix('"').unwrap_or(token).to_owned();
                    // Texts that follow each other are one.
                    while let Some(more) = tokens.next_if(|token| token.starts_with('"')) {
                        scalar.push_str(&more[1..]);
                    }
                    Self { scalar, fields: Vec::new() }
                }
            };
            message.fields.push((name, value));
        }
        message
    }

    fn all(&self, name: &'static str) -> impl Iterator<Item = &Self> {
        self.fields.iter().filter(move |(known, _)| known == name).map(|(_, value)| value)
    }

    fn one(&self, name: &'static str) -> &Self {
        self.all(name).next().unwrap_or_else(|| panic!("no {name} in {self:?}"))
    }

    /// The CEL type and the JSON of a `cel.expr.Value`. Bytes become a text.
    fn typed(&self) -> (&'static str, Value) {
        let (kind, Self { scalar, .. }) = &self.fields[0];
        match kind.as_str() {
            "string_value" => ("string", json!(scalar)),
            "bytes_value" => ("bytes", json!(scalar)),
            "int64_value" => ("int", scalar.parse().unwrap()),
            "bool_value" => ("bool", scalar.parse().unwrap()),
            other => panic!("this test can't read a {other}"),
        }
    }
}

/// Splits a file into words, braces and texts. A text is unescaped, and begins with `"`.
fn tokens(file: &str) -> Vec<String> {
    let (mut tokens, mut chars) = (Vec::new(), file.chars().peekable());
    while let Some(first) = chars.next() {
        match first {
            '#' => while chars.next_if(|c| *c != '\n').is_some() {},
            '{' | '}' => tokens.push(first.to_string()),
            '"' | '\'' => {
                let mut text = '"'.to_string();
                while let Some(c) = chars.next().filter(|c| *c != first) {
                    text.push(if c == '\\' { unescaped(&mut chars) } else { c });
                }
                tokens.push(text);
            }
            _ if first.is_whitespace() || matches!(first, ':' | ',') => {}
            _ => {
                let rest = std::iter::from_fn(|| chars.next_if(|c| c.is_alphanumeric() || matches!(c, '_' | '.')));
                tokens.push(std::iter::once(first).chain(rest).collect());
            }
        }
    }
    tokens
}

fn unescaped(chars: &mut impl Iterator<Item = char>) -> char {
    match chars.next().unwrap() {
        'n' => '\n',
        'U' => char::from_u32(u32::from_str_radix(&chars.take(8).collect::<String>(), 16).unwrap()).unwrap(),
        c @ ('\\' | '"' | '\'') => c,
        other => panic!("this test can't read the escape \\{other}"),
    }
}

/// Runs a case. One that expects an error must compile, and fail when it is evaluated.
fn check(case: &Node) -> Result<(), String> {
    let source = &case.one("expr").scalar;
    let names: Vec<&str> = case.all("bindings").map(|binding| binding.one("key").scalar.as_str()).collect();
    let documents: Vec<_> = case.all("bindings").map(|binding| Arc::new(binding.one("value").one("value").typed().1)).collect();
    let evaluate = |source: &str| match Formula::compile(source, &names) {
        Ok(formula) => Ok(formula.evaluate(&documents)),
        Err(problems) => Err(format!("{source} is refused: {}", problems[0])),
    };
    if case.all("eval_error").next().is_some() {
        return evaluate(source)?.map_or(Ok(()), |value| Err(format!("{source} is {value}, and not an error")));
    }
    let (kind, value) = case.all("value").next().map_or(("bool", json!(true)), Node::typed);
    let found = evaluate(&format!("[type({source}), {}({source})]", if kind == "bytes" { "string" } else { "dyn" }))?;
    if found == Ok(json!([kind, value])) { Ok(()) } else { Err(format!("{source} is {found:?}, and not {value}")) }
}

#[test]
#[ignore = "needs celspec"]
fn the_conformance_cases_of_cel_pass() {
    let folder = env::var_os("QUORUS_CEL_SPEC").expect("QUORUS_CEL_SPEC names the folder with the cases");
    for name in ["string_ext.textproto", "encoders_ext.textproto"] {
        let text = fs::read_to_string(std::path::Path::new(&folder).join(name)).unwrap();
        let file = Node::read(&mut tokens(&text).into_iter().peekable());
        let cases: Vec<_> = file.all("section").flat_map(|section| section.all("test")).collect();
        assert_eq!(cases.len(), text.matches(" expr:").count(), "all cases of {name} are read");
        // Expressions have no protobuf messages.
        let cases = cases.into_iter().filter(|case| !case.one("expr").scalar.contains("cel.expr.conformance."));
        let failures: Vec<_> = cases.filter_map(|case| check(case).err()).collect();
        assert!(failures.is_empty(), "{name}:\n{}", failures.join("\n"));
    }
}
