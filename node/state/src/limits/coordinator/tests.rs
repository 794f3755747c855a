//! Tests of the limit coordinator with three nodes, in simulated time.

use proptest::prelude::*;

use super::*;
use crate::limits::{BreakerSpec, EndedPermits, RateSpec};

const TIMES: CoordinatorTimes = CoordinatorTimes { settle: Millis(2_000), quiet: Millis(35_000) };
const HOUR: u64 = 3_600_000;

fn refs(names: &[&str]) -> LimitRefs {
    names.iter().map(|name| LimitRef { limit: (*name).to_owned(), key: String::new() }).collect()
}

fn rules() -> LimitRules {
    let limits = [
        LimitSpec { name: "two".into(), concurrency: Some(2), ..LimitSpec::default() },
        LimitSpec { name: "adaptive".into(), concurrency: Some(6), min_concurrency: Some(2), ..LimitSpec::default() },
        LimitSpec { name: "rate".into(), rate: Some(RateSpec { count: 10, per: Millis(1_000), burst: 3 }), ..LimitSpec::default() },
        LimitSpec { name: "hourly".into(), rate: Some(RateSpec { count: 3, per: Millis(HOUR), burst: 3 }), ..LimitSpec::default() },
        LimitSpec {
            name: "breaker".into(),
            breaker: Some(BreakerSpec { failures: 3, ratio: 0.0, window: Millis(10_000), open_for: Millis(5_000), probes: 1 }),
            ..LimitSpec::default()
        },
    ];
    LimitRules::new(limits.iter())
}

struct World {
    coordinator: LimitCoordinator,
    now: Millis,
    sequences: BTreeMap<u64, u64>,
    spent: BTreeSet<LimitRef>,
    /// What group 0 stores.
    reserved: Reservations,
}

impl World {
    fn begin(now: Millis) -> Self {
        let reserved = Reservations::new();
        let coordinator = LimitCoordinator::new(TIMES, now, 3, reserved.clone());
        Self { coordinator, now, sequences: BTreeMap::new(), spent: BTreeSet::new(), reserved }
    }

    /// A coordinator that has reports of three nodes. Each of them leads one shard.
    fn new() -> Self {
        let mut world = Self::begin(Millis(0));
        world.elect();
        world
    }

    /// Replaces the coordinator, and lets all nodes report to the new one.
    fn elect(&mut self) {
        self.coordinator = LimitCoordinator::new(TIMES, self.now, 3, self.reserved.clone());
        self.pass(2_500);
        for node in 1..=3 {
            self.report(node, &[]);
        }
    }

    /// Stores the reservations that the coordinator asks for, by the rules of group 0.
    fn reserve(&mut self) {
        let Some(wanted) = self.coordinator.begin_reserving(self.now) else { return };
        for (limit, full_at) in &wanted {
            let full_at = self.reserved.remove(limit).map_or(*full_at, |known| known.max(*full_at));
            self.reserved.extend((full_at > self.now).then(|| (limit.clone(), full_at)));
        }
        self.coordinator.end_reserving(wanted);
    }

    /// How many permits a node gets that asks before and after a reservation.
    fn ask(&mut self, limits: &[&str], wanted: u32) -> u32 {
        let first = self.report(1, &[(refs(limits), group(0, wanted))])[0];
        self.reserve();
        self.pass(50);
        first + self.report(1, &[(refs(limits), group(first, wanted - first))])[0]
    }

    fn pass(&mut self, millis: u64) {
        self.now = Millis(self.now.0 + millis);
    }

    fn report(&mut self, node: u64, groups: &[(LimitRefs, PermitGroup)]) -> Vec<u32> {
        self.report_of(node, &[u32::try_from(node).unwrap()], groups)
    }

    fn report_of(&mut self, node: u64, shards: &[u32], groups: &[(LimitRefs, PermitGroup)]) -> Vec<u32> {
        let sequence = self.sequences.entry(node).or_default();
        *sequence += 1;
        let report =
            NodeReport { node, boot: "b".into(), sequence: *sequence, shards: shards.iter().copied().collect(), groups: groups.to_vec() };
        self.coordinator.report(self.now, &rules(), &self.spent, report).into_iter().map(|grant| grant.permits).collect()
    }
}

fn group(held: u32, wanted: u32) -> PermitGroup {
    PermitGroup { held, wanted, ..PermitGroup::default() }
}

fn ended(held: u32, succeeded: u32, failed: u32) -> PermitGroup {
    PermitGroup { held, ended: EndedPermits { succeeded, failed, ..EndedPermits::default() }, ..PermitGroup::default() }
}

