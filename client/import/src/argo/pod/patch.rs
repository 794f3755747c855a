//! Reads a `podSpecPatch`.

use quorus_language::foreign::map_texts;
use serde_json::{Value, json};

use super::profile::marked;
use crate::argo::{
    Refusal,
    document::{At, Document},
    scope::Scope,
    text::{Piece, Text},
};

/// Fields of a pod that are texts.
const TEXTS: &str = "name key value path mountPath subPath secretName claimName sizeLimit storageClassName image imagePullPolicy \
    serviceAccountName priorityClassName runtimeClassName schedulerName nodeName hostname operator effect";
/// Those that are mappings of texts.
const OF_TEXTS: [&str; 4] = ["limits", "requests", "nodeSelector", "matchLabels"];
/// Stands for a computed value, with its number, while a patch is parsed.
const MARK: &str = "QUORUSVALUE";

/// What a `podSpecPatch` has for the `spec` of a pod, and for the `with` of its step.
pub(super) fn patched(changes: &At<'_>, scope: &Scope<'_>) -> Result<(Value, Value), Refusal> {
    let pieces = scope.text(changes)?.0;
    let numbered = |(number, piece): (usize, &Piece)| match piece {
        Piece::Literal(text) => text.clone(),
        Piece::Computed(_) | Piece::OfPod(_) => format!("{MARK}{number}{MARK}"),
    };
    let text: String = pieces.iter().enumerate().map(numbered).collect();
    let restored = |value: &Value| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let piece = |(position, part): (usize, &str)| {
            let computed = part.parse().ok().filter(|_| position % 2 == 1).and_then(|number: usize| pieces.get(number));
            computed.cloned().unwrap_or_else(|| Piece::Literal(part.to_owned()))
        };
        Text(text.split(MARK).enumerate().map(piece).collect())
    };
    let documents = Document::all("", &text, &changes.document.obstacles);
    let spec = documents
        .first()
        .filter(|document| document.mistake.is_none() && !text.contains("$patch"))
        .map(|document| document.root().value.clone());
    let computed =
        || changes.refusal("only the texts in a profile can be computed", "write a profile for each value, and compute `profiles`");
    let unreadable = || changes.refusal("this patch can't be converted", "write its fields into a profile");
    let mut spec = spec.filter(Value::is_object).ok_or_else(|| if text.contains(MARK) { computed() } else { unreadable() })?;
    let mut with = json!({});
    for container in spec.get_mut("containers").and_then(Value::as_array_mut).into_iter().flatten() {
        if container["name"] != "main" || ["image", "command", "args"].iter().any(|own| container.get(own).is_some()) {
            return Err(changes.refusal(
                "only a patch of the container `main` that keeps its command can be converted",
                "write its fields into a profile",
            ));
        }
        container["name"] = "step".into();
        // The step's own resources and variables win over a profile, and a patch wins over them.
        for (own, side) in [("request", "requests"), ("limit", "limits")] {
            let Some(amounts) = container.pointer_mut(&format!("/resources/{side}")).and_then(Value::as_object_mut) else { continue };
            for (resource, amount) in ["cpu", "memory"].into_iter().filter_map(|resource| Some((resource, amounts.shift_remove(resource)?)))
            {
                with[resource][own] = restored(&amount).written();
            }
        }
        if let Some(env) = container.get_mut("env").and_then(Value::as_array_mut) {
            let is_plain = |variable: &mut Value| {
                variable["value"].as_str().is_some_and(|value| !value.contains('$')) && !variable["name"].to_string().contains(MARK)
            };
            for variable in env.extract_if(.., is_plain) {
                with["env"][variable["name"].as_str().unwrap_or_default()] = restored(&variable["value"]).written();
            }
        }
        if let Some(fields) = container.as_object_mut() {
            let is_empty = |amounts: &Value| *amounts == json!({});
            fields.retain(|key, value| match key.as_str() {
                "resources" => !value.as_object().is_some_and(|sides| sides.values().all(is_empty)),
                _ => *value != json!([]),
            });
        }
    }
    if spec["containers"] == json!([{"name": "step"}]) {
        spec.as_object_mut().map(|fields| fields.shift_remove("containers"));
    }
    if !computes_only_texts(&spec, false) {
        return Err(computed());
    }
    Ok((map_texts(&spec, &|text| marked(&restored(&text.into()))), with))
}

/// A patch is a text, so a value in it could also be a number, a list or a mapping.
fn computes_only_texts(part: &Value, is_text: bool) -> bool {
    match part {
        Value::String(text) => is_text || !text.contains(MARK),
        Value::Array(elements) => elements.iter().all(|element| computes_only_texts(element, is_text)),
        Value::Object(members) => members.iter().all(|(key, member)| {
            let has_texts = member.is_object() && OF_TEXTS.contains(&key.as_str()) || member.is_array() && key == "values";
            !key.contains(MARK)
                && computes_only_texts(member, is_text || has_texts || member.is_string() && TEXTS.split(' ').any(|text| text == key))
        }),
        _ => true,
    }
}
