//! The service for schedules: apply, read, list, delete, pause, resume, fire, backfill. Changes go
//! to the leader of group 0, which also starts the runs when they are due.

use futures::FutureExt;
use quorus_engine::Timestamp;
use quorus_node_automation::schedules::{
    backfill, decide,
    firing::{self, owned},
    replace::settle,
    view::{NEXT_DEFAULT, NEXT_MAX, local_times, view, view_of_firing, without_ended_runs},
};
use quorus_node_request::{
    admission::Admission,
    definitions::{resource, schedule, schedule::Definition},
    wire::{MESSAGE_BYTES_MAX, RequestContext, SizeLimit, errors, errors::reason, from_proto, limits, to_proto},
};
use quorus_node_service::{
    LeaderCall,
    change::schemas::check_input,
    system::change::{named, propose, propose_at, refused},
};
use quorus_node_service::{ServiceContext, quotas};
use quorus_node_state::{
    codec,
    system::{Draft, ScheduleKey, SystemAnswer, SystemCommand},
};
use quorus_proto::{
    log::{
        self, ApplySchedule, BackfillSchedule, ChangeSchedule, DeleteSchedule, FireSchedule, PauseSchedule, ResumeSchedule,
        ScheduleChanged, ScheduleRange, StoredSchedule, change_schedule::Change, schedule_changed::Verdict,
    },
    v1::{self, OverlapPolicy, schedule_service_client::ScheduleServiceClient, schedule_service_server::ScheduleService},
};
use tonic::{Code, Request, Response, Status, transport::Channel};

use super::calendars;
use crate::{Api, Reply};

fn client(channel: Channel) -> ScheduleServiceClient<Channel> {
    ScheduleServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX)
}

#[quorus_macros::service]
impl ScheduleService for Api {
    async fn apply_schedule(&self, request: Request<v1::ApplyScheduleRequest>) -> Reply<v1::ApplyScheduleResponse> {
        let request_context = RequestContext::of(&request);
        let message = request.into_inner();
        let _permit = self.context.admission.change()?;
        let mut checked =
            Checked::of(&self.context, message.schedule.clone().unwrap_or_default(), principal(message.principal.clone())).await?;
        self.context.port.read_barrier().await?;
        let warnings = checked.judge(&self.context, &self.context.draft(&[])?)?;
        let (key, bytes, digest) = (checked.key, checked.apply.definition.clone(), checked.apply.digest.clone());
        let command = SystemCommand::ApplySchedule(checked.apply);
        quotas::check_command(&self.context, &key.namespace, &command)?;
        if message.dry_run {
            let known = self.fresh_schedule(&key).await?;
            let changed = known.as_ref().is_none_or(|known| known.digest != digest);
            let state = StoredSchedule { definition: bytes, digest, ..known.unwrap_or_default() };
            let schedule = Some(self.shown_schedule(&key, &state, message.next, 0).await?);
            return Ok(Response::new(v1::ApplyScheduleResponse { schedule, changed, warnings }));
        }
        let group = self.context.system_group()?;
        let here = || async {
            let from = match settle(&self.context, &group, &key, &digest).await? {
                Ok(from) => from,
                Err(status) => return Some(Err(status)),
            };
            let answer = match verdict(&key, propose_at(&self.context, &request_context, &group, &command, from).await?) {
                Ok(answer) => answer,
                Err(status) => return Some(Err(status)),
            };
            let schedule = self.shown_schedule(&key, &answer.state.clone().unwrap_or_default(), message.next, 0).await;
            let changed = answer.verdict() == Verdict::Changed;
            Some(schedule.map(|schedule| v1::ApplyScheduleResponse { schedule: Some(schedule), changed, warnings: warnings.clone() }))
        };
        LeaderCall::new(&self.context, &request_context, &message)
            .with_permit()
            .of_group(&group, here, |channel, request| async move { client(channel).apply_schedule(request).await })
            .await
    }

