//! Assumes a role with AWS STS, by an access key or by a web identity.
//!
//! The SDK of AWS is not used. It looks for credentials of the machine, and its requests would pass none of our checks
//! of addresses.

use std::time::{Duration, SystemTime};

use chrono::{DateTime, Utc};
use quorus_engine::{SECRET_MARKER, sts_url};
use reqwest::Url;
use serde::Deserialize;
use serde_json::json;

use super::{
    AwsError, NoAnswer, Text, address,
    aws::Key,
    aws_answer::element,
    logins::{self, Login, Logins},
};
use crate::executors::{
    attempt::{Attempt, Fault},
    form,
    outgoing::{self, Answer, Call},
    services::Services,
};

/// How long STS lets credentials be valid by default.
const LIFETIME_MAX: Duration = Duration::from_secs(60 * 60);
/// The codes with which services refuse temporary credentials that have ended.
const ENDED: [&str; 3] = ["ExpiredToken", "ExpiredTokenException", "RequestExpired"];

/// The `assume_role` of a step.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Role {
    arn: Text,
    #[serde(default)]
    session_name: Text,
    #[serde(default)]
    external_id: Text,
    web_identity_token: Option<Text>,
    #[serde(default)]
    sts_url: Text,
}

/// The credentials of roles that a node has assumed. They are found by the key for STS, so all services share them.
pub(in crate::executors) type Roles = Logins<Key, Key>;

/// Sends a request that the role has signed.
pub(super) async fn send(services: &Services, attempt: &Attempt, key: &Key, role: &Role, call: Call) -> Result<Answer, NoAnswer> {
    let url = url_of(attempt, key, role).map_err(NoAnswer::NoCredentials)?;
    let for_sts = Key { service: Text("sts".to_owned()), ..key.clone() };
    let login = Login {
        settings: for_sts.clone(),
        fetch: || assume(services, attempt, &for_sts, role, logins::post(&url, &call)),
        add: |assumed: &Key, call: &mut Call| {
            [&assumed.key_id, &assumed.secret_key, &assumed.session_token].into_iter().for_each(|text| attempt.mask_too(&text.0));
            Key { service: key.service.clone(), ..assumed.clone() }.sign(attempt, call, SystemTime::now())
        },
        is_refusal: |answer| (400..500).contains(&answer.status) && AwsError::of(answer).is_some_and(|error| ENDED.contains(&&*error.code)),
    };
    services.roles.send(services, attempt, login, &call).await
}

pub(super) fn url_of(attempt: &Attempt, key: &Key, role: &Role) -> Result<Url, Fault> {
    if let Some(url) = role.sts_url.given() {
        return Ok(address(attempt, url, "/auth/aws/assume_role/sts_url")?.url);
    }
    // The leader has checked the host that follows from the region. That needs a text which it could see.
    let is_secret = ["/auth/aws/region", "/auth/aws/assume_role/sts_url"]
        .into_iter()
        .any(|pointer| attempt.marked(pointer).is_some_and(|marked| marked.contains(SECRET_MARKER)));
    let region = &key.region.0;
    let is_name = region.starts_with(|c: char| c.is_ascii_lowercase())
        && region.contains('-')
        && region.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    if is_secret || !is_name {
        return Err(Fault::invalid("without `sts_url`, `region` must be a name such as eu-central-1, and no secret"));
    }
    outgoing::url(&sts_url(region))
}

/// Returns the key of the role, and for how long it is valid.
async fn assume(services: &Services, attempt: &Attempt, key: &Key, role: &Role, mut call: Call) -> Result<(Key, Duration), Fault> {
    // The file of a token may end with a line break.
    let token = role.web_identity_token.as_ref().map(|token| token.0.trim());
    let fields = json!({
        "Action": if token.is_some() { "AssumeRoleWithWebIdentity" } else { "AssumeRole" },
        "Version": "2011-06-15",
        "RoleArn": role.arn.0,
        "RoleSessionName": role.session_name.given().unwrap_or("quorus"),
        "ExternalId": role.external_id.given(),
        "WebIdentityToken": token,
    });
    call.body = Some(form::encode("assume_role", &fields)?.into());
    if token.is_none() {
        key.sign(attempt, &mut call, SystemTime::now())?;
    }
    let host = outgoing::host(&call.url);
    let answer = logins::ask(services, call).await?;
    let xml = std::str::from_utf8(answer.bytes().unwrap_or_default()).unwrap_or_default();
    let read = |name| element(xml, name).filter(|text| !text.is_empty() && answer.status == 200).map(Text);
    let end = read("Expiration").and_then(|text| text.0.parse::<DateTime<Utc>>().ok());
    let (Some(key_id), Some(secret_key), Some(session_token), Some(end)) =
        (read("AccessKeyId"), read("SecretAccessKey"), read("SessionToken"), end)
    else {
        // The rest of the answer may have credentials.
        let said = AwsError::of(&answer).map_or_else(|| " without credentials".to_owned(), |error| format!(": {error}"));
        return Err(logins::failed(&host, &answer, &said));
    };
    let lifetime = (end - Utc::now()).to_std().unwrap_or_default().min(LIFETIME_MAX);
    Ok((Key { key_id, secret_key, session_token, assume_role: None, ..key.clone() }, lifetime))
}
