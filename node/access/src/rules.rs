//! The access rules in the form in which requests need them: made once from the book of group 0, and then only read.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
};

use jsonwebtoken::jwk::JwkSet;
use quorus_engine::Formula;
use quorus_language::CLAIMS;
use quorus_node_request::{
    caller::{ALL_NAMESPACES, Caller, CallerKind},
    definitions::resource::INLINE_BYTES_MAX,
};
use quorus_node_state::system::AccessBook;
use quorus_proto::{
    log::ApiKey,
    v1::{AccessGrant, ClaimRule, TokenIssuer},
};
use serde_json::Value;

use crate::definition::fixed_keys;

/// The issuer of API keys, in the names of callers.
pub(super) const KEY_ISSUER: &str = "key";
/// The issuer of certificates, in the names of callers.
pub(super) const CERTIFICATE_ISSUER: &str = "certificate";
/// The issuer in the names of callers whose key an administrator created on the machine of a node.
pub(super) const LOCAL_ISSUER: &str = "local";

/// Claims with lists. Some issuers send a text in place of a list with one entry.
const LISTS: [&str; 2] = ["groups", "roles"];

/// Names of roles by namespace.
pub(super) type Roles = BTreeMap<String, BTreeSet<String>>;

/// All access rules.
#[derive(Debug, Default)]
pub(super) struct Rules {
    book: Arc<AccessBook>,
    /// Ids of keys, by the hash of the key.
    keys: BTreeMap<Vec<u8>, String>,
    /// By the name of the person or program. A copy for each name would multiply the size of a grant.
    grants: BTreeMap<String, Vec<Arc<AccessGrant>>>,
    /// Issuers of tokens, by their URLs. One URL can have several, for tokens with different audiences: for example, one for
    /// people and one for programs.
    issuers: BTreeMap<String, Vec<Arc<Issuer>>>,
}

/// An OIDC issuer whose tokens are accepted.
#[derive(Debug)]
pub(super) struct Issuer {
    /// The name of the OIDC issuer in this cluster.
    pub(super) name: String,
    /// The definition of the OIDC issuer.
    pub(super) spec: TokenIssuer,
    /// The public keys in the definition. `None` if they are fetched.
    pub(super) keys: Option<Arc<JwkSet>>,
    /// Compiled for the first token. All requests wait while [`Rules`] are made, also those of nodes.
    rules: OnceLock<Vec<(Formula, ClaimRule)>>,
}

impl Issuer {
    pub(super) fn new(name: &str, spec: TokenIssuer) -> Self {
        let keys = fixed_keys(&spec.keys).unwrap_or_else(|error| {
            tracing::error!(issuer = %name, %error, "the keys of an issuer can't be read, so its tokens are refused");
            Some(JwkSet::default())
        });
        Self { name: name.to_owned(), spec, keys: keys.map(Arc::new), rules: OnceLock::new() }
    }

    fn compile(&self) -> Vec<(Formula, ClaimRule)> {
        // Nodes check a definition before they store it. So a newer version has written what can't be read.
        let compile = |rule: &ClaimRule| match Formula::compile(&rule.when, &[CLAIMS]) {
            Ok(condition) => Some((condition, rule.clone())),
            Err(_) => {
                tracing::error!(issuer = %self.name, condition = %rule.when, "an access rule can't be read, and gives nothing");
                None
            }
        };
        self.spec.rules.iter().filter_map(compile).collect()
    }

    /// True if [`Self::add_roles`] takes too long for a thread that serves requests.
    pub(super) fn has_large_rules(&self) -> bool {
        self.spec.rules.iter().map(|rule| rule.when.len() + rule.roles.len() * rule.namespaces.len()).sum::<usize>() > INLINE_BYTES_MAX
    }

    /// The values of `aud` that are accepted.
    pub(super) fn audiences(&self) -> impl Iterator<Item = &str> {
        let all = [&self.spec.audience, &self.spec.console_client_id].into_iter().chain(&self.spec.other_audiences);
        all.map(String::as_str).filter(|audience| !audience.is_empty())
    }

    /// True if the `aud` in the claims of a token is accepted.
    pub(super) fn is_meant_by(&self, claims: &Value) -> bool {
        let named = claims["aud"].as_array().map_or(std::slice::from_ref(&claims["aud"]), Vec::as_slice);
        self.audiences().any(|audience| named.iter().any(|named| named.as_str() == Some(audience)))
    }

