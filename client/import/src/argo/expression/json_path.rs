//! Converts the paths of `jsonpath`: names and indices, and one `[*]`, range or filter, which makes the result a list.

use super::{BYTES_MAX, ELEMENT, Kind, Term, member};
use crate::argo::text::{bare, quoted};

/// `document` is the code of a text with JSON, and `condition` converts that of a filter.
pub(super) fn query(document: &str, path: &str, condition: impl Fn(&str) -> Option<String>) -> Option<Term> {
    let mut rest = path.trim().strip_prefix('$').filter(|rest| rest.len() <= BYTES_MAX)?;
    let (mut code, mut is_list) = (format!("json.decode({})", bare(document)), false);
    while !rest.is_empty() {
        let (part, after) = if let Some(filter) = rest.strip_prefix("[?(") {
            filter.split_once(")]").map(|(filter, after)| (Part::Filter(filter), after))?
        } else if let Some(inner) = rest.strip_prefix('[') {
            inner.split_once(']').and_then(|(inner, after)| Some((in_brackets(inner.trim())?, after)))?
        } else {
            let name = rest.strip_prefix('.')?;
            let (name, after) = name.split_at(name.find(['.', '[']).unwrap_or(name.len()));
            // The library gives `length` of a list its size.
            let is_name = !["", "length"].contains(&name) && name.chars().all(|c| c.is_alphanumeric() || "_-".contains(c));
            (is_name.then_some(Part::Name(name))?, after)
        };
        // With `+ []`, a map is an error. CEL would visit its keys, and the library its values.
        (code, is_list) = match (part, is_list) {
            (Part::Name(name), false) => (member(&code, name), false),
            (Part::Name(name), true) => (format!("{code}.map({ELEMENT}, {} in {ELEMENT}, {})", quoted(name), member(ELEMENT, name)), true),
            (Part::Index(index), false) => (format!("{code}[{index}]"), false),
            (Part::All, false) => (format!("({code} + [])"), true),
            (Part::Range(from, until), false) => {
                (format!("[{code}].map(it, it.slice(math.least({from}, size(it)), math.least({until}, size(it))))[0]"), true)
            }
            (Part::Filter(filter), false) => (format!("({code} + []).filter({ELEMENT}, {})", bare(&condition(filter)?)), true),
            (_, true) => return None,
        };
        rest = after;
    }
    Some(Term::new(code, Kind::Any))
}

enum Part<'p> {
    Name(&'p str),
    Index(u32),
    All,
    Range(u32, u32),
    Filter(&'p str),
}

fn in_brackets(inner: &str) -> Option<Part<'_>> {
    let name = ['\'', '"'].iter().find_map(|&quote| inner.strip_prefix(quote)?.strip_suffix(quote));
    Some(match (name, inner.split_once(':')) {
        (Some(name), _) => Part::Name(Some(name).filter(|name| !name.contains(['\'', '"', '\\']))?),
        (None, Some((from, until))) => Part::Range(if from.is_empty() { 0 } else { from.parse().ok()? }, until.parse().ok()?),
        (None, None) if inner == "*" => Part::All,
        (None, None) => Part::Index(inner.parse().ok()?),
    })
}
