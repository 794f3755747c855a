//! The way of an RPC to the leader of its group: the methods of all services that only a leader can
//! answer use it.

use quorus_node_request::{
    routing::forward,
    wire::{RequestContext, errors},
};
use quorus_raft::{Group, GroupId};
use tonic::{Request, Response, Status, transport::Channel};

use crate::ServiceContext;

/// The answer of a shard's leader.
pub enum Answered<H, E> {
    /// This node leads the shard. Has the result of the request.
    Here(H),
    /// Another node leads the shard. Has the message that it returned.
    Elsewhere(E),
}

/// A request that only the leader of a group can answer.
pub struct LeaderCall<'a, M> {
    context: &'a ServiceContext,
    request_context: &'a RequestContext,
    message: &'a M,
    has_permit: bool,
    is_idempotent: bool,
    only_reads: bool,
}

impl<'a, M: Clone + Send + Sync> LeaderCall<'a, M> {
    /// A request that takes a permit when it has to wait, and that has the same effect if it is
    /// carried out twice.
    pub fn new(context: &'a ServiceContext, request_context: &'a RequestContext, message: &'a M) -> Self {
        Self { context, request_context, message, has_permit: false, is_idempotent: true, only_reads: false }
    }

    /// The request changes nothing, so it is answered while the cluster is held, too.
    pub fn only_reads(self) -> Self {
        Self { only_reads: true, ..self }
    }

    /// The request holds a permit already, or needs none.
    pub fn with_permit(self) -> Self {
        Self { has_permit: true, ..self }
    }

    /// The request has another effect if it is carried out twice. So it is not repeated after an
    /// unknown outcome, and the caller gets that error.
    pub fn at_most_once(self) -> Self {
        Self { is_idempotent: false, ..self }
    }

    /// Lets the leader of a shard answer. `group` is the replica on this node; without one, a node
    /// that has a replica gets the request. For `here` and `there` see [`LeaderCall::of_group`]. The
    /// request context then knows the leader, see [`RequestContext::answer`]. The error is CLUSTER_HELD
    /// while the cluster is held, because no shard has a leader that decides then.
    pub async fn of_shard<A: Send, Here, There>(
        self,
        shard: GroupId,
        group: Option<&Group>,
        here: impl Fn() -> Here,
        there: impl Fn(Channel, Request<M>) -> There + Sync,
    ) -> Result<Response<A>, Status>
    where
        Here: Future<Output = Option<Result<A, Status>>> + Send,
        There: Future<Output = Result<Response<A>, Status>> + Send,
    {
        let (context, request_context) = (self.context, self.request_context);
        if !self.only_reads
            && let Some(held) = self.context.system.held()
        {
            return Err(errors::cluster_held(&held.reason, self.context.system.is_superseded()));
        }
        if let Some(group) = group {
            let answer = self.of_group(group, here, there).await?;
            context.name_leader(group, request_context);
            return Ok(request_context.answer(answer.into_inner()));
        }
        let _permit = if self.has_permit { None } else { Some(context.admission.waiting()?) };
        let ask = |channel: Channel| async {
            let request = request_context.relay(self.message.clone());
            context.system.marks().exchange(request, |request| there(channel, request)).await
        };
        let answer = if self.is_idempotent {
            context.ask_holder(shard, request_context, ask).await?
        } else {
            ask(context.holder(shard, request_context)?.1).await.map_err(errors::of_other_node)?
        };
        request_context.led_as_in(&answer);
        Ok(answer)
    }

    /// Lets the leader of a group answer. `here` answers on this node, and returns `None` if this
    /// node does not lead. `there` calls the same method on another node.
    pub async fn of_group<A: Send, Here, There>(
        self,
        group: &Group,
        here: impl Fn() -> Here,
        there: impl Fn(Channel, Request<M>) -> There + Sync,
    ) -> Result<Response<A>, Status>
    where
        Here: Future<Output = Option<Result<A, Status>>> + Send,
        There: Future<Output = Result<Response<A>, Status>> + Send,
    {
        let Self { context, request_context, message, has_permit, is_idempotent, only_reads: _ } = self;
        let route = if has_permit { context.route_with_permit(group) } else { context.route(group) };
        let there = |channel| async {
            let mut request = request_context.forward(message.clone());
            if group.id() == quorus_node_state::system::SYSTEM_GROUP {
                request_context.tries.hand_on(request.metadata_mut());
            }
            let answer = context.system.marks().exchange(request, |request| there(channel, request)).await?;
            Ok(answer.into_inner())
        };
        forward::by_leader(route, request_context, is_idempotent, here, there).await.map(Response::new)
    }
}
