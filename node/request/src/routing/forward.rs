//! Brings each request to the leader of its Raft group. Any node accepts any request; a node that
//! does not lead calls the same method on the leader.
//!
//! The node that the client called retries until the deadline, through elections and broken
//! connections. A node that got the request from another node answers almost at once. A request is
//! sent again only if it was certainly not carried out, or if carrying it out twice has the same
//! effect as once.
//!
//! Invariant: every request that waits holds a permit. So an outage of any length gathers a bounded
//! number of waiting requests, and all others are refused at once.

use std::{
    future::Future,
    pin::{Pin, pin},
    time::Duration,
};

use futures::FutureExt as _;
use quorus_raft::{Group, GroupId, Leadership, NodeId, Peers};
use tokio::{sync::watch, time::Instant};
use tonic::{Status, transport::Channel};

use crate::{
    admission::{Admission, Permit},
    wire::{
        RequestContext,
        errors::{self, reason},
    },
};

/// The longest pause between two tries of the same request. It ends early when something changes.
const ASK_AGAIN: Duration = Duration::from_millis(25);
/// When another node was elected, the deposed leader still has this long to answer: it may report
/// what it has carried out. Without the limit, a leader that hangs would block the request.
const DEPOSED_ANSWERS_WITHIN: Duration = Duration::from_millis(250);
/// How long this node retries a forwarded request. Covers the time between its election and the
/// moment when it accepts requests.
const OPENS_WITHIN: Duration = Duration::from_millis(500);

/// The data for forwarding a request to the leader of its group.
pub struct Route<'a> {
    /// The Raft group whose leader gets the request.
    pub group: &'a Group,
    /// The id of this node.
    pub me: NodeId,
    /// Channels to the other nodes.
    pub peers: &'a Peers,
    /// The permit pools, for a request that takes a permit when it has to wait. `None` for a
    /// request that already holds one.
    pub admission: Option<&'a Admission>,
    /// Changes whenever this node begins to accept requests for a shard that it leads. `None` for commands to group 0: its
    /// leader accepts them at once.
    pub opened: Option<watch::Receiver<()>>,
}

impl Route<'_> {
    /// Returns when the leadership of the group changes, or when this node leads the group and begins to accept its
    /// requests.
    async fn changed(&mut self, leadership: &mut watch::Receiver<Leadership>) {
        let leads = leadership.borrow().leader == Some(self.me);
        let opens = async {
            if let Some(opened) = self.opened.as_mut().filter(|_| leads)
                && opened.changed().await.is_ok()
            {
                return;
            }
            std::future::pending().await
        };
        tokio::select! {
            _ = leadership.changed() => {}
            () = opens => {}
        }
    }

    /// Takes a permit for a request that has to wait. If none is left, the error is NO_LEADER while
    /// the group has no leader, and OVERLOADED otherwise.
    fn permit(&self, request_context: &RequestContext, leader: Option<NodeId>) -> Result<Option<Permit>, Status> {
        let take = |admission| permit_to_wait(admission, self.group.id(), request_context.forwarded, leader);
        self.admission.map(take).transpose()
    }
}

/// Takes a permit for a request that has to wait. A forwarded request without one gets NO_LEADER: then
/// its sender, which holds a permit of its own, tries again.
fn permit_to_wait(admission: &Admission, group: GroupId, forwarded: bool, leader: Option<NodeId>) -> Result<Permit, Status> {
    if forwarded {
        return admission.forwarded().map_err(|_| errors::no_leader(group));
    }
    admission.waiting().map_err(|full| if leader.is_some() { full } else { errors::no_leader(group) })
}

