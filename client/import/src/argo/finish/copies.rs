//! Lets equal copies of a library's template stand once, as a further shared template.

use std::collections::BTreeMap;

use quorus_language::{API_VERSION, KIND, TEMPLATE_KIND};
use serde_json::{Value, json};

use super::each_use;
use crate::argo::{Conversion, Converted, document::Document, text::UniqueNames};

/// The longest name of a shared template that leaves room for the ending of a variant.
const NAME_BYTES_MAX: usize = 110;

pub(super) fn share(documents: &[Document], conversions: &mut [Conversion]) {
    let mut taken = BTreeMap::<&str, UniqueNames>::new();
    // A shared template can't use a workflow's own, so each round takes those whose templates are all shared by then.
    loop {
        let mut equal = BTreeMap::<(&str, String, String), Vec<(usize, String)>>::new();
        for (document, Conversion { result, .. }) in documents.iter().zip(conversions.iter_mut()) {
            for (own, shared) in result.copies.clone().into_iter().filter(|(_, shared)| shared.len() <= NAME_BYTES_MAX) {
                let Some(templates) = spec(result).and_then(|spec| spec.get("templates")) else { continue };
                let Some(mut copy) = templates.get(&own).cloned() else { continue };
                let mut uses_own = false;
                each_use(&mut copy, &mut |name| uses_own |= templates.get(name.as_str()).is_some());
                if !uses_own {
                    equal.entry((document.namespace_or_default(), shared, copy.to_string())).or_default().push((document.position, own));
                }
            }
        }
        equal.retain(|_, users| users.len() > 1);
        if equal.is_empty() {
            return;
        }
        for ((namespace, shared, _), mut users) in equal {
            let name = taken.entry(namespace).or_default().take(&format!("{shared}.variant"), '-');
            users.sort_by_key(|(position, _)| !documents[*position].is_library());
            let first = users[0].0;
            let mut copy = None;
            for (position, own) in users {
                copy = spec(&mut conversions[position].result).and_then(|spec| replace(spec, &own, &name));
            }
            let mut metadata = json!({"name": name});
            if let Some(namespace) = documents[first].namespace() {
                metadata["namespace"] = namespace.into();
            }
            let template = json!({"api_version": API_VERSION, "kind": TEMPLATE_KIND, "metadata": metadata, "spec": copy});
            conversions[first].result.definitions.insert(0, template);
        }
    }
}

/// The `spec` of the workflow. `None` with a recursion, whose workflows all have the same templates.
fn spec(result: &mut Converted) -> Option<&mut Value> {
    let mut workflows = result.definitions.iter_mut().filter(|definition| definition["kind"] == KIND);
    workflows.next().filter(|_| workflows.next().is_none())?.get_mut("spec")
}

/// Lets a workflow use a shared template in place of its own, which is returned.
fn replace(spec: &mut Value, own: &str, shared: &str) -> Option<Value> {
    let copy = spec.get_mut("templates")?.as_object_mut()?.shift_remove(own);
    if spec["templates"] == json!({}) {
        spec.as_object_mut()?.shift_remove("templates");
    }
    each_use(spec, &mut |name| {
        if *name == own {
            shared.clone_into(name);
        }
    });
    copy
}
