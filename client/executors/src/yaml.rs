//! Prepares YAML for `serde_saphyr`, so that a tag such as `!str` means the same as `!!str`, and finds the tags that it ignores.

use granit_parser::{Parser, Span, Tag};

/// The types that a tag with a single `!` can name.
const TYPES: [&str; 9] = ["str", "int", "float", "bool", "null", "seq", "map", "binary", "timestamp"];

/// Adds the second `!` to each tag that names a type of YAML. `serde_saphyr` would ignore the tag, and `!str 1` would be a number.
pub fn with_standard_tags(text: &str) -> String {
    let mut standard = String::with_capacity(text.len());
    let mut copied = 0;
    for (tag, span) in tags(text) {
        if is_short_type(&tag)
            && let Some(start) = span.tag_start().and_then(|marker| marker.byte_offset())
        {
            standard.extend([&text[copied..start], "!"]);
            copied = start;
        }
    }
    standard + &text[copied..]
}

/// The tags that have no effect, such as `!Ref`, each with its line.
pub fn ignored_tags(text: &str) -> Vec<(usize, String)> {
    let is_known = |tag: &Tag| {
        let is_standard = tag.suffix_in_namespace("tag:yaml.org,2002:").is_some_and(|name| name == "merge" || TYPES.contains(&&*name));
        // A `!` alone makes a text.
        is_standard || is_short_type(tag) || tag.to_string() == "!"
    };
    let ignored = tags(text).filter(|(tag, _)| !is_known(tag));
    ignored.map(|(tag, span)| (span.tag_start().unwrap_or(span.start).line(), tag.original())).collect()
}

fn is_short_type(tag: &Tag) -> bool {
    tag.original_handle() == "!" && tag.suffix_in_namespace("!").is_some_and(|name| TYPES.contains(&&*name))
}

/// The tags before the first mistake in the syntax, which the caller's parser reports.
fn tags(text: &str) -> impl Iterator<Item = (Tag, Span)> {
    let events = Parser::new_from_str_with_options(text, granit_parser::options! { emit_comments: false });
    events.map_while(Result::ok).filter_map(|(event, span)| Some((event.tag()?.clone(), span)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_tags_of_types_change() {
        let changed = "ü: !seq [!str 1, &a !bool 'true', *a]\n!str 2: !map\n  b: !null\n  c: !float &c 1\n";
        assert_eq!(with_standard_tags(changed), changed.replace('!', "!!"));
        for same in
            ["[!!str 1, ! 2, !string 3, '!str 4', a !str, !<!str> 5] # !str", "a: |\n  !str 1\n", "%TAG ! tag:a,2000:\n---\n!str 1", "[ 'a"]
        {
            assert_eq!(with_standard_tags(same), same);
        }
    }

    #[test]
    fn only_tags_without_an_effect_are_ignored() {
        let text = "a: [!str 1, !!int 2, ! 3, '!Ref 4'] # !Ref\nb: !Ref c\nd: !!python/tuple\n  - !Sub x\ne: |\n  !Ref f\n";
        assert_eq!(ignored_tags(text), [(2, "!Ref".to_owned()), (3, "!!python/tuple".to_owned()), (4, "!Sub".to_owned())]);
    }
}
