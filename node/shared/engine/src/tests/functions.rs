//! Tests the functions of expressions: their results, their cost, and the manual's list of them.

use std::cell::Cell;
use std::fmt::Write as _;
use std::sync::Arc;

use serde_json::{Value, json};

use super::language::OneStep;
use crate::expr::{Expression, Flaw, Reading, Root, Scope, Template, parse_timestamp, table};
use crate::{ENCRYPTED_MARKER, GateCondition, SECRET_MARKER, Timestamp};

struct Input {
    input: Arc<Value>,
    spent: Cell<f64>,
}

impl Input {
    fn new(input: &Value) -> Self {
        Self { input: Arc::new(input.clone()), spent: Cell::default() }
    }
}

impl Scope for Input {
    fn document(&self, _root: Root) -> Result<Arc<Value>, String> {
        Ok(self.input.clone())
    }

    /// In Berlin, this is half an hour after the end of a day with 23 hours.
    fn now(&self) -> Timestamp {
        parse_timestamp("2027-03-28T22:30:00Z").unwrap()
    }

    fn started_at(&self) -> Timestamp {
        self.now()
    }

    fn spend(&self, rounds: f64) -> Result<(), String> {
        self.spent.set(self.spent.get() + rounds);
        Ok(())
    }
}

fn compile(source: &str) -> Expression {
    Expression::compile(source, &OneStep, &Reading::RUN).unwrap_or_else(|flaws| panic!("{source}: {flaws:?}")).0
}

fn flaws(source: &str) -> Vec<Flaw> {
    Expression::compile(source, &OneStep, &Reading::RUN).map_or_else(|flaws| flaws, |(_, noted)| noted.warnings)
}

fn assert_values(input: &Value, cases: &[(&str, Value)]) {
    let scope = Input::new(input);
    for (source, value) in cases {
        assert_eq!(compile(source).evaluate(&scope).as_ref(), Ok(value), "{source}");
    }
}

fn assert_errors(input: &Value, cases: &[(&str, &str)]) {
    let scope = Input::new(input);
    for (source, part) in cases {
        let Err(error) = compile(source).evaluate(&scope) else { panic!("{source} has a value") };
        assert!(error.to_string().contains(part), "{source}: {error}");
    }
}

#[test]
fn chunks_need_a_size() {
    assert_values(&json!({}), &[("[].chunks(2)", json!([])), ("[1, 2].chunks(9)", json!([[1, 2]]))]);
    assert_errors(&json!({}), &[("[1].chunks(0)", "at least 1"), ("[1].chunks(-1)", "at least 1")]);
}

/// The values in the manual are also the expected values of the examples. `UPDATE=1` writes them.
#[test]
fn the_manual_lists_all_functions() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/functions.md");
    let written = std::fs::read_to_string(path).unwrap();
    let mut manual = written.clone();
    for (topic, functions) in table::TOPICS {
        let mut rows = "| function | gives | example | value |\n|---|---|---|---|\n".to_owned();
        for function in *functions {
            let table::Function { usage, meaning, example, is_extension } = function;
            assert!(example.contains(&format!("{}(", function.name())) && flaws(example).is_empty(), "{example}");
            let expression = compile(example);
            assert_eq!(expression.calls_extension(), *is_extension, "{example}");
            let value = expression.evaluate(&Input::new(&json!({}))).unwrap();
            writeln!(rows, "| `{usage}` | {meaning} | `{example}` | `{value}` |").unwrap();
        }
        let mark = format!("<!-- functions: {topic} -->\n");
        let start = manual.find(&mark).unwrap() + mark.len();
        let end = start + manual[start..].find("<!-- end -->").unwrap();
        manual.replace_range(start..end, &rows);
    }
    if std::env::var_os("UPDATE").is_some() {
        return std::fs::write(path, manual).unwrap();
    }
    let differs = manual.lines().zip(written.lines()).find(|(new, old)| new != old);
    assert!(manual == written, "docs/functions.md is out of date; UPDATE=1 writes it: {differs:?}");
}

