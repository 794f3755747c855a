//! The page on which definitions are tried and applied. The parameters `workflow`, `policy` and `example` choose the text
//! with which it begins, and `version` a version of the workflow.
//!
//! - `check.rs` finds the mistakes of the text. `review.rs` compares it with the cluster and applies it. `kinds.rs` has
//!   the calls for each kind of definition, and `view.rs` the markup.
//! - The form's field `change` is `check`, `review` or `apply`. `editor.js` sends the form while the visitor types.
//!
//! Invariant: each answer to the form has the text again, so that it is not lost.
//! Invariant: only what the visitor has seen in a review is applied.

mod check;
mod kinds;
mod review;
mod view;

use axum::{
    body::Body,
    http::{HeaderMap, StatusCode},
    response::Response,
};
use quorus_language::applying;
use quorus_language::applying::{Definition, Kind};
use quorus_node_base::aside;
use quorus_proto::{REASON_CHARS_MAX, v1};

use self::{
    check::Checked,
    review::{Outcome, Review},
};
use crate::{
    answer::{Page, Refusal},
    params::Params,
    visitor::{self, Visitor},
};

const WORKFLOW_EXAMPLE: &str = include_str!("workflow.yaml");
const POLICY_EXAMPLE: &str = include_str!("policy.yaml");

/// How far the visitor has come with the text.
#[derive(Debug)]
enum Stage {
    Checked,
    /// The visitor sees what would change. The text says why an attempt to apply it has changed nothing.
    Reviewed(Review, Option<String>),
    Applied(Outcome),
}

pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let params = params.in_one_namespace();
    let text = first_text(&visitor, &params).await?;
    let checked = check(&text, &params).await;
    Ok(show(&visitor, &params, &Params::default(), &text, &checked, &Stage::Checked))
}

async fn first_text(visitor: &Visitor, params: &Params) -> Result<String, Refusal> {
    let (kind, name) = match (params.get("workflow"), params.get("policy")) {
        ("", "") => return Ok(if params.get("example") == "policy" { POLICY_EXAMPLE } else { WORKFLOW_EXAMPLE }.to_owned()),
        ("", policy) => (Kind::of::<v1::Policy>(), policy),
        (workflow, _) => (Kind::of::<v1::Workflow>(), workflow),
    };
    let found = kinds::get(&visitor.api, kind, params.namespace(), name, super::workflow::number(params, "version")?).await?;
    Ok(found.ok_or_else(|| Refusal::new(StatusCode::NOT_FOUND, "There is no such definition."))?.definition.yaml())
}

async fn check(text: &str, params: &Params) -> Checked {
    let (text, namespace) = (text.to_owned(), params.get("namespace").to_owned());
    aside::CHECKS.run_stoppable(Box::pin(async move { check::check(&text, &namespace) })).await
}

/// Checks, reviews or applies the text of the form. It takes no `visitor::Form`, because visitors who may change
/// nothing can check and review, too. [`Review::why_not`] keeps them from applying.
pub(crate) async fn send(visitor: Result<Visitor, Refusal>, params: Params, headers: HeaderMap, body: Body) -> Result<Response, Refusal> {
    // The sender is checked first, so that another site does not find out whether the browser is logged in.
    let fields = visitor::fields(&headers, body).await?;
    let (visitor, params) = (visitor?, params.in_one_namespace());
    let text = applying::plain(fields.get("text").to_owned());
    let checked = check(&text, &params).await;
    let stage = match fields.get("change") {
        "review" | "apply" if checked.is_valid() => Box::pin(review_or_apply(&visitor, &fields, checked.definitions.clone())).await,
        _ => Stage::Checked,
    };
    Ok(show(&visitor, &params, &fields, &text, &checked, &stage))
}

async fn review_or_apply(visitor: &Visitor, fields: &Params, definitions: Vec<Definition>) -> Stage {
    let (review, reason) = (Review::of(visitor, definitions).await, fields.get("reason").trim());
    if fields.get("change") != "apply" || review.why_not.is_some() || review.is_refused() || review.differing() == 0 {
        Stage::Reviewed(review, None)
    } else if fields.get("seen") != review.fingerprint() {
        Stage::Reviewed(review, Some("The text or the cluster has changed since your review. These are the changes now.".to_owned()))
    } else if reason.chars().count() > REASON_CHARS_MAX {
        Stage::Reviewed(review, Some(format!("A reason has at most {REASON_CHARS_MAX} characters.")))
    } else {
        match review.apply(visitor, reason).await {
            Ok(outcome) => Stage::Applied(outcome),
            Err((review, status)) => Stage::Reviewed(review, Some(crate::offer::sentence(status.message()))),
        }
    }
}

fn show(visitor: &Visitor, params: &Params, fields: &Params, text: &str, checked: &Checked, stage: &Stage) -> Response {
    visitor.show(params, Page::new("Try a definition", view::page(params, fields, text, checked, stage)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_examples_have_no_mistakes_and_no_warnings() {
        for example in [WORKFLOW_EXAMPLE, POLICY_EXAMPLE] {
            let checked = check::check(example, "");
            assert!(checked.is_valid() && checked.diagnostics.is_empty(), "{:?}", checked.diagnostics);
        }
    }
}
