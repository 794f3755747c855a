//! A test for each list of the manual.

use super::{
    Names,
    manual::{listed, mentioned, page, rows, section},
    sources::{Constant, PRODUCT, argument},
    words,
};

const NONE: [&str; 0] = [];

fn missing<'a>(names: &'a Names, among: &'a Names) -> Vec<&'a str> {
    assert!(!names.is_empty(), "the test has found no names");
    names.difference(among).map(String::as_str).collect()
}

#[track_caller]
fn assert_same(manual: &Names, code: &Names) {
    assert_eq!(missing(code, manual), NONE, "the code has these, but the manual does not list them");
    assert_eq!(missing(manual, code), NONE, "the manual lists these, but the code does not have them");
}

#[track_caller]
fn assert_produced(manual: &Names) {
    assert_eq!(PRODUCT.never_produced(manual), NONE, "the manual lists these, but no code produces them");
}

fn values(fits: fn(&Constant<'_>) -> bool) -> Names {
    PRODUCT.constants().filter(fits).map(|constant| constant.value.to_owned()).collect()
}

fn unquoted(code: &str) -> Option<&str> {
    code.strip_prefix('"')?.strip_suffix('"')
}

/// Names that begin with `QuorusSlo` are alerts of Prometheus.
fn is_failure_type(word: &str) -> bool {
    word.strip_prefix("Quorus")
        .is_some_and(|rest| rest.starts_with(char::is_uppercase) && rest.chars().all(char::is_alphanumeric) && !rest.starts_with("Slo"))
}

#[test]
fn the_reserved_failure_types_are_those_that_are_raised() {
    let manual = listed(&page("language/failure-types.md"));
    assert_same(&manual, &PRODUCT.literals(is_failure_type));
    assert_produced(&manual);
    let rules = page("../examples/observability/quorus.rules");
    let alerts = rules.lines().filter_map(|line| line.split_once("- alert: ")).map(|(_, name)| name.to_owned());
    // The libraries have a class of this name.
    let known = manual.into_iter().chain(alerts).chain(["QuorusError".to_owned()]).collect();
    assert_eq!(missing(&mentioned(is_failure_type), &known), NONE, "a page names failure types or alerts that don't exist");
}

#[test]
fn the_reasons_of_errors_are_those_that_are_returned() {
    let manual = listed(&page("errors.md"));
    assert_same(&manual, &values(|constant| constant.name == constant.value));
    assert_produced(&manual);
}

#[test]
#[ignore = "slow"]
fn the_codes_of_mistakes_are_those_that_are_reported() {
    let manual = listed(&page("language/mistakes.md"));
    let calls = [("Finding::error(", 0), ("Problem::error(", 1), ("self.error(", 1)].into_iter();
    let texts = calls.flat_map(|(call, index)| PRODUCT.after(call).filter_map(move |rest| unquoted(argument(rest, index))));
    // Other methods with the name `error` have a message in this place.
    let codes = texts.filter(|text| !text.contains(' ')).map(str::to_owned).collect();
    assert_eq!(missing(&codes, &manual), NONE, "these are reported, but the manual does not list them");
    assert_produced(&manual);
}

#[test]
fn the_reasons_of_skipped_firings_are_those_that_are_recorded() {
    let table = section("schedules.md", "## Firings");
    let skipped: Vec<_> = table.lines().filter(|line| line.starts_with("| `skipped`")).collect();
    let mut manual = listed(&skipped.join("\n"));
    manual.remove("skipped");
    assert_same(&manual, &values(|constant| constant.module == "reason" && constant.name != constant.value));
    assert_produced(&manual);
}

#[test]
fn the_exit_codes_are_those_of_the_command_line() {
    let table = section("errors.md", "## Exit codes of `quorus`");
    let manual = rows(&table).skip(1).map(|cells| cells[0].to_owned()).collect();
    let codes = values(|constant| constant.module == "exit_code" || (constant.name == "INTERRUPTED" && !is_failure_type(constant.value)));
    assert_same(&manual, &codes);
}

#[test]
fn the_metrics_are_those_that_are_recorded() {
    let constants: Vec<_> = PRODUCT.constants().filter(|constant| constant.module == "names").collect();
    let name = |code: &str| {
        let constant = || constants.iter().find(|constant| code.rsplit("::").next() == Some(constant.name)).map(|constant| constant.value);
        unquoted(code).or_else(constant).unwrap_or_else(|| panic!("`{code}` is not the name of a metric")).to_owned()
    };
    let calls = ["metrics::counter!(", "metrics::gauge!(", "metrics::histogram!("].into_iter().flat_map(|call| PRODUCT.after(call));
    let recorded = calls.map(|rest| name(argument(rest, 0))).collect();
    assert_same(&listed(&section("operate/metrics.md", "## All metrics")), &recorded);

    let text = page("operate/metrics.md");
    let metric = |series: &str| ["_bucket", "_sum", "_count"].iter().find_map(|end| series.strip_suffix(end)).unwrap_or(series).to_owned();
    let queried = words(&text).filter(|word| word.starts_with("quorus_")).map(metric).collect();
    assert_eq!(missing(&queried, &recorded), NONE, "alarms or indicators use metrics that are not recorded");
}

#[test]
fn the_settings_are_those_of_the_node() {
    let text = page("operate/configuration.md");
    let manual = rows(&text).filter(|cells| cells[0].starts_with('`')).map(|cells| cells[..3].join(" ").replace('`', "")).collect();
    let table = PRODUCT.after("static SETTINGS: ").next().unwrap().split("\n];").next().unwrap();
    // An entry is a call or a structure. In both, the first two texts are the key and the flag.
    let entries = table.split("setting(").flat_map(|entries| entries.split("Setting {")).skip(1);
    let names = |entry: &str| {
        let [key, flag] = [1, 3].map(|index| entry.split('"').nth(index).unwrap());
        format!("{key} QUORUS_{} --{flag}", flag.replace('-', "_").to_uppercase())
    };
    assert_same(&manual, &entries.map(names).collect());
}

#[test]
fn the_roots_of_expressions_are_those_of_the_engine() {
    let paths = listed(&page("language/expressions.md"));
    let manual = paths.iter().map(|path| words(path).next().unwrap().to_owned()).collect();
    let table = PRODUCT.after("const ROOTS: &[(&str, &str)] = &[").next().unwrap().split("\n];").next().unwrap();
    assert_same(&manual, &table.lines().filter_map(|line| line.split('"').nth(1)).map(str::to_owned).collect());
}
