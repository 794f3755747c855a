//! Lists that are about all namespaces, although the API lists one at a time.

use futures::{StreamExt as _, stream};
use maud::{Html, html};
use quorus_language::DEFAULT_NAMESPACE;
use tonic::Status;

use crate::{params::Params, visitor::Visitor};

/// The number of reads at a time.
const AT_A_TIME: usize = 4;

/// Awaits some reads at a time, and returns their answers in their order.
pub(crate) async fn all<F: Future>(reads: Vec<F>) -> Vec<F::Output> {
    stream::iter(reads).buffered(AT_A_TIME).collect().await
}

/// Reads a page of `size` entries, and returns them with the token of the next page. `list` does the same for one
/// namespace, with a size and a token. A token for all namespaces is `NAMESPACE/TOKEN`.
pub(crate) async fn page<T, F>(
    visitor: &Visitor,
    params: &Params,
    (size, token): (u32, &str),
    list: impl Fn(String, u32, String) -> F,
) -> Result<(Vec<T>, String), Status>
where
    F: Future<Output = Result<(Vec<T>, String), Status>>,
{
    if !params.is_all_namespaces() {
        return list(params.namespace().to_owned(), size, token.to_owned()).await;
    }
    let (first, token) = token.split_once('/').unwrap_or_default();
    let mut entries = Vec::new();
    for namespace in visitor.namespaces(params).await? {
        let room = size.saturating_sub(entries.len() as u32);
        if namespace.as_str() < first {
            continue;
        }
        if room == 0 {
            return Ok((entries, format!("{namespace}/")));
        }
        let (more, next) = list(namespace.clone(), room, if namespace == first { token } else { "" }.to_owned()).await?;
        entries.extend(more);
        if !next.is_empty() {
            return Ok((entries, format!("{namespace}/{next}")));
        }
    }
    Ok((entries, String::new()))
}

/// The parameters for the links of a row. `namespace` is that of its object, which is empty for the default one.
pub(crate) fn of_row(params: &Params, namespace: &str) -> Params {
    match namespace {
        "" if params.is_all_namespaces() => params.elsewhere().in_namespace(DEFAULT_NAMESPACE),
        "" => params.elsewhere(),
        namespace => params.elsewhere().in_namespace(namespace),
    }
}

/// The namespace of a row, unless it is that of the page.
pub(crate) fn tag(params: &Params, row: &Params) -> Html {
    html! { @if row.namespace() != params.namespace() { span class="chip namespace-tag" title="Namespace" { (row.namespace()) } " " } }
}

/// Says where an empty list has found nothing.
pub(crate) fn place(params: &Params) -> String {
    if params.is_all_namespaces() { "any namespace".to_owned() } else { format!("the namespace {}", params.namespace()) }
}
