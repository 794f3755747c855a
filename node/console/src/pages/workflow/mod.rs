//! The page of a workflow.

use axum::response::Response;
use maud::html;

use crate::{
    answer::{Page, Refusal},
    params::Params,
    visitor::Visitor,
};

pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    Ok(visitor.show(&params, Page::new("", html! {})))
}
