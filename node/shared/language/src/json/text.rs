//! Splits valid JSON into its parts, each of which keeps its text.

use std::iter;

use serde::de::IgnoredAny;
use serde_json::Deserializer;

/// Checks the syntax. The other functions of this module need a text that has passed.
pub(super) fn check(json: &str) -> Result<(), serde_json::Error> {
    serde_json::from_str(json).map(|_: IgnoredAny| ())
}

/// The items of a list. `None` if the text is no list.
pub(super) fn items(json: &str) -> Option<impl Iterator<Item = &str>> {
    json.strip_prefix('[').map(parts)
}

/// The keys and values of an object. Keys keep their quotes. `None` if the text is no object.
pub(super) fn members(json: &str) -> Option<impl Iterator<Item = (&str, &str)>> {
    let mut parts = parts(json.strip_prefix('{')?);
    Some(iter::from_fn(move || parts.next().zip(parts.next())))
}

/// The keys and values up to the closing bracket.
fn parts(mut rest: &str) -> impl Iterator<Item = &str> {
    iter::from_fn(move || {
        rest = rest.trim_start_matches([' ', '\t', '\r', '\n', ',', ':']);
        let mut values = Deserializer::from_str(rest).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        let part;
        (part, rest) = rest.split_at(values.byte_offset());
        Some(part)
    })
}

/// The same JSON without the white space between its parts.
pub(super) fn compact(json: &str) -> String {
    let (mut is_in_string, mut is_escaped) = (false, false);
    let is_kept = |character: &char| {
        if *character == '"' && !is_escaped {
            is_in_string = !is_in_string;
        }
        is_escaped = *character == '\\' && !is_escaped;
        is_in_string || !character.is_ascii_whitespace()
    };
    json.chars().filter(is_kept).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_json_keep_their_text() {
        let found: Vec<_> = members("{ \"a\" : 1.50,\r\n\"b,\":[ {}, \"]\" ],\"c\":null}").unwrap().collect();
        assert_eq!(found, [("\"a\"", "1.50"), ("\"b,\"", "[ {}, \"]\" ]"), ("\"c\"", "null")]);
        assert_eq!(items("[1e400,true]").unwrap().collect::<Vec<_>>(), ["1e400", "true"]);
        assert_eq!((items("[ ]").unwrap().count(), members("{}").unwrap().count()), (0, 0));
        assert_eq!(compact("{ \"a b\\\\\" : [ \"\\\" \",\n 2 ] }"), r#"{"a b\\":["\" ",2]}"#);
    }
}
