//! The layout of all pages: the menu, the namespace, and the list of keyboard shortcuts.

use maud::{DOCTYPE, Markup, html};

use crate::{
    answer::Page,
    assets::{ICON, LOGIN_SCRIPT, SCRIPT, STYLE},
    params::Params,
};

/// The pages in the menu: addresses and titles.
const MENU: &[(&str, &str)] = &[
    ("", "Now"),
    ("runs", "Runs"),
    ("workflows", "Workflows"),
    ("approvals", "Approvals"),
    ("deadletters", "Dead letters"),
    ("schedules", "Schedules"),
    ("queues", "Queues"),
    ("objectives", "Objectives"),
    ("cluster", "Cluster"),
    ("audit", "Audit"),
];
/// The keyboard shortcuts and their descriptions. `console.js` implements them.
const KEYS: &[(&str, &str)] = &[
    ("/", "go to the filter"),
    ("f", "go to the form that changes something"),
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
                link rel="stylesheet" href=(STYLE.name);
                link rel="icon" href=(ICON.name);
                script src=(SCRIPT.name) defer {}
                script src=(LOGIN_SCRIPT.name) defer {}
            }
            body {
                a class="skip" href="#main" { "Skip to content" }
                header class="top" {
                    nav aria-label="Pages" {
                        @for (address, title) in MENU {
                            a href=(elsewhere.link(address)) aria-current=[(page.title == *title).then_some("page")] { (title) }
                        }
                    }
                    form class="choose" action="./" {
                        label for="namespace" { "Namespace" }
                        input id="namespace" name="namespace" value=(params.namespace()) autocomplete="off" spellcheck="false";
                    }
                    @if !visitor.is_empty() { span class="quiet" { (visitor) } }
                    @if has_session {
                        form method="post" action="login" { button name="change" value="log_out" { "Log out" } }
                    }
                }
                p id="lost" role="status" hidden {}
                main id="main" { (page.body) }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_loads_nothing_from_elsewhere_and_has_nothing_inline() {
        let body = html! { p { "<script>" } };
        let text = page("corp:ada", true, &Params::parse("namespace=shop"), &Page::new("Runs", body)).into_string();
        assert!(text.contains("<p>&lt;script&gt;</p>") && text.contains("corp:ada"), "{text}");
        assert!(text.contains(r#"href="cluster?namespace=shop""#) && text.contains(r#"aria-current="page">Runs<"#), "{text}");
        for absolute in ["href=\"/", "src=\"/", "action=\"/", "http:", "https:", "style=", "onclick"] {
            assert!(!text.contains(absolute), "{absolute} in {text}");
        }
    }
}