    async fn get_schedule(&self, request: Request<v1::GetScheduleRequest>) -> Reply<v1::GetScheduleResponse> {
        let v1::GetScheduleRequest { mut namespace, name, next } = request.into_inner();
        named(&mut namespace, &name)?;
        let _permit = self.context.admission.read()?;
        let key = ScheduleKey::new(namespace, name);
        let state = self.existing_schedule(&key).await?;
        let schedule = Some(self.shown_schedule(&key, &state, next, limits::RECENT).await?);
        Ok(Response::new(v1::GetScheduleResponse { schedule }))
    }

    async fn list_schedules(&self, request: Request<v1::ListSchedulesRequest>) -> Reply<v1::ListSchedulesResponse> {
        let size_limit = SizeLimit::of(request.metadata())?;
        let v1::ListSchedulesRequest { mut namespace, page_size, page_token } = request.into_inner();
        named(&mut namespace, "any")?;
        let _permit = self.context.admission.read()?;
        let after = Some(page_token.as_str()).filter(|token| !token.is_empty());
        let page = self
            .context
            .system
            .list_schedules(&namespace, after, limits::page_size(page_size))
            .map_err(|error| errors::internal(&error))?;
        let one = |(name, state): &(String, StoredSchedule)| view(&self.context, &ScheduleKey::new(&namespace, name), state, 1, 1);
        let mut schedules = page.schedules.iter().map(one).collect::<Result<Vec<_>, _>>()?;
        without_ended_runs(&self.context, &namespace, &mut schedules).boxed().await;
        let is_cut = size_limit.cut(&mut schedules) > 0;
        let next = if is_cut { page.schedules.get(schedules.len() - 1).map(|(name, _)| name.clone()) } else { page.next };
        Ok(Response::new(v1::ListSchedulesResponse { schedules, next_page_token: next.unwrap_or_default() }))
    }

    async fn delete_schedule(&self, request: Request<v1::DeleteScheduleRequest>) -> Reply<v1::DeleteScheduleResponse> {
        let (request_context, message, _permit) = self.admit(request, Admission::change)?;
        let key = ScheduleKey::new(&message.namespace, &message.name);
        let command = change(&key, message.principal.clone(), Change::Delete(DeleteSchedule {}));
        let group = self.context.system_group()?;
        let here = || async {
            let answer = self.ask_schedule(&request_context, &group, &key, &command).await?;
            Some(answer.map(|_| v1::DeleteScheduleResponse {}))
        };
        // A repeated deletion would find nothing to delete. So it is not repeated after an unknown
        // outcome, and the caller gets that error.
        LeaderCall::new(&self.context, &request_context, &message)
            .with_permit()
            .at_most_once()
            .of_group(&group, here, |channel, request| async move { client(channel).delete_schedule(request).await })
            .await
    }

    async fn pause_schedule(&self, request: Request<v1::PauseScheduleRequest>) -> Reply<v1::PauseScheduleResponse> {
        let (request_context, message, _permit) = self.admit(request, Admission::change)?;
        let key = ScheduleKey::new(&message.namespace, &message.name);
        limits::check_reason(&message.reason)?;
        let command = change(&key, message.principal.clone(), Change::Pause(PauseSchedule { reason: message.reason.clone() }));
        let group = self.context.system_group()?;
        let here = || async {
            let schedule = self.changed_schedule(&request_context, &group, &key, &command).await?;
            Some(schedule.map(|schedule| v1::PauseScheduleResponse { schedule: Some(schedule) }))
        };
        LeaderCall::new(&self.context, &request_context, &message)
            .with_permit()
            .of_group(&group, here, |channel, request| async move { client(channel).pause_schedule(request).await })
            .await
    }

