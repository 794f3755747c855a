//! Checks the definition of a secret. The command line does so before it sends a definition, and a
//! node before it stores one.

use quorus_proto::v1::{Secret, secret_spec::Source};

use crate::SecretLocation;

/// Returns all mistakes in the definition of a secret, each as the name of the field and what is
/// wrong with it.
pub fn secret_problems(secret: &Secret) -> Vec<(String, String)> {
    let mut problems = Vec::new();
    let metadata = secret.metadata.clone().unwrap_or_default();
    // Without a `spec`, the name of the secret is also the name of its file.
    if let Err(why) = SecretLocation::file(&metadata.name) {
        problems.push(("metadata.name".to_owned(), why));
    }
    if !metadata.namespace.is_empty() {
        let why = "must be empty: a secret belongs to the whole cluster; `spec.namespaces` says whose runs may use it";
        problems.push(("metadata.namespace".to_owned(), why.to_owned()));
    }
    let place = match secret.spec.as_ref().and_then(|spec| spec.source.as_ref()) {
        Some(Source::Env(variable)) => SecretLocation::variable(variable).map_err(|why| ("spec.env", why)),
        Some(Source::File(file)) => SecretLocation::file(file).map_err(|why| ("spec.file", why)),
        Some(Source::Vault(entry)) => SecretLocation::vault(entry).map_err(|why| ("spec.vault", why)),
        None => return problems,
    };
    if let Err((field, why)) = place {
        problems.push((field.to_owned(), why));
    }
    problems
}
