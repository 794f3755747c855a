//! Prepares YAML for `serde_saphyr`, so that a tag such as `!str` means the same as `!!str`.

use granit_parser::Parser;

/// The types that a tag with a single `!` can name.
const TYPES: [&str; 9] = ["str", "int", "float", "bool", "null", "seq", "map", "binary", "timestamp"];

/// Adds the second `!` to each tag that names a type of YAML. `serde_saphyr` would ignore the tag, and `!str 1` would be a number.
pub fn with_standard_tags(text: &str) -> String {
    let mut standard = String::with_capacity(text.len());
    let mut copied = 0;
    let events = Parser::new_from_str_with_options(text, granit_parser::options! { emit_comments: false });
    // The caller's parser reports a mistake in the syntax.
    for (event, span) in events.map_while(Result::ok) {
        if let Some(tag) = event.tag()
            && tag.original_handle() == "!"
            && tag.suffix_in_namespace("!").is_some_and(|name| TYPES.contains(&&*name))
            && let Some(start) = span.tag_start().and_then(|marker| marker.byte_offset())
        {
            standard.extend([&text[copied..start], "!"]);
            copied = start;
        }
    }
    standard + &text[copied..]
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
}
