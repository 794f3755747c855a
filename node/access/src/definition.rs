//! What a node checks of the definition of an OIDC issuer when it is applied, and the logins that definitions offer.

use std::time::Duration;

use jsonwebtoken::{AlgorithmFamily, DecodingKey, jwk::JwkSet};
use quorus_node_state::system::subject_claim;
use quorus_proto::v1::{LoginIssuer, TokenIssuer};
use serde_json::Value;

use crate::{Access, rules::Issuer};

/// How long `apply` waits for the keys of an issuer.
const TRY_WITHIN: Duration = Duration::from_secs(3);

/// Reads the field `keys` of a definition. `None` if it is empty.
///
/// # Errors
/// What is wrong with the text.
pub fn fixed_keys(text: &str) -> Result<Option<JwkSet>, String> {
    if text.is_empty() {
        return Ok(None);
    }
    let wrong = |error: serde_json::Error| format!("is no JSON Web Key Set, such as {{\"keys\": [...]}}: {error}");
    let set: Value = serde_json::from_str(text).map_err(wrong)?;
    if set["keys"].as_array().into_iter().flatten().any(|key| key.get("d").is_some() || key.get("k").is_some()) {
        return Err("has a private key: give only the public keys".to_owned());
    }
    let set: JwkSet = serde_json::from_value(set).map_err(wrong)?;
    let is_usable = set.keys.iter().any(|key| DecodingKey::from_jwk(key).is_ok_and(|key| key.family() != AlgorithmFamily::Hmac));
    if is_usable { Ok(Some(set)) } else { Err("has no public key that can verify tokens".to_owned()) }
}

impl Access {
    /// Fetches the keys of an issuer that was applied under this name, and compares it with the other ones. Returns warnings.
    pub async fn try_issuer(&self, name: &str, spec: &TokenIssuer) -> Vec<String> {
        let mut warnings: Vec<_> = self.rules().issuers().filter_map(|other| not_told_apart(name, spec, other)).collect();
        if spec.keys.is_empty()
            && let Err(why) = self.inner.keys.try_now(&spec.url, TRY_WITHIN).await
        {
            warnings.push(format!(
                "the node can't fetch the keys of the issuer {name}, and needs them for its tokens: {why}. Check `url`. \
                 If the issuer requires a credential for its keys, as Kubernetes does, put them into `keys`"
            ));
        }
        warnings
    }

    /// Where people can log in to the console. The secrets of these clients are not for callers.
    pub fn console_logins(&self) -> Vec<LoginIssuer> {
        let mut logins: Vec<_> = self.rules().issuers().filter_map(|issuer| console_login(issuer)).collect();
        logins.sort_by(|one, other| one.name.cmp(&other.name));
        logins
    }

    /// The names of the other definitions that have the same issuer as this one.
    pub fn other_names(&self, issuer: &str) -> Vec<String> {
        self.inner.system.access().other_names(issuer)
    }
}

/// A warning if two definitions give different subjects to the same people.
fn not_told_apart(name: &str, spec: &TokenIssuer, other: &Issuer) -> Option<String> {
    let has_same_people = other.name != name && other.spec.url == spec.url && !spec.programs && !other.spec.programs;
    (has_same_people && subject_claim(spec) != subject_claim(&other.spec)).then(|| {
        format!(
            "the access rules {name} and {} have the same `url`, but differ in `subject_claim`. So their people can't be told \
             apart, and one step can't get an approval from each. Use the same claim, or one definition with `console_client_id` or `other_audiences`",
            other.name
        )
    })
}

fn console_login(issuer: &Issuer) -> Option<LoginIssuer> {
    let spec = issuer.spec.clone();
    let (client_id, client_secret) = if spec.console_client_id.is_empty() {
        (spec.client_id, spec.client_secret)
    } else {
        (spec.console_client_id, spec.console_client_secret)
    };
    (!client_id.is_empty()).then(|| LoginIssuer { name: issuer.name.clone(), url: spec.url, client_id, scopes: spec.scopes, client_secret })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fixed_keys_are_public_keys() {
        let set = |key: &str| fixed_keys(&format!(r#"{{"keys": [{key}]}}"#));
        assert_eq!(set(r#"{"kty": "RSA", "kid": "k1", "n": "AQAB", "e": "AQAB"}"#).unwrap().unwrap().keys.len(), 1);
        assert!(set(r#"{"kty": "RSA", "n": "AQAB", "e": "AQAB", "d": "AQAB"}"#).unwrap_err().contains("private key"));
        assert!(set("").unwrap_err().contains("no public key"));
        assert!(fixed_keys("-----BEGIN PUBLIC KEY-----").unwrap_err().contains("no JSON Web Key Set"));
        assert_eq!(fixed_keys(""), Ok(None));
    }

    #[test]
    fn the_console_has_its_own_client_or_that_of_the_command_line() {
        let client =
            |spec: &TokenIssuer| console_login(&Issuer::new("corp", spec.clone())).map(|login| login.client_id + &login.client_secret);
        let mut spec = TokenIssuer::default();
        assert_eq!(client(&spec), None);
        (spec.client_id, spec.client_secret) = ("cli".into(), "1".into());
        assert_eq!(client(&spec).as_deref(), Some("cli1"));
        (spec.console_client_id, spec.console_client_secret) = ("web".into(), "2".into());
        assert_eq!(client(&spec).as_deref(), Some("web2"));
    }

    #[test]
    fn two_names_for_the_same_people_are_warned_of() {
        let by = |claim: &str| TokenIssuer { url: "https://id.test".into(), subject_claim: claim.into(), ..TokenIssuer::default() };
        let known = Issuer::new("corp", by(""));
        assert!(not_told_apart("web", &by("email"), &known).is_some_and(|warning| warning.contains("told apart")));
        assert_eq!(not_told_apart("web", &by("sub"), &known), None);
        assert_eq!(not_told_apart("corp", &by("email"), &known), None, "it replaces the known one");
        assert_eq!(not_told_apart("ci", &TokenIssuer { programs: true, ..by("email") }, &known), None);
    }
}
