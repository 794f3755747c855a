//! Requests to an OIDC issuer: for its configuration, its public keys, and the tokens of logins.

use std::time::Duration;

use form_urlencoded::Serializer;
use jsonwebtoken::jwk::JwkSet;
use quorus_node_base::{
    causes::with_causes,
    net::{http_client, http_url},
};
use quorus_proto::v1::LoginIssuer;
use reqwest::{Client, RequestBuilder, StatusCode, Url, header::CONTENT_TYPE, redirect::Policy};
use serde::{Deserialize, de::DeserializeOwned};

/// Time limit for a request to an OIDC issuer.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// The longest answer of an OIDC issuer, in bytes.
const ANSWER_BYTES_MAX: usize = 1024 * 1024;

/// Why a request to an OIDC issuer failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IssuerProblem {
    /// The OIDC issuer sent no usable answer. The next try may succeed.
    #[error("{0}")]
    Silent(String),
    /// The OIDC issuer refused the request.
    #[error("the issuer refuses this: {0}")]
    Refused(String),
}

/// The configuration that an OIDC issuer publishes (OpenID Connect Discovery).
#[derive(Debug, Deserialize)]
struct Description {
    issuer: String,
    jwks_uri: String,
    // The address of the login page. An issuer that gives tokens only to programs has none.
    authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
    #[serde(default)]
    scopes_supported: Vec<String>,
}

/// The tokens that an OIDC issuer returns for a login.
#[derive(Deserialize)]
pub struct Tokens {
    /// The token that identifies the user.
    pub id_token: String,
    /// The token for the renewal. Missing if the OIDC issuer allows none.
    pub refresh_token: Option<String>,
}

/// An OIDC issuer whose configuration is known.
#[derive(Debug)]
pub struct IssuerApi {
    http: Client,
    description: Description,
}

impl IssuerApi {
    /// Fetches the configuration of the OIDC issuer with this URL.
    pub async fn find(url: &str) -> Result<Self, IssuerProblem> {
        // A redirect could lead to another issuer.
        let http = http_client::builder().timeout(ANSWER_WITHIN).redirect(Policy::none()).build();
        let http = http.map_err(|error| IssuerProblem::Silent(with_causes(&error)))?;
        let address = format!("{}/.well-known/openid-configuration", url.trim_end_matches('/'));
        let description: Description = read(http.get(&address), &address).await?;
        if description.issuer != url {
            return Err(IssuerProblem::Silent(format!("{address} describes another issuer, {}", description.issuer)));
        }
        Ok(Self { http, description })
    }

    /// The public keys of the OIDC issuer.
    pub(super) async fn keys(&self) -> Result<JwkSet, IssuerProblem> {
        let address = self.place(Some(self.description.jwks_uri.as_str()), "keys")?;
        read(self.http.get(address.as_str()), address.as_str()).await
    }

    /// The address to which a browser is sent for a login. The caller adds the parameters.
    pub fn login_page(&self) -> Result<Url, IssuerProblem> {
        self.place(self.description.authorization_endpoint.as_deref(), "logins")
    }

    /// The OAuth scopes that a login requests.
    pub fn scopes(&self, login: &LoginIssuer) -> String {
        quorus_language::login_scopes(&login.scopes, &self.description.scopes_supported)
    }

    /// Exchanges a grant for tokens. `grant` has its fields, such as an authorization code or a refresh token.
    pub async fn tokens(&self, login: &LoginIssuer, grant: &[(&str, &str)]) -> Result<Tokens, IssuerProblem> {
        let address = self.place(self.description.token_endpoint.as_deref(), "tokens")?;
        let request = self.http.post(address.as_str()).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        read(request.body(form(login, grant)), address.as_str()).await
    }

    /// Exchanges a refresh token for new tokens.
    pub async fn renew(&self, login: &LoginIssuer, refresh_token: &str) -> Result<Tokens, IssuerProblem> {
        let scopes = self.scopes(login);
        // Some issuers return an ID token only if the scopes are named again.
        let grant = [("grant_type", "refresh_token"), ("refresh_token", refresh_token), ("scope", scopes.as_str())];
        match self.tokens(login, &grant).await {
            // The login may have got fewer scopes than it requested. A request without scopes means those that it got.
            Err(IssuerProblem::Refused(_)) => self.tokens(login, &grant[..2]).await,
            answer => answer,
        }
    }

    /// Checks an address from the OIDC issuer's configuration. `what` is its purpose, for errors.
    fn place(&self, address: Option<&str>, what: &str) -> Result<Url, IssuerProblem> {
        let issuer = &self.description.issuer;
        let address = address.ok_or_else(|| IssuerProblem::Silent(format!("{issuer} names no address for {what}")))?;
        let url = http_url::parse(address).map_err(|error| IssuerProblem::Silent(format!("the address of {issuer} for {what} {error}")))?;
        if issuer.starts_with("https://") && url.scheme() != "https" {
            return Err(IssuerProblem::Silent(format!("{issuer} names an unencrypted address for {what}: {address}")));
        }
        Ok(url)
    }
}

