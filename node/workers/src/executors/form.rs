//! Encodes a mapping as the query of a URL, or as a form.

use quorus_engine::url_encoded;
use serde_json::Value;

use super::attempt::Fault;

/// The media type of a form.
pub(super) const MEDIA_TYPE: &str = "application/x-www-form-urlencoded";

/// Encodes the mapping of the step's field `field`. A list repeats its name, and null is left out.
pub(super) fn encode(field: &str, mapping: &Value) -> Result<String, Fault> {
    let Value::Object(members) = mapping else {
        return Err(Fault::invalid(format!("`{field}` must be a mapping from names to values")));
    };
    let mut pairs = Vec::with_capacity(members.len());
    for (name, member) in members {
        for value in member.as_array().map_or(std::slice::from_ref(member), Vec::as_slice) {
            let text = match value {
                Value::Null => continue,
                Value::String(text) => url_encoded(text),
                Value::Number(_) | Value::Bool(_) => url_encoded(&value.to_string()),
                Value::Array(_) | Value::Object(_) => {
                    let remedy = "give each part a name of its own, as the service expects it";
                    return Err(Fault::invalid(format!("{name:?} in `{field}` is nested, which a query or form can't express; {remedy}")));
                }
            };
            pairs.push(format!("{}={text}", url_encoded(name)));
        }
    }
    Ok(pairs.join("&"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::executors::{
        http::TASK_TYPE,
        testing::{Bench, Stub},
    };

    #[test]
    fn a_list_repeats_its_name_and_null_is_left_out() {
        let mapping = json!({"who & co": "a+b ü", "tag": ["x", 2], "none": null, "on": true, "empty": ""});
        assert_eq!(encode("form", &mapping).unwrap(), "who%20%26%20co=a%2Bb%20%C3%BC&tag=x&tag=2&on=true&empty=");
        for wrong in [json!("a=1"), json!({"a": {"b": 1}}), json!({"a": [[1]]})] {
            assert!(encode("form", &wrong).unwrap_err().failure().message.contains("`form`"), "{wrong}");
        }
    }

    #[tokio::test]
    async fn a_query_is_added_to_that_of_the_url() {
        let stub = Stub::start().await;
        let request = json!({"url": format!("{}/ok?a=1", stub.base()), "query": {"who": "R&D"}, "allow_private": true});
        Bench::new(TASK_TYPE, &request).output().await;
        assert_eq!(json!(stub.requests()[0].query), json!({"a": "1", "who": "R&D"}));
    }

    #[tokio::test]
    async fn a_secret_in_a_form_is_encoded_and_masked() {
        let stub = Stub::start().await;
        let (url, fields) = (format!("{}/echo", stub.base()), json!({"key": quorus_secrets::marker("odd")}));
        let as_body = json!({"url": url, "headers": {"Content-Type": MEDIA_TYPE}, "body": fields});
        for mut request in [json!({"url": url, "form": fields}), as_body] {
            request["method"] = "POST".into();
            request["allow_private"] = true.into();
            let mut bench = Bench::new(TASK_TYPE, &request);
            bench.task.secrets = vec!["odd".to_owned()];
            assert_eq!(bench.output().await["body"], "key=***");
            let seen = stub.requests().pop().unwrap();
            assert_eq!((seen.header("content-type"), &*seen.body), (MEDIA_TYPE, &b"key=a%26b%20%2B~%2A%22"[..]));
        }
    }
}
