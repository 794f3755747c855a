//! Counts the runs of a filter by start time and state.
//!
//! Each bar of the chart is one call of `CountRuns`. The indexes of runs are ordered by start time, so all bars together
//! read each run once, as a single count would.

use std::{collections::BTreeMap, time::Duration};

use futures::{StreamExt as _, stream};
use quorus_engine::Timestamp;
use quorus_node_base::clock::{Clock as _, SystemClock};
use quorus_node_state::query::{self, Comparison, Condition, Pattern, RunFilter};
use quorus_proto::v1;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::state::State;
use crate::{
    calls::Calls,
    chart::{DAY, HOUR, MINUTE, SECOND, ms},
    zone,
};

/// The largest number of bars.
const BARS_MAX: i64 = 62;
/// The lengths of time that a bar can have.
#[rustfmt::skip]
pub(super) const WIDTHS: [i64; 25] = [
    SECOND, 2 * SECOND, 5 * SECOND, 10 * SECOND, 15 * SECOND, 30 * SECOND,
    MINUTE, 2 * MINUTE, 5 * MINUTE, 10 * MINUTE, 15 * MINUTE, 30 * MINUTE,
    HOUR, 2 * HOUR, 3 * HOUR, 6 * HOUR, 12 * HOUR,
    DAY, 2 * DAY, 7 * DAY, 14 * DAY, 28 * DAY, 84 * DAY, 364 * DAY, 3640 * DAY,
];
/// A count is large if it has to read more runs than this.
const LARGE: u64 = 10_000;
/// The time between two updates of a page with a large count, in seconds.
const LARGE_EVERY_SECONDS: u32 = 15;
/// A large count leaves out the older bars after this time.
const COUNT_WITHIN: Duration = Duration::from_millis(600);
/// The largest number of runs that are counted for a bar.
const BAR_RUNS_MAX: u64 = 250_000;
/// The number of bars that are counted at the same time.
const AT_ONCE: usize = 4;
/// The largest number of API calls that list the runs which wait for an approval.
const READS: usize = 10;

/// The time that the bars cover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Axis {
    /// All of the filter's time.
    OfFilter,
    /// The end of the filter's time, as far as it has runs.
    OfRuns,
}

/// The runs that started from `from` on and before `until`, in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bar {
    pub(crate) from: i64,
    pub(crate) until: i64,
    pub(crate) by_state: BTreeMap<State, u64>,
    /// False if the bar may have more runs than were counted.
    pub(crate) is_whole: bool,
}

