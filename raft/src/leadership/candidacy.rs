//! Decides which of two replicas may win if both stand for election at the same time.
//!
//! A replica that stands for election first asks the others whether they would vote for it (pre-vote). If a majority
//! would, it votes for itself and asks for real votes. Two replicas that do this in the same term split the votes:
//! neither gets a majority, and the next try begins only after another election timeout. This happens if the second
//! replica stands before the first one's request for real votes arrives. It is rare within a data centre, and
//! frequent between regions.
//!
//! To prevent this, a replica that stands for election refuses its pre-vote to another candidate that comes after it
//! in a fixed order. It does not refuse if the other candidate has refused its own pre-vote. In a group of five, the
//! other candidate may have a majority without this pre-vote. So a candidate that would vote for one that comes before
//! it gives way: the pre-votes that it gets do not count.
//!
//! Invariants: of two candidates in the same term, at most one refuses the other, and only the other one gives way,
//! because both compare the same two requests. Both last no longer than [`Candidacy::precedence`], so a candidate whose
//! requests don't arrive can't prevent the election of others. Only pre-votes are affected, so the safety of elections
//! does not depend on this.

use std::{cmp::Ordering, collections::BTreeMap, time::Duration};

use openraft::raft::VoteRequest;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{GroupId, Options, ReplicaId, types::Types};

/// The current candidacy of this replica in its group.
pub(crate) struct Candidacy {
    group: GroupId,
    /// How long this replica refuses other candidates, or gives way, from the begin of its own candidacy. Longer than a
    /// round trip.
    precedence: Duration,
    /// A candidacy ends if the replica sends no request for this long. Longer than the pause between two tries, which
    /// is up to three times `election_max` if another replica has a longer log.
    over_after: Duration,
    standing: Mutex<Option<Standing>>,
}

struct Standing {
    request: VoteRequest<Types>,
    /// When the candidacy began.
    first: Instant,
    /// When this replica last sent a request.
    last: Instant,
    /// The number of the last request to each replica, unless the replica has refused it.
    asked: BTreeMap<ReplicaId, u64>,
    /// The number of requests that were sent.
    count: u64,
    /// True if this replica would vote for another one that stands in the same term and comes first.
    gives_way: bool,
}

impl Candidacy {
    pub(crate) fn new(group: GroupId, options: &Options) -> Self {
        let (precedence, over_after) = (options.election_min / 2, 4 * options.election_max);
        Self { group, precedence, over_after, standing: Mutex::default() }
    }

    /// Called when this replica asks another one for its pre-vote. Returns the number of the request.
    pub(crate) fn asks(&self, of: ReplicaId, request: &VoteRequest<Types>) -> u64 {
        let now = Instant::now();
        let mut known = self.standing.lock();
        let goes_on = |known: &Standing| known.request.vote == request.vote && now - known.last < self.over_after;
        let mut standing = known.take().filter(goes_on).unwrap_or_else(|| Standing {
            request: request.clone(),
            first: now,
            last: now,
            asked: BTreeMap::new(),
            count: 0,
            gives_way: false,
        });
        standing.request.last_log_id = request.last_log_id;
        standing.last = now;
        standing.count += 1;
        let number = standing.count;
        standing.asked.insert(of, number);
        *known = Some(standing);
        number
    }

    /// Called when a replica has refused its pre-vote. `number` is what [`Self::asks`] has returned.
    pub(crate) fn refused(&self, by: ReplicaId, number: u64) {
        if let Some(standing) = &mut *self.standing.lock()
            && standing.asked.get(&by) == Some(&number)
        {
            standing.asked.remove(&by);
        }
    }

    /// True if this replica stands in the same term as the sender of this request, and comes before it in the fixed
    /// order.
    pub(crate) fn comes_before(&self, other: &VoteRequest<Types>) -> bool {
        let standing = self.standing.lock();
        standing.as_ref().is_some_and(|standing| {
            let may_get_its_vote = standing.asked.contains_key(&other.vote.leader_id.voted_for);
            may_get_its_vote && self.competes(standing, other) && self.is_first(&standing.request, other)
        })
    }

    /// Called when this replica gives the sender of this request its pre-vote. It gives way if it stands in the same
    /// term and comes after the sender.
    pub(crate) fn would_vote_for(&self, other: &VoteRequest<Types>) {
        if let Some(standing) = &mut *self.standing.lock()
            && self.competes(standing, other)
            && !self.is_first(&standing.request, other)
        {
            standing.gives_way = true;
        }
    }

    /// True if this replica gives way, so that pre-votes for this request of its own do not count.
    pub(crate) fn gives_way(&self, own: &VoteRequest<Types>) -> bool {
        let standing = self.standing.lock();
        standing.as_ref().is_some_and(|standing| standing.gives_way && self.competes(standing, own))
    }