/// Lets the leader of a group answer a request.
///
/// `here` answers on this node, and returns `None` if this node does not lead. `there` sends the
/// request to the node behind the channel. `idempotent` is true if carrying the request out twice
/// has the same effect as once.
///
/// # Errors
/// The leader's error; NO_LEADER if no leader was found before the deadline, or if too many
/// requests wait for one; OVERLOADED if too many requests wait for answers of other nodes.
pub async fn by_leader<T: Send, Here, There>(
    route: Route<'_>,
    request_context: &RequestContext,
    idempotent: bool,
    here: impl Fn() -> Here,
    there: impl Fn(Channel) -> There,
) -> Result<T, Status>
where
    Here: Future<Output = Option<Result<T, Status>>> + Send,
    There: Future<Output = Result<T, Status>> + Send,
{
    // This function is compiled once for each method of the API, so all that does not need `T` is in `Tries`.
    let mut tries = Tries::new(route, request_context, idempotent);
    loop {
        let mut answer = None;
        tries.begin();
        tries.ask_here(pin!(here().map(|answered| answer = answered))).await?;
        if answer.is_none() {
            match tries.next_hop()? {
                Some((node, channel)) => {
                    tries
                        .ask_leader(node, pin!(there(channel).map(|answered| answer = Some(answered.map_err(errors::of_other_node)))))
                        .await;
                }
                None => answer = Some(Err(errors::no_leader(tries.route.group.id()))),
            }
        }
        let status = match answer {
            Some(Ok(answer)) => return Ok(answer),
            Some(Err(status)) => status,
            // The request was sent, and no answer came.
            None => errors::outcome_unknown(),
        };
        tries.wait_to_repeat(status).await?;
    }
}

/// One try of a request. It leaves its answer with the caller.
type Try<'a> = Pin<&'a mut (dyn Future<Output = ()> + Send + 'a)>;

/// The state of a request between its tries.
struct Tries<'a> {
    route: Route<'a>,
    request_context: &'a RequestContext,
    idempotent: bool,
    /// The group that has the shard of the request now, if a split gave it away.
    successor: Option<Group>,
    leadership: watch::Receiver<Leadership>,
    /// The leader when the current try began.
    leader: Option<NodeId>,
    give_up: Instant,
    maybe_executed: MaybeExecuted,
    permit: Option<Permit>,
}

impl<'a> Tries<'a> {
    fn new(route: Route<'a>, request_context: &'a RequestContext, idempotent: bool) -> Self {
        let leadership = route.group.leadership();
        let deadline = request_context.deadline;
        let give_up = if request_context.forwarded { deadline.min(Instant::now() + OPENS_WITHIN) } else { deadline };
        Self {
            route,
            request_context,
            idempotent,
            successor: None,
            leadership,
            leader: None,
            give_up,
            maybe_executed: MaybeExecuted::default(),
            permit: None,
        }
    }

    fn begin(&mut self) {
        if let Some(group) = self.successor.as_ref().unwrap_or(self.route.group).successor() {
            self.leadership = group.leadership();
            self.successor = Some(group);
        }
        self.leader = self.leadership.borrow_and_update().leader;
        // Mark this before asking, so that no later change is missed.
        self.route.opened.iter_mut().for_each(watch::Receiver::mark_unchanged);
    }

    async fn ask_here(&self, ask: Try<'_>) -> Result<(), Status> {
        // After the deadline, the request waits for a majority that may come back, so it may still be carried out.
        tokio::time::timeout_at(self.request_context.deadline, ask).await.map_err(|_| errors::outcome_unknown())
    }

    /// The leader to which this node forwards the request, and a channel to it. `None` if the request has to wait.
    fn next_hop(&mut self) -> Result<Option<(NodeId, Channel)>, Status> {
        self.hold_permit()?;
        match NextHop::of(self.leader, self.route.me, self.request_context.forwarded) {
            NextHop::Leader(node) if self.route.peers.is_cut_off(node) => Err(self.maybe_executed.record(errors::cut_off(node))),
            NextHop::Leader(node) => match self.route.peers.channel(node) {
                Ok(channel) => Ok(Some((node, channel))),
                Err(missing) => Err(self.maybe_executed.record(errors::no_address(missing))),
            },
            NextHop::Sender => Err(self.maybe_executed.record(errors::no_leader(self.route.group.id()))),
            NextHop::Wait => Ok(None),
        }
    }

    async fn ask_leader(&mut self, node: NodeId, ask: Try<'_>) {
        let answer = tokio::time::timeout_at(self.request_context.deadline, while_leading(node, &mut self.leadership, ask));
        tokio::select! {
            biased;
            _ = answer => {}
            () = self.route.peers.until_cut_off(node) => {}
        }
    }

    /// Waits until the request can be tried again. Fails with the error for the whole request if it can't.
    async fn wait_to_repeat(&mut self, status: Status) -> Result<(), Status> {
        let repeats = may_repeat(&status, self.idempotent);
        let status = self.maybe_executed.record(status);
        if !repeats || Instant::now() + ASK_AGAIN >= self.give_up {
            return Err(status);
        }
        self.hold_permit()?;
        self.request_context.tries.advance();
        tokio::time::timeout(ASK_AGAIN, self.route.changed(&mut self.leadership)).await.ok();
        Ok(())
    }

