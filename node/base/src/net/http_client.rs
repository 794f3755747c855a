//! The HTTP client for all calls to other services.

use reqwest::ClientBuilder;
use rustls::crypto::aws_lc_rs;

/// Starts to build a client.
pub fn builder() -> ClientBuilder {
    choose_cryptography();
    reqwest::Client::builder()
}

/// Chooses the TLS cryptography for the whole process. It must be called before a library builds a
/// client by itself.
pub fn choose_cryptography() {
    // An error means that the process has already chosen a cryptography library. It stays in use.
    drop(aws_lc_rs::default_provider().install_default());
}
