//! Tests values in shell commands with real shells. Each value must arrive unchanged, and no part
//! of it may be executed.

use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use super::language::{Documents, OneStep};
use crate::expr::{EvaluationError, Reading, Template};
use crate::{SECRET_MARKER, with_values_in_place};

const READING: Reading<'_> = Reading { secrets: true, ..Reading::RUN };

fn render(with: &Value, input: &Value) -> Result<Value, EvaluationError> {
    let (template, found) = Template::compile_command(with, &OneStep, &READING);
    assert!(found.flaws.iter().all(|flaw| flaw.what.warning), "{found:?}");
    template.render(&Documents { input: input.clone(), output: Value::Null })
}

/// Executes an input as a worker does. Returns the output, and whether the command succeeded
/// without error messages.
fn execute(shell: &str, with: &Value, folder: &Path) -> (String, bool) {
    let mut command = Command::new(shell);
    command.arg("-c").arg(with["command"].as_str().unwrap()).current_dir(folder);
    for (name, value) in with["env"].as_object().into_iter().flatten() {
        command.env(name, value.as_str().unwrap());
    }
    let output = command.output().unwrap();
    (String::from_utf8_lossy(&output.stdout).into_owned(), output.status.success() && output.stderr.is_empty())
}

/// `sh`, and bash if it is installed, because the two parse some texts differently.
fn shells() -> impl Iterator<Item = &'static str> {
    static HAS_BASH: LazyLock<bool> = LazyLock::new(|| Command::new("bash").arg("-c").arg(":").output().is_ok());
    ["sh", "bash"].into_iter().filter(|shell| *shell == "sh" || *HAS_BASH)
}

/// A command that uses the value at every kind of position and writes it with a mark. The command
/// runs in an empty folder, which must stay empty.
const EVERYWHERE: &str = r#"
set -f
p() { printf '%s' "$1"; printf '<%s>' "$2"; }    # don't ${input.v}
p "${input.v}" 1
p 'it is '\''${input.v}' 2
p "$(printf '%s.' '${input.v}')" 3
p "`printf '%s.' '${input.v}'`" 4
p "$${UNSET:-${input.v}}" 5
A=${input.v}; p "$A" 6
case ${input.v} in "${input.v}") p same 7;; esac
cat <<EOF
"${input.v}" '${input.v}' $(printf %s. '${input.v}')
EOF
cat <<'EOF'
$HOME ${input.v} \ `x`
EOF
cat <<-"A B"
	${input.v}
	A B
for word in ${input.v}; do p "$word" 8; done
"#;

/// The expected output of the command above.
fn written(value: &str) -> String {
    let words: String = value.split([' ', '\t', '\n']).filter(|word| !word.is_empty()).map(|word| format!("{word}<8>")).collect();
    format!(
        "{value}<1>it is '{value}<2>{value}.<3>{value}.<4>{value}<5>{value}<6>same<7>\
         \"{value}\" '{value}' {value}.\n$HOME {value} \\ `x`\n{value}\n{words}"
    )
}

fn values() -> impl Strategy<Value = String> {
    let parts = [
        "'",
        "\"",
        "`touch a`",
        "$(touch b)",
        "; touch c;",
        "\ntouch d\n",
        "\nEOF\ntouch e\n",
        "\nA B\ntouch f\n",
        "|| touch g",
        "&",
        "|",
        ">h",
        "<",
        "\\",
        "\\\\",
        "$",
        "${",
        "}",
        "$HOME",
        "${UNSET:=x}",
        "$((",
        "))",
        " ",
        "\t",
        "*",
        "?",
        "~",
        "#",
        "!",
        "-n",
        "%s",
        "ü",
        "漢字",
        "🦀",
        "a",
        "0",
        "=",
        "esac",
        ")",
    ];
    prop::collection::vec(prop::sample::select(parts.to_vec()), 0..8).prop_map(|parts| parts.concat())
}

