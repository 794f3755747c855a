//! Combines what a template and profiles say about the machines of a pod.
//!
//! Kubernetes reads `nodeSelectorTerms` as "or", and the requirements in one term as "and". So joined lists of terms would allow more
//! machines than each list. The other lists about placement can be joined: all entries of pod affinity and of spread constraints must
//! hold, and a toleration is a right that a profile gives.

use std::fmt;

use serde_json::{Value, json};

use crate::merge;

const TERMS: &str = "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms";
/// The lists of a term.
const LABELS: &str = "matchExpressions";
const FIELDS: &str = "matchFields";
/// The field with the name of a machine.
const NAME: &str = "metadata.name";
/// Each profile can multiply the number of terms.
const TERMS_MAX: usize = 256;

/// Why a template and profiles can't be combined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// No value of this label or field meets all requirements.
    NoMachine(String),
    /// The node affinity would have too many terms.
    TooManyTerms,
}

impl fmt::Display for Conflict {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoMachine(key) => {
                write!(out, "no value of `{key}` is allowed by the template and all profiles; leave a profile out, or allow more values")
            }
            Self::TooManyTerms => {
                write!(
                    out,
                    "the node affinity would have more than {TERMS_MAX} terms; list several `values` in one term, or use fewer profiles"
                )
            }
        }
    }
}

impl std::error::Error for Conflict {}

/// Corrects the placement of `pod`, into which the template and the profiles were merged.
pub(crate) fn restrict(pod: &mut Value, template: &Value, profiles: &[&Value]) -> Result<(), Conflict> {
    if profiles.is_empty() {
        return Ok(());
    }
    let of_profiles = profiles.iter().try_fold(Vec::new(), |all, profile| product(&all, terms(profile), either_value))?;
    let all = product(terms(template), &of_profiles, |first, second| vec![both(first, second)])?;
    let unmet: Option<Vec<_>> = all.iter().map(|term| unmet_key(term, &pod["spec"])).collect();
    if let Some(key) = unmet.into_iter().flatten().next() {
        return Err(Conflict::NoMachine(key));
    }
    if let Some(Value::Array(joined)) = pod.pointer_mut(TERMS) {
        *joined = all;
    }
    Ok(())
}

/// Adds the `nodeSelector` and the `nodeName` of a template to its node affinity, so that no profile can replace them.
pub fn require_placement(template: &mut Value) {
    let only = |key: &str, value: &Value| json!({"key": key, "operator": "In", "values": [value]});
    let spec = &template["spec"];
    let labels = spec["nodeSelector"].as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    let labels: Vec<_> = labels.map(|(key, value)| only(key, value)).collect();
    let name = Some(&spec["nodeName"]).filter(|name| name.as_str().is_some_and(|name| !name.is_empty()));
    let fields = Vec::from_iter(name.map(|name| only(NAME, name)));
    let required: Value = [(LABELS, labels), (FIELDS, fields)].into_iter().filter(|(_, all)| !all.is_empty()).collect();
    if requirements(&required).next().is_none() {
        return;
    }
    if let Some(Value::Array(terms)) = template.pointer_mut(TERMS)
        && !terms.is_empty()
    {
        terms.iter_mut().for_each(|term| *term = both(term, &required));
    } else {
        merge(template, requiring(json!([required])));
    }
}

fn requiring(terms: Value) -> Value {
    json!({"spec": {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}}})
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn terms(pod: &Value) -> &[Value] {
    pod.pointer(TERMS).map(items).unwrap_or_default()
}

/// Each with the name of its list.
fn requirements(term: &Value) -> impl Iterator<Item = (&'static str, &Value)> {
    [LABELS, FIELDS].into_iter().flat_map(|list| items(&term[list]).iter().map(move |requirement| (list, requirement)))
}

/// The terms that `pair` makes of each term of one list with each of the other. A list without terms requires nothing.
fn product(first: &[Value], second: &[Value], pair: fn(&Value, &Value) -> Vec<Value>) -> Result<Vec<Value>, Conflict> {
    if first.is_empty() || second.is_empty() {
        return Ok([first, second].concat());
    }
    let mut all = Vec::new();
    for term in first.iter().flat_map(|first| second.iter().flat_map(move |second| pair(first, second))) {
        if !all.contains(&term) {
            all.push(term);
        }
        if all.len() > TERMS_MAX {
            return Err(Conflict::TooManyTerms);
        }
    }
    Ok(all)
}

/// The term for the machines that match both.
fn both(first: &Value, second: &Value) -> Value {
    // A term without requirements matches no machine.
    let empty = [first, second].into_iter().find(|term| requirements(term).next().is_none());
    empty.cloned().unwrap_or_else(|| with(first, second, |_, _| true))
}

