//! A text with `${...}`, or an expression alone.
//!
//! Each mistake has a position within the text. Two evaluations have the same result. With `$${` in place of each `${`, any
//! text stands for itself. The text is also a URL in which `|` separates what is written from the values.

use std::sync::{Arc, LazyLock};

use quorus_engine::{Formula, FormulaTemplate, Problem, SECRET_MARKER, UrlPart, UrlValue, build_url};
use serde_json::{Value, json};

use crate::{Target, seeds};

pub(super) const TARGET: Target = Target { name: "templates", check, seeds, words };

const NAMES: [&str; 2] = ["input", "event"];

static DOCUMENT: LazyLock<Arc<Value>> = LazyLock::new(|| {
    Arc::new(json!({
        "name": "ä b", "n": 3, "min": i64::MIN, "max": u64::MAX, "ratio": 0.5, "none": null, "on": true, "at": "2026-03-29T01:30:00Z",
        "list": [3, 1, 2], "texts": ["a", "", "é"], "map": {"b": {"c": [{}]}, "a": 1},
    }))
});

fn seeds() -> Vec<Vec<u8>> {
    let mut texts = seeds::quoted_in_tests("node/shared/engine/src/tests/functions.rs");
    texts.extend(seeds::quoted_in_tests("node/shared/engine/src/expr").into_iter().filter(|text| text.contains(['$', '('])));
    // The examples in the tables of functions.
    texts.extend(seeds::files("docs/functions.md", "md").concat().split('`').skip(1).step_by(2).map(|code| code.replace("\\|", "|")));
    texts.push("https://|user|@|host|:8080/a/|b%2f/c|?d=|e&f|&|g=h|#i".to_owned());
    seeds::bytes(texts)
}

fn words() -> Vec<String> {
    let mut words = seeds::words(
        "${ $${ } has( .map(x,␣ .filter(x,␣ .all(x,␣ .exists(x,␣ ␣in␣ && || == <= ␣?␣ .? [? ''' r' b' \\u00e4 ä null 0x1f 1u 1e308 -1 \
         9223372036854775807 timestamp( duration( int( double( string( size( '1h' 'Europe/Berlin'",
    );
    words.extend(DOCUMENT.as_object().unwrap().keys().map(|member| format!("input.{member}")));
    words
}

fn check(input: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(input) else { return false };
    check_url(text);
    let documents = [DOCUMENT.clone(), DOCUMENT.clone()];
    let escaped = text.replace("${", "$${");
    if !escaped.contains(SECRET_MARKER) {
        assert_eq!(FormulaTemplate::compile(&escaped.into(), &NAMES).unwrap().render(&documents).unwrap(), text);
    }
    let evaluated = if text.contains("${") {
        FormulaTemplate::compile(&text.into(), &NAMES).map(|template| [template.render(&documents), template.render(&documents)])
    } else {
        Formula::compile(text, &NAMES).map(|formula| [formula.evaluate(&documents), formula.evaluate(&documents)])
    };
    match evaluated {
        Ok([first, second]) => {
            assert_eq!(first, second);
            first.is_ok()
        }
        Err(problems) => {
            let is_within = |problem: &Problem| problem.offset.is_none_or(|offset| text.is_char_boundary(offset));
            assert!(!problems.is_empty() && problems.iter().all(is_within), "not within the text: {problems:?}");
            false
        }
    }
}

/// Values never change what is written before and after them.
fn check_url(text: &str) {
    let part = |(index, text): (usize, _)| match index % 2 {
        0 => UrlPart::Written(text),
        _ => UrlPart::Value(UrlValue { text, is_encoded: index % 3 == 0, adds_parameters: index % 5 == 0 }),
    };
    let parts: Vec<_> = text.split('|').enumerate().map(part).collect();
    match build_url(&parts) {
        Ok(url) => {
            let rest = text.split('|').step_by(2).try_fold(url.as_str(), |rest, written| Some(rest.split_once(written)?.1));
            assert!(rest.is_some(), "{url}");
        }
        Err(fault) => assert!(matches!(parts[fault.part], UrlPart::Value(_))),
    }
}
