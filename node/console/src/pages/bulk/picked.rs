//! The runs that were selected with checkboxes, and the choice of one namespace for a change.
//!
//! A selection becomes the parameters `filter`, with the ids, and `uids`. The uids keep a change from a later run that
//! has one of the ids.

use std::collections::BTreeMap;

use maud::{Html, html};
use quorus_proto::v1;

use crate::{
    params::Params,
    parts::{Tone, heading, result, table},
};

/// The name of a checkbox is this and the uid of its run. Its value is `NAMESPACE/ID`.
const FIELD: &str = "run.";
/// The id of the form that sends the checkboxes. It has a field with this name, so that an empty selection does not mean all runs.
pub(crate) const FORM: &str = "picked";

/// The checkbox that selects a run.
pub(crate) fn checkbox(run: &v1::Run) -> Html {
    html! {
        input type="checkbox" id={ "pick-" (run.run_uid) } form=(FORM) name={ (FIELD) (run.run_uid) }
            value={ (run.namespace) "/" (run.run_id) } aria-label={ "Select " (run.run_id) };
    }
}

/// The parameters for the selected runs of each namespace. Empty if there is no selection.
pub(super) fn by_namespace(params: &Params) -> Vec<Params> {
    let mut selected: BTreeMap<&str, (Vec<&str>, Vec<&str>)> = BTreeMap::new();
    for (name, value) in params.except(&[]) {
        if let Some((uid, (namespace, id))) = name.strip_prefix(FIELD).zip(value.split_once('/')) {
            let (ids, uids) = selected.entry(namespace).or_default();
            ids.push(id);
            uids.push(uid);
        }
    }
    let change = params.elsewhere().with("change", params.get("change"));
    let of = |(namespace, (ids, uids)): (&str, (Vec<&str>, Vec<&str>))| {
        change.in_namespace(namespace).with("filter", &format!("id={}", ids.join(","))).with("uids", &uids.join(","))
    };
    selected.into_iter().map(of).collect()
}

/// The uids of the selected runs. Empty if the change is for all runs of its filter.
pub(super) fn uids(params: &Params) -> Vec<&str> {
    params.get("uids").split(',').filter(|uid| !uid.is_empty()).collect()
}

/// Removes the runs that are not selected, if there is a selection.
pub(super) fn retain(params: &Params, runs: &mut Vec<v1::Run>) {
    let uids = uids(params);
    runs.retain(|run| uids.is_empty() || uids.contains(&run.run_uid.as_str()));
}

/// The page for an empty selection.
pub(super) fn none(params: &Params) -> Html {
    html! {
        (heading("Change runs", &html! { a class="button" href=(params.elsewhere().link("runs")) { "Show the runs" } }))
        (result(Tone::Quiet, "No run is selected", &[]))
    }
}

/// Links to the change in each namespace, with the words for what it finds there.
pub(super) fn namespaces(found: &[(Params, String)]) -> Html {
    let row = |(params, count): &(Params, String)| vec![html! { a href=(params.link("bulk")) { (params.namespace()) } }, html! { (count) }];
    html! {
        (result(Tone::Waiting, "Choose a namespace", &[html! { "A change is made in one namespace at a time. Nothing has been changed yet." }]))
        (table("Namespaces", &["Namespace", "Would be changed"], &found.iter().map(row).collect::<Vec<_>>()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selection_means_exactly_its_runs() {
        let selected = by_namespace(&Params::parse("change=retry&namespace=*&run.a1=shop/r&run.b2=shop/s&run.c3=bank/r"));
        let texts: Vec<_> = selected.iter().map(Params::text).collect();
        assert_eq!(
            texts,
            ["change=retry&filter=id%3Dr&namespace=bank&uids=c3", "change=retry&filter=id%3Dr%2Cs&namespace=shop&uids=a1%2Cb2"]
        );
        let mut runs = ["a1", "later"].map(|uid| v1::Run { run_id: "r".into(), run_uid: uid.into(), ..Default::default() }).to_vec();
        retain(&Params::default(), &mut runs);
        assert_eq!(runs.len(), 2);
        retain(&selected[1], &mut runs);
        assert_eq!(runs.iter().map(|run| run.run_uid.as_str()).collect::<Vec<_>>(), ["a1"]);
    }
}
