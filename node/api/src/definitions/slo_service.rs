//! The gRPC service for objectives and maintenance. Group 0 stores the definitions, the overrides and the counts of
//! runs.

use prost::Message;
use quorus_node_request::{
    definitions::maintenance,
    wire::{RequestContext, SizeLimit, errors, errors::reason, from_proto, to_proto},
};
use quorus_node_service::system::{
    change::{named, refused, require_format},
    overrides,
};
use quorus_node_state::{
    codec,
    formats::Format,
    slo::SloKey,
    system::{StoredSlo, SystemAnswer, SystemCommand, maintenance_entry, override_entry, slo_entry},
};
use quorus_proto::{
    log::{ChangeObjective, ObjectiveEntry, objective_entry::Entry},
    v1::{self, slo_service_server::SloService},
};
use tonic::{Code, Request, Response, Status};

use crate::Api;

#[tonic::async_trait]
impl SloService for Api {
    async fn apply_slo(&self, request: Request<v1::ApplySloRequest>) -> Result<Response<v1::ApplySloResponse>, Status> {
        let request_context = RequestContext::of(&request);
        let v1::ApplySloRequest { slo, principal } = request.into_inner();
        let _permit = self.context.admission.change()?;
        let mut slo = slo.ok_or_else(|| errors::invalid(vec![("slo".into(), "is required".into())]))?;
        let problems = quorus_spec::slo_problems(&slo);
        if !problems.is_empty() {
            return Err(errors::invalid(problems));
        }
        let metadata = slo.metadata.get_or_insert_default();
        named(&mut metadata.namespace, &metadata.name)?;
        let (namespace, name) = (metadata.namespace.clone(), slo_entry(&metadata.name));
        let entry = Entry::Slo(slo.encode_to_vec().into());
        let (changed, revision) = self.change_objective(&request_context, (namespace, name), Some(entry), principal).await?;
        Ok(Response::new(v1::ApplySloResponse { changed, revision }))
    }

    async fn delete_slo(&self, request: Request<v1::DeleteSloRequest>) -> Result<Response<v1::DeleteSloResponse>, Status> {
        let request_context = RequestContext::of(&request);
        let v1::DeleteSloRequest { mut namespace, name, principal } = request.into_inner();
        named(&mut namespace, &name)?;
        let _permit = self.context.admission.change()?;
        let entry = (namespace.clone(), slo_entry(&name));
        let (existed, revision) = self.change_objective(&request_context, entry, None, principal).await?;
        if existed { Ok(Response::new(v1::DeleteSloResponse { revision })) } else { Err(not_found(&namespace, &name)) }
    }

    async fn list_slos(&self, request: Request<v1::ListSlosRequest>) -> Result<Response<v1::ListSlosResponse>, Status> {
        let size_limit = SizeLimit::of(request.metadata())?;
        let v1::ListSlosRequest { mut namespace, name } = request.into_inner();
        named(&mut namespace, "any")?;
        let _permit = self.context.admission.read()?;
        self.context.port.read_barrier().await?;
        let book = self.context.system.objectives();
        let of_request = |key: &SloKey| key.namespace == namespace && (name.is_empty() || key.name == name);
        let listed = book.slos.iter().filter(|(key, _)| of_request(key));
        let mut slos = listed.map(|(key, slo)| self.slo_status(key, slo)).collect::<Result<Vec<_>, _>>()?;
        if slos.is_empty() && !name.is_empty() {
            return Err(not_found(&namespace, &name));
        }
        let left_out = size_limit.cut(&mut slos);
        Ok(Response::new(v1::ListSlosResponse { slos, left_out }))
    }

    async fn override_slo(&self, request: Request<v1::OverrideSloRequest>) -> Result<Response<v1::OverrideSloResponse>, Status> {
        let request_context = RequestContext::of(&request);
        let v1::OverrideSloRequest { mut namespace, name, lasts, reason, principal } = request.into_inner();
        named(&mut namespace, &name)?;
        let _permit = self.context.admission.change()?;
        let entry = overrides::wanted(&self.context, lasts, reason)?.map(Entry::Override);
        self.context.port.read_barrier().await?;
        let key = SloKey { namespace, name };
        if !self.context.system.objectives().slos.contains_key(&key) {
            return Err(not_found(&key.namespace, &key.name));
        }
        let name = (key.namespace, override_entry(&key.name));
        let (changed, _) = self.change_objective(&request_context, name, entry, principal).await?;
        Ok(Response::new(v1::OverrideSloResponse { changed }))
    }

