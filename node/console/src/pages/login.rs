//! Logging in to the console of a secure cluster: at an OIDC issuer, or with a key.
//!
//! A login at an issuer (authorization code with PKCE, RFC 7636):
//! 1. [`leave`] redirects the browser to the issuer, and sets a cookie with the data for step 3. So another node can
//!    do step 3.
//! 2. The issuer redirects the browser back to this page, with a code.
//! 3. [`come_back`] exchanges the code for tokens.
//!
//! After that, the script `login.js` requests a new token before the current one expires. `session.rs` has the
//! cookies.

use axum::{
    extract::{Request, State},
    http::{HeaderName, HeaderValue, StatusCode, header, request::Parts},
    response::{AppendHeaders, IntoResponse, Redirect, Response},
};
use data_encoding::BASE64URL_NOPAD;
use maud::{Html, html};
use quorus_node_access::{
    IssuerApi, IssuerProblem, Tokens,
    browser::{Sender, sender},
};
use quorus_proto::v1::{self, LoginIssuer};
use reqwest::Url;
use sha2::{Digest, Sha256};

use crate::{
    Console,
    answer::{Page, Refusal},
    calls::Calls,
    params::Params,
    session,
    session::Cookies,
    visitor,
};

/// The address of this page, relative to the others.
const LOGIN: &str = "login";
/// The longest address that a visitor returns to after a login, in bytes. It has to fit into a cookie.
const NEXT_BYTES_MAX: usize = 2000;

/// Handles GET requests: shows the ways to log in, redirects to an OIDC issuer, or completes a login after the redirect
/// back.
pub(crate) async fn page(State(console): State<Console>, parts: Parts, params: Params) -> Result<Response, Refusal> {
    let api = visitor::api(&parts, &console)?;
    if !params.get("state").is_empty() {
        return come_back(api, &parts, &params).await;
    }
    let next = own_page(params.get("next"));
    let v1::WhoAmIResponse { who, enforced, .. } = api.access().who_am_i(v1::WhoAmIRequest {}).await?.into_inner();
    if !enforced || !who.is_empty() {
        return Ok(Redirect::to(&next).into_response());
    }
    if params.get("issuer").is_empty() { Err(ask(&api, &next, None)) } else { leave(&api, &parts, params.get("issuer"), &next).await }
}

/// Handles POST requests of the form and the script: log in with a key, renew a login, or log out.
pub(crate) async fn change(State(console): State<Console>, request: Request) -> Result<Response, Refusal> {
    let (parts, body) = request.into_parts();
    let fields = visitor::fields(&parts.headers, body).await?;
    let api = visitor::api(&parts, &console)?;
    let next = own_page(fields.get("next"));
    match fields.get("change") {
        "log_out" => Ok((AppendHeaders(session::end()), Redirect::to(&next)).into_response()),
        "renew" => renew(&api, &parts).await,
        _ => {
            let key = fields.get("key").trim();
            enter(api, key, session::begin(key), &next).await
        }
    }
}

/// The response to a request without an accepted credential: the login page. After the login, the visitor gets the
/// page that was requested.
pub(crate) async fn wanted(api: &Calls, parts: &Parts) -> Refusal {
    let page = parts.uri.path().rsplit('/').next().unwrap_or_default();
    let next = own_page(&format!("{page}?{}", parts.uri.query().unwrap_or_default()));
    let why = match &api.credential {
        Some(_) if session::is_open(&parts.headers) => Some("Your login has ended.".to_owned()),
        Some(_) => reason(api).await,
        None => None,
    };
    ask(api, &next, why.as_deref())
}

/// Shows the ways to log in. `why` explains a failed or expired login.
fn ask(api: &Calls, next: &str, why: Option<&str>) -> Refusal {
    Refusal::page(StatusCode::UNAUTHORIZED, Page::new("Log in", body(&api.rules.console_logins(), next, why)))
}

fn body(issuers: &[LoginIssuer], next: &str, why: Option<&str>) -> Html {
    let link = |issuer: &LoginIssuer| Params::default().with("issuer", &issuer.name).with("next", next).link(LOGIN);
    html! {
        div class="card notice" {
            h1 { "Log in" }
            @if let Some(why) = why { p class="bad" role="alert" { (why) } }
            // The script opens this address if it can renew the login.
            div id="login" data-next=(next) {
                @for issuer in issuers { p { a class="button primary" href=(link(issuer)) { "Log in at " (issuer.name) } } }
                form method="post" action=(LOGIN) {
                    input type="hidden" name="next" value=(next);
                    label for="key" { "Key" }
                    input id="key" type="password" name="key" autocomplete="current-password" required;
                    button.primary[issuers.is_empty()] { "Log in with a key" }
                }
            }
            p class="quiet" {
                "A cluster-admin makes keys with " code { "quorus auth keys create" } ". Programs, and proxies in front of the console, send "
                code { "Authorization: Bearer KEY" } "."
            }
        }
    }
}

