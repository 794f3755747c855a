//! The page on which a definition is tried.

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

pub(crate) async fn send(params: Params, form: crate::visitor::Form) -> Result<Response, Refusal> {
    page(form.visitor, params).await
}
