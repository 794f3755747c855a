//! The methods for calendars: apply, delete, list and override. Changes go to the leader of group 0.

use bytes::Bytes;
use prost::Message as _;
use quorus_node_request::wire::{RequestContext, SizeLimit, errors, errors::reason, to_proto};
use quorus_node_service::system::{change::change_resource, overrides};
use quorus_node_state::system::{calendar_entry, calendar_override_entry};
use quorus_proto::v1;
use tonic::{Code, Request, Response, Status};

use crate::Api;

pub(crate) async fn apply(api: &Api, request: Request<v1::ApplyCalendarRequest>) -> Result<Response<v1::ApplyCalendarResponse>, Status> {
    let request_context = RequestContext::of(&request);
    let v1::ApplyCalendarRequest { calendar, principal } = request.into_inner();
    let _permit = api.context.admission.change()?;
    let calendar = calendar.ok_or_else(|| errors::invalid(vec![("calendar".into(), "is required".into())]))?;
    let problems = quorus_spec::calendar_problems(&calendar);
    if !problems.is_empty() {
        return Err(errors::invalid(problems));
    }
    let name = calendar.metadata.as_ref().map(|metadata| metadata.name.clone()).unwrap_or_default();
    let (changed, revision) =
        change_resource(&api.context, &request_context, calendar_entry(&name), calendar.encode_to_vec().into(), principal).await?;
    Ok(Response::new(v1::ApplyCalendarResponse { changed, revision }))
}

pub(crate) async fn delete(api: &Api, request: Request<v1::DeleteCalendarRequest>) -> Result<Response<v1::DeleteCalendarResponse>, Status> {
    let request_context = RequestContext::of(&request);
    let v1::DeleteCalendarRequest { name, principal } = request.into_inner();
    let _permit = api.context.admission.change()?;
    let (existed, revision) = change_resource(&api.context, &request_context, calendar_entry(&name), Bytes::new(), principal).await?;
    if existed { Ok(Response::new(v1::DeleteCalendarResponse { revision })) } else { Err(not_found(&name)) }
}

pub(crate) async fn list(api: &Api, request: Request<v1::ListCalendarsRequest>) -> Result<Response<v1::ListCalendarsResponse>, Status> {
    let size_limit = SizeLimit::of(request.metadata())?;
    let name = request.into_inner().name;
    let _permit = api.context.admission.read()?;
    api.context.port.read_barrier().await?;
    let (book, now) = (api.context.system.resources(), api.context.clock.now());
    if !name.is_empty() && !book.calendars.contains_key(&name) {
        return Err(not_found(&name));
    }
    let listed = book.calendars.iter().filter(|(known, _)| name.is_empty() || **known == name);
    let mut calendars: Vec<_> = listed
        .map(|(name, calendar)| v1::CalendarStatus {
            calendar: Some(calendar.resource.message.clone()),
            changed_at: Some(to_proto::time(calendar.changed_at)),
            changed_by: Some(to_proto::principal(&calendar.changed_by)),
            overridden: book.overridden_at(name, now).map(overrides::status),
        })
        .collect();
    let left_out = size_limit.cut(&mut calendars);
    Ok(Response::new(v1::ListCalendarsResponse { calendars, left_out }))
}

pub(crate) async fn override_days(
    api: &Api,
    request: Request<v1::OverrideCalendarRequest>,
) -> Result<Response<v1::OverrideCalendarResponse>, Status> {
    let request_context = RequestContext::of(&request);
    let v1::OverrideCalendarRequest { name, lasts, reason, principal } = request.into_inner();
    let _permit = api.context.admission.change()?;
    let wanted = overrides::wanted(&api.context, lasts, reason)?;
    api.context.port.read_barrier().await?;
    if !api.context.system.resources().calendars.contains_key(&name) {
        return Err(not_found(&name));
    }
    let wanted = wanted.map(|made| made.encode_to_vec().into()).unwrap_or_default();
    let (changed, _) = change_resource(&api.context, &request_context, calendar_override_entry(&name), wanted, principal).await?;
    Ok(Response::new(v1::OverrideCalendarResponse { changed }))
}

fn not_found(name: &str) -> Status {
    errors::status(Code::NotFound, reason::CALENDAR_NOT_FOUND, format!("there is no calendar with the name {name:?}"))
}