#[test]
fn concurrency_is_shared_by_all_nodes() {
    let mut world = World::new();
    let two = refs(&["two"]);
    assert_eq!(world.report(1, &[(two.clone(), group(0, 5))]), [2]);
    assert_eq!(world.report(2, &[(two.clone(), group(0, 5))]), [0]);
    assert_eq!(world.report(1, &[(two.clone(), group(1, 0))]), [0], "one ended");
    assert_eq!(world.report(2, &[(two.clone(), group(0, 5))]), [1]);
    let uses = world.coordinator.uses(world.now, rules().get("two").unwrap());
    assert_eq!((uses[""].in_use, uses[""].waiting), (2, 5));
}

#[test]
fn an_adaptive_concurrency_stays_within_its_bounds_and_goes_on_after_an_election() {
    let (mut world, limit) = (World::new(), refs(&["adaptive"]));
    let grant = |world: &mut World, succeeded, failed| {
        world.report(1, &[(limit.clone(), PermitGroup { wanted: 99, ..ended(0, succeeded, failed) })])[0]
    };
    assert_eq!([(0, 0), (2, 0), (3, 0), (4, 0), (6, 0)].map(|(succeeded, failed)| grant(&mut world, succeeded, failed)), [2, 3, 4, 6, 6]);
    assert_eq!([6, 3].map(|failed| grant(&mut world, 0, failed)), [3, 2]);
    let uses = world.coordinator.uses(world.now, rules().get("adaptive").unwrap());
    let lowered = Lowered { at: world.now, from: 3, by: crate::limits::LoweredBy::Failures };
    assert_eq!((uses[""].concurrency, uses[""].lowered), (Some(2), Some(lowered)));
    world.elect();
    assert_eq!(world.report(1, &[(limit.clone(), PermitGroup { wanted: 99, ..ended(4, 1, 0) })]), [1]);
}

#[test]
fn who_waits_longest_comes_first_across_nodes() {
    let mut world = World::new();
    let two = refs(&["two"]);
    world.report(1, &[(two.clone(), group(2, 0))]);
    world.report(2, &[(two.clone(), PermitGroup { rank: 5, ..group(0, 1) })]);
    world.report(3, &[(two.clone(), PermitGroup { rank: 9, ..group(0, 1) })]);
    world.report(1, &[(two.clone(), group(1, 0))]);
    assert_eq!(world.report(3, &[(two.clone(), PermitGroup { rank: 9, ..group(0, 1) })]), [0]);
    assert_eq!(world.report(2, &[(two.clone(), PermitGroup { rank: 5, ..group(0, 1) })]), [1]);
}

#[test]
fn a_task_needs_permits_of_all_its_limits() {
    let mut world = World::new();
    let both = refs(&["rate", "two"]);
    assert_eq!(world.report(1, &[(both.clone(), group(0, 9))]), [2]);
    // The limit `two` refused a third permit, which then took no token of `rate`.
    assert_eq!(world.report(2, &[(refs(&["rate"]), group(0, 9))]), [1]);
}

#[test]
fn a_rate_is_never_exceeded() {
    let mut world = World::new();
    let rate = refs(&["rate"]);
    let mut begun = Vec::new();
    let mut held = 0;
    for _ in 0..200 {
        let granted = world.report(1, &[(rate.clone(), group(held, 100))])[0];
        held += granted;
        begun.extend(std::iter::repeat_n(world.now.0, granted as usize));
        world.pass(37);
    }
    for (index, at) in begun.iter().enumerate() {
        let within = begun[index..].iter().take_while(|other| **other < at + 1_000).count();
        assert!(within <= 13, "{within} within a second from {at}");
    }
    assert!(begun.len() >= 70, "{} in 7.4 seconds", begun.len());
}

#[test]
fn a_permit_that_nobody_used_gives_its_token_back() {
    let mut world = World::new();
    let rate = refs(&["rate"]);
    assert_eq!(world.report(1, &[(rate.clone(), group(0, 9))]), [3]);
    let unused = PermitGroup { wanted: 9, ended: EndedPermits { unused: 2, ..EndedPermits::default() }, ..PermitGroup::default() };
    assert_eq!(world.report(1, &[(rate.clone(), unused)]), [2]);
}

