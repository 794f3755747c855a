//! Sends requests to Vault, and describes their failures.

use std::{error::Error as _, time::Duration};

use reqwest::{Certificate, Client, RequestBuilder, Response, StatusCode, header::HeaderValue, redirect::Policy};
use serde_json::Value;

use super::Settings;
use crate::read_file;

/// Time limit for a request.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How many redirects are followed. A standby server may name the active one.
const REDIRECTS_MAX: usize = 2;

/// The HTTP API of a server. Paths are those below `/v1/`.
#[derive(Clone)]
pub(super) struct Server {
    pub(super) address: String,
    namespace: String,
    client: Client,
}

impl Server {
    pub(super) fn new(settings: &Settings) -> Result<Self, String> {
        // The call fails if the process has already chosen its cryptography. Then that choice stays.
        drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
        let mut builder = Client::builder().no_proxy().timeout(TIMEOUT).redirect(redirects());
        if let Some(file) = &settings.authorities {
            let unusable = |why: String| format!("QUORUS_VAULT_CA: {} can't be used: {why}", file.display());
            let pem = read_file(file, None).map_err(|error| unusable(error.to_string()))?;
            let certificates =
                Certificate::from_pem_bundle(pem.as_bytes()).map_err(|_| unusable("it has no certificates in PEM format".to_owned()))?;
            if certificates.is_empty() {
                return Err(unusable("it has no certificates in PEM format".to_owned()));
            }
            builder = builder.tls_certs_only(certificates);
        } else if settings.address.starts_with("http:") {
            // Without TLS, a machine needs no authorities.
            builder = builder.tls_certs_only([]);
        }
        let client = builder.build().map_err(|error| format!("the client of Vault can't be created: {}", root_cause(&error)))?;
        Ok(Self { address: settings.address.clone(), namespace: settings.namespace.clone(), client })
    }

    pub(super) async fn get(&self, path: &str, token: &str) -> Result<Response, String> {
        self.send(self.client.get(format!("{}/v1/{path}", self.address)), Some(token)).await
    }

    pub(super) async fn post(&self, path: &str, token: Option<&str>, body: &Value) -> Result<Response, String> {
        self.send(self.client.post(format!("{}/v1/{path}", self.address)).json(body), token).await
    }

    async fn send(&self, mut request: RequestBuilder, token: Option<&str>) -> Result<Response, String> {
        if let Some(token) = token {
            let mut token = HeaderValue::from_str(token).map_err(|_| "the token of Vault has characters that no token has".to_owned())?;
            token.set_sensitive(true);
            request = request.header("x-vault-token", token);
        }
        if !self.namespace.is_empty() {
            request = request.header("x-vault-namespace", &self.namespace);
        }
        // Agents refuse requests without this header, so that browsers can't be made to send them.
        let sent = request.header("x-vault-request", "true").send().await;
        sent.map_err(|error| {
            let address = &self.address;
            if error.is_timeout() {
                format!("Vault at {address} gave no answer within {} s: check the server and the network", TIMEOUT.as_secs())
            } else {
                format!(
                    "Vault at {address} can't be reached ({}): check the server, QUORUS_VAULT_ADDR and QUORUS_VAULT_CA",
                    root_cause(&error)
                )
            }
        })
    }

    /// Describes an answer that is no result.
    pub(super) fn refusal(&self, status: StatusCode) -> String {
        let address = &self.address;
        match status {
            StatusCode::SERVICE_UNAVAILABLE => format!("Vault at {address} is sealed, or in maintenance: unseal it"),
            StatusCode::TOO_MANY_REQUESTS => format!("Vault at {address} gets too many requests: raise its quota"),
            other => format!("Vault at {address} answered with the status {}: see its log", other.as_u16()),
        }
    }

    pub(super) fn unreadable(&self, error: &reqwest::Error) -> String {
        let what = if error.is_timeout() { "ended too late" } else { "is not one of KV version 2" };
        format!("the answer of Vault at {} {what}: check QUORUS_VAULT_ADDR and QUORUS_VAULT_MOUNT", self.address)
    }
}

/// Follows redirects to the active server, but never from TLS to plain text.
fn redirects() -> Policy {
    Policy::custom(|attempt| {
        let loses_tls = attempt.url().scheme() != "https" && attempt.previous().iter().any(|url| url.scheme() == "https");
        if loses_tls || attempt.previous().len() > REDIRECTS_MAX { attempt.stop() } else { attempt.follow() }
    })
}

/// The innermost cause of an error, such as `Connection refused`.
fn root_cause(error: &reqwest::Error) -> String {
    let mut cause = error.source();
    while let Some(next) = cause.and_then(|cause| cause.source()) {
        cause = Some(next);
    }
    cause.map_or_else(|| "no cause is known".to_owned(), ToString::to_string)
}
