//! Tests the hints for people who write the syntax of other tools.

use serde_json::json;

use super::language::OneStep;
use crate::expr::{Expression, Flaw, Reading, Template};

fn flaws(source: &str) -> Vec<Flaw> {
    Expression::compile(source, &OneStep, &Reading::RUN).map(|_| ()).unwrap_err()
}

#[test]
fn each_slip_has_its_own_hint() {
    for (source, hint) in [
        ("input.release-branch", "a key with a dash is read in brackets: `input['release-branch']`"),
        ("input.my-release-branch.name == 'x'", "a key with a dash is read in brackets: `input['my-release-branch'].name`"),
        ("steps.a.output.exit-code == 0", "a key with a dash is read in brackets: `steps.a.output['exit-code']`"),
        ("input.branch == release-candidate", "a text stands in quotes: `'release-candidate'`"),
        ("input.Space Value", "a key with a space is read in brackets: `input['Space Value']`"),
        ("input.a and input.b", "write `&&`"),
        ("not input.a", "write `!`"),
        ("input.a = 'x'", "write `==` to compare"),
        ("{ input.a }", "write `${input.a}`, with one pair of braces"),
        ("{{ input.a }}", "write `input.a`, without braces"),
        ("${input.a}", "write it without `${` and `}` here"),
        ("1 < ${input.a}", "write it without `${` and `}` here"),
    ] {
        let found = flaws(source);
        assert_eq!(found.len(), 1, "{source}: {found:?}");
        assert_eq!(found[0].hint.as_deref(), Some(hint), "{source}");
    }
}

#[test]
fn a_subtraction_stays_one() {
    for source in ["input.count-1", "input.end - input.start", "now-run.started_at", "'dry-run' == input.mode", "input.a -run.labels.n"] {
        let (_, noted) = Expression::compile(source, &OneStep, &Reading::RUN).unwrap();
        assert!(noted.warnings.is_empty(), "{source}: {:?}", noted.warnings);
    }
    // All names in this expression are known, but it can never have a value.
    let (_, noted) = Expression::compile("input.dry-run", &OneStep, &Reading::RUN).unwrap();
    assert_eq!(noted.warnings[0].hint.as_deref(), Some("a key with a dash is read in brackets: `input['dry-run']`"));
}

#[test]
fn variables_of_a_shell_are_told_apart_from_expressions() {
    let hint = |command: serde_json::Value| {
        let (_, found) = Template::compile_command(&json!({"command": command}), &OneStep, &Reading::RUN);
        found.flaws.into_iter().next().and_then(|flaw| flaw.what.hint).unwrap_or_default().text
    };
    for source in ["#LIST[@]", "@", "1:-none", "FILE%.txt", "NAME:-nobody", "LIST[0]", "name-default"] {
        assert_eq!(hint(json!(format!("echo ${{{source}}}"))), format!("for the shell this is written `$${{{source}}}`"), "{source}");
    }
    assert_eq!(hint(json!("echo ${HOME}")), "a variable of the shell is written `$HOME` or `$${HOME}`");
    assert_eq!(hint(json!(["bash", "-ec", "echo ${HOME}"])), "a variable of the shell is written `$HOME` or `$${HOME}`");
    assert!(!hint(json!(["ls", "${HOME}"])).contains("$HOME"), "no shell reads it");
}
