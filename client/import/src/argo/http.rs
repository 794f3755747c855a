//! Converts `http`: the template, and the input artifact.

use serde_json::{Value, json};

use super::{
    Refusal,
    document::At,
    expression::{self, STATUS_CODE},
    scope::{File, Scope},
    template::{Body, Converter, fixed, grouped, number},
    text::{Piece, Text, embedded},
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

    /// The steps that download the input files of a template which have an address. Afterwards, `scope` has their outputs as these files.
    pub(super) fn downloads(&mut self, template: &At<'_>, scope: &mut Scope<'_>) -> Vec<Value> {
        let (mut steps, unit) = (Vec::new(), scope.unit);
        for (name, file) in &mut scope.files {
            let File::Remote(url) = file else { continue };
            let id = unit.new_id(&format!("download-{name}"));
            self.note(
                template,
                format!("`quorus/download` fetches `{name}`, which needs a worker for commands with `curl`; it unpacks no archive"),
            );
            steps.push(json!({"id": id, "use": "quorus/download", "with": {"url": url.written()}}));
            *file = File::Stored(format!("steps.{id}.output.file"));
        }
        steps
    }
}

/// The file of an artifact that has `http`.
pub(super) fn file(artifact: &At<'_>, scope: &Scope<'_>) -> Result<File, Refusal> {
    const HINT: &str = "fetch the file in a step before, with the template `quorus/download`";
    let http = artifact.need("http")?;
    http.only("url")?;
    let url = scope.text(&http.need("url")?)?;
    let is_packed = match (artifact.get("archive").filter(|archive| *archive.value != json!({})), url.0.last()) {
        (Some(archive), _) => archive.get("none").is_none(),
        (None, Some(Piece::Literal(end))) => ["tgz", "tar.gz", "tarball"].iter().any(|sign| end.contains(sign)),
        (None, _) => true,
    };
    if is_packed {
        return Err(http.refusal("this may be an archive, which Argo unpacks", &format!("say `archive: {{none: {{}}}}`, or {HINT}")));
    }
    if artifact.is_true("optional") {
        return Err(http.refusal("a download can't be optional", HINT));
    }
    Ok(File::Remote(url))
}

/// A body whose steps begin after the downloads, as one step.
pub(super) fn after_downloads(downloads: Vec<Value>, mut body: Body, id: String) -> Body {
    let needs: Value = downloads.iter().map(|step| step["id"].clone()).collect();
    for step in body.steps.iter_mut().filter(|step| step.get("needs").is_none()) {
        step["needs"] = needs.clone();
        *step = super::graph::in_reading_order(step.take());
    }
    grouped(Body { steps: [downloads, body.steps].concat(), ..body }, id)
}
