//! Reads a page of runs, and puts child runs under their parents.
//!
//! The API lists runs by start time. A loop may start thousands of children, which would fill many pages. So only a few
//! children of each parent are shown, with a link to all of them, and the list is read on without the others.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorus_proto::v1::{self, RunStatus};
use tokio::time::Instant;
use tonic::Status;

use super::search::Search;

/// The number of runs on a page.
pub(super) const RUNS: usize = 50;
/// The largest number of children that are shown under a parent.
pub(crate) const CHILDREN: usize = 5;
/// The largest number of API calls for one page. Each call reads a part of the list, which may have no matching run.
const READS: usize = 20;
/// The same for calls that find fewer runs than were asked for, once the page has a run. A search for words reads on.
const SHORT_READS: usize = 3;
/// No further call begins after this time, unless all calls have found as many runs as were asked for.
const SEARCH_WITHIN: Duration = Duration::from_millis(1100);

/// A row of the list. Its number is the depth: 0 if it is under no other row.
#[derive(Debug, PartialEq)]
pub(crate) enum Row<'r> {
    Run(usize, &'r v1::Run),
    /// The parent of the next rows, if it is on another page or does not match the filter.
    Parent(&'r v1::RunParent),
    /// Stands for the children of this parent that are not shown.
    More(usize, &'r v1::RunParent),
}

impl<'r> Row<'r> {
    pub(crate) fn run(&self) -> Option<&'r v1::Run> {
        if let Self::Run(_, run) = self { Some(run) } else { None }
    }
}

/// A page of the list.
#[derive(Debug, Default)]
pub(super) struct Listed {
    /// The newest first, and then children that were read afterwards.
    pub(super) runs: Vec<v1::Run>,
    /// The token of the next page. Empty if this is the last one.
    pub(super) next: String,
    /// True if several calls found no run. Such a search costs too much to be repeated while the page is open.
    pub(super) is_long_search: bool,
    /// True if these are all runs of the filter.
    pub(super) is_all: bool,
}

/// Reads a page. `list` calls the API. Of each parent, `children` runs will be shown.
pub(super) async fn read<F>(list: impl Fn(v1::ListRunsRequest) -> F, first: v1::ListRunsRequest, children: usize) -> Result<Listed, Status>
where
    F: Future<Output = Result<v1::ListRunsResponse, Status>>,
{
    let (mut listed, mut short_reads) = (Listed::default(), 0);
    let (deadline, has_words) = (Instant::now() + SEARCH_WITHIN, Search::of(&first.filter).has_words());
    // The parents whose further children are left out.
    let mut crowded = BTreeSet::new();
    let mut request = v1::ListRunsRequest { page_size: RUNS as u32, ..first.clone() };
    for _ in 0..READS {
        let answer = list(request.clone()).await?;
        short_reads += usize::from(answer.runs.len() < request.page_size as usize);
        listed.runs.extend(answer.runs);
        listed.next = answer.next_page_token;
        let rows = rows(&listed.runs, children);
        let shown = rows.iter().filter_map(Row::run).count();
        // Without any run, a filter that matches only old runs would seem to find nothing.
        if listed.next.is_empty() || shown >= RUNS || (short_reads >= SHORT_READS && shown > 0 && !has_words) {
            break;
        }
        let is_late = short_reads > 0 && Instant::now() > deadline;
        listed.is_long_search = short_reads >= SHORT_READS || is_late;
        if is_late {
            break;
        }
        crowded.extend(rows.iter().filter_map(|row| if let Row::More(_, parent) = row { Some(parent.run_id.clone()) } else { None }));
        if !crowded.is_empty() {
            request.filter = format!("{} parent!={}", first.filter, any_of(&crowded));
        }
        request.page_size = (RUNS - shown) as u32;
        request.page_token.clone_from(&listed.next);
    }
    listed.is_all = first.page_token.is_empty() && listed.next.is_empty() && crowded.is_empty();
    if !crowded.is_empty() {
        // Children that have succeeded must not hide one that has failed.
        let oldest = listed.runs.last().and_then(|run| run.started_at).unwrap_or_default().seconds * 1000;
        let filter = format!("{} parent={} status!=succeeded started>=@{oldest}", first.filter, any_of(&crowded));
        let mut others = list(v1::ListRunsRequest { filter, page_size: RUNS as u32, ..first }).await?.runs;
        others.retain(|other| listed.runs.iter().all(|run| run.run_uid != other.run_uid));
        listed.runs.extend(others);
    }
    Ok(listed)
}

fn any_of(ids: &BTreeSet<String>) -> String {
    ids.iter().map(String::as_str).collect::<Vec<_>>().join(",")
}

/// Puts runs under their parents, at most `children` under each. Those that have not succeeded come first.
pub(crate) fn rows(runs: &[v1::Run], children: usize) -> Vec<Row<'_>> {
    let listed: BTreeSet<&str> = runs.iter().map(|run| run.run_uid.as_str()).collect();
    let mut below: BTreeMap<&str, Vec<&v1::Run>> = BTreeMap::new();
    for run in runs {
        if let Some(parent) = &run.parent {
            below.entry(&parent.run_uid).or_default().push(run);
        }
    }
    let mut tree = Tree { below, children, rows: Vec::new() };
    for run in runs {
        match &run.parent {
            None => tree.add(0, run),
            Some(parent) if !listed.contains(parent.run_uid.as_str()) && tree.below.contains_key(parent.run_uid.as_str()) => {
                tree.rows.push(Row::Parent(parent));
                tree.add_children(1, &parent.run_uid);
            }
            Some(_) => {}
        }
    }
    tree.rows
}