    async fn resume_schedule(&self, request: Request<v1::ResumeScheduleRequest>) -> Reply<v1::ResumeScheduleResponse> {
        let (request_context, message, _permit) = self.admit(request, Admission::change)?;
        let key = ScheduleKey::new(&message.namespace, &message.name);
        let command = change(&key, message.principal.clone(), Change::Resume(ResumeSchedule {}));
        let group = self.context.system_group()?;
        let here = || async {
            let schedule = self.changed_schedule(&request_context, &group, &key, &command).await?;
            Some(schedule.map(|schedule| v1::ResumeScheduleResponse { schedule: Some(schedule) }))
        };
        LeaderCall::new(&self.context, &request_context, &message)
            .with_permit()
            .of_group(&group, here, |channel, request| async move { client(channel).resume_schedule(request).await })
            .await
    }

    async fn trigger_schedule(&self, request: Request<v1::TriggerScheduleRequest>) -> Reply<v1::TriggerScheduleResponse> {
        let (request_context, mut message, _permit) = self.admit(request, Admission::change)?;
        fill_request_id(&mut message.request_id)?;
        let key = ScheduleKey::new(&message.namespace, &message.name);
        if self.context.access.is_secure() {
            owned(&key, &self.existing_schedule(&key).await?).decide(&self.context)?;
        }
        let group = self.context.system_group()?;
        let here = || async {
            let policy = match self.overlap_policy(&key, message.overlap).await {
                Ok(policy) => policy,
                Err(status) => return Some(Err(status)),
            };
            let fire = FireSchedule {
                request_id: format!("fire:{}", message.request_id),
                run_id: decide::manual_run_id(&key.name, &message.request_id),
                overlap: policy.into(),
            };
            let answer =
                self.ask_schedule(&request_context, &group, &key, &change(&key, message.principal.clone(), Change::Fire(fire))).await?;
            Some(answer.map(|answer| v1::TriggerScheduleResponse { firing: answer.firing.map(view_of_firing) }))
        };
        LeaderCall::new(&self.context, &request_context, &message)
            .with_permit()
            .of_group(&group, here, |channel, request| async move { client(channel).trigger_schedule(request).await })
            .await
    }

    async fn backfill_schedule(&self, request: Request<v1::BackfillScheduleRequest>) -> Reply<v1::BackfillScheduleResponse> {
        let (request_context, mut message, _permit) = self.admit(request, Admission::change)?;
        fill_request_id(&mut message.request_id)?;
        let key = ScheduleKey::new(&message.namespace, &message.name);
        errors::must(OverlapPolicy::try_from(message.overlap).is_ok(), "overlap", "is not a policy that this version knows")?;
        let state = self.existing_schedule(&key).await?;
        owned(&key, &state).decide(&self.context)?;
        let definition = self.compiled_schedule(&state)?;
        let (after, until) = backfill::range(&definition.timing, &message, self.context.clock.now())
            .map_err(|violation| errors::invalid(vec![violation]))?;
        let (count, times) = times_of(&definition, after, until)?;
        if message.dry_run || count == 0 {
            return Ok(Response::new(v1::BackfillScheduleResponse { count, times, id: String::new() }));
        }
        let answer = v1::BackfillScheduleResponse { count, times, id: backfill::id(&message.request_id) };
        let range = ScheduleRange {
            id: answer.id.clone(),
            done_until_ms: after.0,
            until_ms: until.0,
            overlap: match message.overlap() {
                OverlapPolicy::Unspecified => log::OverlapPolicy::Allow,
                policy => schedule::stored_policy(policy),
            }
            .into(),
            principal: Some(principal(message.principal.clone())),
        };
        let backfill = BackfillSchedule { request_id: format!("backfill:{}", message.request_id), range: Some(range) };
        let command = change(&key, message.principal.clone(), Change::Backfill(backfill));
        let group = self.context.system_group()?;
        let here = || async {
            let changed = self.ask_schedule(&request_context, &group, &key, &command).await?;
            Some(changed.map(|_| answer.clone()))
        };
        LeaderCall::new(&self.context, &request_context, &message)
            .with_permit()
            .of_group(&group, here, |channel, request| async move { client(channel).backfill_schedule(request).await })
            .await
    }

