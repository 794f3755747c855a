//! The layout of all pages: the menu, the namespace, and the list of keyboard shortcuts.

use maud::{DOCTYPE, Markup, PreEscaped, html};
use quorus_spec::text::after_colour;

use crate::{answer::Page, assets, params::Params, parts::icon};

/// A page in the menu: its address, title and icon.
type Entry = (&'static str, &'static str, &'static str);

/// The groups of the menu.
const MENU: &[(&str, &[Entry])] = &[
    ("", &[("", "Now", "now"), ("runs", "Runs", "list"), ("approvals", "Approvals", "approval"), ("deadletters", "Dead letters", "inbox")]),
    ("Define", &[("workflows", "Workflows", "workflow"), ("schedules", "Schedules", "calendar"), ("try", "Try a definition", "code")]),
    (
        "Govern",
        &[
            ("objectives", "Objectives", "target"),
            ("policies", "Policies", "shield"),
            ("costs", "Costs", "chart"),
            ("audit", "Audit", "file"),
        ],
    ),
    ("Operate", &[("queues", "Queues", "layers"), ("cluster", "Cluster", "nodes")]),
];
/// The keyboard shortcuts and their descriptions. `keys.js` implements them.
const KEYS: &[(&str, &str)] = &[
    ("/", "go to the filter"),
    ("f", "go to the form or button that changes something"),
    ("j", "next row"),
    ("k", "previous row"),
    ("Enter", "open the row"),
    ("?", "show or hide this list"),
];

/// Builds a whole page. `visitor` is the visitor's name. With `has_session`, there is a button for logging out.
pub(super) fn page(visitor: &str, has_session: bool, params: &Params, page: &Page) -> Markup {
    let elsewhere = params.elsewhere();
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (page.title) " · Quorus" }
                link rel="stylesheet" href=(assets::address("console.css"));
                link rel="icon" href=(assets::address("icon.svg"));
                script type="module" src=(assets::address("main.js")) {}
            }
            body {
                (PreEscaped(assets::SYMBOLS))
                a class="skip" href="#main" { "Skip to content" }
                header class="top" {
                    a class="product" href=(elsewhere.link("")) { img src=(assets::address("icon.svg")) alt="" width="24" height="24"; "Quorus" }
                    form role="search" action="runs" {
                        @for (name, value) in elsewhere.except(&[]) { input type="hidden" name=(name) value=(value); }
                        input id="find" type="search" name="filter" placeholder="Find a run" aria-label="Find a run by its id, or by a filter"
                            autocomplete="off" spellcheck="false";
                    }
                    nav aria-label="Pages" {
                        @for (group, entries) in MENU {
                            @if !group.is_empty() { span { (group) } }
                            @for (address, title, symbol) in *entries {
                                a href=(elsewhere.link(address)) aria-current=[(page.menu() == *title).then_some("page")] { (icon(symbol)) (title) }
                            }
                        }
                    }
                    form action="./" {
                        label for="namespace" { "Namespace" }
                        input id="namespace" name="namespace" value=(params.namespace()) autocomplete="off" spellcheck="false";
                    }
                    @if !visitor.is_empty() { span class="quiet" { (visitor) } }
                    @if has_session {
                        form method="post" action="login" { button name="change" value="log_out" { "Log out" } }
                    }
                }
                p id="lost" role="status" hidden {}
                main id="main" { (PreEscaped(without_colours(&page.body.0))) }
                dialog id="keys" aria-label="Keys" {
                    table {
                        @for (key, what) in KEYS { tr { th scope="row" { kbd { (key) } } td { (what) } } }
                    }
                    form method="dialog" { button { "Close" } }
                }
            }
        }
    }
}

/// Removes the sequences that set colours in a terminal. The message of a failure often has some, because it is a line
/// of a command's output. A sequence that was cut off loses only its escape character.
/// Attributes and text areas stay as they are, because forms send their values back.
fn without_colours(html: &str) -> String {
    let mut clean = String::with_capacity(html.len());
    let (mut in_tag, mut in_text_area) = (false, false);
    for (index, mut piece) in html.split('\x1b').enumerate() {
        if index > 0 && (in_tag || in_text_area) {
            clean.push('\x1b');
        } else if index > 0 {
            piece = after_colour(piece).unwrap_or(piece);
        }
        clean.push_str(piece);
        // Texts and attributes are escaped, so only tags have angle brackets.
        in_text_area = piece.rfind('<').map_or(in_text_area, |at| piece[at..].starts_with("<textarea"));
        in_tag = piece.rfind(['<', '>']).map_or(in_tag, |at| piece[at..].starts_with('<'));
    }
    clean
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours_of_terminals_are_left_out_and_markup_stays() {
        assert_eq!(without_colours("\x1b[1;31merror\x1b[0m: 503 <b>\x1b[3</b>"), "error: 503 <b>[3</b>");
    }

    #[test]
    fn the_values_of_forms_keep_their_colours() {
        let red = "\x1b[31mno\x1b[0m";
        let page = |shown: &str| html! { input value=(red); p { (shown) } textarea title=(red) { (red) } (shown) }.into_string();
        assert_eq!(without_colours(&page(red)), page("no"));
    }

    #[test]
    fn a_page_loads_nothing_from_elsewhere_and_has_nothing_inline() {
        let body = html! { p { "<script>" } };
        let text = page("corp:ada", true, &Params::parse("namespace=shop"), &Page::new("Runs", body)).into_string();
        assert!(text.contains("<p>&lt;script&gt;</p>") && text.contains("corp:ada"), "{text}");
        assert!(
            text.contains(r#"href="cluster?namespace=shop""#) && text.contains(r#"href="runs?namespace=shop" aria-current="page""#),
            "{text}"
        );
        for absolute in ["href=\"/", "src=\"/", "action=\"/", "http:", "https:", "style=", "onclick"] {
            assert!(!text.contains(absolute), "{absolute} in {text}");
        }
    }
}
