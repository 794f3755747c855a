//! Decides from how long the decisions of runs wait whether a node has more work than it can do.
//!
//! A count of requests can't tell this. A start takes a moment, but its run keeps the node busy for all its steps. If a node
//! accepted every start that it has room for, all runs would get slower and slower, and few would end.
//!
//! A node also holds back the starts that their leader would probably refuse. Forwarding one takes more time than refusing it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorus_raft::NodeId;
use tokio::time::Instant;

use super::pace::Pace;

/// Waits are averaged over this time.
const WINDOW: Duration = Duration::from_millis(100);
/// If fewer runs than this wait at a time, they wait for a slow disk or network, and refusals would not help them.
const RUNS_MIN: u32 = 16;
/// From this number of runs on, they wait for each other. Fewer share a few records, and mostly wait for those to be
/// replicated. That takes long while the machine has other work, such as the copy of a group, even if the node keeps up.
const BACKLOG_RUNS: u32 = 512;
/// From this number of runs on, waits may exceed the usual ones only by half of the limit. Each further run delays the end of
/// all others.
const LARGE_BACKLOG_RUNS: u32 = 1_024;
/// Without a backlog, waits may be this many times as long as the limit. Beyond that, the decisions themselves are slow.
const TIMES_WITHOUT_BACKLOG: u32 = 4;
/// For how long waits must be too long before the first start is refused. A burst that is over by then causes no refusals.
/// Each moment of it lets in several times the work that the node can do meanwhile.
const GRACE: Duration = Duration::from_millis(300);
/// An overload is over when no start was held back for this long.
const OVER_AFTER: Duration = Duration::from_secs(3);
/// During an overload, the waits of a backlog may exceed the usual ones only by this part of the limit. A step has several
/// waits, and a run many steps. So the accepted runs stay quick, and are done soon after the overload.
const PART_OF_LIMIT: u32 = 8;
/// By how much the usual wait can rise in one window.
const USUAL_RISE_MAX: Duration = Duration::from_millis(10);
/// In each second of an overload, this many workflows can start one run. So a flood of one workflow does not stop the others.
const WORKFLOWS_MAX: usize = 8;
const SECOND: Duration = Duration::from_secs(1);
/// A refused start may be repeated after this time and a part of a second. With the same delay for all, the clients would come back
/// together. Their requests alone would make the waits long, and the node would be idle in between.
const DELAY_MIN: Duration = Duration::from_millis(500);
/// How far the part moves from one delay to the next, in milliseconds. The golden ratio spreads any number of them evenly.
const DELAY_STEP_MS: u64 = 617;
/// This many refusals in a row have the same delay. HTTP/2 sends a repeated header as one byte, and neither side encodes it again.
const SAME_DELAY: u64 = 16;

/// The waits on one node, and what follows from them.
pub(super) struct Waits {
    /// The longest average wait of a backlog that is no overload.
    limit: Duration,
    /// The average wait when few runs last waited at a time. It comes from the disk and the network.
    usual: Duration,
    window: Window,
    /// Set while many runs wait at a time.
    busy: Option<Busy>,
    overload: Option<Overload>,
    /// The overloads of other nodes, which have refused starts that this node forwarded.
    of_leaders: BTreeMap<NodeId, Overload>,
    /// The begin of the current second of an overload, and the workflows that have started a run in it.
    started: (Instant, BTreeSet<(String, String)>),
    refusals: u64,
}

/// The refusal of a start.
#[derive(Debug)]
pub(super) struct TooBusy {
    /// How long decisions wait.
    pub(super) waited: Duration,
    pub(super) retry_after: Duration,
}

struct Overload {
    /// When a start was last held back.
    seen: Instant,
    /// The last average wait that was too long.
    waited: Duration,
    pace: Pace,
}

impl Overload {
    fn new(waited: Duration, now: Instant) -> Self {
        Self { seen: now, waited, pace: Pace::new(now) }
    }

    fn is_over(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.seen) >= OVER_AFTER
    }
}

struct Window {
    began: Instant,
    count: u32,
    sum: Duration,
}

#[derive(Clone, Copy)]
struct Busy {
    /// The end of the last window, and its average.
    seen: Instant,
    average: Duration,
    is_backlog: bool,
    /// Since when all averages were too long.
    beyond_limit: Option<Instant>,
}

