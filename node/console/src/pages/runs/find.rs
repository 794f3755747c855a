//! Finds what a single word in the filter means: the id or uid of a run, a workflow, a state, or the beginning of ids.

use quorus_node_request::wire::limits::is_name;
use quorus_proto::v1;

use super::state::State;
use crate::{calls::Calls, params::Params};

/// The largest number of API calls in the search for a uid. No index has uids, so each call reads a part of the list.
const READS: usize = 20;

/// The address that shows what the parameter `filter` names. `None` if it is no single word.
pub(super) async fn address(api: &Calls, params: &Params) -> Option<String> {
    let word = word(params.get("filter"))?;
    let namespace = params.namespace().to_owned();
    let to_run = |run: v1::Run| params.to_run(&run.run_id, &run.run_uid).link("run");
    let request = v1::ExplainRunRequest { namespace: namespace.clone(), run_id: word.to_owned(), without_data: true, ..Default::default() };
    // After an error, the list of the runs whose ids begin with the word has the run, too.
    if let Some(run) = api.lifecycle().explain_run(request).await.ok().and_then(|answer| answer.into_inner().run) {
        return Some(to_run(run));
    }
    let params = params.with("filter", "").with("page", "");
    if word.len() == 32 && word.chars().all(|digit| digit.is_ascii_hexdigit()) {
        let filter = format!("uid={word}");
        let list = params.elsewhere().with("filter", &filter).link("runs");
        return Some(first(api, v1::ListRunsRequest { namespace, filter, page_size: 1, ..Default::default() }).await.map_or(list, to_run));
    }
    let request = v1::GetWorkflowRequest { namespace, name: word.to_owned(), ..Default::default() };
    let params = if api.workflows().get_workflow(request).await.is_ok() {
        params.with("workflow", word)
    } else if State::named(word).is_some() {
        params.with("state", word)
    } else {
        params.with("filter", &format!("id={}*", word.trim_end_matches('*')))
    };
    Some(params.link("runs"))
}

async fn first(api: &Calls, mut request: v1::ListRunsRequest) -> Option<v1::Run> {
    for _ in 0..READS {
        let mut answer = api.runs().list_runs(request.clone()).await.ok()?.into_inner();
        if !answer.runs.is_empty() || answer.next_page_token.is_empty() {
            return answer.runs.pop();
        }
        request.page_token = answer.next_page_token;
    }
    None
}

/// The word of a filter that has no condition. Spaces and quotes that were copied with it are removed.
fn word(filter: &str) -> Option<&str> {
    let word = filter.trim_matches(|around: char| around.is_whitespace() || matches!(around, '"' | '\'' | '`' | ','));
    (is_name(word.strip_suffix('*').unwrap_or(word)) && !word.starts_with("label.")).then_some(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pasted_id_is_a_word_and_a_condition_is_none() {
        for pasted in ["release-7", " release-7\r\n", "\"release-7\",", "`release-7`"] {
            assert_eq!(word(pasted), Some("release-7"), "{pasted}");
        }
        assert_eq!((word("etl:2026-11-24T02:00"), word("etl*")), (Some("etl:2026-11-24T02:00"), Some("etl*")));
        for condition in ["", "id=release-7", "label.team", "!label.team", "started>2h", "two words"] {
            assert_eq!(word(condition), None, "{condition}");
        }
    }
}
