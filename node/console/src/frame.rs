//! The layout of all pages: the search, the menu, the choices of namespace and time zone, and the list of keyboard shortcuts.

use axum::{
    http::header,
    response::{IntoResponse as _, Response},
};
use maud::{DOCTYPE, Html, html};

use crate::{
    answer::{Page, Refusal},
    assets,
    params::{ALL_NAMESPACES, Params},
    parts::icon,
    visitor::Visitor,
    zone,
};

/// A page in the menu: its address, title and icon.
type Entry = (&'static str, &'static str, &'static str);

/// The groups of the menu.
const MENU: &[(&str, &[Entry])] = &[
    ("", &[("", "Now", "now"), ("runs", "Runs", "list"), ("approvals", "Approvals", "approval"), ("deadletters", "Dead letters", "inbox")]),
    (
        "Define",
        &[
            ("workflows", "Workflows", "workflow"),
            ("templates", "Templates", "copy"),
            ("schedules", "Schedules", "calendar"),
            ("try", "Try a definition", "code"),
        ],
    ),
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
    ("x", "select the run of the row"),
    ("?", "show or hide this list"),
];

/// Builds a whole page. `visitor` is the visitor's name. With `has_session`, there is a button for logging out.
pub(super) fn page(visitor: &str, has_session: bool, params: &Params, page: &Page) -> Html {
    let elsewhere = params.elsewhere();
    // The first page lists the problems of all namespaces, so its search must find them.
    let searched = if page.title == "Now" { elsewhere.in_namespace(ALL_NAMESPACES) } else { elsewhere.clone() };
    html! {
        (DOCTYPE)
        html lang="en" data-zone=(zone::name()) {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (page.title) " · Quorus" }
                link rel="stylesheet" href=(assets::address("console.css"));
                link rel="icon" href=(assets::address("icon.svg"));
                script type="module" src=(assets::address("main.js")) {}
            }
            body {
                (Html::from_already_escaped_const(assets::SYMBOLS))
                a class="skip" href="#main" { "Skip to content" }
                header class="top" {
                    a class="product" href=(elsewhere.link("")) { img src=(assets::address("icon.svg")) alt="" width="24" height="24"; "Quorus" }
                    form role="search" action="runs" {
                        @for (name, value) in searched.except(&[]) { input type="hidden" name=(name) value=(value); }
                        input id="find" type="search" name="filter" placeholder="Search runs"
                            aria-label="Search runs by id, workflow, label, search value or error" autocomplete="off" spellcheck="false";
                    }
                    (chooser(params, page))
                    nav aria-label="Pages" {
                        @for (group, entries) in MENU {
                            @if !group.is_empty() { span { (group) } }
                            @for (address, title, symbol) in *entries {
                                a href=(elsewhere.link(address)) aria-current=[(page.menu() == *title).then_some("page")] { (icon(symbol)) (title) }
                            }
                        }
                    }
                    div class="choice" hidden {
                        label for="zone" { "Times" }
                        select id="zone" autocomplete="off" { option value="" { "UTC" } }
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

/// The choice of the namespace. It leads to the list that the page belongs to, and the list of runs keeps its filter.
fn chooser(params: &Params, page: &Page) -> Html {
    let entry = MENU.iter().flat_map(|(_, entries)| *entries).find(|(_, title, _)| *title == page.menu());
    let address = Params::default().link(entry.map_or("", |(address, ..)| address));
    let kept = html! {
        @for (name, value) in params.except(&["namespace", "page"]).filter(|_| page.title == "Runs") {
            input type="hidden" name=(name) value=(value);
        }
    };
    let name = if params.is_all_namespaces() { "All namespaces" } else { params.namespace() };
    html! {
        div class="choice" {
            label for="namespace" { "Namespace" }
            button id="namespace" type="button" popovertarget="namespaces" aria-label={ "Namespace: " (name) } { span { (name) } (icon("down")) }
            div id="namespaces" popover {
                form action=(address) {
                    (kept)
                    button name="namespace" value=(ALL_NAMESPACES) aria-current=[params.is_all_namespaces().then_some("true")] { "All namespaces" }
                    div data-current=(params.namespace()) {}
                }
                form action=(address) {
                    (kept)
                    input name="namespace" placeholder="Another name" aria-label="Name of a namespace" autocomplete="off" spellcheck="false" required;
                }
            }
        }
    }
}

/// Responds with the names of the namespaces as JSON. The chooser asks when it is opened, so that no page waits for them.
pub(super) async fn namespaces(visitor: Visitor) -> Result<Response, Refusal> {
    let names = visitor.namespaces(&Params::default().in_namespace(ALL_NAMESPACES)).await?;
    Ok(([(header::CONTENT_TYPE, "application/json")], serde_json::Value::from(names).to_string()).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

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