    fn hold_permit(&mut self) -> Result<(), Status> {
        if self.permit.is_none() {
            self.permit = self.route.permit(self.request_context, self.leader).map_err(|status| self.maybe_executed.record(status))?;
        }
        Ok(())
    }
}

/// Waits for the answer of leader `node`. Returns `None` if the node is silent and another one
/// leads.
async fn while_leading<T>(node: NodeId, leadership: &mut watch::Receiver<Leadership>, answer: impl Future<Output = T>) -> Option<T> {
    let deposed = async {
        if leadership.wait_for(|now| now.leader.is_some_and(|leader| leader != node)).await.is_err() {
            // The group stops on this node, which says nothing about the leader.
            std::future::pending::<()>().await;
        }
        tokio::time::sleep(DEPOSED_ANSWERS_WITHIN).await;
    };
    tokio::select! {
        biased;
        answer = answer => Some(answer),
        () = deposed => None,
    }
}

/// The node to which a request is forwarded.
#[derive(Debug, PartialEq, Eq)]
enum NextHop {
    /// The request goes to the leader.
    Leader(NodeId),
    /// The request goes back to the node that forwarded it. That node took this one for the leader,
    /// and can reach the real leader itself.
    Sender,
    /// The request waits: the group has no leader, or this node leads but does not accept requests
    /// yet.
    Wait,
}

impl NextHop {
    fn of(leader: Option<NodeId>, me: NodeId, forwarded: bool) -> Self {
        match leader.filter(|node| *node != me) {
            Some(node) if !forwarded => Self::Leader(node),
            Some(_) => Self::Sender,
            None => Self::Wait,
        }
    }
}

/// True if an earlier try of the same request may have been carried out.
#[derive(Default)]
pub struct MaybeExecuted(bool);

impl MaybeExecuted {
    /// Records how a try ended, and returns the error for the request as a whole. An error such as
    /// NO_LEADER says that nothing was done, but that is true of the last try only. If an earlier
    /// try may have been carried out, the error becomes OUTCOME_UNKNOWN.
    pub fn record(&mut self, status: Status) -> Status {
        match errors::reason_of(&status).as_deref() {
            Some(reason::OUTCOME_UNKNOWN) | None => {
                self.0 = true;
                status
            }
            Some(reason::NO_LEADER | reason::DRAINING | reason::OVERLOADED | reason::QUOTA_EXCEEDED | reason::DISK_FULL) if self.0 => {
                errors::outcome_unknown()
            }
            // A leader that knows the state gave this answer, so it includes the effect of earlier
            // tries.
            Some(_) => status,
        }
    }
}