#[test]
fn a_slow_rate_keeps_its_tokens_across_elections() {
    let mut world = World::new();
    assert_eq!(world.ask(&["hourly"], 1), 1, "the first attempt does not wait");
    world.elect();
    assert_eq!(world.ask(&["hourly"], 9), 2);
    world.elect();
    assert_eq!(world.ask(&["hourly"], 9), 0);
    world.pass(HOUR / 3);
    world.elect();
    assert_eq!(world.ask(&["hourly"], 9), 1, "time counts, whoever leads");
    world.pass(2 * HOUR);
    world.reserve();
    assert_eq!(world.reserved, Reservations::new(), "a full bucket is not stored");
}

#[test]
fn tokens_are_granted_only_after_their_reservation_and_no_task_fails_meanwhile() {
    let mut world = World::new();
    let groups = vec![(refs(&["hourly"]), group(0, 9))];
    let report = |sequence| NodeReport { node: 1, boot: "b".into(), sequence, shards: [1].into(), groups: groups.clone() };
    let mut grant = |sequence, is_stored: bool| {
        let grant = world.coordinator.report(world.now, &rules(), &world.spent, report(sequence))[0];
        let wanted = world.coordinator.begin_reserving(world.now);
        world.coordinator.end_reserving(wanted.filter(|_| is_stored).unwrap_or_default());
        (grant.permits, grant.full)
    };
    assert_eq!([grant(10, false), grant(11, true), grant(12, true)], [(0, false), (0, false), (3, true)]);
}

#[test]
fn no_tokens_are_reserved_for_tasks_that_another_limit_stops() {
    let mut world = World::new();
    assert_eq!(world.ask(&["hourly", "two"], 9), 2);
    world.elect();
    assert_eq!(world.ask(&["hourly"], 9), 1);
}

#[test]
fn a_rate_whose_use_is_unknown_begins_empty() {
    let emptied = [(LimitRef::all_keys_of("hourly"), Millis(HOUR))].into();
    let mut world = World { reserved: emptied, ..World::begin(Millis(0)) };
    world.elect();
    assert_eq!(world.ask(&["hourly"], 9), 0);
    world.pass(HOUR / 3);
    assert_eq!(world.ask(&["hourly"], 9), 1);
}

#[test]
fn an_open_breaker_stops_attempts_until_a_probe_succeeds() {
    let mut world = World::new();
    let breaker = refs(&["breaker"]);
    assert_eq!(world.report(1, &[(breaker.clone(), group(0, 4))]), [4]);
    world.report(1, &[(breaker.clone(), ended(1, 0, 3))]);
    assert_eq!(world.report(2, &[(breaker.clone(), group(0, 9))]), [0]);
    world.report(1, &[(breaker.clone(), ended(0, 1, 0))]);
    world.pass(5_000);
    for node in 1..=3 {
        world.report(node, &[]);
    }
    assert_eq!(world.report(2, &[(breaker.clone(), group(0, 9))]), [1], "a probe");
    assert_eq!(world.report(2, &[(breaker.clone(), PermitGroup { wanted: 8, ..ended(0, 1, 0) })]), [8]);
    assert_eq!(world.coordinator.reset(world.now, "breaker", ""), 0);
}

#[test]
fn a_new_coordinator_grants_nothing_before_it_knows_what_is_in_use() {
    let two = refs(&["two"]);
    let mut world = World::begin(Millis(100));
    let wants = [(two.clone(), group(0, 5))];
    world.pass(1_000);
    assert_eq!(world.report(1, &wants), [0]);
    assert_eq!(world.report(2, &[(two.clone(), group(1, 0))]), [0]);
    world.pass(1_000);
    assert_eq!(world.report(1, &wants), [0], "the third shard's leader did not report");
    world.report_of(2, &[2, 3], &[(two.clone(), group(1, 0))]);
    assert_eq!(world.report(1, &wants), [1]);

    // If the third shard has no leader, the coordinator waits until its leases have expired.
    let mut world = World::begin(Millis(100));
    world.coordinator.set_down(world.now, [3].into());
    world.pass(34_999);
    world.coordinator.set_down(world.now, [3].into());
    assert_eq!(world.report_of(1, &[1, 2], &wants), [0]);
    world.pass(1);
    assert_eq!(world.report_of(1, &[1, 2], &wants), [2]);
}

