//! Parts that several sections use: tables, texts with commands, and embedded JSON.

use maud::{Html, html};
use serde::Serialize;

/// Serialises a value as JSON for the inside of a script element. The result can't end the element
/// or begin a comment.
pub fn json(value: &impl Serialize) -> Html {
    let text = serde_json::to_string(value).unwrap_or_else(|_| "null".to_owned());
    let text = text.replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026");
    Html::from_already_escaped(text.replace('\u{2028}', "\\u2028").replace('\u{2029}', "\\u2029"))
}

/// A text as markup.
pub fn text(text: impl AsRef<str>) -> Html {
    html! { (text.as_ref()) }
}

/// A text whose parts in backticks are shown as code.
pub fn with_code(text: &str) -> Html {
    html! {
        @for (position, part) in text.split('`').enumerate() {
            @if position % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

/// A table. Screen readers announce the caption.
pub fn table(caption: &str, headers: &[&str], rows: impl IntoIterator<Item = Vec<Html>>) -> Html {
    html! {
        div.scroll {
            // On a narrow screen, the rows of a table with few columns are shown as cards. Wider tables are scrolled.
            table.cards[(4..=7).contains(&headers.len())] {
                caption { (caption) }
                thead { tr { @for header in headers { th scope="col" { (header) } } } }
                tbody {
                    @for row in rows {
                        tr {
                            // A card leaves out empty cells.
                            @for (cell, header) in row.iter().zip(headers) {
                                @if is_empty(cell) { td {} } @else { td data-label=(header) { div { (cell) } } }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// A table of names and values, without the rows whose value is empty.
pub fn pairs(caption: &str, rows: &[(impl AsRef<str>, Html)]) -> Html {
    html! {
        div.scroll {
            table.pairs {
                caption { (caption) }
                tbody {
                    @for (name, value) in rows.iter().filter(|(_, value)| !is_empty(value)) {
                        tr { th scope="row" { (name.as_ref()) } td { (value) } }
                    }
                }
            }
        }
    }
}

fn is_empty(html: &Html) -> bool {
    html.clone().into_string().is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_from_outside_can_become_markup() {
        assert_eq!(with_code("<a> `<b>`").into_string(), "&lt;a&gt; <code>&lt;b&gt;</code>");
        let hidden = json(&["</script><!--", "\u{2028}"]).into_string();
        assert!(!hidden.contains('<') && !hidden.contains('\u{2028}'), "{hidden}");
        assert_eq!(serde_json::from_str::<Vec<String>>(&hidden).unwrap(), ["</script><!--", "\u{2028}"]);
    }
}
