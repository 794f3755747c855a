//! The strategic merge patch of Kubernetes, for the fields of a pod.

use serde_json::{Map, Value};

/// The field that identifies an entry, for each list that a patch merges.
fn key_of(list: &str) -> Option<&'static str> {
    match list {
        "containers" | "initContainers" | "env" | "volumes" | "imagePullSecrets" | "resourceClaims" | "schedulingGates" => Some("name"),
        "volumeMounts" => Some("mountPath"),
        "volumeDevices" => Some("devicePath"),
        "ports" => Some("containerPort"),
        "hostAliases" => Some("ip"),
        "topologySpreadConstraints" => Some("topologyKey"),
        _ => None,
    }
}

/// Applies a patch to a pod, or to a mapping in it. Mappings are merged, and null removes a field.
///
/// In lists such as `containers`, `env` and `volumeMounts`, an entry is merged with the one of the same name or path, or else added at
/// the end. Other lists are replaced, such as `tolerations` and `args`. The caller must refuse directives such as `$patch`.
pub fn patch(base: &mut Value, changes: Value) {
    let Value::Object(changes) = changes else { return *base = changes };
    let mut fields = if let Value::Object(fields) = base.take() { fields } else { Map::new() };
    for (name, change) in changes {
        match (key_of(&name), fields.get_mut(&name), change) {
            (_, _, Value::Null) => drop(fields.shift_remove(&name)),
            (Some(key), Some(Value::Array(list)), Value::Array(entries)) => {
                for entry in entries {
                    match list.iter_mut().find(|known| !entry[key].is_null() && known[key] == entry[key]) {
                        Some(known) => patch(known, entry),
                        None => list.push(entry),
                    }
                }
            }
            (_, _, change) => patch(fields.entry(name).or_insert(Value::Null), change),
        }
    }
    *base = Value::Object(fields);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_patch_merges_the_lists_that_have_a_key_and_replaces_the_others() {
        let container = json!({"name": "db", "image": "a", "args": ["1"], "volumeMounts": [{"name": "a", "mountPath": "/a"}]});
        let mut spec = json!({"initContainers": [container], "tolerations": [{"key": "a"}], "nodeSelector": {"a": "1", "b": "1"}});
        let mounts = json!([{"name": "b", "mountPath": "/a"}, {"name": "b", "mountPath": "/b"}]);
        let container = json!({"name": "db", "args": ["2"], "volumeMounts": mounts});
        patch(
            &mut spec,
            json!({"initContainers": [container], "tolerations": [{"key": "b"}], "nodeSelector": {"a": null}, "os": {"a": null}}),
        );
        let container = json!({"name": "db", "image": "a", "args": ["2"], "volumeMounts": mounts});
        assert_eq!(spec, json!({"initContainers": [container], "tolerations": [{"key": "b"}], "nodeSelector": {"b": "1"}, "os": {}}));
    }
}
