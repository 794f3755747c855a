//! Identifies the visitor who requests a page or sends a form.

use axum::{
    body::{Body, to_bytes},
    extract::{FromRequest, FromRequestParts, Request},
    http::{HeaderMap, HeaderName, StatusCode, header, request::Parts},
};
use quorus_node_access::browser::{Sender, sender};
use quorus_node_base::connection::ConnectedPeer;
use quorus_proto::v1;

use crate::{Console, answer::Refusal, calls::Calls, guard::Circumstances, pages::login, params::Params, session};

/// The largest form, in bytes. It has room for the largest input of a run, with its escapes.
const FORM_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The person or program that requests a page. Each handler takes a visitor as argument, so none can skip the
/// authentication.
pub(super) struct Visitor {
    /// Calls the API with the credential of the visitor.
    pub(super) api: Calls,
    /// The name `ISSUER:SUBJECT`, as in grants. Empty in an open cluster.
    pub(super) name: String,
    /// True if the visitor has logged in at the console, and not at a proxy. Then there is a button for logging out.
    pub(super) has_session: bool,
    /// Why the visitor can't change anything in the console. `None` if the access rules alone decide.
    pub(super) read_only: Option<&'static str>,
    /// The ETag of the page that the browser has. Empty if it has none.
    pub(super) has: String,
}

impl Visitor {
    /// The namespaces that a list is about: that of the address, or all that the visitor may read.
    pub(super) async fn namespaces(&self, params: &Params) -> Result<Vec<String>, tonic::Status> {
        if !params.is_all_namespaces() {
            return Ok(vec![params.namespace().to_owned()]);
        }
        let listed = self.api.index().list_namespaces(v1::ListNamespacesRequest {}).await?.into_inner();
        Ok(listed.namespaces.into_iter().map(|namespace| namespace.name).collect())
    }
}

impl FromRequestParts<Console> for Visitor {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, console: &Console) -> Result<Self, Refusal> {
        who_asks(parts, console).await
    }
}

/// A form that changes something. Each handler for changes takes it as argument, so none can skip the checks: the
/// visitor is identified, the console allows changes, and the form comes from a page of the console.
pub(super) struct Form {
    pub(super) visitor: Visitor,
    pub(super) fields: Params,
}

impl FromRequest<Console> for Form {
    type Rejection = Refusal;

    async fn from_request(request: Request, console: &Console) -> Result<Self, Refusal> {
        let (parts, body) = request.into_parts();
        // The sender of the form is checked first, so that another site does not even find out whether the browser is
        // logged in.
        if sender(&parts.headers) == Sender::Another {
            return Err(foreign());
        }
        let visitor = who_asks(&parts, console).await?;
        if let Some(why) = visitor.read_only {
            return Err(Refusal::new(StatusCode::FORBIDDEN, why));
        }
        Ok(Self { visitor, fields: fields(&parts.headers, body).await? })
    }
}

/// Reads a form. Fails if it was sent by a page of another site.
pub(super) async fn fields(headers: &HeaderMap, body: Body) -> Result<Params, Refusal> {
    if sender(headers) != Sender::Own {
        return Err(foreign());
    }
    let too_large = |_| Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, "The form is too large or incomplete. Nothing was changed.");
    let body = to_bytes(body, FORM_BYTES_MAX).await.map_err(too_large)?;
    Ok(Params::parse(&String::from_utf8_lossy(&body)))
}

fn foreign() -> Refusal {
    Refusal::new(StatusCode::FORBIDDEN, "This form was sent by a page of another site. Nothing was changed.")
}

/// API clients with the credential of a request, which is not verified yet.
pub(super) fn api(parts: &Parts, console: &Console) -> Result<Calls, Refusal> {
    let starting = || Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "The node is starting, and does not know its cluster yet.");
    let (services, rules) = console.services.get().cloned().ok_or_else(starting)?;
    let peer = parts.extensions.get::<ConnectedPeer>().cloned().unwrap_or_default();
    Ok(Calls { services, rules, peer, credential: session::credential(&parts.headers) })
}

/// Identifies the visitor from the connection and the headers of a request.
///
/// # Errors
/// If the guard refuses the request, or if a secure cluster does not accept its credential.
async fn who_asks(parts: &Parts, console: &Console) -> Result<Visitor, Refusal> {
    let api = api(parts, console)?;
    let text = |name: HeaderName| parts.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let local = api.peer.address.is_some_and(|address| address.ip().to_canonical().is_loopback());
    let host = text(header::HOST).to_owned();
    // Proxies that compress pages turn their ETags into weak ones.
    let has = text(header::IF_NONE_MATCH).trim_start_matches("W/").to_owned();
    let v1::WhoAmIResponse { who, enforced, .. } = api.access().who_am_i(v1::WhoAmIRequest {}).await?.into_inner();
    let circumstances = Circumstances { secure: enforced, local, host: &host };
    if let Some(why) = circumstances.refusal() {
        return Err(Refusal::new(StatusCode::FORBIDDEN, why));
    }
    if enforced && who.is_empty() {
        return Err(login::wanted(&api, parts).await);
    }
    let has_session = enforced && session::is_open(&parts.headers);
    Ok(Visitor { api, name: who, has_session, read_only: circumstances.read_only(console.mode), has })
}
