//! Merges parts of Kubernetes pods, as JSON. The worker for pods and the importer for Argo both use it.
//!
//! | function | for |
//! |---|---|
//! | [`combine`] | the template of a worker and the profiles of a step |
//! | [`require_placement`] | a template whose machines no profile may change |
//! | [`merge()`] | adding settings to a pod or a container |
//! | [`patch()`] | a strategic merge patch, such as Argo's `podSpecPatch` |
//! | [`quantity()`] | comparing amounts of CPU and memory |
//!
//! Nothing is validated here. An unknown field stays in the result, so that Kubernetes can refuse it.

mod merge;
mod patch;
mod placement;
mod quantity;

use serde_json::Value;

pub use merge::merge;
pub use patch::patch;
pub use placement::{Conflict, require_placement};
pub use quantity::quantity;

/// The pod that a template and profiles describe together. Each of them is a part of a Pod, with `metadata` and `spec`.
///
/// They are [merged](merge()) in their order, with two exceptions:
/// - The settings of `containers` with the same name are merged, too.
/// - The pod may only run where the node affinity of the template and of each profile allow it. Profiles that name values of the same key allow both.
pub fn combine(template: &Value, profiles: &[&Value]) -> Result<Value, Conflict> {
    let (mut pod, mut containers) = (Value::Object(serde_json::Map::new()), Vec::<Value>::new());
    for mut layer in std::iter::once(template).chain(profiles.iter().copied()).cloned() {
        if let Some(Value::Array(own)) = layer.pointer_mut("/spec/containers") {
            for container in std::mem::take(own) {
                match containers.iter_mut().find(|known| known["name"] == container["name"]) {
                    Some(known) => merge(known, container),
                    None => containers.push(container),
                }
            }
        }
        merge(&mut pod, layer);
    }
    if let Some(Value::Array(all)) = pod.pointer_mut("/spec/containers") {
        *all = containers;
    }
    placement::restrict(&mut pod, template, profiles)?;
    Ok(pod)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_settings_of_a_container_add_up_and_a_sidecar_is_replaced() {
        let template = json!({"spec": {"containers": [{"name": "step", "tty": true}], "initContainers": [{"name": "db", "tty": true}]}});
        let profile =
            json!({"spec": {"containers": [{"name": "files"}, {"name": "step", "stdin": true}], "initContainers": [{"name": "db"}]}});
        let containers = json!([{"name": "step", "tty": true, "stdin": true}, {"name": "files"}]);
        assert_eq!(combine(&template, &[&profile]), Ok(json!({"spec": {"containers": containers, "initContainers": [{"name": "db"}]}})));
        assert_eq!(combine(&Value::Null, &[]), Ok(json!({})));
    }
}