/// Explains why the credential of a request is not accepted. `None` if it is accepted.
async fn reason(api: &Calls) -> Option<String> {
    // This call needs no permission, only a valid credential. Its error explains what is wrong with the credential.
    let question = v1::CheckAccessRequest { verb: "read".to_owned(), ..v1::CheckAccessRequest::default() };
    let refusal = api.access().check_access(question).await.err()?;
    Some(quorus_node_request::wire::errors::cause_of(&refusal))
}

/// Redirects the browser to an OIDC issuer.
async fn leave(api: &Calls, parts: &Parts, issuer: &str, next: &str) -> Result<Response, Refusal> {
    let login = issuer_of(api, issuer)?;
    let found = IssuerApi::find(&login.url).await.and_then(|issuer| Ok((issuer.login_page()?, issuer.scopes(&login))));
    let (mut url, scopes) = match found {
        Ok(found) => found,
        Err(problem) => return Err(ask(api, next, Some(&problem.to_string()))),
    };
    let ([state, verifier], address) = ([random(), random()], own_address(parts));
    url.query_pairs_mut().extend_pairs([
        ("response_type", "code"),
        ("client_id", login.client_id.as_str()),
        ("redirect_uri", address.as_str()),
        ("scope", scopes.as_str()),
        ("state", state.as_str()),
        ("code_challenge", challenge(&verifier).as_str()),
        ("code_challenge_method", "S256"),
    ]);
    let attempt = Params::default().with("state", &state).with("verifier", &verifier).with("issuer", issuer);
    let attempt = attempt.with("address", &address).with("next", next);
    Ok((AppendHeaders(session::leave(&attempt)), Redirect::to(url.as_str())).into_response())
}

/// Completes a login with the code that the OIDC issuer has added to the address.
async fn come_back(api: Calls, parts: &Parts, params: &Params) -> Result<Response, Refusal> {
    let attempt = session::left(&parts.headers);
    let next = own_page(attempt.get("next"));
    if attempt.get("state") != params.get("state") {
        let why = "This login took too long, or another one was begun in the same browser. Log in again.";
        return Err(ask(&api, &next, Some(why)));
    }
    if params.get("code").is_empty() {
        let why = [params.get("error_description"), params.get("error")].into_iter().find(|why| !why.is_empty());
        return Err(ask(&api, &next, Some(&format!("The issuer refuses the login: {}", why.unwrap_or("it does not say why")))));
    }
    let login = issuer_of(&api, attempt.get("issuer"))?;
    let grant = [
        ("grant_type", "authorization_code"),
        ("code", params.get("code")),
        ("redirect_uri", attempt.get("address")),
        ("code_verifier", attempt.get("verifier")),
    ];
    match tokens(&login, &grant).await {
        Ok(tokens) => enter(api, &tokens.id_token, session::begin_at(&login.name, &tokens, None), &next).await,
        Err(problem) => Err(ask(&api, &next, Some(&problem.to_string()))),
    }
}

/// Sets the cookies of a session if the cluster accepts the credential.
async fn enter(api: Calls, credential: &str, cookies: Option<Cookies>, next: &str) -> Result<Response, Refusal> {
    let api = Calls { credential: HeaderValue::from_str(&format!("Bearer {credential}")).ok(), ..api };
    let v1::WhoAmIResponse { who, enforced, .. } = api.access().who_am_i(v1::WhoAmIRequest {}).await?.into_inner();
    if !enforced {
        return Ok(Redirect::to(next).into_response());
    }
    if who.is_empty() {
        let why = reason(&api).await;
        return Err(ask(&api, next, why.as_deref()));
    }
    let Some(cookies) = cookies else {
        let why = "Your token is too long for the cookies of a browser. The issuer has to put fewer groups or other claims into it.";
        return Err(ask(&api, next, Some(why)));
    };
    Ok((AppendHeaders(cookies), Redirect::to(next)).into_response())
}

/// Renews the token of a login.
async fn renew(api: &Calls, parts: &Parts) -> Result<Response, Refusal> {
    let over = || (StatusCode::UNAUTHORIZED, AppendHeaders(session::end_renewal())).into_response();
    let Some((issuer, token)) = session::renewal(&parts.headers) else { return Ok(over()) };
    let login = issuer_of(api, &issuer)?;
    let renewed = async { IssuerApi::find(&login.url).await?.renew(&login, &token).await };
    match renewed.await {
        Ok(tokens) => Ok(match session::begin_at(&issuer, &tokens, Some(&token)) {
            Some(cookies) => (StatusCode::NO_CONTENT, AppendHeaders(cookies)).into_response(),
            None => over(),
        }),
        Err(IssuerProblem::Refused(_)) => Ok(over()),
        Err(silent) => Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, silent.to_string())),
    }
}