/// A part of a random command. Its value is harmless, so the command must do the same as with the
/// value written in place.
#[derive(Clone, Debug)]
enum Word {
    Text(&'static str),
    Value,
    Single(Vec<Word>),
    Double(Vec<Word>),
    Substitution(Vec<Word>),
    Backticks(Vec<Word>),
    Default(Vec<Word>),
    Pattern(Vec<Word>),
    Sum,
    Case(Vec<Word>),
    Here(bool, Vec<Word>),
}

fn words() -> impl Strategy<Value = Vec<Word>> {
    let leaf = prop_oneof![
        3 => Just(Word::Value),
        2 => prop::sample::select(vec!["a", "-", "\\-", "\\\\", "$${HOME}", "#", "=", "{", "}", "/", "b "]).prop_map(Word::Text),
    ];
    let word = leaf.prop_recursive(3, 24, 3, |inner| {
        let inner = prop::collection::vec(inner, 1..4);
        prop_oneof![
            inner.clone().prop_map(Word::Single),
            inner.clone().prop_map(Word::Double),
            inner.clone().prop_map(Word::Substitution),
            inner.clone().prop_map(Word::Backticks),
            inner.clone().prop_map(Word::Default),
            inner.clone().prop_map(Word::Pattern),
            Just(Word::Sum),
            inner.clone().prop_map(Word::Case),
            (any::<bool>(), inner).prop_map(|(quoted, inner)| Word::Here(quoted, inner)),
        ]
    });
    prop::collection::vec(word, 1..5)
}

fn text(words: &[Word]) -> String {
    // A here-document may contain another one, which then needs another delimiter.
    let end = |words: &[Word]| format!("E{}", text(words).matches("cat <<").count());
    let part = |word: &Word| match word {
        Word::Text(text) => (*text).to_owned(),
        Word::Value => "${input.v}".to_owned(),
        Word::Single(words) => format!("'{}'", text(words).replace('\'', "")),
        Word::Double(words) => format!("\"{}\"", text(words)),
        Word::Substitution(words) => format!("$(printf '%s|' {})", text(words)),
        Word::Backticks(words) => format!("`printf '%s|' {}`", text(words).replace('\\', "\\\\").replace('`', "\\`")),
        Word::Default(words) => format!("$${{UNSET:-{}}}", text(words)),
        // In a here-document, bash reads quotes in a pattern differently, whether they are text or
        // in variables.
        Word::Pattern(words) => format!("$${{HOME%{}}}", text(words).replace('\'', "")),
        Word::Sum => "$((1 + ${input.v} * (2 + ${input.v})))".to_owned(),
        Word::Case(words) => format!("$(case ${{input.v}} in 1|2) echo no;; (42) printf %s {};; esac)", text(words)),
        Word::Here(true, words) => format!("$(cat <<'{end}'\n{}\n{end}\n)", text(words), end = end(words)),
        Word::Here(false, words) => format!("$(cat <<{end}\n{}\n{end}\n)", text(words), end = end(words)),
    };
    words.iter().map(part).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, rng_seed: RngSeed::Fixed(17), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "slow"]
    fn a_value_arrives_whole_and_nothing_of_it_runs(value in values()) {
        let folder = std::env::temp_dir().join(format!("quorus-commands-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let with = render(&json!({"command": EVERYWHERE}), &json!({"v": value})).unwrap();
        for shell in shells() {
            let (output, _) = execute(shell, &with, &folder);
            prop_assert_eq!(&output, &written(&value), "{} of {:?}", shell, value);
        }
        let left = std::fs::read_dir(&folder).unwrap().count();
        prop_assert_eq!(left, 0, "{:?} ran", value);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, rng_seed: RngSeed::Fixed(18), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "slow"]
    fn with_a_harmless_value_a_command_does_what_its_text_says(words in words()) {
        let command = format!("printf '%s,' {}", text(&words));
        let with = render(&json!({"command": command}), &json!({"v": "42"})).unwrap();
        let plain = json!({"command": command.replace("${input.v}", "42").replace("$${", "${")});
        // Some commands have `*`, which names the files of the folder: it has to stay empty.
        let folder = std::env::temp_dir().join(format!("quorus-plain-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        for shell in shells() {
            let expected = execute(shell, &plain, &folder);
            if expected.1 {
                prop_assert_eq!(execute(shell, &with, &folder), expected, "{}: {} became {}", shell, command, with["command"]);
            }
        }
    }
}

#[test]
fn values_are_text_whatever_their_type_and_the_environment_of_the_author_stays() {
    let input = json!({"n": 1.5, "yes": true, "none": null, "list": [1, "a b"], "env": {"A": "1", "QUORUS_VALUE_1": "mine"}});
    let with = json!({"command": "x ${input.n} ${input.yes} ${input.none} ${input.list} ${input.n}", "env": {"B": "${input.n}"}, "stdin": "${input.n}"});
    let expected = json!({
        "command": "x ${QUORUS_VALUE_1} ${QUORUS_VALUE_2} ${QUORUS_VALUE_3} ${QUORUS_VALUE_4} ${QUORUS_VALUE_1}",
        "env": {"B": 1.5, "QUORUS_VALUE_1": "1.5", "QUORUS_VALUE_2": "true", "QUORUS_VALUE_3": "null", "QUORUS_VALUE_4": "[1,\"a b\"]"},
        "stdin": 1.5,
    });
    assert_eq!(render(&with, &input).unwrap(), expected);
    let with = json!({"command": "x ${input.n}", "env": "${input.env}"});
    let expected = json!({"command": "x ${QUORUS_VALUE__1}", "env": {"A": "1", "QUORUS_VALUE_1": "mine", "QUORUS_VALUE__1": "1.5"}});
    assert_eq!(render(&with, &input).unwrap(), expected);
}

#[test]
fn long_commands_are_not_read_once_for_each_of_their_parts() {
    let input = json!({"n": 1});
    let unclosed = json!({"command": format!("{} x ${{input.n}}", "(( '(((' ) ); ".repeat(50_000))});
    assert!(render(&unclosed, &input).unwrap()["command"].as_str().unwrap().ends_with("x ${QUORUS_VALUE_1}"));
    let underscores = json!({"command": format!("QUORUS_VALUE{} ${{input.n}}", "_".repeat(500_000))});
    assert!(format!("{:?}", render(&underscores, &input).unwrap_err()).contains("too many underscores"));
}

#[test]
fn people_see_values_in_their_places() {
    let with = json!({"command": "echo 'a ${input.v}' \"${input.v}\"", "env": {"A": "1"}});
    let rendered = render(&with, &json!({"v": "x; y"})).unwrap();
    assert_eq!(with_values_in_place(rendered), json!({"command": "echo 'a x; y' \"x; y\"", "env": {"A": "1"}}));
    for other in
        [json!(null), json!({"command": ["a"], "env": {"QUORUS_VALUE_1": "b"}}), json!({"command": "a", "env": {"QUORUS_VALUE_1": "b"}})]
    {
        assert_eq!(with_values_in_place(other.clone()), other);
    }
}

#[test]
fn what_is_no_text_with_values_stays_as_it_was() {
    let input = json!({"command": "a; b", "v": "x y"});
    for (command, expected) in [
        (json!("${input.command}"), json!("a; b")),
        (json!(["echo", "${input.v}"]), json!(["echo", "x y"])),
        (json!("echo $HOME $${HOME}"), json!("echo $HOME ${HOME}")),
        (json!("${secrets.script}"), json!(format!("{SECRET_MARKER}script}}}}"))),
    ] {
        assert_eq!(render(&json!({"command": command}), &input).unwrap(), json!({"command": expected}));
    }
}

#[test]
fn secrets_go_into_the_environment_and_not_into_the_text() {
    let with = json!({"command": "curl -H 'Authorization: ${secrets.token}' ${secrets[input.name]}"});
    let rendered = render(&with, &json!({"name": "other"})).unwrap();
    assert_eq!(rendered["command"], "curl -H 'Authorization: '\"${QUORUS_VALUE_1}\"'' ${QUORUS_VALUE_2}");
    assert_eq!(rendered["env"]["QUORUS_VALUE_1"], format!("{SECRET_MARKER}token}}}}"));
    assert_eq!(rendered["env"]["QUORUS_VALUE_2"], format!("{SECRET_MARKER}other}}}}"));
    let (_, found) = Template::compile_command(&with, &OneStep, &READING);
    assert!(found.secrets.names.contains("token") && found.secrets.computed);
}

#[test]
fn where_a_shell_takes_no_variable_only_harmless_values_are_put() {
    let render =
        |command: &str, value: Value| render(&json!({"command": command}), &json!({"v": value})).map(|with| with["command"].clone());
    assert_eq!(render("echo $${TOKEN_${input.v}}", json!("EU")).unwrap(), "echo ${TOKEN_EU}");
    assert!(render("echo $${TOKEN_${input.v}}", json!("EU:-$(x)")).unwrap_err().to_string().contains("part of a name"));
    for number in [json!(-7), json!("2 * (3 + 0x1F)"), json!(""), json!(null)] {
        assert_eq!(render("echo $((1 + ${input.v}))", number).unwrap(), "echo $((1 + ${QUORUS_VALUE_1}))");
    }
    for code in ["a[$(touch x)]", "QUORUS_VALUE_2", "1, b"] {
        assert!(render("echo $((1 + ${input.v}))", json!(code)).unwrap_err().to_string().contains("not a number"), "{code}");
    }
}

#[test]
fn a_variable_of_the_shell_is_hinted_at() {
    let hint = |command: &str| {
        let (_, found) = Template::compile_command(&json!({"command": command}), &OneStep, &READING);
        found.flaws.into_iter().find(|flaw| !flaw.what.warning).and_then(|flaw| flaw.what.hint).unwrap_or_default()
    };
    for (command, expected) in [
        ("ls ${HOME}/x", "a variable of the shell is written `$HOME` or `$${HOME}`"),
        ("${INPUT}", "a variable of the shell is written `$INPUT` or `$${INPUT}`"),
        ("for f in *; do echo ${f}; done", "a variable of the shell is written `$f` or `$${f}`"),
        ("echo ${HOME:-/root}", "for the shell this is written `$${HOME:-/root}`"),
        ("echo ${file%.txt}", "for the shell this is written `$${file%.txt}`"),
        ("echo ${inptu}", "did you mean `input`?"),
    ] {
        assert_eq!(hint(command).text, expected, "{command}");
    }
}

#[test]
fn whoever_hands_a_value_to_a_program_that_reads_code_is_warned() {
    let (_, found) = Template::compile_command(&json!({"command": "sh -c 'echo ${input.v}'; echo ${input.v}"}), &OneStep, &READING);
    let [flaw] = found.flaws.as_slice() else { panic!("{found:?}") };
    assert_eq!((flaw.path.as_str(), flaw.what.offset, flaw.what.warning), (".command", Some(14), true));
    assert_eq!(flaw.what.message, "`sh` reads this value as code");
    assert!(flaw.what.hint.as_ref().unwrap().contains("env: {VALUE: \"${input.v}\"}"), "{flaw:?}");

    let list = json!({"command": ["sudo", "sh", "-c", "echo ${input.v}", "${input.v}"]});
    let (_, found) = Template::compile_command(&list, &OneStep, &READING);
    let [flaw] = found.flaws.as_slice() else { panic!("{found:?}") };
    assert_eq!((flaw.path.as_str(), flaw.what.offset, flaw.what.warning), (".command[3]", Some(7), true));
    for silent in
        [json!(["sh", "-c", "${input.script}"]), json!(["echo", "a ${input.v}"]), json!(["sh", "-c", "echo \"$1\"", "sh", "a ${input.v}"])]
    {
        let (_, found) = Template::compile_command(&json!({"command": silent}), &OneStep, &READING);
        assert!(found.flaws.is_empty(), "{found:?}");
    }
}

#[test]
fn the_text_of_an_input_is_that_of_its_value() {
    let large = "x".repeat(crate::Payload::BYTES_MAX / 2);
    let input = json!({"b": [1, 2.5, null], "a\"": {"ü\n": true}, "large": large, "smuggled": [format!("{}a}}}}", crate::SECRET_MARKER)]});
    let templates = [
        json!("${input}"),
        json!("${input.b}"),
        json!({"z\t": "${input.b}", "list": ["${input['a\"']}", [], {}, "n=${input.b[0] + 1}", 7], "key": "${secrets.key}"}),
        json!({"command": "echo ${input.b}"}),
        json!(["${input.missing}"]),
        json!(["${input.large}", "${input.large}"]),
        json!({"a": "${input.smuggled}"}),
    ];
    for with in templates {
        let (template, _) = Template::compile_command(&with, &OneStep, &READING);
        let scope = Documents { input: input.clone(), output: Value::Null };
        assert_eq!(template.render_payload(&scope), template.render(&scope).map(|value| crate::Payload::json(&value)), "{with}");
    }
}
