//! The templates that a namespace may use. The parameter `name` chooses one, as a `use` names it.

use axum::response::Response;
use maud::{Html, html};
use quorus_language::{SHIPPED_NAMESPACE, shipped_templates, to_json_value, value_to_yaml};
use quorus_proto::v1::{self, TemplateStatus};
use quorus_text as text;

use super::definition::{LINES_MAX, coloured};
use crate::{
    answer::{Page, Refusal},
    pages::across,
    params::Params,
    parts::{Tone, badge, heading, left_out, table},
    visitor::Visitor,
};

/// Longest description in the list, in characters.
const TEXT_MAX: usize = 200;
/// The largest number of workflows that are named for a template.
const USERS_MAX: usize = 10;

pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let mut listed = v1::ListTemplatesResponse::default();
    for namespace in visitor.namespaces(&params).await? {
        let request = v1::ListTemplatesRequest { namespace, name: String::new(), with_copies: true, with_shared: true };
        let answer = visitor.api.templates().list_templates(request).await?.into_inner();
        listed.templates.extend(answer.templates);
        listed.left_out += answer.left_out;
    }
    // Each namespace that may use a shared template lists it.
    listed.templates.sort_by_cached_key(full_name);
    listed.templates.dedup_by_key(|status| full_name(status));
    listed.templates.extend(shipped_templates().map(|template| TemplateStatus { template: Some(template.clone()), ..Default::default() }));
    Ok(visitor.show(&params, Page::new("Templates", body(&params, &listed))))
}

fn metadata(status: &TemplateStatus) -> v1::Metadata {
    status.template.as_ref().and_then(|template| template.metadata.clone()).unwrap_or_default()
}

fn full_name(status: &TemplateStatus) -> String {
    let v1::Metadata { namespace, name, .. } = metadata(status);
    format!("{namespace}/{name}")
}

fn body(params: &Params, listed: &v1::ListTemplatesResponse) -> Html {
    let rows: Vec<_> = listed.templates.iter().map(|status| row(params, status)).collect();
    let name = params.get("name");
    let wanted = if name.contains('/') { name.to_owned() } else { format!("{}/{name}", params.namespace()) };
    html! {
        (heading("Templates", &Html::default()))
        @match listed.templates.iter().find(|status| full_name(status) == wanted) {
            Some(status) => (source(status)),
            None if name.is_empty() => {}
            None => p class="empty" { "There is no template " code { (name) } ". A workflow has its own copy of each that it uses, in its definition." },
        }
        (table("Templates", &["Template", "Description", "Used by"], &rows))
        (left_out(listed.left_out))
    }
}

fn row(params: &Params, status: &TemplateStatus) -> Vec<Html> {
    let (name, about) = (full_name(status), metadata(status));
    let users = html! {
        @for (position, copy) in status.copies.iter().take(USERS_MAX).enumerate() {
            @let own = across::of_row(params, &copy.namespace);
            @if position > 0 { ", " }
            (across::tag(params, &own)) a href=(own.with("name", &copy.workflow).link("workflow")) { (copy.workflow) }
            @if copy.behind { " " (badge(Tone::Unsure, "older copy")) }
        }
        @if status.copies.len() > USERS_MAX { " and " (status.copies.len() - USERS_MAX) " more" }
        @if status.copies.is_empty() { span class="quiet" { (if about.namespace == SHIPPED_NAMESPACE { "not counted" } else { "no workflow" }) } }
    };
    vec![
        html! { a href=(params.with("name", &name).link("templates")) { (name) } },
        html! { bdi { (text::brief(&about.description, TEXT_MAX)) } },
        users,
    ]
}

fn source(status: &TemplateStatus) -> Html {
    let text = status.template.as_ref().map(|template| value_to_yaml(&to_json_value(template))).unwrap_or_default();
    let (name, lines) = (full_name(status), text.lines().count());
    html! {
        section id="template" class="source" aria-label="Definition" {
            div class="source-head" { b { (name) } code { "use: " (name) } }
            pre { @for line in coloured(&text).take(LINES_MAX) { span class="source-line" { (line) "\n" } } }
            @if lines > LINES_MAX { p class="unsure" { "Of " (lines) " lines, the first " (LINES_MAX) " are shown. " code { "quorus templates get" } " prints all." } }
        }
    }
}