    async fn cancel_backfill(&self, request: Request<v1::CancelBackfillRequest>) -> Reply<v1::CancelBackfillResponse> {
        let (request_context, message, _permit) = self.admit(request, Admission::change)?;
        self.existing_schedule(&ScheduleKey::new(&message.namespace, &message.name)).await?;
        let by = principal(message.principal.clone());
        backfill::cancel(&self.context, &request_context, &message, by).boxed().await.map(Response::new)
    }

    async fn list_firings(&self, request: Request<v1::ListFiringsRequest>) -> Reply<v1::ListFiringsResponse> {
        let size_limit = SizeLimit::of(request.metadata())?;
        let v1::ListFiringsRequest { mut namespace, name, statuses, page_size, page_token } = request.into_inner();
        named(&mut namespace, &name)?;
        let _permit = self.context.admission.read()?;
        let before = match page_token.as_str() {
            "" => u64::MAX,
            token => token.parse().map_err(|_| errors::invalid_field("page_token", "is not one that a list returned"))?,
        };
        let key = ScheduleKey::new(namespace, name);
        self.existing_schedule(&key).await?;
        let limit = limits::page_size(page_size);
        let statuses: std::collections::BTreeSet<_> = statuses.into_iter().collect();
        let mut firings: Vec<v1::Firing> = Vec::new();
        let mut more = false;
        let visitor = |firing: log::Firing| {
            let firing = view_of_firing(firing);
            if statuses.is_empty() || statuses.contains(&firing.status) {
                if firings.len() == limit {
                    more = true;
                    return false;
                }
                firings.push(firing);
            }
            true
        };
        self.context.system.visit_firings(&key, before, visitor).map_err(|error| errors::internal(&error))?;
        more |= size_limit.cut(&mut firings) > 0;
        let next_page_token = firings.last().filter(|_| more).map(|last| last.number.to_string()).unwrap_or_default();
        Ok(Response::new(v1::ListFiringsResponse { firings, next_page_token }))
    }

    async fn apply_calendar(&self, request: Request<v1::ApplyCalendarRequest>) -> Reply<v1::ApplyCalendarResponse> {
        calendars::apply(self, request).await
    }

    async fn delete_calendar(&self, request: Request<v1::DeleteCalendarRequest>) -> Reply<v1::DeleteCalendarResponse> {
        calendars::delete(self, request).await
    }

    async fn list_calendars(&self, request: Request<v1::ListCalendarsRequest>) -> Reply<v1::ListCalendarsResponse> {
        calendars::list(self, request).await
    }

    async fn override_calendar(&self, request: Request<v1::OverrideCalendarRequest>) -> Reply<v1::OverrideCalendarResponse> {
        calendars::override_days(self, request).await
    }
}

impl Api {
    /// Proposes a change of a schedule. Fails if the schedule does not exist or takes no more
    /// firings.
    async fn ask_schedule(
        &self,
        request_context: &RequestContext,
        group: &quorus_raft::Group,
        key: &ScheduleKey,
        command: &SystemCommand,
    ) -> Option<Result<Box<ScheduleChanged>, Status>> {
        // The time of a change says which firings a pause skips. A node that was started with a wrong clock can lead for a while.
        if self.context.clock_bound.is_outside() {
            return None;
        }
        Some(verdict(key, propose(&self.context, request_context, group, command).await?))
    }

    /// Proposes a change of a schedule, and returns the schedule after it.
    async fn changed_schedule(
        &self,
        request_context: &RequestContext,
        group: &quorus_raft::Group,
        key: &ScheduleKey,
        command: &SystemCommand,
    ) -> Option<Result<v1::ScheduleState, Status>> {
        Some(match self.ask_schedule(request_context, group, key, command).await? {
            Ok(answer) => self.shown_schedule(key, &answer.state.unwrap_or_default(), NEXT_DEFAULT, limits::RECENT).await,
            Err(status) => Err(status),
        })
    }

