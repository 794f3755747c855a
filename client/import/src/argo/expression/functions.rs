//! The operators and functions of expr, and the functions of Sprig, that CEL can express.

use super::{ELEMENT, Kind, Term};
use crate::argo::text::{bare, quoted};

/// Each row has the names of a function, the number of its arguments, its result, and its code. There, `$0` is the value that it works on:
/// the first argument in expr, and the last in Sprig. The other arguments follow in their order.
const FUNCTIONS: &[(&str, usize, Kind, &str)] = &[
    ("asInt int sprig.int sprig.int64", 1, Kind::Int, "int($0)"),
    ("sprig.atoi", 1, Kind::Int, "($0.matches('^[+-]?[0-9]+$') ? int($0) : 0)"),
    ("asFloat float", 1, Kind::Number, "double($0)"),
    ("fromJSON sprig.fromJson sprig.mustFromJson", 1, Kind::Any, "json.decode($0)"),
    ("len", 1, Kind::Int, "size($0)"),
    ("trim sprig.trim", 1, Kind::Text, "$0.trim()"),
    ("trimPrefix sprig.trimPrefix", 2, Kind::Text, "($0.startsWith($1) ? $0.substring(size($1)) : $0)"),
    ("trimSuffix sprig.trimSuffix", 2, Kind::Text, "($0.endsWith($1) ? $0.substring(0, size($0) - size($1)) : $0)"),
    ("sprig.trunc", 2, Kind::Text, "(size($0) > $1 ? $0.substring(0, $1) : $0)"),
    (
        "sprig.base",
        1,
        Kind::Text,
        "[$0.split('/').filter(part, part != '')].map(all, all != [] ? all[size(all) - 1] : $0 == '' ? '.' : '/')[0]",
    ),
    ("sprig.ext", 1, Kind::Text, "($0.lastIndexOf('.') > $0.lastIndexOf('/') ? $0.substring($0.lastIndexOf('.')) : '')"),
    ("lower sprig.lower", 1, Kind::Text, "$0.lowerAscii()"),
    ("upper sprig.upper", 1, Kind::Text, "$0.upperAscii()"),
    ("replace sprig.replace", 3, Kind::Text, "$0.replace($1, $2)"),
    ("split sprig.splitList", 2, Kind::Any, "$0.split($1)"),
    ("join sprig.join", 2, Kind::Text, "$0.map(part, text(part)).join($1)"),
    ("first sprig.first", 1, Kind::Any, "$0[0]"),
    ("last sprig.last", 1, Kind::Any, "$0[size($0) - 1]"),
    ("hasPrefix sprig.hasPrefix", 2, Kind::Bool, "$0.startsWith($1)"),
    ("hasSuffix sprig.hasSuffix", 2, Kind::Bool, "$0.endsWith($1)"),
    ("sprig.contains", 2, Kind::Bool, "$0.contains($1)"),
    ("sprig.regexMatch", 2, Kind::Bool, "$0.matches($1)"),
    ("toBase64 sprig.b64enc", 1, Kind::Text, "base64.encode($0)"),
    ("fromBase64 sprig.b64dec", 1, Kind::Text, "string(base64.decode($0))"),
    ("sprig.sha1sum", 1, Kind::Text, "hash.sha1($0)"),
    ("sprig.sha256sum", 1, Kind::Text, "hash.sha256($0)"),
    ("sprig.sub", 2, Kind::Int, "(int($1) - int($0))"),
    ("now sprig.now", 0, Kind::Time, "now"),
];

pub(super) fn visits_elements(function: &str) -> bool {
    ["filter", "map", "all", "any", "none", "one", "count"].contains(&function)
}

