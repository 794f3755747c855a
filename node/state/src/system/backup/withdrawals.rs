//! Finds the rights that were withdrawn after a restored mark. A restore does not give them back.
//!
//! Invariant: after the withdrawals, the access rules give only rights that they gave both at the mark and at the end of
//! the backup. So a leaked key stays revoked, and what its thief granted is undone.

use std::collections::BTreeSet;

use prost::Message as _;
use quorus_proto::{
    log::{AccessEntry, Revocation, StoredAccess, access_entry::Entry},
    v1::{Access, AccessGrant, AccessSpec, ClaimRule, TokenIssuer},
};

use crate::system::{AccessBook, Entered, key_entry, revoked_entry, rules_entry};

/// An entry of the access rules that lost rights after the restored mark.
#[derive(Clone, Debug, PartialEq)]
pub struct Withdrawal {
    /// The name of the entry.
    pub name: String,
    /// What was withdrawn, for the operator.
    pub what: String,
    /// What the restored cluster stores in place of the entry; `None` for nothing.
    pub(super) left: Option<StoredAccess>,
}

/// What has to change in the `restored` access rules, so that they give no more than the `latest` ones.
pub fn withdrawals(restored: &AccessBook, latest: &AccessBook) -> Vec<Withdrawal> {
    let keys = restored.keys.iter().filter(|(id, key)| latest.keys.get(*id).is_none_or(|later| later.entry != key.entry));
    let keys =
        keys.map(|(id, key)| Withdrawal { name: key_entry(id), what: format!("a key of {} was revoked", key.entry.owner), left: None });
    let revoked = latest.revoked.iter().filter(|(id, _)| !restored.revoked.contains_key(*id)).map(|(id, revoked)| Withdrawal {
        name: revoked_entry(id),
        what: "the token or certificate was revoked".to_owned(),
        left: Some(stored(Entry::Revocation(Revocation { reason: revoked.entry.clone() }), &revoked.change)),
    });
    let rules = restored.rules.iter().filter_map(|(name, rules)| of_rules(name, &rules.entry, latest.rules.get(name)));
    keys.chain(revoked).chain(rules).collect()
}

fn stored(entry: Entry, change: &StoredAccess) -> StoredAccess {
    StoredAccess { entry: Some(AccessEntry { entry: Some(entry) }), ..change.clone() }
}

fn of_rules(name: &str, restored: &Access, latest: Option<&Entered<Access>>) -> Option<Withdrawal> {
    let name = rules_entry(name);
    let Some(latest) = latest else { return Some(Withdrawal { name, what: "the definition was deleted".to_owned(), left: None }) };
    let (before, later) = (restored.spec.clone().unwrap_or_default(), latest.entry.spec.clone().unwrap_or_default());
    let spec = AccessSpec {
        grants: common_grants(&before.grants, &later.grants),
        issuer: before.issuer.as_ref().zip(later.issuer.as_ref()).and_then(|(before, later)| common_issuer(before, later)),
    };
    if spec == before {
        return None;
    }
    let what = if before.issuer.is_some() && spec.issuer.is_none() {
        "the issuer was changed, so its tokens are refused until you apply it again"
    } else {
        "roles were taken away"
    };
    let left = (spec != AccessSpec::default()).then(|| Access { spec: Some(spec), ..restored.clone() });
    let left = left.map(|access| stored(Entry::Access(access.encode_to_vec().into()), &latest.change));
    Some(Withdrawal { name, what: what.to_owned(), left })
}

fn common_grants(before: &[AccessGrant], later: &[AccessGrant]) -> Vec<AccessGrant> {
    fn of(grants: &[AccessGrant]) -> BTreeSet<Right<'_>> {
        grants.iter().flat_map(|grant| grant.who.iter().flat_map(move |who| rights(who, &grant.roles, &grant.namespaces))).collect()
    }
    let Some(common) = narrowed(&of(before), &of(later)) else { return before.to_vec() };
    let grant = |right: Right<'_>| AccessGrant { who: vec![right.holder.to_owned()], roles: right.roles(), namespaces: right.namespaces() };
    common.into_iter().map(grant).collect()
}

/// `None` if the two issuers accept different tokens. Then the backup does not tell which of them can be trusted.
fn common_issuer(before: &TokenIssuer, later: &TokenIssuer) -> Option<TokenIssuer> {
    fn of(issuer: &TokenIssuer) -> BTreeSet<Right<'_>> {
        issuer.rules.iter().flat_map(|rule| rights(&rule.when, &rule.roles, &rule.namespaces)).collect()
    }
    // Scopes and the client secrets only serve to get a token.
    let checks = |issuer: &TokenIssuer| TokenIssuer {
        rules: Vec::new(),
        scopes: Vec::new(),
        client_secret: String::new(),
        console_client_secret: String::new(),
        ..issuer.clone()
    };
    if checks(before) != checks(later) {
        return None;
    }
    let Some(common) = narrowed(&of(before), &of(later)) else { return Some(before.clone()) };
    let rule = |right: Right<'_>| ClaimRule { when: right.holder.to_owned(), roles: right.roles(), namespaces: right.namespaces() };
    Some(TokenIssuer { rules: common.into_iter().map(rule).collect(), ..before.clone() })
}

