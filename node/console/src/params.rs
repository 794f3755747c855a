//! The parameters of a page's address. They have the whole state of the page, so every view can be linked to.

use std::{collections::BTreeMap, convert::Infallible};

use axum::{extract::FromRequestParts, http::request::Parts};
use form_urlencoded::Serializer;

/// The name of the parameter with the namespace. Links between pages keep it.
const NAMESPACE: &str = "namespace";

/// Its value for all namespaces, as in the API.
pub(super) const ALL_NAMESPACES: &str = "*";

/// Parameters by name. Empty ones are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Params(BTreeMap<String, String>);

impl Params {
    /// Reads the query of an address, or the body of a form.
    pub(super) fn parse(text: &str) -> Self {
        let given = form_urlencoded::parse(text.as_bytes()).filter(|(_, value)| !value.is_empty());
        Self(given.map(|(name, value)| (name.into_owned(), value.into_owned())).collect())
    }

    /// The value of a parameter. Empty if it is not given.
    pub(super) fn get(&self, name: &str) -> &str {
        self.0.get(name).map(String::as_str).unwrap_or_default()
    }

    /// The value of a parameter as a number. `None` if it is not given, or is no number.
    pub(super) fn number(&self, name: &str) -> Option<u64> {
        self.get(name).parse().ok()
    }

    /// The namespace that the page is about.
    pub(super) fn namespace(&self) -> &str {
        Some(self.get(NAMESPACE)).filter(|namespace| !namespace.is_empty()).unwrap_or(quorus_language::DEFAULT_NAMESPACE)
    }

    /// True if the page is about all namespaces that the visitor may read.
    pub(super) fn is_all_namespaces(&self) -> bool {
        self.get(NAMESPACE) == ALL_NAMESPACES
    }

    /// The same parameters for one namespace, such as that of a row in a list of all.
    pub(super) fn in_namespace(&self, namespace: &str) -> Self {
        if namespace == self.namespace() { self.clone() } else { self.with(NAMESPACE, namespace) }
    }

    /// The parameters for a page that can't be about all namespaces. It takes the default one in their place.
    pub(super) fn in_one_namespace(&self) -> Self {
        if self.is_all_namespaces() { self.with(NAMESPACE, "") } else { self.clone() }
    }

    /// The words for the namespace in a sentence: `the namespace shop` or `any namespace`.
    pub(super) fn namespace_words(&self) -> String {
        if self.is_all_namespaces() { "any namespace".to_owned() } else { format!("the namespace {}", self.namespace()) }
    }

    /// The same parameters with another value for one of them. An empty value removes the parameter.
    pub(super) fn with(&self, name: &str, value: &str) -> Self {
        let mut changed = self.clone();
        if value.is_empty() {
            changed.0.remove(name);
        } else {
            changed.0.insert(name.to_owned(), value.to_owned());
        }
        changed
    }

    /// The parameters for a link to another page: only the namespace is kept.
    pub(super) fn elsewhere(&self) -> Self {
        Self::default().with(NAMESPACE, self.get(NAMESPACE))
    }

    /// Parameters for the page about a run. They include the uid, because a later run may have the same id.
    pub(super) fn to_run(&self, run_id: &str, run_uid: &str) -> Self {
        self.elsewhere().with("id", run_id).with("uid", run_uid)
    }

    /// The address of a page with these parameters. It is relative, so that it also works if a proxy serves the
    /// console under another path. `page` is empty for the first page.
    pub(super) fn link(&self, page: &str) -> String {
        let page = if page.is_empty() { "./" } else { page };
        if self.0.is_empty() {
            return page.to_owned();
        }
        format!("{page}?{}", self.text())
    }

    /// The parameters as [`Params::parse`] reads them.
    pub(super) fn text(&self) -> String {
        Serializer::new(String::new()).extend_pairs(&self.0).finish()
    }

    /// All parameters but those with these names. A form has to send them as hidden fields.
    pub(super) fn except<'p>(&'p self, fields: &'p [&str]) -> impl Iterator<Item = (&'p str, &'p str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str())).filter(move |(name, _)| !fields.contains(name))
    }
}

impl<S: Sync> FromRequestParts<S> for Params {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::parse(parts.uri.query().unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_the_whole_state_and_is_relative() {
        let params = Params::parse("filter=status%3Dfailed+label.team%3Da%26b&namespace=shop&page=&tab=graph");
        assert_eq!((params.get("filter"), params.namespace(), params.get("page")), ("status=failed label.team=a&b", "shop", ""));
        let next = params.with("page", "7").with("tab", "");
        assert_eq!(next.link("runs"), "runs?filter=status%3Dfailed+label.team%3Da%26b&namespace=shop&page=7");
        assert_eq!(Params::parse(next.link("").trim_start_matches("./?")), next);
        assert_eq!((next.elsewhere().link("cluster"), Params::default().link("")), ("cluster?namespace=shop".into(), "./".into()));
        assert_eq!(next.to_run("r&1", "a1").link("run"), "run?id=r%261&namespace=shop&uid=a1");
        assert_eq!(Params::default().namespace(), "default");
    }
}
