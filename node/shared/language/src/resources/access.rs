//! Checks the fields of access rules, and chooses the scopes of logins. The command line checks rules before it sends
//! them, and a node before it stores them.

use quorus_engine::Formula;
use quorus_proto::v1::{Access, TokenIssuer};
use quorus_rules::violation;
use url::Url;

/// The only variable of the conditions in `rules`.
pub const CLAIMS: &str = "claims";
/// Names that are not allowed for issuers, because they have another meaning in the field `who` of grants.
const RESERVED: &[&str] = &["key", "certificate", "node", "quorus", "local"];

/// The longest name. Names of single grants consist of a person, a role and a namespace.
const NAME_BYTES_MAX: usize = 500;

/// The scopes of a login if the access rules set none; only those that the issuer supports. `groups` is for roles,
/// `offline_access` for a refresh token.
const SCOPES: [&str; 4] = ["email", "profile", "groups", "offline_access"];

/// Returns the scopes that a login requests from an issuer. `asked` are the scopes in the access rules, and
/// `supported` those in the issuer's configuration.
pub fn login_scopes(asked: &[String], supported: &[String]) -> String {
    let is_supported = |scope: &&str| supported.iter().any(|supported| supported == scope);
    let scopes: Vec<_> = match (asked.is_empty(), supported.is_empty()) {
        (false, _) => asked.iter().map(String::as_str).filter(|scope| *scope != "openid").collect(),
        // The list of supported scopes is optional. Every issuer has these two.
        (true, true) => vec!["email", "profile"],
        (true, false) => SCOPES.into_iter().filter(is_supported).collect(),
    };
    std::iter::once("openid").chain(scopes).collect::<Vec<_>>().join(" ")
}

/// Returns all mistakes in access rules, each as the name of the field and what is wrong with it.
pub fn access_problems(access: &Access) -> Vec<(String, String)> {
    let mut problems = Vec::new();
    let mut must = |ok: bool, field: String, what: &str| problems.extend(violation(ok, &field, what));
    let metadata = access.metadata.clone().unwrap_or_default();
    let spec = access.spec.clone().unwrap_or_default();
    let is_name =
        (1..=NAME_BYTES_MAX).contains(&metadata.name.len()) && !metadata.name.contains(|c: char| c.is_whitespace() || c.is_control());
    must(is_name, "metadata.name".into(), "has 1 to 500 characters, and no spaces");
    must(
        metadata.namespace.is_empty(),
        "metadata.namespace".into(),
        "must be empty: access rules belong to the whole cluster; a grant has `namespaces`",
    );
    must(!spec.grants.is_empty() || spec.issuer.is_some(), "spec".into(), "has neither `grants` nor an `issuer`");
    for (index, grant) in spec.grants.iter().enumerate() {
        let field = |name: &str| format!("spec.grants[{index}].{name}");
        let is_who = |who: &String| who.split_once(':').is_some_and(|(issuer, subject)| !issuer.is_empty() && !subject.is_empty());
        must(
            !grant.who.is_empty() && grant.who.iter().all(is_who),
            field("who"),
            "names people and programs as `ISSUER:SUBJECT` or `key:OWNER`",
        );
        must(!grant.roles.is_empty() && !grant.roles.iter().any(String::is_empty), field("roles"), "at least one is needed");
        must(!grant.namespaces.iter().any(String::is_empty), field("namespaces"), "a name is empty; leave `namespaces` out for all");
    }
    if let Some(issuer) = &spec.issuer {
        let TokenIssuer { url, audience, rules, .. } = issuer;
        let is_free = !RESERVED.contains(&metadata.name.as_str()) && !metadata.name.contains(':');
        must(is_free, "metadata.name".into(), "an issuer can't have this name, because grants use it for something else");
        let is_url = Url::parse(url).is_ok_and(|url| url.has_host() && (url.scheme() == "https" || is_local(&url)));
        must(is_url, "spec.issuer.url".into(), "is the `iss` of its tokens, and begins with https://");
        must(!url.contains("/.well-known/"), "spec.issuer.url".into(), "ends before /.well-known: nodes add that themselves");
        must(!audience.is_empty(), "spec.issuer.audience".into(), "is required: otherwise tokens for other programs would count here");
        for (index, rule) in rules.iter().enumerate() {
            let field = |name: &str| format!("spec.issuer.rules[{index}].{name}");
            for problem in Formula::compile(&rule.when, &[CLAIMS]).err().into_iter().flatten() {
                must(false, field("when"), &problem.message);
            }
            must(!rule.roles.is_empty(), field("roles"), "at least one is needed");
        }
    }
    problems
}

/// True for an issuer on this machine, which tests and trials use without encryption.
fn is_local(url: &Url) -> bool {
    url.scheme() == "http" && matches!(url.host_str(), Some("127.0.0.1" | "localhost" | "[::1]"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mistakes(spec: &str) -> Vec<String> {
        let text = format!("api_version: quorus/v1\nkind: Access\nmetadata: {{name: corp}}\nspec: {spec}\n");
        let access: Access = crate::read_resource(&text, "a.yaml", "Access").unwrap();
        access_problems(&access).into_iter().map(|(field, _)| field).collect()
    }

    #[test]
    fn mistakes_are_found_before_anybody_is_locked_out() {
        assert_eq!(mistakes("{grants: [{who: ['corp:ada'], roles: [author], namespaces: [shop]}]}"), [""; 0]);
        assert_eq!(mistakes("{}"), ["spec"]);
        assert_eq!(mistakes("{grants: [{who: [ada], roles: []}]}"), ["spec.grants[0].who", "spec.grants[0].roles"]);
        let issuer = |rest: &str| format!("{{issuer: {{url: 'https://id.test', audience: quorus{rest}}}}}");
        assert_eq!(mistakes(&issuer("")), [""; 0]);
        assert_eq!(mistakes(&issuer(", rules: [{when: 'groups == 1', roles: [viewer]}]")), ["spec.issuer.rules[0].when"]);
        assert_eq!(mistakes("{issuer: {url: 'http://id.test'}}"), ["spec.issuer.url", "spec.issuer.audience"]);
        let description = "https://id.test/.well-known/openid-configuration";
        assert_eq!(mistakes(&format!("{{issuer: {{url: '{description}', audience: quorus}}}}")), ["spec.issuer.url"]);
    }

    #[test]
    fn only_supported_scopes_are_requested() {
        let list = |scopes: &[&str]| scopes.iter().map(|scope| (*scope).to_owned()).collect::<Vec<_>>();
        assert_eq!(login_scopes(&[], &list(&["openid", "offline_access", "email", "phone"])), "openid email offline_access");
        assert_eq!(login_scopes(&[], &[]), "openid email profile");
        assert_eq!(login_scopes(&list(&["openid", "roles"]), &list(&["openid", "email"])), "openid roles");
    }
}
