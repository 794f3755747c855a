//! The beginning of each method that is about one schedule, trigger or run.

use quorus_node_request::{
    admission::{Admission, Permit},
    wire::{RequestContext, limits},
};
use quorus_node_service::system::change::named;
use quorus_proto::v1;
use tonic::{Request, Status};

use crate::Api;

/// A request that names its subject in a namespace.
pub(crate) trait Addressed {
    /// Fills in the default namespace, and checks it and the name.
    fn check_address(&mut self) -> Result<(), Status>;
}

macro_rules! addressed {
    ($check:path, $name:ident: $($request:ident),+) => {
        $(impl Addressed for v1::$request {
            fn check_address(&mut self) -> Result<(), Status> {
                $check(&mut self.namespace, &self.$name)
            }
        })+
    };
}

addressed!(named, name: DeleteScheduleRequest, PauseScheduleRequest, ResumeScheduleRequest, TriggerScheduleRequest);
addressed!(named, name: BackfillScheduleRequest, CancelBackfillRequest);
addressed!(named, name: DeleteTriggerRequest, PauseTriggerRequest, ResumeTriggerRequest);
addressed!(limits::check_run_key, run_id: GetRunRequest, WatchRunRequest, GetRunHistoryRequest, ListItemsRequest);
addressed!(limits::check_run_key, run_id: ExplainRunRequest, GetFileRequest);

impl Api {
    /// Checks the address of a request, and then takes a permit from a pool. The method holds that permit until it answers.
    pub(crate) fn admit<M: Addressed>(
        &self,
        request: Request<M>,
        pool: fn(&Admission) -> Result<Permit, Status>,
    ) -> Result<(RequestContext, M, Permit), Status> {
        let request_context = RequestContext::of(&request);
        let mut message = request.into_inner();
        message.check_address()?;
        Ok((request_context, message, pool(&self.context.admission)?))
    }
}