/// Builds the form of a request for tokens.
fn form(login: &LoginIssuer, grant: &[(&str, &str)]) -> String {
    let mut form = Serializer::new(String::new());
    form.extend_pairs(grant).append_pair("client_id", &login.client_id);
    if !login.client_secret.is_empty() {
        form.append_pair("client_secret", &login.client_secret);
    }
    form.finish()
}

/// Sends a request and reads the answer.
async fn read<T: DeserializeOwned>(request: RequestBuilder, address: &str) -> Result<T, IssuerProblem> {
    /// The body of an error, as in RFC 6749, section 5.2.
    #[derive(Deserialize)]
    struct Refused {
        error: String,
        error_description: Option<String>,
    }
    let silent = |error: reqwest::Error| IssuerProblem::Silent(format!("{address}: {}", with_causes(&error.without_url())));
    let mut answer = request.send().await.map_err(silent)?;
    let status = answer.status();
    let mut body = Vec::new();
    while let Some(part) = answer.chunk().await.map_err(silent)? {
        if body.len() + part.len() > ANSWER_BYTES_MAX {
            return Err(IssuerProblem::Silent(format!("{address}: the answer is longer than {ANSWER_BYTES_MAX} bytes")));
        }
        body.extend_from_slice(&part);
    }
    // With a status such as 429 or 503, the next try may succeed, whatever the body says.
    if status.is_client_error()
        && ![StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS].contains(&status)
        && let Ok(Refused { error, error_description }) = serde_json::from_slice(&body)
    {
        return Err(IssuerProblem::Refused(error_description.unwrap_or(error)));
    }
    if !status.is_success() {
        return Err(IssuerProblem::Silent(format!("{address} answers {status}")));
    }
    serde_json::from_slice(&body).map_err(|error| IssuerProblem::Silent(format!("{address} sent something unexpected: {error}")))
}

#[cfg(test)]
pub(crate) mod tests {
    use axum::{
        Router,
        routing::{get, post},
    };
    use serde_json::json;

    use super::*;

    /// Starts an issuer with the routes `/keys` or `/token`. Returns its URL.
    pub(crate) async fn serve(routes: Router) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let description = json!({"issuer": url, "jwks_uri": format!("{url}/keys"), "token_endpoint": format!("{url}/token")}).to_string();
        let routes = routes.route("/.well-known/openid-configuration", get(move || async move { description }));
        tokio::spawn(async move { axum::serve(listener, routes).await.unwrap() });
        url
    }

    /// Renews a login at an issuer that answers each form with a status and a body. Returns the ID token.
    async fn renewed(answer: fn(&str) -> (u16, &'static str)) -> Result<String, IssuerProblem> {
        let token = move |form: String| async move {
            let (status, body) = answer(&form);
            (StatusCode::from_u16(status).unwrap(), body)
        };
        let issuer = IssuerApi::find(&serve(Router::new().route("/token", post(token))).await).await.unwrap();
        issuer.renew(&LoginIssuer::default(), "r").await.map(|tokens| tokens.id_token)
    }

    #[tokio::test]
    async fn a_renewal_names_the_scopes_unless_the_issuer_refuses_them() {
        const NEW: (u16, &str) = (200, r#"{"id_token": "new"}"#);
        let wants_scopes = renewed(|form| if form.contains("scope=openid+email+profile") { NEW } else { (200, "{}") }).await;
        assert_eq!(wants_scopes.as_deref(), Ok("new"));
        let granted_fewer = renewed(|form| if form.contains("scope=") { (400, r#"{"error": "invalid_scope"}"#) } else { NEW }).await;
        assert_eq!(granted_fewer.as_deref(), Ok("new"));
    }

    #[tokio::test]
    async fn a_busy_issuer_does_not_end_a_login() {
        const ERROR: &str = r#"{"error": "no"}"#;
        assert!(matches!(renewed(|_| (429, ERROR)).await, Err(IssuerProblem::Silent(_))));
        assert!(matches!(renewed(|_| (408, ERROR)).await, Err(IssuerProblem::Silent(_))));
        assert_eq!(renewed(|_| (400, ERROR)).await, Err(IssuerProblem::Refused("no".to_owned())));
    }

    #[test]
    fn an_encrypted_issuer_must_not_name_unencrypted_addresses() {
        let issuer = |url: &str| IssuerApi {
            http: http_client::builder().build().unwrap(),
            description: Description {
                issuer: url.to_owned(),
                jwks_uri: String::new(),
                authorization_endpoint: Some("http://id.test/login".to_owned()),
                token_endpoint: None,
                scopes_supported: Vec::new(),
            },
        };
        assert_eq!(issuer("http://id.test").login_page().unwrap().as_str(), "http://id.test/login");
        let refused = issuer("https://id.test").login_page().unwrap_err().to_string();
        assert!(refused.contains("unencrypted"), "{refused}");
    }

    #[test]
    fn a_request_for_tokens_names_the_client() {
        let login = LoginIssuer { client_id: "quorus".to_owned(), ..LoginIssuer::default() };
        assert_eq!(form(&login, &[("code", "a&b")]), "code=a%26b&client_id=quorus");
        let login = LoginIssuer { client_secret: "s".to_owned(), ..login };
        assert_eq!(form(&login, &[]), "client_id=quorus&client_secret=s");
    }
}