async fn tokens(login: &LoginIssuer, grant: &[(&str, &str)]) -> Result<Tokens, IssuerProblem> {
    IssuerApi::find(&login.url).await?.tokens(login, grant).await
}

/// Finds the OIDC issuer with this name, if people can log in there.
fn issuer_of(api: &Calls, name: &str) -> Result<LoginIssuer, Refusal> {
    let unknown = || Refusal::new(StatusCode::NOT_FOUND, format!("This cluster has no logins at an issuer {name}."));
    api.rules.console_logins().into_iter().find(|issuer| issuer.name == name).ok_or_else(unknown)
}

/// The address of this page in the browser. Behind a proxy, host and path can differ from those of the request. Only
/// the header `Referer` has the original ones.
fn own_address(parts: &Parts) -> String {
    let text = |name: HeaderName| parts.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let page = (sender(&parts.headers) == Sender::Own).then(|| text(header::REFERER));
    let address = page.and_then(|page| Url::parse(page).ok()?.join(LOGIN).ok());
    address.map_or_else(|| format!("https://{}/ui/{LOGIN}", text(header::HOST)), String::from)
}

/// Returns the address to open after a login. An address outside of the console is replaced by that of the first
/// page, so that no link to the login can lead to another site.
fn own_page(text: &str) -> String {
    let text = text.strip_prefix("./").unwrap_or(text);
    let (page, query) = text.split_once('?').unwrap_or((text, ""));
    let is_page = page != LOGIN && page.chars().all(|c| c.is_ascii_lowercase() || c == '-');
    if is_page && text.len() <= NEXT_BYTES_MAX { Params::parse(query).link(page) } else { Params::default().link("") }
}

/// A random text that can't be guessed.
fn random() -> String {
    BASE64URL_NOPAD.encode(&rand::random::<[u8; 32]>())
}

/// The PKCE challenge for a verifier.
fn challenge(verifier: &str) -> String {
    BASE64URL_NOPAD.encode(&Sha256::digest(verifier))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(headers: &[(&'static str, &str)]) -> Parts {
        let mut request = Request::new(axum::body::Body::empty());
        for (name, value) in headers {
            request.headers_mut().insert(*name, value.parse().unwrap());
        }
        request.into_parts().0
    }

    #[test]
    fn a_login_leads_only_to_pages_of_the_console() {
        for page in ["runs?filter=status%3Dfailed", "run?id=r%261&tab=logs", "./?namespace=shop", "./", "dead-letters"] {
            assert_eq!(own_page(page), page);
        }
        let strange = ["//evil.test", "https://evil.test", "https:evil.test", "/\\evil.test", "../hooks/x", "login?next=runs", "a\nb"];
        for strange in strange.into_iter().chain([format!("runs?filter={}", "x".repeat(3000)).as_str()]) {
            assert_eq!(own_page(strange), "./", "{strange}");
        }
    }

    #[test]
    fn the_redirect_address_is_that_of_the_console_in_the_browser() {
        let host = ("host", "node-1:8401");
        let page = ("referer", "https://ops.example.org/ops/quorus/ui/run?id=r");
        assert_eq!(own_address(&parts(&[host])), "https://node-1:8401/ui/login");
        assert_eq!(own_address(&parts(&[host, page, ("sec-fetch-site", "same-origin")])), "https://ops.example.org/ops/quorus/ui/login");
        let strange = ("referer", "https://evil.test/ui/");
        assert_eq!(own_address(&parts(&[host, strange, ("sec-fetch-site", "cross-site")])), "https://node-1:8401/ui/login");
    }

    #[test]
    fn the_challenge_is_that_of_the_standard() {
        // The example in RFC 7636, appendix B.
        assert_eq!(challenge("dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk"), "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM");
    }

    #[test]
    fn both_ways_to_log_in_lead_back_to_the_requested_page() {
        let issuer = LoginIssuer { name: "corp".into(), ..LoginIssuer::default() };
        let text = body(&[issuer], "run?id=r&tab=logs", Some("<why>")).into_string();
        assert!(text.contains(r#"href="login?issuer=corp&amp;next=run%3Fid%3Dr%26tab%3Dlogs""#), "{text}");
        assert!(text.contains(r#"name="next" value="run?id=r&amp;tab=logs""#) && text.contains("&lt;why&gt;"), "{text}");
    }
}
