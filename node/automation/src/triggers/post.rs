//! A POST request with events: its headers, query and body.

use std::collections::BTreeMap;

use bytes::Bytes;
use percent_encoding::percent_decode_str;
use quorus_node_base::net::charset;
use serde_json::Value;

/// Headers that expressions can never read, because they prove the identity of a sender.
const HIDDEN_HEADERS: &[&str] = &["authorization", "cookie", "proxy-authorization", "webhook-signature"];

/// A POST request with events.
#[derive(Clone, Debug, Default)]
pub struct Post {
    /// The lines of each header, by its name in lower case.
    headers: BTreeMap<String, Vec<String>>,
    /// The query in the URL, without the `?`.
    query: String,
    pub body: Bytes,
}

impl Post {
    /// A request without a query.
    pub fn new(headers: impl IntoIterator<Item = (String, String)>, body: impl Into<Bytes>) -> Self {
        let mut lines = BTreeMap::<_, Vec<_>>::new();
        for (name, value) in headers {
            lines.entry(name.to_lowercase()).or_default().push(value);
        }
        Self { headers: lines, query: String::new(), body: body.into() }
    }

    /// Sets the query of the URL.
    pub(crate) fn with_query(self, query: &str) -> Self {
        Self { query: query.to_owned(), ..self }
    }

    /// The last line of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.last().map(String::as_str)
    }

    /// The last line of each header, ordered by name.
    pub fn headers(&self) -> impl Iterator<Item = (&str, &str)> {
        self.headers.iter().filter_map(|(name, lines)| Some((name.as_str(), lines.last()?.as_str())))
    }

    /// Removes headers that only the check of the sender may read.
    pub(crate) fn forget(&mut self, names: &[&str]) {
        self.headers.retain(|name, _| !names.contains(&name.as_str()));
    }

    /// A parameter in the URL's query.
    pub(crate) fn parameter(&self, name: &str) -> Option<String> {
        String::from_utf8(form_field(&self.query, name)?).ok()
    }

    /// The headers that expressions can read. The lines of a repeated header are joined.
    pub(crate) fn visible_headers(&self) -> Value {
        let visible = self.headers.iter().filter(|(name, _)| !HIDDEN_HEADERS.contains(&name.as_str()));
        Value::Object(visible.map(|(name, lines)| (name.clone(), lines.join(", ").into())).collect())
    }

    pub(crate) fn content_type(&self) -> &str {
        self.header("content-type").unwrap_or_default()
    }

    /// Parses the body of the request as JSON.
    pub fn json(&self) -> Result<Value, String> {
        // GitHub and other senders can put the document into the only field of a form. JSON never
        // begins like such a form.
        let form = std::str::from_utf8(&self.body).ok().filter(|body| body.starts_with("payload="));
        let document = form.and_then(|form| form_field(form, "payload"));
        let read = charset::json(self.content_type(), document.as_deref().unwrap_or(&self.body));
        read.map_err(|problem| format!("the body {problem}"))
    }
}

/// The bytes of a field of a form or of a query.
fn form_field(form: &str, name: &str) -> Option<Vec<u8>> {
    let value = form.split('&').find_map(|field| field.split_once('=').filter(|(known, _)| *known == name).map(|(_, value)| value))?;
    Some(percent_decode_str(&value.replace('+', " ")).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_document_may_be_the_field_of_a_form() {
        let kind = ("Content-Type".to_owned(), "application/x-www-form-urlencoded".to_owned());
        let read = |body: &'static str| Post::new([kind.clone()], body).json();
        assert_eq!(read("payload=%7B%22ref%22%3A+%22main%22%2C%22by%22%3A%22%C3%BC%22%7D"), Ok(json!({"ref": "main", "by": "ü"})));
        // `curl -d` sends this content type unless it gets another one.
        assert_eq!(read(r#"{"ref": "a&payload={}"}"#), Ok(json!({"ref": "a&payload={}"})));
        assert!(read("payload=%22%FC%22").unwrap_err().starts_with("the body is not text in UTF-8"));
        let latin = (kind.0.clone(), format!("{}; charset=iso-8859-1", kind.1));
        assert_eq!(Post::new([latin], "payload=%22%FC%22").json(), Ok(json!("ü")));
        assert!(read("ref=main").unwrap_err().starts_with("the body is not JSON"));
    }

    #[test]
    fn expressions_read_all_lines_of_a_header() {
        let post = Post::new(["a", "b"].map(|value| ("Via".to_owned(), value.to_owned())), "");
        assert_eq!(post.visible_headers(), json!({"via": "a, b"}));
    }

    #[test]
    fn what_proves_a_sender_is_hidden() {
        let headers = [("X-Kind", "push"), ("Authorization", "Bearer x"), ("X-Gitlab-Token", "y")];
        let mut post = Post::new(headers.map(|(name, value)| (name.to_owned(), value.to_owned())), "").with_query("a=1&access_token=a%2Bb");
        assert_eq!(post.visible_headers(), json!({"x-kind": "push", "x-gitlab-token": "y"}));
        post.forget(&["x-gitlab-token"]);
        assert_eq!(post.visible_headers(), json!({"x-kind": "push"}));
        assert_eq!((post.parameter("access_token").as_deref(), post.parameter("token")), (Some("a+b"), None));
    }
}
