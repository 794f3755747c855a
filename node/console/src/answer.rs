//! HTTP responses of the console: pages and errors.

use axum::{
    body::{Body, to_bytes},
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use data_encoding::HEXLOWER;
use maud::{Html, html};
use sha2::{Digest, Sha256};
use tonic::{Code, Status};

use crate::{frame, params::Params, parts::with_code, readable, session, visitor::Visitor};

/// The Content-Security-Policy of all pages. They load scripts, styles, images and data only from the console itself,
/// and no other site can show them in a frame.
const POLICY: &str = "default-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'";

/// The content of a page.
#[derive(Clone, Debug)]
pub(super) struct Page {
    pub(super) title: String,
    pub(super) body: Html,
    /// The ETag of the page. `None` to use a hash of the page.
    pub(super) version: Option<String>,
    /// The entry of the menu to which the page belongs. `None` for the one with the page's title.
    pub(super) under: Option<&'static str>,
}

impl Page {
    pub(super) fn new(title: impl Into<String>, body: Html) -> Self {
        Self { title: title.into(), body, version: None, under: None }
    }

    /// Marks an entry of the menu, such as `Runs` for the page of a run.
    pub(super) fn under(self, entry: &'static str) -> Self {
        Self { under: Some(entry), ..self }
    }

    /// The title of the menu's entry that is marked.
    pub(super) fn menu(&self) -> &str {
        self.under.unwrap_or(&self.title)
    }
}

impl Visitor {
    /// Responds with a page, or with 304 if the browser already has this version of it.
    pub(super) fn show(&self, params: &Params, page: Page) -> Response {
        let text = frame::page(&self.name, self.has_session, params, &page).into_string();
        let version = page.version.unwrap_or_else(|| format!("\"{}\"", fingerprint(text.as_bytes())));
        if self.has == version {
            return self.unchanged();
        }
        let version = HeaderValue::from_str(&version).unwrap_or(HeaderValue::from_static("\"\""));
        ([(header::CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8")), (header::ETAG, version)], text).into_response()
    }

    /// Responds with 304: the browser has the current version of the page.
    pub(super) fn unchanged(&self) -> Response {
        ([(header::ETAG, self.has.clone())], StatusCode::NOT_MODIFIED).into_response()
    }
}

/// An error response of the console.
#[derive(Debug)]
pub(super) struct Refusal {
    status: StatusCode,
    page: Page,
}

impl Refusal {
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        let (title, message) = (status.canonical_reason().unwrap_or("Error"), message.into());
        let body = html! {
            div class="card notice" {
                h1 { (title) }
                p { (with_code(&message)) }
            }
        };
        Self::page(status, Page::new(title, body))
    }

    /// A refusal with its own page, which explains what to do.
    pub(super) fn page(status: StatusCode, page: Page) -> Self {
        Self { status, page }
    }
}

impl From<Status> for Refusal {
    fn from(status: Status) -> Self {
        Self::new(http_status(status.code()), status.message())
    }
}

/// The HTTP status for an error of the API.
pub(super) fn http_status(code: Code) -> StatusCode {
    match code {
        Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::FailedPrecondition | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => StatusCode::SERVICE_UNAVAILABLE,
        Code::Ok | Code::Unknown | Code::Unimplemented | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let text = frame::page("", false, &Params::default(), &self.page).into_string();
        let mut response = (self.status, [(header::CONTENT_TYPE, "text/html; charset=utf-8")], text).into_response();
        if self.status == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        } else {
            response.extensions_mut().insert(self.page);
        }
        response
    }
}

/// Adds the headers that every answer of the console has, and makes the texts of a page safe to read.
///
/// A [`Refusal`] does not know its request. Here, its menu gets the namespace and the button for logging out.
pub(super) async fn protect(params: Params, request: HeaderMap, mut response: Response) -> Response {
    if let Some(page) = response.extensions_mut().remove::<Page>() {
        *response.body_mut() = Body::from(frame::page("", session::is_open(&request), &params, &page).into_string());
    }
    let is_html = response.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"text/html"));
    if is_html && !response.headers().contains_key(header::CONTENT_DISPOSITION) {
        // A page is in memory, so reading it can't fail.
        let page = to_bytes(std::mem::take(response.body_mut()), usize::MAX).await.unwrap_or_default();
        *response.body_mut() = Body::from(readable::html(&String::from_utf8_lossy(&page)));
        response.headers_mut().remove(header::CONTENT_LENGTH);
    }
    let headers = response.headers_mut();
    headers.entry(header::CONTENT_SECURITY_POLICY).or_insert(HeaderValue::from_static(POLICY));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("same-origin"));
    // A page depends on the permissions of its visitor, so no proxy may cache it for others.
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("private, no-cache"));
    response
}

/// The beginning of the SHA-256 of a content, in hexadecimal digits.
pub(super) fn fingerprint(content: &[u8]) -> String {
    HEXLOWER.encode(&Sha256::digest(content)[..8])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_error_page_keeps_the_namespace() {
        let refusal = Refusal::from(Status::permission_denied("the permission `<data>` is missing"));
        let response = protect(Params::parse("namespace=shop"), HeaderMap::new(), refusal.into_response()).await;
        assert_eq!(response.status(), StatusCode::FORBIDDEN);
        let text = String::from_utf8(to_bytes(response.into_body(), usize::MAX).await.unwrap().to_vec()).unwrap();
        assert!(text.contains("runs?namespace=shop") && text.contains("<code>&lt;data&gt;</code>"), "{text}");
    }
}
