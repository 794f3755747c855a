//! Converts the template `http`.

use serde_json::json;

use super::{
    Refusal,
    document::At,
    expression::{self, STATUS_CODE},
    scope::Scope,
    template::{Body, Converter, fixed, grouped, number},
    text::{Text, embedded},
};

impl Converter<'_, '_> {
    pub(super) fn http(&mut self, template: &At<'_>, scope: &Scope<'_>, name: &str) -> Result<Body, Refusal> {
        let http = template.need("http")?;
        http.allow("url method headers body timeoutSeconds successCondition");
        let group = scope.unit.new_id(name);
        let id = if http.get("successCondition").is_some() { scope.unit.new_id("request") } else { group.clone() };
        template.get("outputs").iter().try_for_each(|outputs| outputs.only(""))?;
        self.note(&http, "a node of Quorus sends this request, not a pod in the namespace");
        let mut request =
            json!({"method": http.get("method").map(|method| fixed(scope, &method)).transpose()?.unwrap_or_else(|| "GET".to_owned())});
        // As one expression, its values are not encoded, as in Argo.
        let url = scope.text(&http.need("url")?)?;
        request["url"] = if url.fixed().is_some() { url.written() } else { embedded(&url.expression()).into() };
        for header in http.list("headers") {
            header.only("name value")?;
            request["headers"][header.name()] = scope.text(&header.need("value")?)?.written();
        }
        if let Some(body) = http.get("body") {
            request["body"] = scope.text(&body)?.written();
        }
        request["allow_private"] = true.into();
        let seconds = http.get("timeoutSeconds").map(|seconds| number(scope, &seconds)).transpose()?.unwrap_or(30);
        let outputs = self.definitions.needs_result(template).then(|| ("result".to_owned(), format!("text(steps.{id}.output.body)")));
        let outputs = outputs.into_iter().collect();
        let Some(condition) = http.get("successCondition") else {
            return Ok(Body { steps: vec![json!({"id": id, "http": request, "attempt_timeout": format!("{seconds}s")})], outputs });
        };
        let mut answered = scope.clone();
        answered.values.insert(STATUS_CODE.to_owned(), Text::computed(format!("steps.{id}.output.status")));
        answered.values.insert("response.body".to_owned(), Text::computed(format!("text(steps.{id}.output.body)")));
        let holds = expression::value(&condition.text(), &answered, &condition)?;
        request["expect"] = json!(["2xx", "3xx", "4xx", "5xx"]);
        let fail = json!({"message": "the answer does not meet the condition for success"});
        let steps = vec![
            json!({"id": id, "http": request, "attempt_timeout": format!("{seconds}s")}),
            json!({"id": scope.unit.new_id("check"), "needs": [id], "if": format!("!{holds}"), "fail": fail}),
        ];
        Ok(grouped(Body { steps, outputs }, group))
    }
}
