//! The HTTP client for all calls to other services.

use std::sync::LazyLock;

use reqwest::ClientBuilder;
use rustls::crypto::aws_lc_rs;

/// Starts to build a client.
pub fn builder() -> ClientBuilder {
    /// Without the certificates of any authority, the library refuses to build a client, even for addresses without TLS.
    static HAS_AUTHORITIES: LazyLock<bool> = LazyLock::new(|| {
        let built = reqwest::Client::builder().no_proxy().build();
        built.inspect_err(|error| tracing::warn!(?error, "calls to https addresses will fail; install the package ca-certificates")).is_ok()
    });
    choose_cryptography();
    if *HAS_AUTHORITIES { reqwest::Client::builder() } else { reqwest::Client::builder().tls_certs_only([]) }
}

/// Chooses the TLS cryptography for the whole process. It must be called before a library builds a
/// client by itself.
pub fn choose_cryptography() {
    // An error means that the process has already chosen a cryptography library. It stays in use.
    drop(aws_lc_rs::default_provider().install_default());
}