/// True if a request that failed with this status may be sent again.
fn may_repeat(status: &Status, idempotent: bool) -> bool {
    match errors::reason_of(status).as_deref() {
        // A node that is full must refuse at once, also while it is not ready.
        Some(reason::NO_LEADER | reason::DRAINING) => !errors::is_not_ready(status),
        Some(reason::OUTCOME_UNKNOWN) => idempotent,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_after_a_try_in_doubt_does_not_say_that_nothing_was_done() {
        let reason_of = |status: Status| errors::reason_of(&status);
        let mut maybe_executed = MaybeExecuted::default();
        for refusal in [errors::no_leader(1), errors::overloaded("requests")] {
            assert_eq!(reason_of(maybe_executed.record(refusal.clone())), reason_of(refusal), "every try was refused");
        }
        maybe_executed.record(Status::unavailable("connection reset"));
        for refusal in [errors::no_leader(1), errors::overloaded("requests")] {
            assert_eq!(reason_of(maybe_executed.record(refusal)).as_deref(), Some(reason::OUTCOME_UNKNOWN));
        }
        assert_eq!(reason_of(maybe_executed.record(errors::run_not_found("n", "r"))).as_deref(), Some(reason::RUN_NOT_FOUND));
    }

    /// Clients can claim that their requests were forwarded.
    #[test]
    fn forwarded_requests_wait_in_bounded_number_and_take_no_room_of_others() {
        let admission = Admission::new(1, 1, 1, 1);
        let forwarded = || permit_to_wait(&admission, 3, true, Some(1));
        let waiting: Vec<_> = std::iter::from_fn(|| forwarded().ok()).take(100).collect();
        assert!((1..100).contains(&waiting.len()), "{}", waiting.len());
        let refused = forwarded().unwrap_err();
        assert!(may_repeat(&refused, false), "the node that sent it tries again: {refused:?}");
        assert!(permit_to_wait(&admission, 3, false, Some(1)).is_ok());
        drop(waiting);
        assert!(forwarded().is_ok());
    }

    #[test]
    fn a_request_that_was_sent_to_a_leader_of_before_is_sent_back_at_once() {
        assert_eq!(NextHop::of(Some(2), 1, false), NextHop::Leader(2));
        assert_eq!(NextHop::of(Some(2), 1, true), NextHop::Sender, "its sender would wait for a leadership that does not come");
        for forwarded in [false, true] {
            assert_eq!(NextHop::of(None, 1, forwarded), NextHop::Wait);
            assert_eq!(NextHop::of(Some(1), 1, forwarded), NextHop::Wait, "it opens soon");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_leader_is_left_once_another_one_leads() {
        let led_by = |leader| Leadership { term: 1, leader, here: false };
        let (leads, mut leadership) = watch::channel(led_by(Some(2)));
        let hour = Duration::from_secs(3600);
        let silent = std::future::pending::<()>();
        let waits = tokio::time::timeout(hour, while_leading(2, &mut leadership, silent)).await;
        assert!(waits.is_err(), "it leads, so only its silence could say that it hangs");

        leads.send(led_by(None)).unwrap();
        let waits = tokio::time::timeout(hour, while_leading(2, &mut leadership, std::future::pending::<()>())).await;
        assert!(waits.is_err(), "nobody could answer in its place");

        leads.send(led_by(Some(3))).unwrap();
        assert_eq!(while_leading(2, &mut leadership, std::future::pending::<()>()).await, None);
        let late = tokio::time::sleep(DEPOSED_ANSWERS_WITHIN / 2);
        assert_eq!(while_leading(2, &mut leadership, late).await, Some(()), "what it has carried out it may still tell");
    }

    #[test]
    fn only_what_is_safe_is_repeated() {
        assert!(may_repeat(&errors::no_leader(1), false), "it was not carried out");
        assert!(!may_repeat(&errors::of_other_node(errors::not_ready()), true), "it would wait for room");
        assert!(!may_repeat(&errors::outcome_unknown(), false));
        assert!(may_repeat(&errors::outcome_unknown(), true));
        assert!(!may_repeat(&errors::run_not_found("n", "r"), true));
    }

    #[test]
    fn a_leader_with_an_unknown_address_is_no_fault_of_the_node() {
        let refusal = errors::no_address(quorus_raft::NoAddress { node: 7 });
        assert_eq!((refusal.code(), errors::reason_of(&refusal).as_deref()), (tonic::Code::Unavailable, Some(reason::NO_LEADER)));
        assert!(may_repeat(&refusal, false), "it was not sent");
    }

    #[test]
    fn a_node_whose_certificate_is_refused_sends_its_clients_to_other_nodes() {
        for refusal in [errors::node_removed(4), errors::no_node()] {
            let answer = refusal.into_http::<()>();
            let refusal = Status::from_header_map(answer.headers()).unwrap();
            assert_eq!(refusal.code(), tonic::Code::Unauthenticated);
            let passed_on = errors::of_other_node(refusal);
            assert_eq!((passed_on.code(), errors::reason_of(&passed_on).as_deref()), (tonic::Code::Unavailable, Some(reason::DRAINING)));
        }
    }

    #[test]
    fn a_broken_connection_is_an_unknown_outcome_whatever_its_code() {
        let mut closed = Status::permission_denied("h2 protocol error");
        closed.set_source(std::sync::Arc::new(std::io::Error::other("connection closed")));
        let without_source = [Status::resource_exhausted("h2 protocol error"), Status::internal("Missing response message.")];
        for broken in without_source.into_iter().chain([closed, Status::unavailable("connection refused")]) {
            let status = errors::of_other_node(broken);
            assert_eq!(errors::reason_of(&status).as_deref(), Some(reason::OUTCOME_UNKNOWN));
            assert!(may_repeat(&status, true) && !may_repeat(&status, false));
        }
        for answer in [errors::overloaded("requests"), errors::no_leader(1), Status::unimplemented("an older node")] {
            assert_eq!(errors::of_other_node(answer.clone()).message(), answer.message());
        }
    }
}
