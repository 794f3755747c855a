//! Finds the run whose whole id or uid was pasted into the filter.

use quorus_node_request::wire::limits::is_name;
use quorus_proto::v1;

use super::choices::wanted;
use crate::{calls::Calls, params::Params};

/// The largest number of API calls in the search for a run. No index has uids, so each call reads a part of the list.
const READS: usize = 20;

/// The address of the run that the parameter `filter` names, whatever else is chosen.
pub(super) async fn address(api: &Calls, params: &Params) -> Option<String> {
    let word = word(params.get("filter"))?;
    let mut runs = first(api, params, format!("id={word}")).await;
    // Without other choices, the search of the page finds the uid, and reading all runs twice would take too long.
    let is_narrowed = wanted(params).trim() != word || !params.get("state").is_empty();
    if runs.is_empty() && is_narrowed && word.len() == 32 && word.chars().all(|digit| digit.is_ascii_hexdigit()) {
        runs = first(api, params, format!("uid={word}")).await;
    }
    // If several namespaces have the id, the list shows them.
    runs.first().filter(|newest| runs.iter().all(|run| run.namespace == newest.namespace)).map(|run| to_run(params, run))
}

/// The address of the listed run whose uid is the parameter `filter`.
pub(super) fn by_uid(params: &Params, listed: &[v1::Run]) -> Option<String> {
    listed.iter().find(|run| run.run_uid.eq_ignore_ascii_case(params.get("filter").trim())).map(|run| to_run(params, run))
}

fn to_run(params: &Params, run: &v1::Run) -> String {
    params.in_namespace(&run.namespace).to_run(&run.run_id, &run.run_uid).link("run")
}

/// The first runs of a filter. After an error there are none: the list of the page then shows it.
async fn first(api: &Calls, params: &Params, filter: String) -> Vec<v1::Run> {
    let mut request = v1::ListRunsRequest { namespace: params.namespace().to_owned(), filter, ..Default::default() };
    for _ in 0..READS {
        let answer = api.runs().list_runs(request.clone()).await.map(tonic::Response::into_inner).unwrap_or_default();
        if !answer.runs.is_empty() || answer.next_page_token.is_empty() {
            return answer.runs;
        }
        request.page_token = answer.next_page_token;
    }
    Vec::new()
}

/// The word of a filter that has no condition. Spaces and quotes that were copied with it are removed.
fn word(filter: &str) -> Option<&str> {
    Some(filter.trim_matches(|around: char| around.is_whitespace() || matches!(around, '"' | '\'' | '`' | ',')))
        .filter(|word| is_name(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pasted_id_is_a_word_and_a_condition_is_none() {
        for pasted in ["release-7", " release-7\r\n", "\"release-7\",", "`release-7`"] {
            assert_eq!(word(pasted), Some("release-7"), "{pasted}");
        }
        assert_eq!(word("etl:2026-11-24T02:00"), Some("etl:2026-11-24T02:00"));
        for condition in ["", "id=release-7", "etl*", "!label.team", "started>2h", "two words"] {
            assert_eq!(word(condition), None, "{condition}");
        }
    }
}