/// One role of one holder.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Right<'a> {
    /// The name in a grant, or the condition of a rule.
    holder: &'a str,
    role: &'a str,
    /// `None` for all namespaces.
    namespace: Option<&'a str>,
}

impl<'a> Right<'a> {
    fn is_among(self, rights: &BTreeSet<Right<'a>>) -> bool {
        rights.contains(&self) || rights.contains(&Self { namespace: None, ..self })
    }

    fn roles(self) -> Vec<String> {
        vec![self.role.to_owned()]
    }

    fn namespaces(self) -> Vec<String> {
        self.namespace.into_iter().map(str::to_owned).collect()
    }
}

fn rights<'a>(holder: &'a str, roles: &'a [String], namespaces: &'a [String]) -> Vec<Right<'a>> {
    let places: Vec<_> = if namespaces.is_empty() { vec![None] } else { namespaces.iter().map(|name| Some(name.as_str())).collect() };
    let mut rights = Vec::new();
    for role in roles {
        rights.extend(places.iter().map(|namespace| Right { holder, role, namespace: *namespace }));
    }
    rights
}

/// The rights that both sets give; `None` if these are all rights of `before`.
fn narrowed<'a>(before: &BTreeSet<Right<'a>>, later: &BTreeSet<Right<'a>>) -> Option<BTreeSet<Right<'a>>> {
    if before.iter().all(|right| right.is_among(later)) {
        return None;
    }
    Some(before.union(later).copied().filter(|right| right.is_among(before) && right.is_among(later)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|text| (*text).to_owned()).collect()
    }

    fn grant(who: &[&str], roles: &[&str], namespaces: &[&str]) -> AccessGrant {
        AccessGrant { who: texts(who), roles: texts(roles), namespaces: texts(namespaces) }
    }

    /// What the restore makes of a definition that was changed after the mark. `None` if it stays as it is.
    fn left(before: AccessSpec, later: AccessSpec) -> Option<AccessSpec> {
        let book = |spec| {
            let entry = Access { spec: Some(spec), ..Access::default() };
            AccessBook { rules: [("corp".to_owned(), Entered { entry, ..Entered::default() })].into(), ..AccessBook::default() }
        };
        let withdrawal = withdrawals(&book(before), &book(later)).pop()?;
        Some(match withdrawal.left.and_then(|left| left.entry?.entry) {
            Some(Entry::Access(bytes)) => Access::decode(bytes).unwrap().spec.unwrap(),
            _ => AccessSpec::default(),
        })
    }

    #[test]
    fn a_role_stays_only_where_it_was_granted_at_both_times() {
        let spec = |grants: &[AccessGrant]| AccessSpec { grants: grants.to_vec(), issuer: None };
        let before = spec(&[grant(&["ada", "bob"], &["author"], &[]), grant(&["eve"], &["viewer"], &["shop"])]);
        let wider = spec(&[grant(&["ada", "bob", "eve"], &["author", "viewer"], &[])]);
        assert_eq!(left(before.clone(), wider), None);
        let other = spec(&[grant(&["ada"], &["author", "owner"], &["bank"]), grant(&["eve", "thief"], &["viewer"], &[])]);
        let both = spec(&[grant(&["ada"], &["author"], &["bank"]), grant(&["eve"], &["viewer"], &["shop"])]);
        assert_eq!(left(before.clone(), other), Some(both));
        assert_eq!(left(before, spec(&[grant(&["thief"], &["owner"], &[])])), Some(AccessSpec::default()));
    }

    #[test]
    fn an_issuer_stays_only_if_it_accepts_the_same_tokens() {
        let rule = |role: &str| ClaimRule { when: "claims.admin".to_owned(), roles: texts(&[role]), namespaces: Vec::new() };
        let issuer =
            TokenIssuer { url: "https://id.test".to_owned(), rules: vec![rule("viewer"), rule("owner")], ..TokenIssuer::default() };
        let spec = |issuer| AccessSpec { grants: vec![grant(&["corp:ada"], &["author"], &[])], issuer };
        let after = |later: TokenIssuer| left(spec(Some(issuer.clone())), spec(Some(later)));
        assert_eq!(after(TokenIssuer { scopes: texts(&["email"]), ..issuer.clone() }), None);
        assert_eq!(after(TokenIssuer { url: "https://other.test".to_owned(), ..issuer.clone() }), Some(spec(None)));
        let fewer = TokenIssuer { rules: vec![rule("viewer")], ..issuer.clone() };
        assert_eq!(after(fewer.clone()), Some(spec(Some(fewer))));
    }
}
