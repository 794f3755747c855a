//! The methods for calendars: apply, delete, list and override. Changes go to the leader of group 0.

use prost::Message as _;
use quorus_engine::Principal;
use quorus_node_request::wire::{RequestContext, errors, errors::reason, to_proto};
use quorus_node_service::ServiceContext;
use quorus_node_service::system::{change::change_resource, overrides};
use quorus_node_state::system::{SystemCommand, calendar_entry, calendar_override_entry};
use quorus_proto::v1;
use tonic::{Code, Request, Response, Status};

use super::kind::{self, Key, Kind};
use crate::{Api, Reply};

impl Kind for v1::Calendar {
    fn check(&self, _: &ServiceContext) -> Result<(), Status> {
        kind::refuse(quorus_language::calendar_problems(self))
    }

    fn command(key: &Key, definition: Option<Self>, principal: &Principal) -> Result<SystemCommand, Status> {
        Ok(kind::resource_command(calendar_entry(&key.name), definition, principal))
    }

    fn not_found(key: &Key) -> Status {
        errors::status(Code::NotFound, reason::CALENDAR_NOT_FOUND, format!("there is no calendar with the name {:?}", key.name))
    }
}

pub(crate) async fn apply(api: &Api, request: Request<v1::ApplyCalendarRequest>) -> Reply<v1::ApplyCalendarResponse> {
    let (changed, revision) = kind::apply(&api.context, request, |request| (request.calendar, request.principal)).await?;
    Ok(Response::new(v1::ApplyCalendarResponse { changed, revision }))
}

pub(crate) async fn delete(api: &Api, request: Request<v1::DeleteCalendarRequest>) -> Reply<v1::DeleteCalendarResponse> {
    let (revision, warnings) =
        kind::delete::<v1::Calendar, _>(&api.context, request, |request| (Key::shared(request.name), request.principal)).await?;
    Ok(Response::new(v1::DeleteCalendarResponse { revision, warnings }))
}

pub(crate) async fn list(api: &Api, request: Request<v1::ListCalendarsRequest>) -> Reply<v1::ListCalendarsResponse> {
    let select = |key: &Key| {
        let (book, now) = (api.context.system.resources(), api.context.clock.now());
        let listed = book.calendars.iter().filter(|(name, _)| key.selects(name)).map(|(name, calendar)| v1::CalendarStatus {
            calendar: Some(calendar.resource.message.clone()),
            changed_at: Some(to_proto::time(calendar.changed_at)),
            changed_by: Some(to_proto::principal(&calendar.changed_by)),
            overridden: book.overridden_at(name, now).map(overrides::status),
        });
        Ok(listed.collect())
    };
    let (calendars, left_out) =
        kind::list::<v1::Calendar, _, _>(&api.context, request, |request| Key::shared(request.name), select).await?;
    Ok(Response::new(v1::ListCalendarsResponse { calendars, left_out }))
}

pub(crate) async fn override_days(api: &Api, request: Request<v1::OverrideCalendarRequest>) -> Reply<v1::OverrideCalendarResponse> {
    let request_context = RequestContext::of(&request);
    let v1::OverrideCalendarRequest { name, lasts, reason, principal } = request.into_inner();
    let _permit = api.context.admission.change()?;
    let wanted = overrides::wanted(&api.context, lasts, reason)?;
    api.context.port.read_barrier().await?;
    if !api.context.system.resources().calendars.contains_key(&name) {
        return Err(v1::Calendar::not_found(&Key::shared(name)));
    }
    let wanted = wanted.map(|made| made.encode_to_vec().into()).unwrap_or_default();
    let (changed, _) = change_resource(&api.context, &request_context, calendar_override_entry(&name), wanted, principal).await?;
    Ok(Response::new(v1::OverrideCalendarResponse { changed }))
}
