//! The client for an object storage with the API of S3.

use std::{collections::BTreeMap, path::Path, time::Duration};

use object_store::{
    Certificate, ClientOptions, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum},
    client::{HttpClient, HttpConnector, ReqwestConnector},
};
use rustls::crypto::aws_lc_rs;

/// How often a request is repeated after an error that may pass. Callers that can wait try again later.
const RETRIES: usize = 2;
/// Time limit for a request with its repetitions.
const ANSWERS_WITHIN: Duration = Duration::from_secs(60);
/// The variable that names a file with further certificate authorities, as for Amazon's own programs.
const CA_BUNDLE: &str = "AWS_CA_BUNDLE";

/// The settings that give access to S3. One line is enough, but all of its settings are needed.
const CREDENTIALS: [&[AmazonS3ConfigKey]; 5] = [
    &[AmazonS3ConfigKey::AccessKeyId, AmazonS3ConfigKey::SecretAccessKey],
    &[AmazonS3ConfigKey::WebIdentityTokenFile, AmazonS3ConfigKey::RoleArn],
    &[AmazonS3ConfigKey::ContainerCredentialsRelativeUri],
    &[AmazonS3ConfigKey::ContainerCredentialsFullUri, AmazonS3ConfigKey::ContainerAuthorizationTokenFile],
    &[AmazonS3ConfigKey::MetadataEndpoint],
];

/// Builds the client for a bucket from the environment variables `AWS_*`. An error says what is wrong with them.
pub(crate) fn from_env(bucket: &str, timeout: Option<Duration>) -> Result<AmazonS3, String> {
    let texts = std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    from_variables(bucket, &texts.collect(), timeout)
}

/// Builds the client for a bucket from those of some variables whose names begin with `AWS_`.
///
/// # Errors
/// What is wrong with the variables.
pub fn from_variables(bucket: &str, variables: &BTreeMap<String, String>, timeout: Option<Duration>) -> Result<AmazonS3, String> {
    let settings = variables.iter().filter(|(name, _)| name.starts_with("AWS_"));
    let settings = settings.filter_map(|(name, value)| Some((name.to_ascii_lowercase().parse().ok()?, value)));
    let mut builder = settings.fold(AmazonS3Builder::new(), |builder, (key, value)| builder.with_config(key, value));
    if let Some(timeout) = timeout.filter(|_| !variables.contains_key("AWS_TIMEOUT")) {
        builder = builder.with_config(AmazonS3ConfigKey::Client(object_store::ClientConfigKey::Timeout), format!("{}s", timeout.as_secs()));
    }
    if let Some(file) = variables.get(CA_BUNDLE).filter(|file| !file.is_empty()) {
        builder = builder.with_http_connector(Authorities::read(Path::new(&file))?);
    }
    build(builder, bucket)
}

/// Adds the settings that Quorus needs.
///
/// # Errors
/// What is wrong with the settings.
pub fn build(mut builder: AmazonS3Builder, bucket: &str) -> Result<AmazonS3, String> {
    // Without credentials, the client would ask the metadata service of a cloud for them, wherever
    // this machine is.
    if !has_credentials(&builder) {
        let key = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
        return Err(format!("no credentials: {key}, or AWS_METADATA_ENDPOINT to use the role of a machine"));
    }
    // Amazon's buckets with Object Lock refuse a file without a checksum. Other storages may not know the header.
    if is_amazon(&builder) && builder.get_config_value(&AmazonS3ConfigKey::Checksum).is_none() {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    // An error means that the process has already chosen a cryptography library. It stays in use.
    drop(aws_lc_rs::default_provider().install_default());
    let retry = RetryConfig { max_retries: RETRIES, retry_timeout: ANSWERS_WITHIN, ..RetryConfig::default() };
    // Files are deleted one by one anyway, and some storages can't delete many with one request.
    builder.with_bucket_name(bucket).with_retry(retry).with_disable_bulk_delete(true).build().map_err(|error| error.to_string())
}

fn has_credentials(builder: &AmazonS3Builder) -> bool {
    let is_set = |key: &AmazonS3ConfigKey| builder.get_config_value(key).is_some_and(|value| !value.is_empty());
    let is_public = builder.get_config_value(&AmazonS3ConfigKey::SkipSignature).as_deref() == Some("true");
    is_public || CREDENTIALS.iter().any(|keys| keys.iter().all(is_set))
}

fn is_amazon(builder: &AmazonS3Builder) -> bool {
    let endpoint = [AmazonS3ConfigKey::S3Endpoint, AmazonS3ConfigKey::Endpoint].iter().find_map(|key| builder.get_config_value(key));
    endpoint.is_none_or(|endpoint| endpoint.contains(".amazonaws.com"))
}

/// Certificate authorities that are trusted beside those of the machine.
///
/// This is a connector, because the builder can only replace all options of the client, also those from the environment.
#[derive(Debug)]
struct Authorities(Vec<Certificate>);

impl Authorities {
    fn read(file: &Path) -> Result<Self, String> {
        let wrong = |reason: String| format!("{CA_BUNDLE} names {}, which {reason}", file.display());
        let pem = quorus_secrets::read_text(file).map_err(|error| wrong(format!("can't be read: {error}")))?;
        let certificates = Certificate::from_pem_bundle(pem.as_bytes()).ok().filter(|found| !found.is_empty());
        certificates.map(Self).ok_or_else(|| wrong("is not a file with certificates in PEM".to_owned()))
    }
}

impl HttpConnector for Authorities {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let options = self.0.iter().cloned().fold(options.clone(), ClientOptions::with_root_certificate);
        ReqwestConnector::default().connect(&options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_needed() {
        let builder = AmazonS3Builder::new();
        assert!(!has_credentials(&builder));
        assert!(!has_credentials(&builder.clone().with_access_key_id("id")));
        assert!(has_credentials(&builder.with_access_key_id("id").with_secret_access_key("secret")));
    }

    #[test]
    fn a_bundle_without_certificates_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("ca.pem");
        let error = Authorities::read(&file).unwrap_err();
        assert!(error.contains("AWS_CA_BUNDLE") && error.contains("can't be read"), "{error}");
        std::fs::write(&file, "no certificate").unwrap();
        let error = Authorities::read(&file).unwrap_err();
        assert!(error.contains("ca.pem") && error.contains("PEM"), "{error}");
    }
}
