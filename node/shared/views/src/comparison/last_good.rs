//! Finds the last good run: the newest success of the same workflow that started earlier.

use quorus_proto::v1::{ListRunsRequest, ListRunsResponse, Run, RunStatus};

use crate::report::is_whole_run;

/// The result of [`last_good`].
#[derive(Debug, PartialEq, Eq)]
pub enum LastGood {
    /// The run, by its id and its uid.
    Found { run_id: String, run_uid: String },
    /// No earlier run is good.
    Missing,
    /// The pages that were read have no good run, but there are more.
    NotReached,
}

/// Looks for the last good run before `run`. It calls `list` at most `pages_max` times.
///
/// # Errors
/// The first error of `list`.
pub async fn last_good<E, Page>(run: &Run, pages_max: usize, list: impl Fn(ListRunsRequest) -> Page) -> Result<LastGood, E>
where
    Page: Future<Output = Result<ListRunsResponse, E>>,
{
    let mut request = ListRunsRequest {
        namespace: run.namespace.clone(),
        workflow: run.workflow.clone(),
        statuses: vec![RunStatus::Succeeded.into()],
        started_before: run.started_at,
        ..ListRunsRequest::default()
    };
    for _ in 0..pages_max {
        let page = list(request.clone()).await?;
        if let Some(Run { run_id, run_uid, .. }) = page.runs.into_iter().find(is_good) {
            return Ok(LastGood::Found { run_id, run_uid });
        }
        if page.next_page_token.is_empty() {
            return Ok(LastGood::Missing);
        }
        request.page_token = page.next_page_token;
    }
    Ok(LastGood::NotReached)
}

/// True for a success that has executed the whole workflow: no dry run, and no redrive of an item.
fn is_good(run: &Run) -> bool {
    run.status() == RunStatus::Succeeded && is_whole_run(run)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use quorus_proto::v1::RunParent;

    use super::*;

    fn good() -> Run {
        Run { run_id: "r".into(), run_uid: "a1".into(), status: RunStatus::Succeeded.into(), ..Run::default() }
    }

    /// Each page has one run. Its token is as long as its position.
    fn search(runs: &[Run], pages_max: usize) -> LastGood {
        let list = |request: ListRunsRequest| {
            let at = request.page_token.len();
            let next_page_token = "x".repeat((at + 1) % runs.len());
            let page = ListRunsResponse { runs: vec![runs[at].clone()], next_page_token, ..ListRunsResponse::default() };
            std::future::ready(Ok::<_, ()>(page))
        };
        last_good(&Run::default(), pages_max, list).now_or_never().unwrap().unwrap()
    }

    #[test]
    fn dry_runs_and_redrives_are_not_good_runs() {
        let child = Run { parent: Some(RunParent::default()), ..good() };
        let runs = [child.clone(), Run { run_id: "redrive-a1".into(), ..child }, Run { dry_run: true, ..good() }];
        assert_eq!(runs.each_ref().map(is_good), [true, false, false]);
    }

    #[test]
    fn the_search_ends_at_a_good_run_or_at_the_last_page_or_at_its_limit() {
        let dry = Run { dry_run: true, ..good() };
        let runs = [dry.clone(), dry, good()];
        assert_eq!(search(&runs, 3), LastGood::Found { run_id: "r".into(), run_uid: "a1".into() });
        assert_eq!(search(&runs[..2], 2), LastGood::Missing);
        assert_eq!(search(&runs, 2), LastGood::NotReached);
    }
}
