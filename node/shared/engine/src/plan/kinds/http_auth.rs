//! Plans the `auth` of `http` steps.

use serde_json::Value;

use crate::expr::Template;
use crate::plan::expressions::{Compiler, ExpressionPosition};
use crate::{AuthDefinition, HttpDefinition};

impl Compiler<'_> {
    pub(super) fn auth(&mut self, at: &ExpressionPosition, http: &HttpDefinition, auth: &AuthDefinition) -> Template {
        let path = format!("{}.http.auth", at.path);
        let field = |name: &str| auth.fields.pointer(&format!("/{}", name.replace('.', "/")));
        // The fields that a kind of login needs, those that it would ignore, and the reason for that.
        let (required, unused, why): (&[&str], &[&str], &str) = match auth.method {
            "basic" => (&["user"], &[], ""),
            "oauth2" if field("private_key").is_some() => {
                (&["token_url", "client_id"], &["client_secret", "credentials_in_body"], "with `private_key`")
            }
            "oauth2" => {
                (&["token_url", "client_id", "client_secret"], &["certificate", "key_id", "assertion_audience"], "without `private_key`")
            }
            "aws" if field("assume_role.web_identity_token").is_some() => (
                &["service", "region", "assume_role.arn"],
                &["key_id", "secret_key", "session_token", "assume_role.external_id"],
                "with `web_identity_token`",
            ),
            "aws" if field("assume_role").is_some() => (&["service", "region", "key_id", "secret_key", "assume_role.arn"], &[], ""),
            "aws" => (&["service", "region", "key_id", "secret_key"], &[], ""),
            _ => {
                self.error(path, "missing-field", "`auth` has no method", "give it exactly one of basic, oauth2 and aws");
                return Template::Literal(Value::Null);
            }
        };
        for name in required.iter().filter(|name| field(name).is_none()) {
            self.error(format!("{path}.{}.{name}", auth.method), "missing-field", format!("`{name}` is missing"), "");
        }
        for name in unused.iter().filter(|name| field(name).is_some()) {
            self.error(format!("{path}.{}.{name}", auth.method), "more-than-one", format!("`{name}` has no effect {why}"), "remove it");
        }
        if http.headers.keys().any(|name| name.eq_ignore_ascii_case("authorization")) {
            self.error(path, "more-than-one", "`auth` sets the header `Authorization`, which the step has, too", "remove one of them");
        }
        Template::object(vec![(auth.method.to_owned(), self.auth_fields(at, &format!(".http.auth.{}", auth.method), &auth.fields))])
    }

    fn auth_fields(&mut self, at: &ExpressionPosition, below: &str, fields: &Value) -> Template {
        let member = |(field, value): (&String, &Value)| {
            let below = format!("{below}.{field}");
            let template = match (field.as_str(), value) {
                ("token_url" | "sts_url", Value::String(url)) => self.secret_url(at, &below, url),
                ("assume_role", role) => self.auth_fields(at, &below, role),
                _ => self.template(&at.with_secrets(), &below, value),
            };
            (field.clone(), template)
        };
        Template::object(fields.as_object().into_iter().flatten().map(member).collect())
    }
}
