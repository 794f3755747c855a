//! Plans `http` steps. Other kinds that send HTTP requests use the same checks.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::expr::{Syntax, Template};
use crate::plan::Problem;
use crate::plan::check_names::no_expression;
use crate::plan::expressions::{Compiler, ExpressionPosition};
use crate::{HttpDefinition, SECRET_MARKER};

/// Maximum size of a response body. A larger one might not fit into an output, together with the
/// headers and escapes.
const BODY_BYTES_MAX: u64 = 1024 * 1024;

impl Compiler<'_> {
    /// Builds the request document of [`crate::BuiltIn::Http`].
    pub(super) fn http(&mut self, at: &ExpressionPosition, http: &HttpDefinition) -> Template {
        let path = format!("{}.http", at.path);
        if !http.method.chars().all(|c| c.is_ascii_alphabetic()) || http.method.len() > 20 {
            let message = format!("`{}` is not an HTTP method", http.method.escape_debug());
            self.error(format!("{path}.method"), "invalid-method", message, "for example GET, POST, PUT or DELETE");
        }
        for (index, status) in http.expect.iter().enumerate() {
            if !is_status(status) {
                let message = format!("`{}` is not an HTTP status", status.escape_debug());
                self.error(
                    format!("{path}.expect[{index}]"),
                    "invalid-status",
                    message,
                    "for example 200, or 2xx for all that begin with 2",
                );
            }
        }
        if http.max_body_bytes > BODY_BYTES_MAX {
            let message = format!("{} bytes are more than {BODY_BYTES_MAX}", http.max_body_bytes);
            self.error(format!("{path}.max_body_bytes"), "invalid-size", message, "let a worker fetch larger things, and pass references");
        }
        let expect = if http.expect.is_empty() { json!(["2xx"]) } else { json!(http.expect) };
        let mut members = vec![
            literal("method", json!(method(http))),
            ("url".to_owned(), self.secret_url(at, ".http.url", &http.url)),
            ("headers".to_owned(), self.headers(at, ".http.headers", &http.headers)),
            literal("expect", expect),
            literal("max_body_bytes", json!(if http.max_body_bytes == 0 { BODY_BYTES_MAX } else { http.max_body_bytes })),
            literal("allow_private", json!(http.allow_private)),
            literal("on_crash", json!(if http.fail_on_crash { "fail" } else { "retry" })),
        ];
        if let Some(query) = &http.query {
            let query = self.parameters(&at.with_secrets(), ".http.query", query);
            members.push(("query".to_owned(), query));
        }
        if let Some(auth) = &http.auth {
            members.push(("auth".to_owned(), self.auth(at, http, auth)));
        }
        if let Some(form) = &http.form {
            members.push(("form".to_owned(), self.parameters(&at.with_secrets(), ".http.form", form)));
        }
        if let Some(body) = &http.body {
            self.check_body(&path, http);
            members.push(("body".to_owned(), self.template(&at.with_secrets(), ".http.body", body)));
        }
        if http.answer_encoding.contains("${") {
            self.problems.push(no_expression(&format!("{path}.answer_encoding"), "the encoding of the answer"));
        } else if !is_encoding(&http.answer_encoding) {
            let message = format!("`{}` is not the name of a charset", http.answer_encoding.escape_debug());
            let hint = "for example windows-1252, json, or base64 for the bytes";
            self.error(format!("{path}.answer_encoding"), "invalid-encoding", message, hint);
        }
        members.extend((!http.answer_encoding.is_empty()).then(|| literal("answer_encoding", json!(http.answer_encoding))));
        members.extend(http.keep_credentials.then(|| literal("keep_credentials", json!(true))));
        Template::object(members)
    }

    /// Compiles a URL that may have secrets.
    pub(super) fn secret_url(&mut self, at: &ExpressionPosition, below: &str, url: &str) -> Template {
        self.url(&at.with_secrets(), below, url)
    }

    /// Compiles the mapping of a query or a form. The executor checks what expressions return.
    fn parameters(&mut self, at: &ExpressionPosition, below: &str, mapping: &Value) -> Template {
        let path = format!("{}{below}", at.path);
        let template = self.template(at, below, mapping);
        if !mapping.is_object() && !matches!(template, Template::Value(_)) {
            self.error(path.clone(), "wrong-type", "this must be a mapping from names to values", "for example {page: \"${input.page}\"}");
        }
        let is_nested = |value: &Value| value.is_object() || value.is_array();
        for (name, member) in mapping.as_object().into_iter().flatten() {
            if member.as_array().map_or(member.is_object(), |list| list.iter().any(is_nested)) {
                let hint = "give each part a name of its own, as the service expects it";
                self.error(format!("{path}.{name}"), "wrong-type", "a query or form can't express a nested value", hint);
            }
        }
        template
    }

    fn check_body(&mut self, path: &str, http: &HttpDefinition) {
        if http.form.is_some() {
            self.error(format!("{path}.form"), "more-than-one", "a request has either a `body` or a `form`", "remove one of them");
        }
        let Some(text) = http.body.as_ref().and_then(Value::as_str) else { return };
        let hint = if text.trim_start().starts_with(['{', '[']) && text.contains("\"${") {
            "write `body` as a mapping or a list, which is sent as JSON"
        } else if text.contains("=${") && http.headers.values().any(|value| value.contains("urlencoded")) {
            "write the fields as a mapping in `form`"
        } else {
            return;
        };
        let message = "a text is sent as it is, so a value with a quote or `&` would change the fields around it";
        self.problems.push(Problem::error(format!("{path}.body"), "value-not-encoded", message).with_hint(hint).as_warning());
    }

    /// Compiles a URL, whose values are encoded for their places. One without expressions is also checked.
    pub(super) fn url(&mut self, at: &ExpressionPosition, below: &str, url: &str) -> Template {
        let path = || format!("{}{below}", at.path);
        if url.is_empty() {
            self.error(path(), "missing-url", "the URL is missing", "for example https://hooks.example.org/release");
            return Template::Literal(Value::Null);
        }
        let template = self.text(at, below, url);
        if let Template::Literal(Value::String(text)) = &template
            && !is_url(text)
            && !text.starts_with(SECRET_MARKER)
        {
            let message = format!("`{}` is not an http or https URL", text.escape_debug());
            self.error(path(), "invalid-url", message, "for example https://hooks.example.org/release");
        }
        template.placed(Syntax::Url)
    }

    /// Compiles HTTP headers. Their values may contain secrets.
    pub(super) fn headers(&mut self, at: &ExpressionPosition, below: &str, headers: &BTreeMap<String, String>) -> Template {
        let at = at.with_secrets();
        let mut members = Vec::with_capacity(headers.len());
        for (name, value) in headers {
            let below = format!("{below}.{name}");
            let is_token = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c);
            if name.is_empty() || !name.chars().all(is_token) {
                let message = format!("`{}` can't be the name of a header", name.escape_debug());
                self.error(format!("{}{below}", at.path), "invalid-header", message, "letters, digits and dashes");
            }
            members.push((name.clone(), self.text(&at, &below, value)));
        }
        Template::object(members)
    }
}

