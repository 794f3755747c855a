//! The gRPC service for objectives and maintenance. Group 0 stores the definitions, the overrides and the counts of
//! runs.

use quorus_engine::Principal;
use quorus_node_request::{
    definitions::maintenance,
    wire::{RequestContext, errors, errors::reason, from_proto, to_proto},
};
use quorus_node_service::ServiceContext;
use quorus_node_service::system::{
    change::{named, refused},
    overrides,
};
use quorus_node_state::{
    codec,
    slo::SloKey,
    system::{StoredSlo, SystemCommand, maintenance_entry, override_entry, slo_entry},
};
use quorus_proto::{
    log::{ChangeObjective, ObjectiveEntry, objective_entry::Entry},
    v1::{self, slo_service_server::SloService},
};
use tonic::{Code, Request, Response, Status};

use super::kind::{self, Key, Kind};
use crate::{Api, Reply};

impl Kind for v1::Slo {
    fn check(&self, _: &ServiceContext) -> Result<(), Status> {
        kind::refuse(quorus_language::slo_problems(self))
    }

    fn command(key: &Key, definition: Option<Self>, principal: &Principal) -> Result<SystemCommand, Status> {
        Ok(command(&key.namespace, slo_entry(&key.name), kind::encoded(definition).map(Entry::Slo), principal))
    }

    fn not_found(key: &Key) -> Status {
        let message = format!("there is no objective {:?} in namespace {:?}", key.name, key.namespace);
        errors::status(Code::NotFound, reason::SLO_NOT_FOUND, message)
    }
}

impl Kind for v1::Maintenance {
    fn check(&self, _: &ServiceContext) -> Result<(), Status> {
        maintenance::compile(self).map(drop).map_err(|problems| refused(&problems))
    }

    fn command(key: &Key, definition: Option<Self>, principal: &Principal) -> Result<SystemCommand, Status> {
        Ok(command(&key.namespace, maintenance_entry(&key.name), kind::encoded(definition).map(Entry::Maintenance), principal))
    }

    fn not_found(key: &Key) -> Status {
        let message = format!("there is no maintenance {:?} in namespace {:?}", key.name, key.namespace);
        errors::status(Code::NotFound, reason::MAINTENANCE_NOT_FOUND, message)
    }
}

#[quorus_macros::service]
impl SloService for Api {
    async fn apply_slo(&self, request: Request<v1::ApplySloRequest>) -> Reply<v1::ApplySloResponse> {
        let (changed, revision) = kind::apply(&self.context, request, |request| (request.slo, request.principal)).await?;
        Ok(Response::new(v1::ApplySloResponse { changed, revision }))
    }

    async fn delete_slo(&self, request: Request<v1::DeleteSloRequest>) -> Reply<v1::DeleteSloResponse> {
        let (revision, _) = kind::delete::<v1::Slo, _>(&self.context, request, |request| {
            (Key { namespace: request.namespace, name: request.name }, request.principal)
        })
        .await?;
        Ok(Response::new(v1::DeleteSloResponse { revision }))
    }

    async fn list_slos(&self, request: Request<v1::ListSlosRequest>) -> Reply<v1::ListSlosResponse> {
        let select = |key: &Key| {
            let book = self.context.system.objectives();
            book.slos.iter().filter(|(known, _)| is_selected(key, known)).map(|(known, slo)| self.slo_status(known, slo)).collect()
        };
        let (slos, left_out) =
            kind::list::<v1::Slo, _, _>(&self.context, request, |request| Key { namespace: request.namespace, name: request.name }, select)
                .await?;
        Ok(Response::new(v1::ListSlosResponse { slos, left_out }))
    }

    async fn override_slo(&self, request: Request<v1::OverrideSloRequest>) -> Reply<v1::OverrideSloResponse> {
        let request_context = RequestContext::of(&request);
        let v1::OverrideSloRequest { mut namespace, name, lasts, reason, principal } = request.into_inner();
        named(&mut namespace, &name)?;
        let _permit = self.context.admission.change()?;
        let entry = overrides::wanted(&self.context, lasts, reason)?.map(Entry::Override);
        self.context.port.read_barrier().await?;
        let key = SloKey { namespace, name };
        if !self.context.system.objectives().slos.contains_key(&key) {
            return Err(v1::Slo::not_found(&Key { namespace: key.namespace, name: key.name }));
        }
        let command = command(&key.namespace, override_entry(&key.name), entry, &from_proto::principal(principal));
        let (changed, _) = kind::carry_out(&self.context, &request_context, &command).await?;
        Ok(Response::new(v1::OverrideSloResponse { changed }))
    }

    async fn apply_maintenance(&self, request: Request<v1::ApplyMaintenanceRequest>) -> Reply<v1::ApplyMaintenanceResponse> {
        let (changed, revision) = kind::apply(&self.context, request, |request| (request.maintenance, request.principal)).await?;
        Ok(Response::new(v1::ApplyMaintenanceResponse { changed, revision }))
    }

    async fn delete_maintenance(&self, request: Request<v1::DeleteMaintenanceRequest>) -> Reply<v1::DeleteMaintenanceResponse> {
        let (revision, _) = kind::delete::<v1::Maintenance, _>(&self.context, request, |request| {
            (Key { namespace: request.namespace, name: request.name }, request.principal)
        })
        .await?;
        Ok(Response::new(v1::DeleteMaintenanceResponse { revision }))
    }

    async fn list_maintenances(&self, request: Request<v1::ListMaintenancesRequest>) -> Reply<v1::ListMaintenancesResponse> {
        let select = |key: &Key| {
            let (book, now) = (self.context.system.objectives(), self.context.clock.now());
            let listed = book.maintenances.iter().filter(|(known, _)| is_selected(key, known)).map(|(_, stored)| v1::MaintenanceStatus {
                maintenance: Some(stored.maintenance.clone()),
                until: stored.compiled.until(now).map(to_proto::time),
                next: stored.compiled.next(now).map(to_proto::time),
                changed_at: Some(to_proto::time(stored.changed_at)),
                changed_by: Some(to_proto::principal(&stored.changed_by)),
            });
            Ok(listed.collect())
        };
        let (maintenances, left_out) = kind::list::<v1::Maintenance, _, _>(
            &self.context,
            request,
            |request| Key { namespace: request.namespace, name: request.name },
            select,
        )
        .await?;
        Ok(Response::new(v1::ListMaintenancesResponse { maintenances, left_out }))
    }
}

impl Api {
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

fn is_selected(wanted: &Key, known: &SloKey) -> bool {
    known.namespace == wanted.namespace && wanted.selects(&known.name)
}

fn command(namespace: &str, name: String, entry: Option<Entry>, principal: &Principal) -> SystemCommand {
    let (entry, principal) = (entry.map(|entry| ObjectiveEntry { entry: Some(entry) }), Some(codec::principal_to_proto(principal)));
    SystemCommand::ChangeObjective(ChangeObjective { namespace: namespace.to_owned(), name, entry, principal })
}