impl Busy {
    /// False if no decision has ended for so long that nothing can be waiting any more.
    fn lasts(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.seen) <= WINDOW + self.average
    }
}

impl Waits {
    pub(super) fn new(limit: Duration, now: Instant) -> Self {
        let window = Window { began: now, count: 0, sum: Duration::ZERO };
        let started = (now, BTreeSet::new());
        Self { limit, usual: Duration::ZERO, window, busy: None, overload: None, of_leaders: BTreeMap::new(), started, refusals: 0 }
    }

    /// Records a decision that was asked for at `asked`, and has taken effect now.
    pub(super) fn record(&mut self, asked: Instant, now: Instant) {
        self.window.count += 1;
        self.window.sum += now.saturating_duration_since(asked);
        let length = now.saturating_duration_since(self.window.began);
        if length < WINDOW {
            return;
        }
        let Window { count, sum, .. } = std::mem::replace(&mut self.window, Window { began: now, count: 0, sum: Duration::ZERO });
        let average = sum / count;
        // By Little's law, `sum / length` runs have waited at a time.
        if sum < length * RUNS_MIN {
            // A node that stands still for a moment also ends few decisions, and late ones.
            (self.usual, self.busy) = (average.min(self.usual + USUAL_RISE_MAX), None);
            return;
        }
        let since = self.busy.filter(|busy| busy.lasts(now)).and_then(|busy| busy.beyond_limit);
        let is_backlog = sum >= length * BACKLOG_RUNS;
        let longest = match is_backlog {
            false => self.limit * TIMES_WITHOUT_BACKLOG,
            // Decisions end in waves, so single windows of a large backlog show a smaller one.
            true if sum < length * LARGE_BACKLOG_RUNS && since.is_none() => self.limit,
            true => self.limit.min(self.usual + self.limit / 2),
        };
        self.busy = Some(Busy { seen: now, average, is_backlog, beyond_limit: (average > longest).then_some(since.unwrap_or(now)) });
    }

    /// Records that a leader has refused a start, because its decisions wait for `waited`.
    pub(super) fn refused_by(&mut self, leader: NodeId, waited: Duration, now: Instant) {
        let overload = self.of_leaders.entry(leader).or_insert_with(|| Overload::new(waited, now));
        (overload.seen, overload.waited) = (now, waited);
        overload.pace.refused();
    }

    /// Decides about the start of a run. `leader` is the other node that would get it.
    pub(super) fn admit(&mut self, namespace: &str, workflow: &str, leader: Option<NodeId>, now: Instant) -> Result<(), TooBusy> {
        let Some(waited) = self.holds_back(now).or_else(|| self.holds_back_for(leader?, now)) else { return Ok(()) };
        if now.saturating_duration_since(self.started.0) >= SECOND {
            self.started = (now, BTreeSet::new());
        }
        let workflows = &mut self.started.1;
        if workflows.len() < WORKFLOWS_MAX && workflows.insert((namespace.to_owned(), workflow.to_owned())) {
            return Ok(());
        }
        let part = self.refusals / SAME_DELAY * DELAY_STEP_MS % 1_000;
        self.refusals += 1;
        Err(TooBusy { waited, retry_after: DELAY_MIN + Duration::from_millis(part) })
    }

    /// How long the decisions of a leader wait, if it has got more starts from this node than it is likely to accept.
    fn holds_back_for(&mut self, leader: NodeId, now: Instant) -> Option<Duration> {
        self.of_leaders.retain(|_, overload| !overload.is_over(now));
        let overload = self.of_leaders.get_mut(&leader)?;
        if overload.pace.take(now) {
            return None;
        }
        overload.seen = now;
        Some(overload.waited)
    }