/// Like [`both`], but where both terms list values of a key, the values of one term are enough.
fn either_value(first: &Value, second: &Value) -> Vec<Value> {
    if [first, second].into_iter().any(|term| requirements(term).next().is_none()) {
        return vec![both(first, second)];
    }
    let values_of = |term: &Value, other: &Value| {
        with(term, other, |list, new| {
            new["operator"] != "In" || !items(&term[list]).iter().any(|own| own["operator"] == "In" && own["key"] == new["key"])
        })
    };
    vec![values_of(first, second), values_of(second, first)]
}

/// A term with the wanted requirements of another. They are sorted, so that equal terms can be found.
fn with(term: &Value, other: &Value, is_wanted: impl Fn(&str, &Value) -> bool) -> Value {
    let (mut term, mut other) = (term.clone(), other.clone());
    for list in [LABELS, FIELDS] {
        if let Some(Value::Array(all)) = other.get_mut(list) {
            all.retain(|requirement| is_wanted(list, requirement));
        }
    }
    merge(&mut term, other);
    for list in [LABELS, FIELDS] {
        if let Some(Value::Array(all)) = term.get_mut(list) {
            all.sort_by_cached_key(|one| json!([one["key"], one["operator"], one["values"]]).to_string());
            all.dedup();
        }
    }
    term
}