pub(super) fn call(name: &str, mut arguments: Vec<Term>) -> Option<Term> {
    let ints = |between: &str| arguments.iter().map(|term| format!("int({})", bare(&term.code))).collect::<Vec<_>>().join(between);
    let (code, kind) = match (name, arguments.as_slice()) {
        (_, [list, visit]) if visits_elements(name) => {
            let visited = |method: &str| format!("{}.{method}({ELEMENT}, {})", list.code, visit.printable());
            match name {
                "filter" | "map" => (visited(name), Kind::Any),
                "all" => (visited("all"), Kind::Bool),
                "any" => (visited("exists"), Kind::Bool),
                "none" => (format!("(!{})", visited("exists")), Kind::Bool),
                "one" => (visited("exists_one"), Kind::Bool),
                _ => (format!("size({})", visited("filter")), Kind::Int),
            }
        }
        ("sprig.date", [Term { literal: Some(layout), .. }, time]) => {
            // Sprig takes the current time in place of a text, such as `workflow.creationTimestamp`.
            let time = [(Kind::Time, time.code.as_str()), (Kind::Text, "now")].into_iter().find(|(kind, _)| *kind == time.kind)?.1;
            (format!("{time}.format({})", quoted(&time_pattern(layout)?)), Kind::Text)
        }
        ("sprig.dateModify", [change, time @ Term { kind: Kind::Time, .. }]) => {
            (format!("({} + duration({}))", time.code, change.code), Kind::Time)
        }
        _ if arguments.iter().any(|term| term.kind == Kind::Time) => return None,
        ("string" | "sprig.toString", [value]) => (value.as_text()?, Kind::Text),
        ("toJson" | "toJSON" | "sprig.toJson" | "sprig.mustToJson" | "sprig.toRawJson", [value]) => {
            (format!("json.encode({})", value.printable()), Kind::Text)
        }
        ("sprig.ternary", [then, otherwise, condition]) => return Some(choice(condition, then, otherwise)),
        ("sprig.default", [default, value @ Term { kind: Kind::Text, .. }]) => {
            let kind = if default.kind == Kind::Text { Kind::Text } else { Kind::Any };
            (filled("($0 == '' ? $1 : $0)", &[value.clone(), default.clone()]), kind)
        }
        ("sprig.empty", [value @ Term { kind: Kind::Text, .. }]) => (format!("({} == '')", value.code), Kind::Bool),
        ("sprig.add", [_, ..]) => (format!("({})", ints(" + ")), Kind::Int),
        ("sprig.mul", [_, ..]) => (format!("({})", ints(" * ")), Kind::Int),
        ("sprig.min", [_, ..]) => (format!("math.least({})", ints(", ")), Kind::Int),
        ("sprig.max", [_, ..]) => (format!("math.greatest({})", ints(", ")), Kind::Int),
        // A negative length counts from the end.
        ("sprig.trunc", [length, _]) if length.code.parse::<u32>().is_err() => return None,
        _ => {
            let is_it = |names: &str, count: usize| count == arguments.len() && names.split(' ').any(|known| known == name);
            let &(_, count, kind, pattern) = FUNCTIONS.iter().find(|(names, count, ..)| is_it(names, *count))?;
            arguments.rotate_right(usize::from(name.starts_with("sprig.") && count > 0));
            (filled(pattern, &arguments), kind)
        }
    };
    Some(Term::new(code, kind))
}

/// A pattern with its arguments. A first argument that is more than a name stands only once, so that nested calls stay short.
fn filled(pattern: &str, arguments: &[Term]) -> String {
    let is_bound = pattern.matches("$0").count() > 1 && arguments[0].code.contains('(');
    let mut parts = pattern.split('$');
    let mut code = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (argument, after) = match part.get(..1).and_then(|digit| digit.parse::<usize>().ok()) {
            Some(0) if is_bound => ("it", &part[1..]),
            Some(number) if code.ends_with('(') && part[1..].starts_with(')') => (bare(&arguments[number].code), &part[1..]),
            Some(number) => (arguments[number].code.as_str(), &part[1..]),
            None => ("$", part),
        };
        code.extend([argument, after]);
    }
    if is_bound { format!("[{}].map(it, {})[0]", bare(&arguments[0].code), bare(&code)) } else { code }
}

pub(super) fn choice(condition: &Term, then: &Term, otherwise: &Term) -> Term {
    let (kind, one, two) = match then.kind == otherwise.kind {
        true => (then.kind, then.code.clone(), otherwise.code.clone()),
        false => (Kind::Any, format!("dyn({})", then.printable()), format!("dyn({})", otherwise.printable())),
    };
    Term::new(format!("({} ? {one} : {two})", bare(&condition.code)), kind)
}

pub(super) fn operation(left: &Term, operator: &str, right: &Term) -> Option<Term> {
    let (one, two, kinds) = (&left.code, &right.code, [left.kind, right.kind]);
    let between = |operator: &str| format!("({one} {operator} {two})");
    let (code, kind) = match operator {
        _ if kinds.contains(&Kind::Time) => return None,
        "or" => (between("||"), Kind::Bool),
        "and" => (between("&&"), Kind::Bool),
        "not in" => (format!("(!{})", between("in")), Kind::Bool),
        "matches" | "contains" | "startsWith" | "endsWith" => (format!("{one}.{operator}({})", bare(two)), Kind::Bool),
        "/" => (format!("(double({}) / double({}))", bare(one), bare(two)), Kind::Number),
        "%" => (between("%"), Kind::Int),
        "+" if kinds.contains(&Kind::Text) => (between("+"), Kind::Text),
        "+" if kinds == [Kind::Any; 2] => (between("+"), Kind::Any),
        "+" | "-" | "*" => (between(operator), if kinds == [Kind::Int; 2] { Kind::Int } else { Kind::Number }),
        _ => (between(operator), Kind::Bool),
    };
    Some(Term::new(code, kind))
}

/// A layout of Go such as `2006-01-02` as a pattern of `strftime`.
fn time_pattern(mut layout: &str) -> Option<String> {
    const PARTS: [(&str, &str); 7] = [("2006", "%Y"), ("01", "%m"), ("02", "%d"), ("15", "%H"), ("04", "%M"), ("05", "%S"), ("06", "%y")];
    let mut pattern = String::new();
    while !layout.is_empty() {
        let between = layout.get(..1).filter(|next| "-/:._ TZ".contains(next)).map(|next| (next, next));
        let (written, meant) = PARTS.into_iter().find(|(written, _)| layout.starts_with(written)).or(between)?;
        pattern.push_str(meant);
        layout = &layout[written.len()..];
    }
    Some(pattern)
}
