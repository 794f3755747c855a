//! The text of a shell command, in which `<1>` stands for a value, as in the reader's tests.
//!
//! No value is lost. A value with characters that the shell could execute never becomes a part of the command.

use std::sync::Arc;

use quorus_engine::FormulaTemplate;
use serde_json::{Value, json};

use crate::{Target, seeds};

pub(super) const TARGET: Target = Target { name: "shell", check, seeds, words };

const VALUE: &str = "<1>";
/// A part of the values that are inserted. Inputs that have it are skipped.
const MARK: &str = "7350918264";

fn seeds() -> Vec<Vec<u8>> {
    let with_one_value = |text: String| (2..=5).fold(text, |text, number| text.replace(&format!("<{number}>"), VALUE));
    seeds::bytes(seeds::quoted_in_tests("node/shared/engine/src/shell/mod.rs").into_iter().map(with_one_value))
}

fn words() -> Vec<String> {
    seeds::words(
        "<1> $( $(( )) ${A:- ${A# ${A[ ${A: $' \\` \\\n <<E\n <<-E\n <<'E'\n \nE\n <<< 2>&1 {1.. A= ;; && [[␣ ␣]] ␣-eq␣ case␣a␣in␣ esac \
         if␣ let␣ eval␣ trap␣ ssh␣ sh␣-c␣ su␣ -s␣ -o␣ QUORUS_VALUE_ QUORUS_END \u{fffc}",
    )
}

fn check(input: &[u8]) -> bool {
    let Some(text) = str::from_utf8(input).ok().filter(|text| !text.contains(MARK)) else { return false };
    // A single expression would be the whole command, so a space comes first. After a `$`, an expression would be escaped.
    let text = format!(" {}", text.replace(&format!("${VALUE}"), &format!("$ {VALUE}")));
    let command = text.replace("${", "$${").replace(VALUE, "${value}");
    let Ok(template) = FormulaTemplate::compile_command(&json!({"command": command}), &["value"]) else { return false };
    let render = |value: &str| template.render(&[Arc::new(Value::from(value))]);

    let task = match render(MARK) {
        // The number of names that are tried for variables is limited.
        Err(error) if error.to_string().contains("too many underscores") => return false,
        rendered => rendered.unwrap(),
    };
    let rendered = task["command"].as_str().unwrap();
    let variables = task["env"].as_object().into_iter().flat_map(|env| env.keys());
    let as_variables: usize = variables.map(|name| rendered.matches(&format!("${{{name}}}")).count()).sum();
    assert!(as_variables + rendered.matches(MARK).count() >= text.matches(VALUE).count(), "a value is lost: {rendered}");

    if let Ok(other) = render(&format!("'\"`$({MARK});\n")) {
        assert_eq!(other["command"], task["command"], "the command depends on the value");
    }
    as_variables > 0
}