    /// A schedule as clients see it, with this many next times and latest firings.
    async fn shown_schedule(
        &self,
        key: &ScheduleKey,
        state: &StoredSchedule,
        next: u32,
        recent: usize,
    ) -> Result<v1::ScheduleState, Status> {
        let mut schedule = view(&self.context, key, state, next, recent)?;
        without_ended_runs(&self.context, &key.namespace, std::slice::from_mut(&mut schedule)).boxed().await;
        Ok(schedule)
    }

    fn find_schedule(&self, key: &ScheduleKey) -> Result<Option<StoredSchedule>, Status> {
        self.context.system.schedule(key).map_err(|error| errors::internal(&error))
    }

    /// Reads a schedule after a read barrier, so that it includes all acknowledged changes.
    async fn fresh_schedule(&self, key: &ScheduleKey) -> Result<Option<StoredSchedule>, Status> {
        self.context.system_group()?.read_barrier().await.map_err(|_| errors::no_leader(0))?;
        self.find_schedule(key)
    }

    async fn existing_schedule(&self, key: &ScheduleKey) -> Result<StoredSchedule, Status> {
        self.fresh_schedule(key).await?.ok_or_else(|| not_found(key))
    }

    fn compiled_schedule(&self, state: &StoredSchedule) -> Result<Definition, Status> {
        let compiled = self.context.system.schedule_definition(state.definition.clone());
        let unreadable = |error| errors::status(Code::Internal, reason::INTERNAL, format!("the definition can't be read: {error}"));
        compiled.map(|(_, definition)| definition).map_err(unreadable)
    }

    /// The overlap policy of a firing by request: the policy in the request, or else the
    /// schedule's.
    async fn overlap_policy(&self, key: &ScheduleKey, asked: i32) -> Result<log::OverlapPolicy, Status> {
        match OverlapPolicy::try_from(asked) {
            Ok(OverlapPolicy::Unspecified) => Ok(self.compiled_schedule(&self.existing_schedule(key).await?)?.overlap),
            Ok(policy) => Ok(schedule::stored_policy(policy)),
            Err(_) => Err(errors::invalid_field("overlap", "is not a policy that this version knows")),
        }
    }
}

/// A schedule whose fields are valid.
pub(super) struct Checked {
    pub(super) key: ScheduleKey,
    pub(super) apply: ApplySchedule,
    schedule: v1::Schedule,
    definition: Definition,
}

impl Checked {
    pub(super) async fn of(context: &ServiceContext, mut schedule: v1::Schedule, principal: log::Principal) -> Result<Self, Status> {
        let definition = schedule::compile(&schedule).map_err(|problems| refused(&problems))?;
        let metadata = schedule.metadata.get_or_insert_default();
        named(&mut metadata.namespace, &metadata.name)?;
        let key = ScheduleKey::new(&metadata.namespace, &metadata.name);
        let applied = StoredSchedule { applied_by: Some(principal.clone()), ..StoredSchedule::default() };
        owned(&key, &applied).decide_when_applied(context).await?;
        let ((bytes, digest), ScheduleKey { namespace, name }) = (schedule::canonical(&schedule), key.clone());
        Ok(Self {
            key,
            apply: ApplySchedule { namespace, name, definition: bytes, digest, principal: Some(principal) },
            schedule,
            definition,
        })
    }

