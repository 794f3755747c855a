//! Reads the claims of a verified token: whom it names, and what rules may rely on.

use quorus_node_state::system::subject_claim;
use serde_json::Value;

use crate::rules::Issuer;

const EMAIL: &str = "email";

/// What the claims of a token say.
pub(super) struct Read {
    /// The person or program.
    pub(super) subject: String,
    /// The claims that rules may read.
    pub(super) claims: Value,
    /// Why the token may give fewer roles than its owner expects.
    pub(super) notes: Vec<String>,
}

/// Reads the claims. The error says why they name nobody.
pub(super) fn read(mut claims: Value, issuer: &Issuer) -> Result<Read, String> {
    let (name, claim) = (&issuer.name, subject_claim(&issuer.spec));
    let missing = || {
        format!(
            "the token has no claim `{claim}`: the issuer has to put it into ID tokens, or the access rules `{name}` name another `subject_claim`"
        )
    };
    let subject = claims[claim].as_str().filter(|subject| !subject.is_empty()).ok_or_else(missing)?.to_owned();
    let is_read = |claim: &str| issuer.spec.rules.iter().any(|rule| rule.when.contains(claim));
    let mut notes = Vec::new();
    // An email address that the issuer has not verified may belong to another person.
    if let Some(doubt) = doubt_about_email(&claims, issuer) {
        if claim == EMAIL {
            return Err(doubt);
        }
        if claims.as_object_mut().and_then(|claims| claims.remove(EMAIL)).is_some() && is_read(EMAIL) {
            notes.push(format!("rules don't see the claim `email`, because {doubt}"));
        }
    }
    // Entra ID does this for people in more than 200 groups.
    let elsewhere = claims["_claim_names"].as_object().into_iter().flat_map(|names| names.keys());
    notes.extend(elsewhere.filter(|claim| is_read(claim.as_str())).map(|claim| {
        format!(
            "the issuer has left the claim `{claim}` out of the token, so rules that read it give no roles. \
             If it has too many values, let the issuer send only those that are assigned to this client"
        )
    }));
    Ok(Read { subject, claims, notes })
}

/// Why the email address in a token can't be relied on. `None` if it can.
fn doubt_about_email(claims: &Value, issuer: &Issuer) -> Option<String> {
    match &claims["email_verified"] {
        Value::Bool(true) => None,
        // Some issuers send a text.
        Value::String(text) if text == "true" => None,
        Value::Null if issuer.spec.trust_email => None,
        Value::Null => Some(format!(
            "the token has no claim `email_verified`: let the access rules `{}` use another claim, such as `oid` for Entra ID, \
             or set `trust_email: true` there if people can't choose their addresses",
            issuer.name
        )),
        _ => Some("the issuer has not verified the email address in the token".to_owned()),
    }
}