    /// True if this replica stands in the term of this request, and has not stood in it for long.
    fn competes(&self, standing: &Standing, request: &VoteRequest<Types>) -> bool {
        standing.request.vote.leader_id.term == request.vote.leader_id.term && standing.first.elapsed() < self.precedence
    }

    /// Decides which of two replicas comes first.
    fn is_first(&self, own: &VoteRequest<Types>, other: &VoteRequest<Types>) -> bool {
        let (here, there) = (own.vote.leader_id.voted_for, other.vote.leader_id.voted_for);
        // A replica with a shorter log can't win, so the longer log comes first. Otherwise the order depends on the
        // group, so that the leaderships of a lost node are spread over the other nodes.
        match own.last_log_id.cmp(&other.last_log_id) {
            Ordering::Equal if self.group.is_multiple_of(2) => here < there,
            Ordering::Equal => here > there,
            order => order == Ordering::Greater,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Vote, log_id};

    /// The request of replica 1 or 2 to the other one in term 5. `entries` is the length of its log.
    fn request(from: ReplicaId, entries: u64) -> VoteRequest<Types> {
        VoteRequest::new(Vote::new(5, from), Some(log_id(1, entries)))
    }

    fn candidacy(group: GroupId) -> Candidacy {
        Candidacy::new(group, &Options::default())
    }

    /// Lets both replicas stand for election. Returns for each whether it refuses the other one.
    fn refusals(group: GroupId, entries: [u64; 2]) -> [bool; 2] {
        let (one, other) = (request(1, entries[0]), request(2, entries[1]));
        let (at_one, at_other) = (candidacy(group), candidacy(group));
        at_one.asks(2, &one);
        at_other.asks(1, &other);
        [at_one.comes_before(&other), at_other.comes_before(&one)]
    }

    #[tokio::test(start_paused = true)]
    async fn exactly_one_of_two_candidates_refuses_the_other() {
        assert_eq!([refusals(2, [9, 9]), refusals(3, [9, 9])], [[true, false], [false, true]], "it depends on the group");
        for group in [2, 3] {
            assert_eq!([refusals(group, [9, 10]), refusals(group, [10, 9])], [[false, true], [true, false]], "the longer log wins");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_candidate_of_the_same_term_refuses_others() {
        assert!(!candidacy(2).comes_before(&request(2, 9)), "it does not stand");
        let at_one = candidacy(2);
        at_one.asks(2, &request(1, 9));
        assert!(!at_one.comes_before(&VoteRequest::new(Vote::new(6, 2), None)));
    }

    /// In a group of five, both could have a majority without each other.
    #[tokio::test(start_paused = true)]
    async fn the_pre_votes_of_others_do_not_count_for_the_candidate_that_comes_second() {
        for group in [2, 3] {
            let (one, other) = (request(1, 9), request(2, 9));
            let (at_one, at_other) = (candidacy(group), candidacy(group));
            at_one.would_vote_for(&other);
            at_one.asks(2, &one);
            at_other.asks(1, &other);
            assert!(!at_one.gives_way(&one), "it did not stand yet");
            // Even if both would vote for each other, one of them goes on.
            at_one.would_vote_for(&other);
            at_other.would_vote_for(&one);
            assert_eq!([at_one.gives_way(&one), at_other.gives_way(&other)], [group == 3, group == 2]);

            tokio::time::advance(Options::default().election_min).await;
            at_one.asks(2, &one);
            at_other.asks(1, &other);
            at_one.would_vote_for(&other);
            at_other.would_vote_for(&one);
            assert!(!at_one.gives_way(&one) && !at_other.gives_way(&other), "the first one may be gone");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_replica_that_was_refused_gives_way_until_it_asks_again() {
        let (own, other) = (request(1, 9), request(2, 9));
        let at_one = candidacy(2);
        let first = at_one.asks(2, &own);
        at_one.refused(2, first);
        assert!(!at_one.comes_before(&other));
        at_one.asks(2, &own);
        at_one.refused(2, first);
        assert!(at_one.comes_before(&other), "the last request has no answer yet");
    }

    #[tokio::test(start_paused = true)]
    async fn a_replica_whose_requests_do_not_arrive_does_not_prevent_an_election() {
        let (own, other) = (request(1, 9), request(2, 9));
        let at_one = candidacy(2);
        at_one.asks(2, &own);
        // openraft pauses for longer if another replica has a longer log.
        for pause in [1_u32, 1, 3] {
            tokio::time::advance(pause * Options::default().election_max).await;
            at_one.asks(2, &own);
            assert!(!at_one.comes_before(&other), "it had its chance");
        }
        tokio::time::advance(5 * Options::default().election_max).await;
        at_one.asks(2, &own);
        assert!(at_one.comes_before(&other), "another leader may have been lost meanwhile");
    }
}