    /// Judges the schedule among the workflows and calendars of `state`. Returns the warnings.
    pub(super) fn judge(&mut self, context: &ServiceContext, state: &Draft<'_>) -> Result<Vec<v1::Problem>, Status> {
        let Self { key, schedule, definition, apply } = self;
        let book = &state.resources;
        definition.leave_out(|name| book.calendars.get(name).map(|calendar| calendar.resource.clone()));
        if let Some(problem) = schedule::never_fires(schedule, definition, context.clock.now()) {
            return Err(refused(&[problem]));
        }
        let run = &definition.run;
        let mut problems = Vec::new();
        let known = state.workflow(&key.namespace, &run.workflow, run.workflow_version).map_err(|error| errors::internal(&error))?;
        if known.is_none() {
            let message = format!("workflow `{}` is not applied yet; firings fail until it is", run.workflow);
            problems.push(quorus_language::Problem::error("spec.run.workflow", "unknown-workflow", message));
        }
        if let Some(version) = known.filter(|version| !version.is_damaged()) {
            let plan = context.plans.compile(&version.digest, version.workflow.clone()).map_err(|error| errors::internal(&error))?;
            let now = log::Firing { scheduled_at: Some(to_proto::time(context.clock.now())), ..log::Firing::default() };
            let checked = firing::input(key, definition, &now).and_then(|input| {
                check_input(&plan, input.map(from_proto::payload).as_ref()).map_err(|status| status.message().to_owned())
            });
            if let Err(why) = checked {
                let message = format!("workflow `{}` can't be started with this input, so firings fail: {why}", run.workflow);
                problems.push(quorus_language::Problem::error("spec.run.input", "unfit-input", message));
            }
        }

        for (index, name) in definition.not_on.iter().enumerate().filter(|(_, name)| !book.calendars.contains_key(*name)) {
            let message = format!("calendar `{name}` is not applied yet; the schedule fires on its days until it is");
            problems.push(quorus_language::Problem::error(format!("spec.not_on[{index}]"), "unknown-calendar", message));
        }
        if let Some(known) =
            context.system.schedule(key).map_err(|error| errors::internal(&error))?.filter(|known| known.digest != apply.digest)
            && let Ok((_, old)) = context.system.schedule_definition(known.definition.clone())
        {
            problems.extend(super::consequences::of_schedule(&known, &old, definition, context.clock.now()));
        }
        Ok(problems.into_iter().map(|problem| v1::Problem { warning: true, ..resource::wire(problem) }).collect())
    }
}

/// Converts the answer of group 0 to the changed schedule, or to an error.
fn verdict(key: &ScheduleKey, answer: Result<SystemAnswer, Status>) -> Result<Box<ScheduleChanged>, Status> {
    match answer? {
        SystemAnswer::Schedule(changed) => match changed.verdict() {
            Verdict::Unknown => Err(not_found(key)),
            Verdict::Full => Err(errors::overloaded("firings and backfills of this schedule")),
            Verdict::Changed | Verdict::Unchanged | Verdict::Stale | Verdict::Unspecified => Ok(changed),
        },
        _ => Err(errors::outcome_unknown()),
    }
}

/// Counts the times of a schedule in a range, and returns the first of them.
fn times_of(definition: &Definition, after: Timestamp, until: Timestamp) -> Result<(u64, Vec<v1::ScheduleTime>), Status> {
    let count = definition.timing.span(after, until, backfill::TIMES_MAX + 1).map_or(0, |(_, count)| count);
    if count > backfill::TIMES_MAX {
        let message = format!("has more than {} times; split the backfill into parts", backfill::TIMES_MAX);
        return Err(errors::invalid_field("until", message));
    }
    Ok((count, local_times(definition, 0, after, NEXT_MAX, Some(until))))
}

fn change(key: &ScheduleKey, who: Option<v1::Principal>, change: Change) -> SystemCommand {
    let (namespace, name) = (key.namespace.clone(), key.name.clone());
    SystemCommand::ChangeSchedule(ChangeSchedule { namespace, name, principal: Some(principal(who)), change: Some(change) }.into())
}

/// Converts a client's principal to its stored form. Under access rules, the result is the authenticated
/// caller.
fn principal(principal: Option<v1::Principal>) -> log::Principal {
    codec::principal_to_proto(&from_proto::principal(principal))
}

fn fill_request_id(request_id: &mut String) -> Result<(), Status> {
    if request_id.is_empty() {
        *request_id = uuid::Uuid::new_v4().to_string();
    }
    errors::must(request_id.len() <= limits::NAME_CHARS_MAX, "request_id", "has at most 200 characters")
}

fn not_found(key: &ScheduleKey) -> Status {
    let message = format!("there is no schedule {:?} in namespace {:?}", key.name, key.namespace);
    errors::status(Code::NotFound, reason::SCHEDULE_NOT_FOUND, message)
}