#[test]
fn the_output_of_a_command_can_be_taken_apart() {
    assert_values(
        &json!({"branch": "main\n", "hosts": "b\r\na\n\nb\n", "none": "", "json": "{\"items\": [{\"id\": 9007199254740993, \"tags\": [\"x\"]}]}\n"}),
        &[
            ("input.branch.trim() == 'main'", json!(true)),
            ("input.hosts.lines()", json!(["b", "a", "", "b"])),
            ("input.hosts.lines().filter(url, url.trim() != '').distinct().sort().join(',')", json!("a,b")),
            ("input.none.lines()", json!([])),
            ("json.decode(input.json).items.filter(i, has(i.tags) && 'x' in i.tags).map(i, i.id)", json!([9_007_199_254_740_993_i64])),
            ("json.encode({'b': now, 'a': [input.branch]})", json!(r#"{"a":["main\n"],"b":"2027-03-28T22:30:00Z"}"#)),
            ("url.decode(url.encode('é +/%'))", json!("é +/%")),
            ("input.?db.port.orValue(5432)", json!(5432)),
            ("{?'x': input.?x, 'y': [?input.?x, ''.trim()], 'z': input.?x}", json!({"y": [""], "z": null})),
        ],
    );
}

#[test]
fn numbers_of_json_may_be_ints_or_doubles() {
    assert_values(
        &json!({"offers": [{"id": "a", "price": 3}, {"id": "b", "price": 2.5}, {"id": "c", "price": 3.0}]}),
        &[
            ("input.offers.sortBy(o, o.price).map(o, o.id)", json!(["b", "a", "c"])),
            ("input.offers.map(o, math.ceil(o.price))", json!([3, 3.0, 3.0])),
            ("input.offers.map(o, o.price).sum()", json!(8.5)),
            ("math.least(input.offers.map(o, o.price))", json!(2.5)),
            ("[[].sum(), [].sort()]", json!([0, []])),
        ],
    );
}

#[test]
fn diff_finds_what_is_not_as_desired() {
    let at = |path: &str, desired: Value, actual: Value| json!({"path": path, "desired": desired, "actual": actual});
    let actual = json!({"id": 7, "ttl": 300.0, "tags": {"a.b": "x"}, "records": [{"ip": "1", "etag": "e"}, {"ip": "2"}]});
    assert_values(
        &actual,
        &[
            ("diff({'ttl': 300, 'records': [{'ip': '1'}, {}], 'gone': null}, input)", json!([])),
            ("diff({'records': [{'ip': '1'}, {'ip': '3'}]}, input)", json!([at("records[1].ip", json!("3"), json!("2"))])),
            ("diff({'tags': {'a.b': 'y'}}, input)", json!([at(r#"tags["a.b"]"#, json!("y"), json!("x"))])),
            (
                "diff({'new': {'a': 1}, 'id': null}, input)",
                json!([at("id", json!(null), json!(7)), at("new", json!({"a": 1}), json!(null))]),
            ),
            ("diff([1], [1, 2])", json!([at("", json!([1]), json!([1, 2]))])),
            ("diff({'id': '7'}, input).map(d, d.path)", json!(["id"])),
            ("size(diff(9007199254740993, 9007199254740992))", json!(1)),
            ("diff(null, null)", json!([])),
        ],
    );
    assert_errors(&actual, &[("diff(b'a', input)", "not JSON (bytes)")]);
}

#[test]
fn diff_takes_large_values_but_builds_no_unlimited_paths() {
    let members = |value: i64| Value::Object((0..50_000).map(|number| (format!("k{number}"), json!(value))).collect());
    assert_values(&json!({"one": members(1), "two": members(2)}), &[("size(diff(input.one, input.two))", json!(50_000))]);
    let long = |value: i64| Value::Object([("k".repeat(500_000), json!(vec![value; 1_000]))].into_iter().collect());
    let cases = ["diff(input.one, input.two)", "diff(input.?one, input.two)"].map(|source| (source, "more time or memory"));
    assert_errors(&json!({"one": long(1), "two": long(2)}), &cases);
}

#[test]
fn a_range_ends_before_its_end() {
    assert_values(
        &json!({"n": 3}),
        &[
            ("range(1, input.n + 1)", json!([1, 2, 3])),
            ("range(0, 7, 3)", json!([0, 3, 6])),
            ("range(3, 0, -2)", json!([3, 1])),
            ("[range(0), range(-2), range(5, 4, 3), range(4, 5, -3)]", json!([[], [], [], []])),
            ("range(-9223372036854775807, 9223372036854775807, 9223372036854775807)", json!([-i64::MAX, 0])),
        ],
    );
}

#[test]
fn days_are_those_of_the_zone() {
    assert_values(
        &json!({"zone": "Europe/Berlin"}),
        &[
            ("now.addDays(-1, input.zone).format('%F %R %:z')", json!("2027-03-28 00:30 +01:00")),
            ("(now - duration('24h')).format('%F', input.zone)", json!("2027-03-27")),
            ("now.addDays(-1).format('%F')", json!("2027-03-27")),
            // The clocks skip the first of these times, and show the second twice.
            ("'2027-03-28 02:30'.parseTime('%F %R', input.zone).format('%R %z')", json!("03:30 +0200")),
            ("'2027-10-31 02:30'.parseTime('%F %R', input.zone).format('%R %z')", json!("02:30 +0200")),
            ("'2027-10-31 03:00'.parseTime('%F %R', input.zone).format('%R %z')", json!("03:00 +0100")),
            // This day has no midnight.
            ("timestamp('2018-11-04T15:00:00Z').startOfDay('America/Sao_Paulo').format('%F %R')", json!("2018-11-04 01:00")),
            ("'31.01.2028'.parseTime('%d.%m.%Y').addMonths(1)", json!("2028-02-29T00:00:00Z")),
            ("'2027-01-15 09:00 +0530'.parseTime('%F %R %z', input.zone)", json!("2027-01-15T03:30:00Z")),
            ("'86400'.parseTime('%s', input.zone)", json!("1970-01-02T00:00:00Z")),
            ("now.format('%a %A %u %b %B %G-W%V %j %-m %%')", json!("Sun Sunday 7 Mar March 2027-W12 087 3 %")),
        ],
    );
}

#[test]
fn parse_time_gives_the_true_time() {
    let date = "%a %b %e %T %Z %Y";
    for (text, pattern, zone, time) in [
        ("Fri Jan 15 09:00:00 CET 2027\n", date, "UTC", "2027-01-15 08:00:00.000"),
        ("Fri Jan 15 09:00:00 UTC 2027", date, "Asia/Tokyo", "2027-01-15 09:00:00.000"),
        ("Fri Jan 15 09:00:00 -03 2027", date, "UTC", "2027-01-15 12:00:00.000"),
        ("Fri Jan 15 09:00:00 CST 2027", date, "America/Chicago", "2027-01-15 15:00:00.000"),
        ("Sun Nov  5 01:30:00 CST 2023", date, "America/Chicago", "2023-11-05 07:30:00.000"),
        ("Sun Nov  5 01:30:00 CDT 2023", date, "America/Chicago", "2023-11-05 06:30:00.000"),
        ("Sun Nov  5 12:00:00 CST 2023", date, "America/Chicago", "2023-11-05 18:00:00.000"),
        ("Sun Nov  5 12:00:00 CST 2023", date, "America/Havana", "2023-11-05 17:00:00.000"),
        ("Sun Mar 12 12:00:00 CDT 2023", date, "America/Havana", "2023-03-12 16:00:00.000"),
        ("Fri Jan 15 09:00:00 CST 2027", date, "Asia/Shanghai", "2027-01-15 01:00:00.000"),
        ("2027-10-31 02:30 CET", "%F %R %Z", "Europe/Berlin", "2027-10-31 01:30:00.000"),
        ("2027-07-15 09:00 [Europe/Berlin]", "%F %R [%Z]", "UTC", "2027-07-15 07:00:00.000"),
        ("2027-01-15 09:00:00 +0800 CST", "%F %T %z %Z", "UTC", "2027-01-15 01:00:00.000"),
        ("2027-01-15 09:00:00,25", "%F %T,%f", "UTC", "2027-01-15 09:00:00.250"),
        ("2027-01-15T09:00:00.123456Z", "%FT%T.%f%z", "UTC", "2027-01-15 09:00:00.123"),
        ("2027-01-15 09:00:00+01", "%F %T%z", "UTC", "2027-01-15 08:00:00.000"),
        ("15/Jan/2027:09:00:00 +0100", "%d/%b/%Y:%T %z", "UTC", "2027-01-15 08:00:00.000"),
        ("1/5/2027 3\u{202f}PM", "%m/%d/%Y %I %p", "UTC", "2027-01-05 15:00:00.000"),
        ("\u{feff}Friday, 15 January 27\r\n", "%a, %d %b %y", "UTC", "2027-01-15 00:00:00.000"),
        ("2027011509", "%Y%m%d%H", "UTC", "2027-01-15 09:00:00.000"),
        ("2027-03", "%Y-%m", "UTC", "2027-03-01 00:00:00.000"),
        ("2027-W12", "%G-W%V", "UTC", "2027-03-22 00:00:00.000"),
        ("2027-Q2", "%Y-Q%q", "UTC", "2027-04-01 00:00:00.000"),
        ("2027-087", "%Y-%j", "UTC", "2027-03-28 00:00:00.000"),
        ("86400.5", "%s.%f", "Asia/Tokyo", "1970-01-02 00:00:00.500"),
    ] {
        let input = json!({"text": text, "pattern": pattern, "zone": zone});
        assert_values(&input, &[("input.text.parseTime(input.pattern, input.zone).format('%F %T%.3f', 'UTC')", json!(time))]);
    }
    assert_values(&json!({}), &[("'82800'.parseTime('%s', 'Asia/Tokyo').format('%F')", json!("1970-01-02"))]);
}

#[test]
fn parse_time_guesses_nothing() {
    assert_errors(
        &json!({}),
        &[
            ("'2027-01-15 09:00 CST'.parseTime('%F %R %Z')", "several meanings"),
            ("'2027-01-15 09:00 CST'.parseTime('%F %R %Z', 'Europe/Berlin')", "several meanings"),
            ("'2027-01-15 09:00 XYZ'.parseTime('%F %R %Z')", "a usual one"),
            ("'2027-01-15 09:00 Mars/Base'.parseTime('%F %R %Z')", "a usual one"),
            ("'15.01.27'.parseTime('%d.%m.%Y')", "four digits"),
            ("'2027-01-15 130'.parseTime('%F %H%M')", "leading zeros"),
            ("'2027115'.parseTime('%Y%m%d')", "leading zeros"),
            ("'2027-01-15 AM'.parseTime('%F %p')", "not enough"),
            ("'2027-01-15 03:00'.parseTime('%F %I:%M')", "not enough"),
            ("'Jan 15 09:00:00'.parseTime('%b %e %T')", "not enough"),
            ("'Mon 2027-01-15'.parseTime('%a %F')", "no possible date"),
            ("'2027-01-15 09:00'.parseTime('%F')", "trailing input"),
        ],
    );
}

#[test]
fn bad_arguments_are_explained() {
    assert_errors(
        &json!({"text": "hunter2!"}),
        &[
            ("now.format('YYYY-MM-DD')", "write for example '%Y-%m-%d"),
            ("now.format('%Q')", "no pattern for a time"),
            ("now.addDays(1, 'Mars/Base')", "there is no `Mars/Base`"),
            ("now.addDays(9223372036854775807)", "outside of the years"),
            ("now.addMonths(-30000)", "outside of the years"),
            ("'2027-02-30'.parseTime('%F')", "no date in this pattern"),
            ("range(1, 2, 0)", "the step can't be 0"),
            ("[1, 'a'].sort()", "int and string have no order"),
            ("[1.0, 0.0 / 0].sort()", "have no order"),
            ("input.text.sort()", "for 'sort' applied to 'string.()'"),
            ("math.least(input.text)", "for 'math.least'"),
            ("[9223372036854775807, 1].sum()", "overflow"),
            ("json.decode(input.text)", "not JSON: expected value at line 1 column 1"),
            ("json.decode('[123456789012345678901]')", "would be rounded"),
            ("base64.decode(input.text)", "the text is not in base64"),
            ("base64.decode('aGk=')", "`string(...)` makes a text of it"),
            ("url.decode('%ff')", "not a text in UTF-8"),
        ],
    );
}

#[test]
fn wrong_calls_get_a_hint() {
    for (source, code, offset, hint) in [
        ("trim(input.a)", "unknown-function", 0, "write `text.trim()`"),
        ("input.a.toLowerCase()", "unknown-function", 8, "write `text.lowerAscii()`"),
        ("1 + json.parse(input.a)", "unknown-function", 4, "write `json.decode(text)`"),
        ("json.encod(input.a)", "unknown-function", 0, "did you mean `json.encode`?"),
        ("ceil(input.a)", "unknown-function", 0, "write `math.ceil(number)`"),
        ("input.a.sortBy(1)", "unknown-function", 8, "write `list.sortBy(x, key)`"),
        ("input.a.split()", "wrong-arguments", 8, "write `text.split(separator[, limit])`"),
        ("input.a.indexOf('x') / 2", "int-division", 21, "write double(a) / b, or int(double(a) / b)"),
    ] {
        let flaws = flaws(source);
        let found: Vec<_> = flaws.iter().map(|flaw| (flaw.code, flaw.offset, flaw.hint.as_deref())).collect();
        assert_eq!(found, [(code, Some(offset), Some(hint))], "{source}");
    }
}

#[test]
#[ignore = "slow"]
fn no_function_takes_unlimited_time_or_memory() {
    let input = json!({"text": "x".repeat(1_000_000), "n": i64::MAX});
    let doubled = format!("[input.text.trim()]{}", ".map(x, x + x)".repeat(30));
    let cases = [
        "range(input.n)",
        "input.text.replace('', input.text)",
        "range(1000).map(i, '').join(input.text)",
        "(input.text + input.text + input.text).split('')",
        "input.text.indexOf(input.text.substring(500000) + 'y')",
        "range(20000).distinct()",
        "range(1000).map(i, input.text)",
        "range(10000).map(i, input.text.trim().size())",
        "range(10000).map(i, input.?text.hasValue())",
        "range(20000).all(i, 'a'.matches('a'))",
        "[range(20000)].all(l, l.all(i, i in l))",
        "range(100000).all(i, range(100000).all(j, true))",
        // CEL would ignore these errors.
        "size(range(input.n)) > 0 || true",
        "range(3).exists(i, i == 2 || size(range(input.n)) > 0)",
        &doubled,
    ];
    assert_errors(&input, &cases.map(|source| (source, "more time or memory")));
}

#[test]
fn ordinary_work_fits_and_counts_for_the_step() {
    let lines: String = (1..=200_000).map(|line| format!("{line}\n")).collect();
    let items = json!(vec![json!({"tags": ["a", "b", "c"]}); 5_000]).to_string();
    let input = json!({"lines": lines, "items": items, "list": (0..5_000).collect::<Vec<_>>()});
    assert_values(
        &input,
        &[
            ("json.decode(input.items).filter(i, i.tags.exists(t, t == 'c')).size()", json!(5_000)),
            ("range(size(input.list)).map(i, input.list[size(input.list) - 1 - i])[0]", json!(4_999)),
            ("range(7000).map(i, 'host-%d'.format([i])).distinct().size()", json!(7_000)),
        ],
    );
    let scope = Input::new(&input);
    assert_eq!(compile("input.lines.lines().map(line, int(line)).size()").evaluate(&scope), Ok(json!(200_000)));
    assert!(scope.spent.get() > 200_000.0, "{}", scope.spent.get());
}

#[test]
fn no_function_gets_a_secret_or_an_encrypted_value() {
    let reading = Reading { secrets: true, ..Reading::RUN };
    for source in ["${secrets.token.trim()}", "${base64.encode('ada:' + secrets.token)}", "${'%s'.format([secrets['a']])}"] {
        let (_, found) = Template::compile(&json!(source), &OneStep, &reading);
        assert_eq!(found.flaws[0].what.code, "secret-not-allowed", "{source}");
    }
    let card = format!("{ENCRYPTED_MARKER}k1:AAAA}}}}");
    let header = format!("Bearer {SECRET_MARKER}token}}}}");
    let input =
        json!({"card": card, "text": format!("card {card}"), "escaped": json!(card).to_string().replace('{', "\\u007b"), "header": header});
    assert_errors(
        &input,
        &[
            ("input.card.substring(3)", "is encrypted"),
            ("json.encode(input)", "is encrypted"),
            ("diff(input, {})", "is encrypted"),
            ("base64.encode(input.text)", "contains an encrypted value"),
            ("json.decode(input.escaped) == 'x'", "has an encrypted value"),
            ("url.encode(input.header)", "contains a reference to a secret"),
        ],
    );
    let input = json!({"id": 7, "card": card, "user": {"card": card, "name": "ada"}, "cards": [card]});
    for source in ["input.?id.orValue(1) == 7", "input.?user.?name.orValue('') == 'ada'", "!input[?'nope'].hasValue()", "'card' in input"] {
        let (template, _) = Template::compile(&json!(format!("${{{source}}}")), &OneStep, &reading);
        assert_eq!(template.render(&Input::new(&input)).unwrap(), json!(true), "{source}");
    }
    let reads = ["input.?card.orValue('') == ''", "'a' in input.cards", "input.?id.hasValue() && size(input) > 0"];
    assert_errors(&input, &reads.map(|source| (source, "is encrypted")));
    // Data can't name a secret by encoding its marker.
    let (template, _) = Template::compile(&json!("${url.decode(input.text)}"), &OneStep, &reading);
    let error = template.render(&Input::new(&json!({"text": header.replace('{', "%7B")}))).unwrap_err();
    assert!(error.to_string().contains("holds a reference to a secret"), "{error}");
}

#[test]
fn a_root_that_is_not_a_number_decides_no_gate() {
    let condition = GateCondition::compile("math.sqrt(value) != 2.0", None, &Default::default()).unwrap();
    let holds = |value: f64| condition.holds(&[("value".to_owned(), value)].into());
    assert_eq!([holds(9.0), holds(-1.0), holds(f64::NAN)], [Ok(Some(true)), Ok(None), Ok(None)]);
}