#[test]
fn a_new_coordinator_waits_for_a_silent_shard_only_with_a_concurrency() {
    let mut world = World::begin(Millis(100));
    let wants = [(refs(&["two"]), group(0, 5)), (refs(&["breaker"]), group(0, 5))];
    assert_eq!(world.report_of(1, &[1, 2], &wants), [0, 0]);
    world.pass(HOUR);
    assert_eq!(world.report_of(1, &[1, 2], &wants), [0, 5]);
    assert_eq!(world.coordinator.missed_shards(world.now), [3].into());
    world.report(3, &[(refs(&["two"]), group(1, 0))]);
    assert_eq!(world.report_of(1, &[1, 2], &wants[..1]), [1]);
}

#[test]
fn what_a_cut_off_leader_holds_counts_until_its_shard_was_down_for_a_lease() {
    let mut world = World::new();
    let wants = [(refs(&["two"]), group(0, 2))];
    assert_eq!(world.report(3, &wants), [2]);
    world.pass(HOUR);
    assert_eq!(world.report_of(1, &[1, 2], &wants), [0]);
    world.coordinator.set_down(world.now, [3].into());
    world.pass(34_999);
    assert_eq!(world.report_of(1, &[1, 2], &wants), [0]);
    world.pass(1);
    assert_eq!(world.report_of(1, &[1, 2], &wants), [2]);
}

#[test]
fn a_silent_shard_does_not_keep_the_permits_of_other_shards() {
    let mut world = World::new();
    let wants = [(refs(&["two"]), group(0, 2))];
    assert_eq!(world.report(2, &wants), [2]);
    world.pass(35_000);
    assert_eq!(world.report_of(1, &[1, 2], &wants), [2]);
}

#[test]
fn what_a_dead_node_held_counts_until_others_lead_its_shards() {
    let mut world = World::new();
    let two = refs(&["two"]);
    assert_eq!(world.report(3, &[(two.clone(), group(0, 2))]), [2]);
    // Node 3 dies. The other nodes continue to report, but none leads its shard yet.
    for _ in 0..5 {
        world.pass(1_000);
        world.report(1, &[]);
        assert_eq!(world.report(2, &[(two.clone(), group(0, 2))]), [0]);
    }
    // Another node leads the shard now, and has counted the shard's leases.
    assert_eq!(world.report_of(1, &[1, 3], &[(two.clone(), group(1, 0))]), [0]);
    assert_eq!(world.report(2, &[(two.clone(), group(0, 2))]), [1]);
}

#[test]
fn what_a_living_node_held_counts_until_its_lost_shard_has_a_leader() {
    let mut world = World::new();
    let two = refs(&["two"]);
    assert_eq!(world.report(3, &[(two.clone(), group(0, 2))]), [2]);
    // The node itself counts the permits of a lost shard only for some seconds.
    for second in 0..20 {
        world.pass(1_000);
        world.report(1, &[]);
        world.report_of(3, &[], &[(two.clone(), group(if second < 4 { 2 } else { 0 }, 0))]);
        assert_eq!(world.report(2, &[(two.clone(), group(0, 2))]), [0], "after {second} s");
    }
    world.report_of(1, &[1, 3], &[(two.clone(), group(1, 0))]);
    assert_eq!(world.report(2, &[(two, group(0, 2))]), [1]);
}

#[test]
fn a_report_that_comes_late_changes_nothing() {
    let mut world = World::new();
    let two = refs(&["two"]);
    assert_eq!(world.report(1, &[(two.clone(), group(0, 2))]), [2]);
    let late = NodeReport { node: 1, boot: "b".into(), sequence: 1, shards: [1].into(), groups: vec![(two.clone(), group(0, 2))] };
    assert_eq!(world.coordinator.report(world.now, &rules(), &world.spent, late), [Grant::default()]);
    assert_eq!(world.report(2, &[(two, group(0, 2))]), [0]);
}

#[test]
fn a_budget_that_is_used_up_stops_all_but_what_undoes_something() {
    let mut world = World::new();
    let two = refs(&["two"]);
    let compensation: LimitRefs = [LimitRef::compensation_marker(), two[0].clone()].into();
    assert_eq!(world.report(1, &[(two.clone(), group(0, 1))]), [1]);
    world.spent = two.iter().cloned().collect();
    assert_eq!(world.report(1, &[(two.clone(), group(0, 1)), (compensation.clone(), group(0, 1))]), [0, 1]);
    assert_eq!(
        world.report(2, &[(compensation, group(0, 9))]),
        [1],
        "compensations need no budget, but count against the limit's concurrency"
    );
    world.spent.clear();
    world.report(1, &[]);
    assert_eq!(world.report(2, &[(two, group(1, 9))]), [1], "the budget starts again on the next day");
}