    async fn apply_maintenance(
        &self,
        request: Request<v1::ApplyMaintenanceRequest>,
    ) -> Result<Response<v1::ApplyMaintenanceResponse>, Status> {
        let request_context = RequestContext::of(&request);
        let v1::ApplyMaintenanceRequest { maintenance, principal } = request.into_inner();
        let _permit = self.context.admission.change()?;
        let mut maintenance = maintenance.unwrap_or_default();
        maintenance::compile(&maintenance).map_err(|problems| refused(&problems))?;
        let metadata = maintenance.metadata.get_or_insert_default();
        named(&mut metadata.namespace, &metadata.name)?;
        let name = (metadata.namespace.clone(), maintenance_entry(&metadata.name));
        let entry = Entry::Maintenance(maintenance.encode_to_vec().into());
        let (changed, revision) = self.change_objective(&request_context, name, Some(entry), principal).await?;
        Ok(Response::new(v1::ApplyMaintenanceResponse { changed, revision }))
    }

    async fn delete_maintenance(
        &self,
        request: Request<v1::DeleteMaintenanceRequest>,
    ) -> Result<Response<v1::DeleteMaintenanceResponse>, Status> {
        let request_context = RequestContext::of(&request);
        let v1::DeleteMaintenanceRequest { mut namespace, name, principal } = request.into_inner();
        named(&mut namespace, &name)?;
        let _permit = self.context.admission.change()?;
        let entry = (namespace.clone(), maintenance_entry(&name));
        let (existed, revision) = self.change_objective(&request_context, entry, None, principal).await?;
        if existed { Ok(Response::new(v1::DeleteMaintenanceResponse { revision })) } else { Err(no_maintenance(&namespace, &name)) }
    }

    async fn list_maintenances(
        &self,
        request: Request<v1::ListMaintenancesRequest>,
    ) -> Result<Response<v1::ListMaintenancesResponse>, Status> {
        let size_limit = SizeLimit::of(request.metadata())?;
        let v1::ListMaintenancesRequest { mut namespace, name } = request.into_inner();
        named(&mut namespace, "any")?;
        let _permit = self.context.admission.read()?;
        self.context.port.read_barrier().await?;
        let (book, now) = (self.context.system.objectives(), self.context.clock.now());
        let of_request = |key: &SloKey| key.namespace == namespace && (name.is_empty() || key.name == name);
        let listed = book.maintenances.iter().filter(|(key, _)| of_request(key)).map(|(_, stored)| v1::MaintenanceStatus {
            maintenance: Some(stored.maintenance.clone()),
            until: stored.compiled.until(now).map(to_proto::time),
            next: stored.compiled.next(now).map(to_proto::time),
            changed_at: Some(to_proto::time(stored.changed_at)),
            changed_by: Some(to_proto::principal(&stored.changed_by)),
        });
        let mut maintenances: Vec<_> = listed.collect();
        if maintenances.is_empty() && !name.is_empty() {
            return Err(no_maintenance(&namespace, &name));
        }
        let left_out = size_limit.cut(&mut maintenances);
        Ok(Response::new(v1::ListMaintenancesResponse { maintenances, left_out }))
    }
}

impl Api {
    async fn change_objective(
        &self,
        request_context: &RequestContext,
        (namespace, name): (String, String),
        entry: Option<Entry>,
        principal: Option<v1::Principal>,
    ) -> Result<(bool, u64), Status> {
        require_format(&self.context, Format::V3, "objectives can be stored").await?;
        let principal = Some(codec::principal_to_proto(&from_proto::principal(principal)));
        let entry = entry.map(|entry| ObjectiveEntry { entry: Some(entry) });
        let command = SystemCommand::ChangeObjective(ChangeObjective { namespace, name, entry, principal });
        match self.context.port.propose_for(request_context, &command).await? {
            SystemAnswer::Objective(changed) => Ok((changed.changed, changed.revision)),
            _ => Err(errors::outcome_unknown()),
        }
    }

    fn slo_status(&self, key: &SloKey, slo: &StoredSlo) -> Result<v1::SloStatus, Status> {
        let now = self.context.clock.now();
        let count = self.context.system.count_for(key, &slo.objective, now).map_err(|error| errors::internal(&error))?;
        let overridden = slo.overridden_at(now).map(overrides::status);
        let spent = count.is_spent(&slo.objective);
        Ok(v1::SloStatus {
            slo: Some(slo.slo.clone()),
            good: count.good,
            bad: count.bad,
            budget: count.budget(&slo.objective),
            spent,
            holds_changes: spent && slo.objective.holds_changes && overridden.is_none(),
            overridden,
            changed_at: Some(to_proto::time(slo.changed_at)),
            changed_by: Some(to_proto::principal(&slo.changed_by)),
        })
    }
}

fn no_maintenance(namespace: &str, name: &str) -> Status {
    let message = format!("there is no maintenance {name:?} in namespace {namespace:?}");
    errors::status(Code::NotFound, reason::MAINTENANCE_NOT_FOUND, message)
}

fn not_found(namespace: &str, name: &str) -> Status {
    let message = format!("there is no objective {name:?} in namespace {namespace:?}");
    errors::status(Code::NotFound, reason::SLO_NOT_FOUND, message)
}