    /// How long decisions wait, if there is no time for a start now.
    fn holds_back(&mut self, now: Instant) -> Option<Duration> {
        let busy = self.busy.filter(|busy| busy.lasts(now));
        self.overload.take_if(|overload| overload.is_over(now));
        let Some(overload) = &mut self.overload else {
            let waited = busy.filter(|busy| busy.beyond_limit.is_some_and(|since| busy.seen - since >= GRACE))?.average;
            self.overload = Some(Overload::new(waited, now));
            return Some(waited);
        };
        let short = self.usual + self.limit / PART_OF_LIMIT;
        if let Some(busy) = busy.filter(|busy| busy.beyond_limit.is_some() || (busy.is_backlog && busy.average > short)) {
            overload.waited = busy.average;
        } else if overload.pace.take(now) {
            return None;
        }
        overload.seen = now;
        Some(overload.waited)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    /// The decisions of a second at full load.
    const FULL: u32 = 10_000;

    struct Node {
        waits: Waits,
        now: Instant,
    }

    impl Node {
        fn new() -> Self {
            let now = Instant::now() + 60 * SECOND;
            Self { waits: Waits::new(300 * MS, now), now }
        }

        /// For `lasting` milliseconds, `per_second` decisions end in a second, and have waited for `waited` milliseconds.
        fn decides(&mut self, lasting: u32, per_second: u32, waited: u32) -> &mut Self {
            for _ in 0..lasting * per_second / 1_000 {
                self.now += SECOND / per_second;
                self.waits.record(self.now - waited * MS, self.now);
            }
            self
        }

        /// How many of 20 starts are admitted.
        fn admitted(&mut self, workflow: &str) -> usize {
            (0..20).filter(|_| self.waits.admit("default", workflow, None, self.now).is_ok()).count()
        }
    }

    #[test]
    fn starts_are_refused_while_many_runs_wait_too_long() {
        let mut node = Node::new();
        assert_eq!(node.decides(5_000, FULL, 140).admitted("flood"), 20, "busy, but within the limit");
        assert_eq!(Node::new().decides(5_000, FULL / 3, 250).admitted("flood"), 20, "fewer runs may wait longer");
        assert_eq!(Node::new().decides(1_000, FULL, 200).admitted("flood"), 1);
        assert_eq!(node.decides(300, FULL, 500).admitted("flood"), 20, "it may be a burst");
        assert_eq!(node.decides(200, FULL, 500).admitted("flood"), 1);
        assert_eq!(node.waits.admit("default", "flood", None, node.now).unwrap_err().waited, 500 * MS);
        assert_eq!(node.decides(100, FULL, 30).admitted("flood"), 20);
        assert_eq!(node.decides(100, FULL, 120).admitted("flood"), 0, "the same overload goes on");
        node.now += SECOND;
        assert_eq!(node.admitted("flood"), 20, "nothing is left to decide");
        assert_eq!(node.decides(3_000, FULL, 140).admitted("flood"), 20, "the overload is over");
    }

    #[test]
    fn a_moment_with_short_waits_does_not_let_a_flood_in_but_lasting_room_is_used() {
        let mut node = Node::new();
        assert_eq!(node.decides(1_500, FULL, 500).admitted("flood"), 1);
        let mut of_a_thousand = || {
            node.decides(250, FULL, 20);
            (0..50).map(|_| node.admitted("flood")).sum::<usize>()
        };
        assert_eq!(of_a_thousand(), 24);
        assert_eq!((0..30).map(|_| of_a_thousand()).last(), Some(1_000));
    }

    #[test]
    fn clients_that_are_refused_together_come_back_in_small_groups() {
        for clients in [480, 16_000] {
            let mut node = Node::new();
            assert_eq!(node.decides(1_500, FULL, 500).admitted("flood"), 1);
            let mut by_tenth = [0_u32; 10];
            for _ in 0..clients {
                let delay = node.waits.admit("default", "flood", None, node.now).unwrap_err().retry_after;
                by_tenth[usize::try_from((delay.as_millis() - 500) / 100).unwrap()] += 1;
            }
            assert!(by_tenth.iter().all(|count| count.abs_diff(clients / 10) <= 16), "{by_tenth:?}");
        }
    }

    #[test]
    fn a_follower_forwards_little_more_than_the_leader_accepts() {
        let mut node = Node::new();
        // Of 1,000 starts in a quarter of a second, how many are forwarded to a leader that has room for `room`.
        let mut forwarded = |leader: NodeId, workflow: &str, room: usize| {
            node.now += 250 * MS;
            let forwarded = (0..1_000).filter(|_| node.waits.admit("default", workflow, Some(leader), node.now).is_ok()).count();
            (room..forwarded).for_each(|_| node.waits.refused_by(leader, 500 * MS, node.now));
            forwarded
        };
        assert_eq!(forwarded(2, "flood", 100), 1_000, "nothing is known of the overload");
        let lasting = (0..40).map(|_| forwarded(2, "flood", 100)).last().unwrap();
        assert!((101..=175).contains(&lasting), "{lasting}");
        assert_eq!(forwarded(3, "flood", 1_000), 1_000, "another leader has time");
        assert_eq!((0..30).map(|_| forwarded(2, "flood", 1_000)).last(), Some(1_000), "the leader has time again");
    }

    #[test]
    fn a_follower_forwards_other_workflows_during_a_flood_and_forgets_an_overload() {
        let Node { mut waits, now } = Node::new();
        waits.refused_by(2, 500 * MS, now);
        let refusal = (0..100).find_map(|_| waits.admit("default", "flood", Some(2), now).err()).unwrap();
        assert_eq!(refusal.waited, 500 * MS);
        waits.admit("default", "release", Some(2), now).unwrap();
        assert!((0..1_000).all(|_| waits.admit("default", "flood", Some(2), now + OVER_AFTER).is_ok()));
    }

    #[test]
    fn an_overload_ends_although_the_network_is_slow() {
        let mut node = Node::new();
        assert_eq!(node.decides(1_500, FULL, 500).admitted("flood"), 1);
        assert_eq!(node.decides(200, FULL, 150).admitted("flood"), 0);
        // The refusals have left only a few runs, and those wait just as long.
        node.decides(2_000, 50, 150);
        assert_eq!(node.decides(200, FULL, 160).admitted("flood"), 20);
    }

    #[test]
    fn a_slow_disk_and_a_pause_are_no_overload() {
        assert_eq!(Node::new().decides(10_000, 10, 1_500).admitted("few"), 20);
        let mut paused = Node::new();
        paused.decides(1_000, FULL, 5).now += 3 * SECOND;
        assert_eq!(paused.decides(300, FULL, 3_000).admitted("many"), 20);
    }

    #[test]
    fn slow_records_are_no_overload_while_the_node_keeps_up() {
        let mut node = Node::new();
        assert_eq!(node.decides(10_000, 1_000, 450).admitted("steady"), 20);
        assert_eq!(node.decides(1_000, 1_000, 2_000).admitted("steady"), 1, "the disk stood still");
        let mut of_250 = |waited| {
            node.decides(250, 1_000, waited);
            (0..250).filter(|_| node.waits.admit("default", "steady", None, node.now).is_ok()).count()
        };
        // The waits vary, and are never as short as they were without load.
        let admitted: Vec<usize> = [150, 450, 300].into_iter().cycle().take(24).map(&mut of_250).collect();
        assert_eq!(admitted[18..], [250; 6]);
    }

    #[test]
    fn slow_decisions_are_an_overload_without_a_backlog() {
        let mut node = Node::new();
        assert_eq!(node.decides(5_000, 100, 1_100).admitted("large"), 20);
        assert_eq!(node.decides(500, 100, 1_300).admitted("large"), 1);
        assert_eq!(node.decides(200, 100, 1_300).admitted("large"), 0);
        assert_eq!(node.decides(200, 100, 1_000).admitted("large"), 20);
    }

    #[test]
    fn a_flood_of_one_workflow_does_not_stop_the_others() {
        let mut node = Node::new();
        for _ in 0..3 {
            node.decides(1_200, FULL, 500);
            assert_eq!([node.admitted("flood"), node.admitted("release")], [1, 1]);
            let of_others: usize = (0..100).map(|number| node.admitted(&format!("flood-{number}"))).sum();
            assert_eq!(of_others, WORKFLOWS_MAX - 2);
        }
    }

    #[test]
    fn a_large_backlog_is_noticed_although_it_comes_in_waves() {
        let mut node = Node::new();
        for _ in 0..3 {
            node.decides(100, FULL, 200).decides(100, FULL / 3, 200);
        }
        assert_eq!(node.admitted("flood"), 1);
    }
}
