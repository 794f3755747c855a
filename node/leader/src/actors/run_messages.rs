//! The messages that the courier delivers to runs on other shards.
//!
//! The crate `quorus_node_service` implements `RunMessages`. So a delivery leaves this node only if another
//! one leads the shard.

use quorus_proto::peer;
use tonic::Status;

/// Delivers messages to runs on any shard. Each method is safe to repeat, because the message names
/// the uid of the run that it is about.
#[tonic::async_trait]
pub trait RunMessages: Send + Sync {
    /// Starts a child run.
    ///
    /// # Errors
    /// If it is unknown whether the run was started.
    async fn start_child(&self, message: peer::StartChildRequest) -> Result<peer::StartChildResponse, Status>;

    /// Cancels a child run, or a run that another one replaces.
    ///
    /// # Errors
    /// If it is unknown whether the run is being cancelled.
    async fn cancel_child(&self, message: peer::CancelChildRequest) -> Result<peer::CancelChildResponse, Status>;

    /// Lets a child run undo what it has done.
    ///
    /// # Errors
    /// If it is unknown whether the run has begun to undo it.
    async fn compensate_child(&self, message: peer::CompensateChildRequest) -> Result<peer::CompensateChildResponse, Status>;

    /// Says what has become of a run.
    ///
    /// # Errors
    /// If the leader of its shard does not answer.
    async fn look_at_run(&self, message: peer::LookAtRunRequest) -> Result<peer::LookAtRunResponse, Status>;

    /// Tells a parent how its child run has ended.
    ///
    /// # Errors
    /// If it is unknown whether the parent has recorded it.
    async fn child_ended(&self, message: peer::ChildEndedRequest) -> Result<peer::ChildEndedResponse, Status>;
}