    /// Adds the roles that follow from the claims of a token.
    pub(super) fn add_roles(&self, claims: &Arc<Value>, roles: &mut Roles) {
        for (condition, rule) in self.rules.get_or_init(|| self.compile()) {
            let holds = |claims: &Arc<Value>| condition.holds(std::slice::from_ref(claims)).ok();
            // A condition without a value gives nothing: for example, the token lacks a claim. The claims as they were
            // sent come first, because a condition may expect a text.
            if holds(claims).or_else(|| holds(&with_lists(claims)?)).unwrap_or(false) {
                add(roles, &rule.roles, &rule.namespaces);
            }
        }
    }
}

/// The claims with a list in place of each text in [`LISTS`]. `None` if there is no such text.
fn with_lists(claims: &Value) -> Option<Arc<Value>> {
    let mut changed = None;
    for name in LISTS.into_iter().filter(|name| claims[*name].is_string()) {
        changed.get_or_insert_with(|| claims.clone())[name] = Value::Array(vec![claims[name].clone()]);
    }
    changed.map(Arc::new)
}

/// Adds roles in the given namespaces, or in all if there are none.
pub(super) fn add(roles: &mut Roles, added: &[String], namespaces: &[String]) {
    let everywhere = [ALL_NAMESPACES.to_owned()];
    let namespaces = if namespaces.is_empty() { &everywhere } else { namespaces };
    for namespace in namespaces {
        roles.entry(namespace.clone()).or_default().extend(added.iter().cloned());
    }
}

/// Adds the roles of a key.
pub(super) fn add_key(roles: &mut Roles, key: &ApiKey) {
    // Workers connect to the cluster as a whole. The namespaces of their keys say which steps they get.
    let namespaces: &[String] = if key.queues.is_empty() { &key.namespaces } else { &[] };
    add(roles, &key.roles, namespaces);
}

impl Rules {
    pub(super) fn new(book: Arc<AccessBook>) -> Self {
        let mut rules = Self::default();
        for (id, key) in &book.keys {
            rules.keys.insert(key.entry.hash.to_vec(), id.clone());
        }
        for (name, access) in &book.rules {
            let spec = access.entry.spec.clone().unwrap_or_default();
            for grant in spec.grants.into_iter().map(Arc::new) {
                let named: BTreeSet<&String> = grant.who.iter().collect();
                for who in named {
                    rules.grants.entry(who.clone()).or_default().push(Arc::clone(&grant));
                }
            }
            if let Some(issuer) = spec.issuer {
                let issuer = Arc::new(Issuer::new(name, issuer));
                rules.issuers.entry(issuer.spec.url.clone()).or_default().push(issuer);
            }
        }
        Self { book, ..rules }
    }

    /// The key with this hash, and its id.
    pub(super) fn key(&self, hash: &[u8]) -> Option<(&str, &ApiKey)> {
        let id = self.keys.get(hash)?;
        Some((id, &self.book.keys.get(id)?.entry))
    }

    /// The OIDC issuer that the claims of a token name. The token need not be verified yet.
    pub(super) fn issuer(&self, claims: &Value) -> Option<&Arc<Issuer>> {
        let issuers = self.issuers.get(claims["iss"].as_str()?)?;
        issuers.iter().find(|issuer| issuer.is_meant_by(claims)).or(issuers.first())
    }

    /// All OIDC issuers.
    pub(super) fn issuers(&self) -> impl Iterator<Item = &Arc<Issuer>> {
        self.issuers.values().flatten()
    }

    /// Adds the roles that grants give to a person or program.
    pub(super) fn add_grants(&self, who: &str, roles: &mut Roles) {
        for grant in self.grants.get(who).into_iter().flatten() {
            add(roles, &grant.roles, &grant.namespaces);
        }
    }

    /// True if the credential of an authenticated caller is still accepted.
    pub(super) fn accepts(&self, caller: &Caller) -> bool {
        let is_known = caller.issuer != KEY_ISSUER || self.book.keys.contains_key(&caller.credential);
        let names_issuer = |issuer: &Arc<Issuer>| issuer.name == caller.issuer;
        // The issuer of a person's token may have been deleted.
        let is_trusted = caller.kind != CallerKind::Person || self.issuers().any(names_issuer) || caller.issuer == LOCAL_ISSUER;
        is_known && is_trusted && !self.is_revoked(&caller.credential)
    }