proptest! {
    /// In any time, no more attempts begin than the burst and the tokens of that time.
    #[test]
    fn a_rate_is_never_exceeded_across_elections(moves in proptest::collection::vec((0u64..HOUR / 2, any::<bool>(), 0u32..5), 1..30)) {
        let mut world = World::new();
        let mut begun = Vec::new();
        for (passes, elects, wanted) in moves {
            world.pass(passes);
            if elects {
                world.elect();
            }
            let granted = world.ask(&["hourly"], wanted);
            begun.extend(std::iter::repeat_n(world.now.0, granted as usize));
        }
        for (first, from) in begun.iter().enumerate() {
            for (count, until) in (1..).zip(&begun[first..]) {
                // A permit may have been granted with the first of the two reports, 50 ms earlier.
                prop_assert!(count <= 3 + (until - from + 50) * 3 / HOUR, "{begun:?}");
            }
        }
    }

    /// Nodes use their permits and end attempts at random. They also die, and come back under new
    /// leaders. All nodes together never hold more permits than the limit allows.
    #[test]
    fn concurrency_is_never_exceeded(moves in proptest::collection::vec((1u64..=3, 0u32..4, 0u32..3, 1u64..400), 1..80)) {
        let mut world = World::new();
        let two = refs(&["two"]);
        let mut held: BTreeMap<u64, u32> = BTreeMap::new();
        for (node, wanted, ends, passes) in moves {
            world.pass(passes);
            let mine = held.entry(node).or_default();
            *mine = mine.saturating_sub(ends);
            let mine = *mine;
            let granted = world.report(node, &[(two.clone(), group(mine, wanted))])[0];
            prop_assert!(granted <= wanted);
            *held.entry(node).or_default() += granted;
            prop_assert!(held.values().sum::<u32>() <= 2, "{held:?}");
        }
    }
}

#[test]
fn keys_are_forgotten_once_their_buckets_are_full_and_their_breakers_have_nothing_to_count() {
    let mut world = World::new();
    let of = |limit: &str, key: &str| -> LimitRefs { [LimitRef { limit: limit.to_owned(), key: key.to_owned() }].into_iter().collect() };
    for _ in 0..2 {
        world.report(1, &[(of("rate", "a"), group(0, 1)), (of("hourly", "a"), group(0, 1))]);
        world.reserve();
    }
    world.report(1, &[(of("breaker", "closed"), ended(0, 1, 0)), (of("breaker", "open"), ended(0, 0, 3))]);
    world.pass(70_000);
    let keys =
        |world: &mut World, limit: &str| world.coordinator.uses(world.now, rules().get(limit).unwrap()).into_keys().collect::<Vec<_>>();
    assert_eq!(keys(&mut world, "rate"), ["a"], "reading the status is no use of a key");
    world.report(1, &[]);
    assert!(keys(&mut world, "rate").is_empty());
    assert_eq!(keys(&mut world, "hourly"), ["a"]);
    assert_eq!(keys(&mut world, "breaker"), ["open"]);
    world.report(2, &[]);
    world.report(3, &[]);
    assert_eq!(world.report(1, &[(of("rate", "a"), group(0, 5))]), [3], "the bucket is full again");
}

#[test]
fn each_opening_and_closing_of_a_breaker_is_stored_and_a_successor_goes_on_with_it() {
    let (mut world, limit) = (World::new(), refs(&["breaker"])[0].clone());
    let ended = |succeeded, failed| PermitGroup { ended: EndedPermits { succeeded, failed, ..EndedPermits::default() }, ..group(0, 0) };
    world.report(1, &[(refs(&["breaker"]), ended(0, 2))]);
    assert_eq!(world.coordinator.begin_storing(world.now), None, "it is still closed");
    world.report(1, &[(refs(&["breaker"]), ended(0, 1))]);
    let lost = world.coordinator.begin_storing(world.now).unwrap();
    world.coordinator.end_storing(lost);
    let stored = world.coordinator.begin_storing(world.now).unwrap();
    assert_eq!(stored, [(limit.clone(), Some(Millis(world.now.0 + 5_000)))]);

    world.elect();
    world.coordinator.take_over_breakers(stored);
    assert_eq!(world.ask(&["breaker"], 5), 0);
    world.pass(3_000);
    assert_eq!(world.ask(&["breaker"], 5), 1, "one attempt probes");
    world.report(1, &[(refs(&["breaker"]), ended(1, 0))]);
    assert_eq!(world.coordinator.begin_storing(world.now), Some(vec![(limit, None)]));
}