struct Tree<'r> {
    /// The runs that have no row yet, by the uid of their parent.
    below: BTreeMap<&'r str, Vec<&'r v1::Run>>,
    children: usize,
    rows: Vec<Row<'r>>,
}

impl<'r> Tree<'r> {
    fn add(&mut self, depth: usize, run: &'r v1::Run) {
        self.rows.push(Row::Run(depth, run));
        self.add_children(depth + 1, &run.run_uid);
    }

    fn add_children(&mut self, depth: usize, uid: &str) {
        let mut children = self.below.remove(uid).unwrap_or_default();
        children.sort_by_key(|child| child.status() == RunStatus::Succeeded);
        children.iter().take(self.children).for_each(|child| self.add(depth, child));
        if let Some(parent) = children.get(self.children).and_then(|child| child.parent.as_ref()) {
            self.rows.push(Row::More(depth, parent));
        }
    }
}

#[cfg(test)]
mod tests {
    use quorus_engine::Timestamp;
    use quorus_node_state::query::{self, RunRow};

    use super::*;

    fn run(id: &str, parent: &str) -> v1::Run {
        let parent = (!parent.is_empty()).then(|| v1::RunParent { run_id: parent.into(), run_uid: parent.into(), ..Default::default() });
        v1::Run { run_id: id.into(), run_uid: id.into(), parent, status: RunStatus::Succeeded.into(), ..v1::Run::default() }
    }

    fn outline(runs: &[v1::Run], children: usize) -> Vec<String> {
        let line = |row: &Row<'_>| match row {
            Row::Run(depth, run) => format!("{}{}", "-".repeat(*depth), run.run_id),
            Row::Parent(parent) => format!("({})", parent.run_id),
            Row::More(depth, parent) => format!("{}more of {}", "-".repeat(*depth), parent.run_id),
        };
        rows(runs, children).iter().map(line).collect()
    }

    /// Reads a page of these runs from an API whose calls look at 100 runs each.
    async fn page(runs: &[v1::Run], filter: &str) -> Listed {
        let list = |request: v1::ListRunsRequest| async move {
            let filter = query::parse("", &request.filter, Timestamp(0)).unwrap();
            let (mut answer, mut at) = (v1::ListRunsResponse::default(), request.page_token.parse().unwrap_or(0_usize));
            let end = runs.len().min(at + 100);
            while at < end && answer.runs.len() < request.page_size as usize {
                let parent = runs[at].parent.clone().unwrap_or_default().run_id;
                let status = quorus_node_request::wire::from_proto::run_status(runs[at].status).unwrap();
                let row = RunRow { run_id: runs[at].run_id.clone(), parent, status, ..RunRow::default() };
                answer.runs.extend(filter.matches(&row).then(|| runs[at].clone()));
                at += 1;
            }
            Ok(v1::ListRunsResponse { next_page_token: if at < runs.len() { at.to_string() } else { String::new() }, ..answer })
        };
        read(list, v1::ListRunsRequest { filter: filter.into(), ..Default::default() }, CHILDREN).await.unwrap()
    }

    #[test]
    fn children_are_under_their_parents_also_if_those_are_not_listed() {
        let runs = [run("a11", "a1"), run("x2", "x"), run("b", ""), run("a1", "a"), run("x1", "x"), run("a", "")];
        assert_eq!(outline(&runs, CHILDREN), ["(x)", "-x2", "-x1", "b", "a", "-a1", "--a11"]);
    }

    #[test]
    fn of_many_children_those_that_failed_are_shown() {
        let failed = v1::Run { status: RunStatus::Failed.into(), ..run("a1", "a") };
        assert_eq!(outline(&[run("a3", "a"), run("a2", "a"), failed, run("a", "")], 2), ["a", "-a1", "-a3", "-more of a"]);
    }

    #[tokio::test]
    async fn many_children_neither_fill_the_page_nor_hide_one_that_failed() {
        let children = (0..90).map(|number| run(&format!("c{number}"), "loop"));
        let mut runs: Vec<_> = children.chain([run("loop", "")]).chain((0..60).map(|number| run(&format!("r{number}"), ""))).collect();
        runs[77].set_status(RunStatus::Failed);
        let listed = page(&runs, "").await;
        let outline = outline(&listed.runs, CHILDREN);
        assert_eq!(outline[..7], ["loop", "-c77", "-c0", "-c1", "-c2", "-c3", "-more of loop"]);
        assert_eq!((outline[RUNS].as_str(), runs[listed.next.parse::<usize>().unwrap()].run_id.as_str()), ("r43", "r44"));
    }

    #[tokio::test]
    async fn a_search_reads_on_until_it_finds_a_run_or_takes_too_long() {
        let runs: Vec<_> = (0..3000).map(|number| run(&format!("r{number}"), "")).collect();
        let search = async |filter: &str| {
            let listed = page(&runs, filter).await;
            (listed.runs.len(), listed.next, listed.is_long_search)
        };
        assert_eq!(search("id=r7").await, (1, "300".to_owned(), false));
        assert_eq!(search("r195").await, (11, "2000".to_owned(), true), "words are searched beyond the first match");
        assert_eq!(search("id=r950").await, (1, "1000".to_owned(), true));
        assert_eq!(search("id=r2500").await, (0, "2000".to_owned(), true), "the link to older runs continues the search");
    }
}