/// A key for which the term, the `nodeSelector` and the `nodeName` leave no value. Kubernetes finds the other contradictions, but only lets
/// the pod wait.
fn unmet_key(term: &Value, spec: &Value) -> Option<String> {
    requirements(term).find_map(|(list, requirement)| {
        let key = requirement["key"].as_str()?;
        let chosen = match list {
            LABELS => spec["nodeSelector"].get(key),
            _ => spec.get("nodeName").filter(|name| key == NAME && *name != ""),
        };
        let values = match chosen.filter(|value| !value.is_null()) {
            Some(value) => std::slice::from_ref(value),
            None => Some(items(&requirement["values"])).filter(|values| requirement["operator"] == "In" && !values.is_empty())?,
        };
        let is_allowed = |value: &Value| {
            items(&term[list]).iter().filter(|other| other["key"] == key).all(|other| match other["operator"].as_str() {
                Some("In") => items(&other["values"]).contains(value),
                Some("NotIn") => !items(&other["values"]).contains(value),
                operator => operator != Some("DoesNotExist"),
            })
        };
        (!values.iter().any(is_allowed)).then(|| key.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::combine;

    /// A pod with terms that are written like `zone=a,b kind!=spot | zone=c`.
    fn pod(written: &str) -> Value {
        let requirement = |text: &str| {
            let (key, values) = text.split_once('=').unwrap();
            let operator = if key.ends_with('!') { "NotIn" } else { "In" };
            json!({"key": key.trim_end_matches('!'), "operator": operator, "values": values.split(',').collect::<Vec<_>>()})
        };
        let term = |text: &str| json!({LABELS: text.split_whitespace().map(requirement).collect::<Vec<_>>()});
        if written.is_empty() { json!({}) } else { requiring(written.split('|').map(term).collect()) }
    }

    /// The machines that the scheduler could choose, of three zones with two kinds each.
    fn machines(template: &str, profiles: &[&str]) -> Result<String, Conflict> {
        let profiles: Vec<_> = profiles.iter().map(|profile| pod(profile)).collect();
        let pod = combine(&pod(template), &profiles.iter().collect::<Vec<_>>())?;
        let is_allowed = |name: &&str| {
            let (zone, kind) = name.split_once('-').unwrap();
            let labels = json!({"zone": zone, "kind": kind});
            let holds = |one: &Value| items(&one["values"]).contains(&labels[one["key"].as_str().unwrap()]) == (one["operator"] == "In");
            terms(&pod).iter().any(|term| requirements(term).count() > 0 && requirements(term).all(|(_, one)| holds(one)))
        };
        Ok(["a-spot", "a-own", "b-spot", "b-own", "c-spot", "c-own"].into_iter().filter(is_allowed).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn the_requirements_of_all_profiles_hold() {
        for (profiles, expected) in [
            (&["zone=a", "kind=own"][..], "a-own"),
            (&["zone=a | zone=b", "", "kind!=spot"], "a-own b-own"),
            (&["zone!=a", "zone!=b"], "c-spot c-own"),
            (&["zone=a,b", "zone!=b"], "a-spot a-own"),
            (&["zone=a | ", "kind=own"], "a-own"),
        ] {
            assert_eq!(machines("", profiles).unwrap(), expected, "{profiles:?}");
        }
    }

    #[test]
    fn profiles_that_name_values_of_one_key_allow_both() {
        for (profiles, expected) in [
            (&["zone=a", "zone=b"][..], "a-spot a-own b-spot b-own"),
            (&["zone=a", "kind=own", "zone=b"], "a-own b-own"),
            (&["zone=a kind=own", "zone=b"], "a-own b-own"),
            (&["zone=a kind=own", "zone=b kind=spot"], "a-own b-spot"),
        ] {
            assert_eq!(machines("", profiles).unwrap(), expected, "{profiles:?}");
        }
    }

    #[test]
    fn a_term_names_at_most_one_machine_as_kubernetes_demands() {
        let term = |name: &str| json!({FIELDS: [{"key": "metadata.name", "operator": "In", "values": [name]}]});
        let pod = combine(&json!({}), &[&requiring(json!([term("a")])), &requiring(json!([term("b")]))]).unwrap();
        assert_eq!(terms(&pod), [term("a"), term("b")]);
    }

    #[test]
    fn the_affinity_of_the_template_always_holds() {
        assert_eq!(machines("kind=own", &["zone=a"]).unwrap(), "a-own");
        assert_eq!(machines("zone=a,b", &["zone=b", "zone=c"]).unwrap(), "b-spot b-own");
        assert_eq!(machines("zone=a | kind=own", &["zone=b"]).unwrap(), "b-own");
        assert_eq!(machines("zone=a", &[""]).unwrap(), "a-spot a-own");
        assert_eq!(machines("zone=a", &["zone=b"]), Err(Conflict::NoMachine("zone".to_owned())));
    }

    #[test]
    fn a_profile_replaces_a_value_of_a_selector_only_within_the_affinity() {
        let selecting = |labels: Value| json!({"spec": {"nodeSelector": labels}});
        let (a, b, own) = (selecting(json!({"zone": "a"})), selecting(json!({"zone": "b"})), selecting(json!({"kind": "own"})));
        assert_eq!(combine(&own, &[&a, &own, &b]), Ok(selecting(json!({"kind": "own", "zone": "b"}))));
        assert_eq!(combine(&a, &[&b]), Ok(b.clone()));
        assert_eq!(combine(&a, &[&pod("zone=b")]), Err(Conflict::NoMachine("zone".to_owned())));
        assert_eq!(combine(&pod("zone!=b"), &[&b]), Err(Conflict::NoMachine("zone".to_owned())));
    }

    #[test]
    fn no_profile_replaces_a_required_selector_or_name() {
        let placed = |spec: Value| json!({"spec": spec});
        let strict = |mut template: Value| {
            require_placement(&mut template);
            template
        };
        let a = strict(placed(json!({"nodeSelector": {"zone": "a", "unset": null}})));
        assert_eq!(terms(&a), terms(&pod("zone=a")));
        assert_eq!(combine(&a, &[&placed(json!({"nodeSelector": {"zone": "b"}}))]), Err(Conflict::NoMachine("zone".to_owned())));
        assert!(combine(&a, &[&placed(json!({"nodeSelector": {"zone": "a", "kind": "own"}}))]).is_ok());

        let named = strict(placed(json!({"nodeName": "a"})));
        assert_eq!(combine(&named, &[&placed(json!({"nodeName": "b"}))]), Err(Conflict::NoMachine(NAME.to_owned())));
        assert!(combine(&named, &[&pod("zone=a")]).is_ok());

        let mut either = pod("kind=own | kind=spot");
        merge(&mut either, placed(json!({"nodeSelector": {"zone": "a"}})));
        assert_eq!(terms(&strict(either)), terms(&pod("kind=own zone=a | kind=spot zone=a")));
        assert_eq!(strict(Value::Null), Value::Null);
    }

    #[test]
    fn terms_stand_once_and_their_number_is_limited() {
        let count = |written: fn(usize) -> String| {
            let profiles: Vec<_> = (0..40).map(|number| pod(&written(number))).collect();
            combine(&json!({}), &profiles.iter().collect::<Vec<_>>()).map(|pod| terms(&pod).len())
        };
        assert_eq!(count(|number| format!("zone={number}")), Ok(40));
        assert_eq!(count(|number| format!("key{number}=a")), Ok(1));
        assert_eq!(count(|number| format!("key{number}=a | other{number}=a")), Err(Conflict::TooManyTerms));
    }

    #[test]
    fn a_misspelled_field_is_left_for_kubernetes_to_refuse() {
        for wrong in [json!({"matchExpression": []}), json!({LABELS: [{"key": "a", "operator": "Exists"}], "matchExpression": []})] {
            assert!(combine(&pod("zone=a"), &[&requiring(json!([wrong]))]).unwrap().to_string().contains("\"matchExpression\""));
        }
    }
}