impl Bar {
    /// The number of runs in a state, or in all states.
    pub(crate) fn runs(&self, state: Option<State>) -> u64 {
        self.by_state.iter().filter(|(known, _)| state.is_none_or(|state| state == **known)).map(|(_, runs)| runs).sum()
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Counts {
    /// Bars of equal width, the oldest first.
    pub(crate) bars: Vec<Bar>,
    /// The times of the filter. They may cut the first and the last bar.
    pub(crate) from: Option<i64>,
    pub(crate) until: Option<i64>,
    /// True if counting costs too much to be repeated every two seconds.
    pub(crate) is_large: bool,
}

impl Counts {
    /// The number of runs in a state, or in all states.
    pub(crate) fn runs(&self, state: Option<State>) -> u64 {
        self.bars.iter().map(|bar| bar.runs(state)).sum()
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.bars.iter().all(|bar| bar.is_whole)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.runs(None) == 0 && self.is_whole()
    }

    /// The seconds between two updates of the page, if they are more than usual.
    pub(crate) fn every(&self) -> Option<u32> {
        self.is_large.then_some(LARGE_EVERY_SECONDS)
    }

    /// Changes the state of a running run that started at this time.
    fn note_approval(&mut self, started: i64) {
        let Some(bar) = self.bars.iter_mut().rfind(|bar| bar.from <= started) else { return };
        if let Some(running) = bar.by_state.get_mut(&State::RUNNING).filter(|running| **running > 0) {
            *running -= 1;
            *bar.by_state.entry(State::Approval).or_default() += 1;
        }
    }
}

/// Counts the runs of a filter, the newest first.
pub(crate) async fn read(
    api: &Calls,
    (namespace, filter): (&str, &str),
    approvals: &v1::ListApprovalsResponse,
    axis: Axis,
) -> Result<Counts, Status> {
    let (now, deadline) = (SystemClock.now().0, Instant::now() + COUNT_WITHIN);
    let count = |filter: String, max: u64| {
        let (mut index, namespace) = (api.index(), namespace.to_owned());
        async move {
            index.count_runs(v1::CountRunsRequest { namespace, filter, max, max_staleness: None }).await.map(tonic::Response::into_inner)
        }
    };
    let parsed = query::parse(namespace, filter, Timestamp(now)).map_err(|error| Status::invalid_argument(format!("filter: {error}")))?;
    let scanned = scanned(&parsed);
    // A count stops at a number of matches. If it skips runs, one bar can take as long as a search of all runs.
    let (skips_runs, scanned) = (scanned != parsed, scanned.to_text());
    let (from, until) = times(&parsed, now);
    let end = until.unwrap_or(now + 1);
    let mut begin = from.unwrap_or_default();
    if from.is_none() || axis == Axis::OfRuns {
        // Finds the shortest time that has all runs, from a minute to 14 years.
        let spans: Vec<_> = std::iter::successors(Some(MINUTE), |span| Some(span * 3 / 2)).take(40).collect();
        let mut spans = spans.as_slice();
        while spans.len() > 1 {
            let (shorter, longer) = spans.split_at(spans.len() / 2);
            let has_older = count(format!("{scanned} started<@{}", end - shorter[shorter.len() - 1]), 1).await?.count > 0;
            spans = if has_older { longer } else { shorter };
        }
        begin = begin.max(end - spans[0]);
    }
    let mut counts = Counts { bars: bars(begin, end), from, until, is_large: count(scanned, LARGE).await?.more };
    let of_bar = |(age, bar): (usize, &Bar)| {
        // The newest bar has no end, because the clock of another node may be ahead.
        let end = if age == 0 { String::new() } else { format!(" started<@{}", bar.until) };
        count(format!("{filter} started>=@{}{end}", bar.from), BAR_RUNS_MAX)
    };
    let calls: Vec<_> = counts.bars.iter().rev().enumerate().map(of_bar).collect();
    let mut answers = stream::iter(calls).buffered(if counts.is_large { 1 } else { AT_ONCE });
    for bar in counts.bars.iter_mut().rev() {
        let next = answers.next();
        let answer = if counts.is_large && skips_runs { timeout_at(deadline, next).await.ok().flatten() } else { next.await };
        let Some(answer) = answer.transpose()? else { break };
        bar.by_state = answer.by_status.iter().map(|part| (State::Status(part.status()), part.count)).collect();
        bar.is_whole = !answer.more;
        if counts.is_large && Instant::now() > deadline {
            break;
        }
    }
    if !approvals.approvals.is_empty() {
        let filter = format!("{filter} {}", State::Approval.conditions(namespace, approvals));
        let mut request = v1::ListRunsRequest { namespace: namespace.to_owned(), filter, page_size: 1000, ..Default::default() };
        for _ in 0..READS {
            let answer = api.runs().list_runs(request.clone()).await?.into_inner();
            let waiting = answer.runs.iter().filter(|run| State::of(run, approvals) == State::Approval);
            waiting.filter_map(|run| run.started_at).for_each(|at| counts.note_approval(at.seconds * SECOND));
            if answer.next_page_token.is_empty() {
                break;
            }
            request.page_token = answer.next_page_token;
        }
    }
    Ok(counts)
}

/// The counts for a filter whose runs are all listed. They need no second search.
pub(super) fn of_listed(filter: &str, runs: &[v1::Run], approvals: &v1::ListApprovalsResponse, now: i64) -> Counts {
    let started = |run: &v1::Run| run.started_at.as_ref().map_or(0, ms);
    let (from, until) = times(&query::parse("", filter, Timestamp(now)).unwrap_or_default(), now);
    let end = until.unwrap_or(now + 1);
    let mut bars = bars(from.unwrap_or_else(|| runs.iter().map(started).fold(end - MINUTE, i64::min)), end);
    for bar in &mut bars {
        bar.is_whole = true;
    }
    for run in runs {
        if let Some(bar) = bars.iter_mut().rfind(|bar| bar.from <= started(run)) {
            *bar.by_state.entry(State::of(run, approvals)).or_default() += 1;
        }
    }
    Counts { bars, from, until, is_large: false }
}

/// The filter of all runs that a count reads: only the conditions that select a part of an index.
fn scanned(filter: &RunFilter) -> RunFilter {
    let is_indexed = |condition: &&Condition| match condition {
        Condition::Started(..) => true,
        Condition::Workflow { negated: false, any }
        | Condition::Label { negated: false, any, .. }
        | Condition::SearchValue { negated: false, any, .. } => matches!(any.as_slice(), [Pattern::Exact(_)]),
        Condition::Status { negated: false, any } => any.iter().all(|status| !status.is_final()),
        _ => false,
    };
    RunFilter { namespace: filter.namespace.clone(), conditions: filter.conditions.iter().filter(is_indexed).cloned().collect() }
}

/// The earliest start time of a filter, and the time before which all its runs started. `None` if it names none.
fn times(filter: &RunFilter, now: i64) -> (Option<i64>, Option<i64>) {
    let (mut from, mut until) = (Vec::new(), Vec::new());
    for condition in &filter.conditions {
        match *condition {
            Condition::Started(Comparison::Greater | Comparison::GreaterOrEqual, time) => from.push(time.0.clamp(0, now)),
            Condition::Started(Comparison::Less, time) if time.0 <= now => until.push(time.0.max(0)),
            Condition::Started(Comparison::LessOrEqual, time) if time.0 <= now => until.push(time.0.max(0) + 1),
            _ => {}
        }
    }
    (from.into_iter().max(), until.into_iter().min())
}

/// Empty bars that cover a time. They begin at round times, so they stay the same while the page is updated.
fn bars(from: i64, until: i64) -> Vec<Bar> {
    let offset = zone::offset_ms(until);
    let numbers = |width: i64| (from + offset).div_euclid(width)..(until + offset - 1).div_euclid(width) + 1;
    let width = WIDTHS.into_iter().find(|width| numbers(*width).end - numbers(*width).start <= BARS_MAX).unwrap_or(i64::MAX);
    numbers(width).map(|number| Bar { from: number * width - offset, until: (number + 1) * width - offset, ..Bar::default() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_764_014_401_234;

    fn parsed(text: &str) -> RunFilter {
        query::parse("default", text, Timestamp(NOW)).unwrap()
    }

    #[test]
    fn bars_cover_the_time_of_any_filter_without_gaps() {
        for text in ["started>1h", "started>7d started<2d", "started>=@0", "started>@-9000000000000000000 started<=@9223372036854775807"] {
            let (from, until) = times(&parsed(text), NOW);
            let until = until.unwrap_or(NOW);
            let bars = bars(from.unwrap(), until);
            assert!((20..=BARS_MAX).contains(&(bars.len() as i64)), "{text}: {}", bars.len());
            assert!(bars[0].from <= from.unwrap() && until <= bars[bars.len() - 1].until, "{text}");
            assert!(bars.windows(2).all(|pair| pair[0].until == pair[1].from), "{text}");
        }
        let (from, until) = times(&parsed("started>1h started<2h"), NOW);
        assert_eq!(bars(from.unwrap(), until.unwrap()), []);
    }

    #[test]
    fn the_time_of_a_bar_is_divided_into_shorter_bars() {
        let hour = bars(NOW - 2 * DAY, NOW).swap_remove(3);
        let minutes = bars(hour.from, hour.until);
        assert_eq!((minutes.len(), minutes[0].from, minutes[59].until), (60, hour.from, hour.until));
    }

    #[test]
    fn only_conditions_with_an_index_reduce_what_is_read() {
        assert_eq!(scanned(&parsed("workflow=a label.team=b status=failed started>=@5")).to_text(), "workflow=a label.team=b started>=@5");
        assert_eq!(scanned(&parsed("workflow=a* status=queued error=Full")).to_text(), "status=queued");
    }

    #[test]
    fn an_approval_moves_a_run_to_another_state_and_adds_none() {
        let mut counts = Counts { bars: bars(0, 2 * SECOND), ..Counts::default() };
        counts.bars[1].by_state.insert(State::RUNNING, 2);
        // The first run has ended since the approvals were listed.
        [0, SECOND].into_iter().for_each(|started| counts.note_approval(started));
        assert_eq!([None, Some(State::RUNNING), Some(State::Approval)].map(|state| counts.runs(state)), [2, 1, 1]);
    }
}
