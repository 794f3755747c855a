//! Elects a new leader at once if the process of the old one is gone.
//!
//! A follower grants its leader a lease. It stands for election only some time after the lease has
//! ended, because a slow leader may recover. A killed process does not recover, and the kernel of
//! its machine reports this: its connections close, and new ones are refused. In that case the
//! followers need not wait for the end of the lease. A machine that lost its power or its network
//! reports nothing, so the lease applies to it.
//!
//! Invariant: a wrong guess that the leader is gone does no harm. A follower ends only the lease
//! that it granted itself. It then asks the other voters for a pre-vote, and each of them decides
//! by its own lease. So a leader is replaced only if a majority has lost it, and a failed attempt
//! does not raise the term.

use std::{collections::BTreeSet, error::Error as _, io, sync::Arc, time::Duration};

use openraft::{raft::TransferLeaderRequest, type_config::async_runtime::watch::WatchReceiver};
use quorus_proto::peer::{ReadIndexRequest, raft_service_client::RaftServiceClient};
use tokio::time::timeout;
use tonic::Status;

use crate::{Host, NodeId, group::GroupInner, host::HostInner};

/// Delay between the candidacies of two followers of the same group. Within a data centre, a round of votes with its
/// fsyncs is shorter than this, so usually only one follower stands. Between distant nodes, several stand, and
/// [`crate::leadership::candidacy`] keeps them from splitting the votes.
const CANDIDACY_DELAY: Duration = Duration::from_millis(25);

/// Time within which all followers usually notice that the leader is gone. Those that have not noticed refuse their
/// votes. If a follower stood at once, it would often fail, and another one would get all leaderships of the node.
const NOTICED_WITHIN: Duration = Duration::from_millis(10);

/// How often each follower stands for election. Other followers may notice even later that the leader is gone.
const CANDIDACIES_MAX: u32 = 6;

/// Called when a node has closed its connection to this node. If the node can't be reached with a
/// new connection either, the groups that it led elect new leaders.
pub(crate) async fn connection_ended(host: Arc<HostInner>, node: NodeId) {
    // The node has several connections, and each of them ends. One check is enough.
    let Some(_check) = host.begin_check(node) else { return };
    if connection_error(&host, node).await.is_none() {
        return;
    }
    let groups = host.groups().into_iter().filter(|group| group.leadership.borrow().leader == Some(node));
    let groups: Vec<_> = groups.collect();
    if !groups.is_empty() {
        tracing::info!(node, groups = groups.len(), "the node that led these groups is gone; electing new leaders at once");
        futures::future::join_all(groups.iter().map(|group| elect_successor(&host, group, node))).await;
    }
}

impl Host {
    /// Those of some other nodes whose machines refuse connections, as they do after the end of a process. A node that can't be
    /// reached in any other way may be cut off, and still work.
    pub async fn refusing_among(&self, nodes: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let refuses = |node| async move {
            let error = connection_error(self.inner(), node).await?;
            let mut causes = std::iter::successors(error.source(), |cause| (*cause).source());
            causes.any(|cause| cause.downcast_ref().map(io::Error::kind) == Some(io::ErrorKind::ConnectionRefused)).then_some(node)
        };
        futures::future::join_all(nodes.into_iter().map(refuses)).await.into_iter().flatten().collect()
    }
}

/// The error if a new connection to the node fails, or closes without an answer. A node that
/// only answers late has none.
async fn connection_error(host: &HostInner, node: NodeId) -> Option<Status> {
    let options = host.shared().options();
    let channel = host.shared().peers().dial(node).ok()?;
    let question = ReadIndexRequest { cluster_id: options.cluster_id.clone(), group: 0 };
    let answer = timeout(options.election_min, RaftServiceClient::new(channel).read_index(question)).await.ok()?;
    // A refusal by the node itself has no source. Only a connection error has one.
    answer.err().filter(|status| status.source().is_some())
}

/// Stands for election in a group whose leader is gone, until some replica is a candidate, or
/// [`CANDIDACIES_MAX`] times at most. After that the usual election timeouts apply.
async fn elect_successor(host: &HostInner, group: &GroupInner, gone: NodeId) {
    let Some(raft) = group.raft() else { return };
    let (turn, voters, old) = {
        let server = raft.server_metrics();
        let server = server.borrow_watched();
        let membership = server.membership_config.membership();
        let candidates: Vec<_> =
            membership.voter_ids().filter(|id| membership.get_node(id).is_some_and(|location| location.node != gone)).collect();
        let leader = membership.voter_ids().find(|id| membership.get_node(id).is_some_and(|location| location.node == gone));
        let Some((position, leader)) = candidates.iter().position(|id| *id == group.replica()).zip(leader) else { return };
        // The follower that begins depends on the group id. This spreads the leaderships of the
        // lost node over all other nodes.
        let turn = (position + group.id() as usize) % candidates.len();
        (turn, candidates.len(), TransferLeaderRequest::new(server.vote, leader, None))
    };
    let term = group.leadership.borrow().term;
    let mut leadership = group.leadership.subscribe();
    // Pretend that the old leader hands its leadership over to itself. In openraft this ends the lease that this
    // replica granted to it, and has no other effect. It must end before the first candidate asks for this
    // replica's vote. This call and the one below fail only if the core has stopped.
    if raft.handle_transfer_leader(old).await.is_err() {
        return;
    }
    let pause = |turns: usize| CANDIDACY_DELAY * u32::try_from(turns).unwrap_or(u32::MAX);
    let mut wait = NOTICED_WITHIN + pause(turn);
    for _ in 0..CANDIDACIES_MAX {
        // A higher term means that another replica stands for election already.
        if timeout(wait, leadership.wait_for(|now| now.term > term)).await.is_ok() {
            return;
        }
        wait = pause(voters);
        // After a restart, this replica does not know which lease its previous process granted.
        // Until such a lease has ended it must not vote, and so it must not be a candidate either.
        if group.may_vote().is_err() || group.differs_at().is_some() || host.caller_hangs() {
            continue;
        }
        if raft.trigger().elect(true).await.is_err() {
            return;
        }
    }
}
