//! Makes a profile of a part of a pod. Each computed value becomes a parameter of the profile.

use quorus_language::foreign::map_texts;
use serde_json::{Map, Value, json};

use super::TOKEN;
use crate::argo::{
    document::{At, CLUSTER_KIND},
    scope::Scope,
    template::Converter,
    text::{Piece, Text, UniqueNames, embedded, kebab, snake},
};

/// Until a part of a pod becomes a profile, its texts have each expression between two of these.
const MARK: char = '\u{1}';
/// For the fields that take only certain texts, one with which Kubernetes can check the profile.
const EXAMPLES: [(&str, &str); 7] = [
    ("imagePullPolicy", "IfNotPresent"),
    ("dnsPolicy", "ClusterFirst"),
    ("serviceAccountName", "default"),
    ("operator", "Equal"),
    ("effect", "NoSchedule"),
    ("medium", "Memory"),
    ("mountPath", "/mnt/example"),
];

/// A value for a profile.
pub(in crate::argo) fn plain(at: &At<'_>, scope: &Scope<'_>) -> Value {
    match at.value {
        Value::String(text) if text.contains(MARK) => {
            at.refuse("this text has the character U+0001", "remove it");
            Value::Null
        }
        Value::String(_) => marked(&at.pass(scope.text(at))).into(),
        Value::Array(_) => at.elements().iter().map(|element| plain(element, scope)).collect(),
        Value::Object(members) => {
            if members.keys().any(|key| key.contains("{{")) {
                at.refuse("a key in a profile can't be computed", "write one profile for each key, and compute the `profiles` of the step");
            }
            Value::Object(members.keys().filter_map(|key| Some((key.clone(), plain(&at.get(key)?, scope)))).collect())
        }
        other => other.clone(),
    }
}

/// A text for a profile.
pub(in crate::argo) fn marked(text: &Text) -> String {
    let piece = |piece: &Piece| match piece {
        Piece::Literal(text) => text.clone(),
        Piece::Computed(expression) => format!("{MARK}{expression}{MARK}"),
        Piece::OfPod(text) => (*text).to_owned(),
    };
    text.0.iter().map(piece).collect()
}

pub(super) fn is_computed(part: &Value) -> bool {
    map_texts(part, &|text| text.replace(MARK, "")) != *part
}

/// The parameters of a profile.
#[derive(Default)]
struct Parameters {
    /// The expression and the name of each.
    known: Vec<(String, String)>,
    names: UniqueNames,
    properties: Map<String, Value>,
}

impl Parameters {
    /// Replaces each expression by its parameter. `keys` lead to this part.
    fn take(&mut self, part: &mut Value, keys: &mut Vec<String>) {
        match part {
            Value::String(text) => *text = self.text(text, keys),
            Value::Array(elements) => elements.iter_mut().for_each(|element| self.take(element, keys)),
            Value::Object(members) => {
                for (key, member) in members {
                    keys.push(key.clone());
                    self.take(member, keys);
                    keys.pop();
                }
            }
            _ => {}
        }
    }

    fn text(&mut self, text: &str, keys: &[String]) -> String {
        let (mut written, key) = (String::new(), keys.last().map_or("", String::as_str));
        for (position, part) in text.split(MARK).enumerate() {
            if position % 2 == 0 {
                written.push_str(&part.replace("${input.", "$${input."));
                continue;
            }
            let name = self.known.iter().find(|(known, _)| known == part).map(|(_, name)| name.clone()).unwrap_or_else(|| {
                let member = part
                    .strip_prefix("input.")
                    .filter(|member| snake(member) == *member)
                    .map(|member| member.trim_start_matches("workflow_"));
                let name = self.names.take(&snake(member.unwrap_or(key)), '_');
                self.known.push((part.to_owned(), name.clone()));
                self.properties.insert(name.clone(), json!({"type": "string", "description": format!("for {}", keys.join("."))}));
                name
            });
            if let Some((_, example)) = EXAMPLES.iter().find(|(field, _)| *field == key && written.is_empty()) {
                self.properties[&name]["examples"] = json!([example]);
            }
            written.push_str(&format!("${{input.{name}}}"));
        }
        written
    }
}

impl Converter<'_, '_> {
    /// What a step writes in its `profiles` for this part of a pod. Equal parts of all definitions share a profile, which has the name of
    /// the first.
    pub(super) fn profile(&mut self, at: &At<'_>, part: &str, mut pod: Value) -> Value {
        // Pods of Quorus get no token unless their profile says so.
        let of_workflow = self.settings.as_ref().is_some_and(|settings| settings.per_step.contains(TOKEN));
        if pod["spec"].get("serviceAccountName").is_some() && pod["spec"].get(TOKEN).is_none() && !of_workflow {
            pod["spec"][TOKEN] = true.into();
        }
        let is_for_all = self.document.kind() == CLUSTER_KIND;
        let mut profile = json!({"namespaces": [if is_for_all { "*" } else { self.document.namespace_or_default() }]});
        let mut parameters = Parameters::default();
        if is_computed(&pod) {
            if pod.to_string().contains("$\\u0001") {
                at.refuse("in a profile, a `$` can't stand directly before a computed value", "make it a part of the value");
            }
            parameters.take(&mut pod, &mut Vec::new());
            profile["input_schema"] = json!({"properties": parameters.properties});
        }
        // Argo leaves out a misspelt field, so a definition that works can have one.
        (profile["allow_unknown_fields"], profile["pod"]) = (true.into(), pod);
        let (namespace, definition) = (self.document.namespace().unwrap_or_default(), self.definitions.name(self.document));
        let name = self.definitions.profiles.borrow_mut().name(&kebab(&format!("{namespace}-{definition}-{part}")), &profile);
        self.named.push(name.clone());
        self.result.profiles.insert(name.clone(), self.definitions.profiles.borrow().value(&name));
        if parameters.known.is_empty() {
            return name.into();
        }
        let names = parameters.known.iter().map(|(_, name)| format!("`{name}`")).collect::<Vec<_>>().join(", ");
        self.note(at, format!("as in Argo, a step can give the profile `{name}` any {names}; bound that with `pattern` or `enum` there"));
        let with: Map<String, Value> =
            parameters.known.into_iter().map(|(expression, name)| (name, embedded(&expression).into())).collect();
        json!({"name": name, "with": with})
    }
}