    /// True if a revocation names this id.
    pub(super) fn is_revoked(&self, credential: &str) -> bool {
        self.book.revoked.contains_key(credential)
    }
}

#[cfg(test)]
mod tests {
    use quorus_node_state::system::Entered;
    use quorus_proto::v1::{Access, AccessSpec};
    use serde_json::json;

    use super::*;

    #[test]
    fn claims_become_roles() {
        let rule = |when: &str, role: &str, namespaces: &[&str]| ClaimRule {
            when: when.into(),
            roles: vec![role.into()],
            namespaces: namespaces.iter().map(|name| (*name).to_owned()).collect(),
        };
        let rules = vec![
            rule(r#""release" in claims.groups"#, "operator", &["shop", "bank"]),
            rule("claims.admin == true", "cluster-admin", &[]),
            rule("claims.missing == 1", "owner", &[]),
        ];
        let issuer = TokenIssuer { url: "https://id.test".into(), rules, ..TokenIssuer::default() };
        let spec = AccessSpec {
            grants: vec![AccessGrant { who: vec!["corp:ada".into()], roles: vec!["managers".into()], namespaces: vec!["shop".into()] }],
            issuer: Some(issuer),
        };
        let entry = Access { spec: Some(spec), ..Access::default() };
        let book = AccessBook { rules: [("corp".into(), Entered { entry, ..Entered::default() })].into(), ..AccessBook::default() };
        let rules = Rules::new(book.into());
        let mut roles = Roles::new();
        let issuer = rules.issuer(&json!({"iss": "https://id.test", "aud": "quorus"})).unwrap();
        assert!(issuer.rules.get().is_none() && !issuer.has_large_rules(), "only a token waits for the conditions");
        issuer.add_roles(&Arc::new(json!({"groups": ["release", "x"], "admin": false})), &mut roles);
        rules.add_grants("corp:ada", &mut roles);
        rules.add_grants("corp:eve", &mut roles);
        let shown: Vec<_> = roles
            .iter()
            .map(|(namespace, roles)| format!("{namespace}: {}", roles.iter().cloned().collect::<Vec<_>>().join(",")))
            .collect();
        assert_eq!(shown, ["bank: operator", "shop: managers,operator"]);
    }

    #[test]
    fn people_and_programs_can_have_one_issuer() {
        let entry = |name: &str, audience: &str| {
            let issuer = TokenIssuer { url: "https://id.test".into(), audience: audience.into(), ..TokenIssuer::default() };
            let entry = Access { spec: Some(AccessSpec { issuer: Some(issuer), ..AccessSpec::default() }), ..Access::default() };
            (name.to_owned(), Entered { entry, ..Entered::default() })
        };
        let rules = [entry("people", "quorus-cli"), entry("programs", "quorus")].into();
        let rules = Rules::new(AccessBook { rules, ..AccessBook::default() }.into());
        let name = |audience: Value| rules.issuer(&json!({"iss": "https://id.test", "aud": audience})).unwrap().name.as_str();
        assert_eq!((name(json!("quorus-cli")), name(json!(["x", "quorus"]))), ("people", "programs"));
        assert!(rules.issuer(&json!({"iss": "https://evil.test", "aud": "quorus"})).is_none());
    }

    #[test]
    fn a_revoked_credential_is_not_accepted() {
        let key = |id: &str| Caller { kind: CallerKind::Service, issuer: KEY_ISSUER.into(), credential: id.into(), ..Caller::default() };
        let book = AccessBook {
            keys: [("a1", 1), ("a2", 2)]
                .map(|(id, byte)| {
                    (id.to_owned(), Entered { entry: ApiKey { hash: vec![byte; 32].into(), ..ApiKey::default() }, ..Entered::default() })
                })
                .into(),
            revoked: [("a2".to_owned(), Entered::default())].into(),
            ..AccessBook::default()
        };
        let rules = Rules::new(book.into());
        assert_eq!(rules.key(&[1; 32]).map(|(id, _)| id), Some("a1"));
        assert_eq!(["a1", "a2", "a3"].map(|id| rules.accepts(&key(id))), [true, false, false]);
    }
}