pub(super) fn literal(key: &str, value: Value) -> (String, Template) {
    (key.to_owned(), Template::Literal(value))
}

/// True if the request has a method that changes nothing, by the rules of HTTP.
pub(super) fn only_reads(http: &HttpDefinition) -> bool {
    matches!(method(http).as_str(), "GET" | "HEAD" | "OPTIONS")
}

fn method(http: &HttpDefinition) -> String {
    match (http.method.as_str(), http.body.as_ref().or(http.form.as_ref())) {
        ("", None) => "GET".to_owned(),
        ("", Some(_)) => "POST".to_owned(),
        (method, _) => method.to_ascii_uppercase(),
    }
}

fn is_encoding(name: &str) -> bool {
    matches!(name, "" | "base64" | "json") || encoding_rs::Encoding::for_label_no_replacement(name.as_bytes()).is_some()
}

fn is_url(text: &str) -> bool {
    let rest = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
    rest.is_some_and(|rest| !rest.is_empty() && !rest.starts_with(['/', '?', '#', ':']) && !text.contains(char::is_whitespace))
}

fn is_status(text: &str) -> bool {
    match text.as_bytes() {
        [b'1'..=b'5', b'x', b'x'] => true,
        [b'1'..=b'5', tens, ones] => tens.is_ascii_digit() && ones.is_ascii_digit(),
        _ => false,
    }
}
