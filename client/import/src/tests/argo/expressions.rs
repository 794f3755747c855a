//! Expressions and conditions have the values that they have in Argo.

use serde_json::{Value, json};

use super::{assert_refused, evaluated, spec, workflow};

const ARGUMENTS: &str = "arguments: {parameters: [{name: text}, {name: count}, {name: data}]}";

fn roots() -> Value {
    let data = json!({"hosts": [{"name": "a", "cores": 2}, {"name": "b", "cores": 8}, {"cores": 9}], "a-b": 1.5});
    json!({"input": {"text": " Main.git\n", "count": "7", "data": data.to_string()}})
}

/// A workflow with this expression, in which `$NAME` stands for a parameter.
fn with_expression(source: &str) -> String {
    let source = ["text", "count", "data"]
        .iter()
        .fold(source.to_owned(), |all, name| all.replace(&format!("${name}"), &format!("workflow.parameters.{name}")));
    workflow(ARGUMENTS, &format!("container: {{image: i, args: [{}]}}", json!(format!("{{{{= {source} }}}}"))))
}

#[track_caller]
fn assert_values(cases: &[(&str, &str)]) {
    for (source, expected) in cases {
        assert_eq!(evaluated(&spec(&with_expression(source))["steps"][0]["with"]["args"][0], &roots()), *expected, "{source}");
    }
}

#[test]
fn operators_keep_their_meaning() {
    assert_values(&[
        ("asInt($count) % 4 + 2 * 3", "9"),
        ("asInt($count) / 2", "3.5"),
        ("asInt($count) / 7", "1"),
        ("asFloat($count) - -1", "8"),
        ("not ($count == '7') or $count in ['7'] and 1 not in [2]", "true"),
        ("$text contains 'ai' && !($text startsWith 'M') && $count matches '^[0-9]$'", "true"),
        ("$count == '7' ? \"it's (\" : 1", "it's ("),
        ("('(' + $count) + ($count + ')')", "(77)"),
        ("workflow.parameters['count'] ?? 'none'", "7"),
        ("{a: 4 / 2, 'b c': [$count]}", r#"{"a":2,"b c":["7"]}"#),
        ("{'7': 'seven'}[$count]", "seven"),
        ("[1, 2, 3][-1]", "3"),
        ("toJson(map(filter([1, 2, 3], {# > 1}), # * 2))", "[4,6]"),
        ("count(fromJSON($data).hosts, .cores > 2)", "2"),
        ("$text | trim() | upper()", "MAIN.GIT"),
        ("sprig.base('a/b.c/') + sprig.base('') + sprig.base('//') + sprig.base(trim($text))", "b.c./Main.git"),
        ("sprig.ext('a.b/c') + sprig.ext(trim($text)) + sprig.ext('a.tar.gz')", ".git.gz"),
    ]);
}

#[test]
fn the_functions_of_sprig_take_their_subject_last() {
    assert_values(&[
        ("sprig.trimSuffix('.git', sprig.trim($text))", "Main"),
        ("trimSuffix(trim($text), '.svn')", "Main.git"),
        ("sprig.trimPrefix('ma', sprig.trimSuffix('t', sprig.lower(sprig.trim($text))))", "in.gi"),
        ("sprig.replace('.', '$1', sprig.trunc(6, sprig.trim($text)))", "Main$1g"),
        ("sprig.trunc(9, $count)", "7"),
        ("sprig.join('+', sprig.splitList('.', 'a.b'))", "a+b"),
        ("sprig.last(sprig.splitList('/', 'a/b'))", "b"),
        ("sprig.default('x', '') + sprig.default('x', $count)", "x7"),
        ("sprig.ternary('yes', 'no', sprig.contains('ai', $text))", "yes"),
        ("sprig.sub($count, 2) + sprig.max(1, $count) + sprig.atoi('x')", "12"),
        ("sprig.b64dec(sprig.b64enc($count))", "7"),
    ]);
    let day = spec(&with_expression("sprig.date('2006-01-02T15', sprig.dateModify('-24h', sprig.now()))"));
    assert_eq!(day["steps"][0]["with"]["args"][0], "${(now + duration('-24h')).format('%Y-%m-%dT%H')}");
}

#[test]
fn a_path_selects_one_value_or_a_list() {
    assert_values(&[
        ("jsonpath($data, '$.hosts[1].name')", "b"),
        ("jsonpath($data, \"$['a-b']\")", "1.5"),
        ("jsonpath($data, '$.hosts[*].name')", r#"["a","b"]"#),
        ("jsonpath($data, '$.hosts[1:7].cores')", "[8,9]"),
        ("jsonpath($data, '$.hosts[?(@.cores > 2 && @.cores < 9)].name')", r#"["b"]"#),
        ("jsonpath(toJson(jsonpath($data, '$.hosts[0]')), '$.cores') * 2", "4"),
    ]);
}

#[test]
fn what_has_no_equivalent_is_refused() {
    for source in
        ["jsonpath($data, '$..name')", "2 ** 3", "$text[1:2]", "sprig.trunc(-1, $text)", "sprig.date('Jan', sprig.now())", "1..3", "#"]
    {
        assert_refused(&with_expression(source), "can't be converted");
    }
}

#[test]
fn a_condition_can_take_a_remainder() {
    for (when, expected) in [("{{workflow.parameters.count}} % 2 == 1", true), ("{{=asInt(workflow.parameters.count) % 2 == 0}}", false)] {
        let spec = spec(&workflow(ARGUMENTS, &format!("steps: [[{{name: a, template: say, when: '{when}'}}]]")));
        assert_eq!(evaluated(&json!(format!("${{{}}}", spec["steps"][0]["if"].as_str().unwrap())), &roots()), expected);
    }
}
