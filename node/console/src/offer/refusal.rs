//! The page for a change that was refused. It has the form again, so nothing that the visitor typed is lost.

use maud::{Html, html};
use tonic::Status;

use super::{capital, sentence};
use crate::{
    answer::{Page, Refusal, http_status},
    params::Params,
};

/// The hidden field with the names of the fields that the visitor fills in.
pub(super) const TYPED: &str = "typed";

/// The response to a form with these fields that was sent to `address`.
pub(crate) fn refused(status: &Status, address: &str, fields: &Params) -> Refusal {
    let code = http_status(status.code());
    // After an error of the cluster, the change may have been made.
    let title = if code.is_server_error() { "The change was not confirmed" } else { "Nothing was changed" };
    Refusal::page(code, Page::new(title, html! { h1 { (title) } (form_again(status.message(), address, fields)) }))
}

/// A form that was sent, with its values and the reason why it was refused.
pub(crate) fn form_again(why: &str, address: &str, fields: &Params) -> Html {
    let typed: Vec<&str> = fields.get(TYPED).split_whitespace().collect();
    html! {
        form class="asking" method="post" action=(address) {
            p class="refusal" role="alert" { (sentence(why)) }
            @for (name, value) in fields.except(&typed) { input type="hidden" name=(name) value=(value); }
            @for name in &typed {
                label class="question" { span { (capital(&name.replace('_', " "))) } textarea name=(name) rows="2" { (fields.get(name)) } }
            }
            div class="buttons" { button class="primary" { "Send again" } a class="button" href=(address) { "Back" } }
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::{body::to_bytes, http::StatusCode, response::IntoResponse as _};

    use super::*;

    #[tokio::test]
    async fn a_refused_form_can_be_corrected_and_sent_again() {
        let fields = Params::parse("change=skip&uid=a1&typed=value+reason&value=%7B&reason=%3Cby+hand%3E");
        let response = refused(&Status::invalid_argument("the output is not JSON"), "run?id=r", &fields).into_response();
        assert_eq!(response.status(), StatusCode::BAD_REQUEST);
        let text = String::from_utf8(to_bytes(response.into_body(), usize::MAX).await.unwrap().into()).unwrap();
        for part in ["The output is not JSON.", r#"name="change" value="skip""#, ">{</textarea>", ">&lt;by hand&gt;</textarea>"] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
    }
}
