//! Calls for schedules and triggers: one method for each RPC. A method fills in missing fields of
//! the request, and returns the part of the answer that is always there.

use quorus_proto::v1::{self, schedule_service_client::ScheduleServiceClient, trigger_service_client::TriggerServiceClient};
use tonic::{Code, transport::Channel};

use super::{Client, call::Answer};
use crate::{Error, MESSAGE_BYTES_MAX};

fn schedules(channel: Channel) -> ScheduleServiceClient<Channel> {
    ScheduleServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX)
}

fn triggers(channel: Channel) -> TriggerServiceClient<Channel> {
    TriggerServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// Result of a deletion. If the answer to a try was lost and its repetition finds nothing, this
/// counts as success.
fn deleted<T: Default>(answer: Answer<T>) -> Result<T, Error> {
    match answer.result {
        Err(error) if answer.repeated && error.api().is_some_and(|error| error.code == Code::NotFound) => Ok(T::default()),
        result => result,
    }
}

impl Client {
    /// Creates or changes a calendar. Safe to repeat.
    pub async fn apply_calendar(&self, mut request: v1::ApplyCalendarRequest) -> Result<v1::ApplyCalendarResponse, Error> {
        self.fill_principal(&mut request.principal);
        self.call(request, |channel, request| async move { schedules(channel).apply_calendar(request).await }).await
    }

    /// Deletes a calendar. If the answer to a try was lost, the repetition may return "not found" although the first
    /// try deleted it.
    pub async fn delete_calendar(&self, mut request: v1::DeleteCalendarRequest) -> Result<v1::DeleteCalendarResponse, Error> {
        self.fill_principal(&mut request.principal);
        self.call(request, |channel, request| async move { schedules(channel).delete_calendar(request).await }).await
    }

    /// Lists calendars.
    pub async fn list_calendars(&self, request: v1::ListCalendarsRequest) -> Result<v1::ListCalendarsResponse, Error> {
        self.call(request, |channel, request| async move { schedules(channel).list_calendars(request).await }).await
    }

    /// Lets changes begin for a while although a calendar holds them back. Safe to repeat.
    pub async fn override_calendar(&self, mut request: v1::OverrideCalendarRequest) -> Result<v1::OverrideCalendarResponse, Error> {
        self.fill_principal(&mut request.principal);
        self.call(request, |channel, request| async move { schedules(channel).override_calendar(request).await }).await
    }

    /// Creates or changes a schedule. Safe to repeat.
    pub async fn apply_schedule(&self, mut request: v1::ApplyScheduleRequest) -> Result<v1::ApplyScheduleResponse, Error> {
        if let Some(schedule) = &mut request.schedule {
            self.fill_namespace(&mut schedule.metadata.get_or_insert_default().namespace);
        }
        self.fill_principal(&mut request.principal);
        self.call(request, |channel, request| async move { schedules(channel).apply_schedule(request).await }).await
    }

    /// Returns a schedule, with its next times and its last firings.
    pub async fn get_schedule(&self, mut request: v1::GetScheduleRequest) -> Result<v1::ScheduleState, Error> {
        self.fill_namespace(&mut request.namespace);
        let answer = self.call(request, |channel, request| async move { schedules(channel).get_schedule(request).await }).await?;
        answer.schedule.ok_or(Error::Incomplete("schedule"))
    }

    /// Returns a page of the list of schedules.
    pub async fn list_schedules(&self, mut request: v1::ListSchedulesRequest) -> Result<v1::ListSchedulesResponse, Error> {
        self.fill_namespace(&mut request.namespace);
        self.call(request, |channel, request| async move { schedules(channel).list_schedules(request).await }).await
    }

    /// Deletes a schedule together with its firings.
    pub async fn delete_schedule(&self, mut request: v1::DeleteScheduleRequest) -> Result<v1::DeleteScheduleResponse, Error> {
        self.fill_namespace(&mut request.namespace);
        self.fill_principal(&mut request.principal);
        let op = |channel, request| async move { schedules(channel).delete_schedule(request).await };
        deleted(self.call_noting_repeats(request, op).await)
    }

    /// Pauses a schedule, so that it does not fire. Safe to repeat.
    pub async fn pause_schedule(&self, mut request: v1::PauseScheduleRequest) -> Result<v1::ScheduleState, Error> {
        self.fill_namespace(&mut request.namespace);
        self.fill_principal(&mut request.principal);
        let answer = self.call(request, |channel, request| async move { schedules(channel).pause_schedule(request).await }).await?;
        answer.schedule.ok_or(Error::Incomplete("schedule"))
    }

    /// Resumes a paused schedule. Safe to repeat.
    pub async fn resume_schedule(&self, mut request: v1::ResumeScheduleRequest) -> Result<v1::ScheduleState, Error> {
        self.fill_namespace(&mut request.namespace);
        self.fill_principal(&mut request.principal);
        let answer = self.call(request, |channel, request| async move { schedules(channel).resume_schedule(request).await }).await?;
        answer.schedule.ok_or(Error::Incomplete("schedule"))
    }

    /// Fires a schedule now. If the request has no request id, this method creates one, so that its
    /// own repetitions do not fire twice.
    pub async fn trigger_schedule(&self, mut request: v1::TriggerScheduleRequest) -> Result<v1::Firing, Error> {
        self.fill_namespace(&mut request.namespace);
        self.fill_principal(&mut request.principal);
        fill_request_id(&mut request.request_id);
        let answer = self.call(request, |channel, request| async move { schedules(channel).trigger_schedule(request).await }).await?;
        answer.firing.ok_or(Error::Incomplete("firing"))
    }

    /// Fires a schedule for each of its times in a range. If the request has no request id, this
    /// method creates one, so that its own repetitions do not fire twice.
    pub async fn backfill_schedule(&self, mut request: v1::BackfillScheduleRequest) -> Result<v1::BackfillScheduleResponse, Error> {
        self.fill_namespace(&mut request.namespace);
        self.fill_principal(&mut request.principal);
        fill_request_id(&mut request.request_id);
        self.call(request, |channel, request| async move { schedules(channel).backfill_schedule(request).await }).await
    }

    /// Stops backfills of a schedule. Runs that they have started continue. Safe to repeat.
    pub async fn cancel_backfill(&self, mut request: v1::CancelBackfillRequest) -> Result<v1::CancelBackfillResponse, Error> {
        self.fill_namespace(&mut request.namespace);
        self.fill_principal(&mut request.principal);
        self.call(request, |channel, request| async move { schedules(channel).cancel_backfill(request).await }).await
    }

    /// Returns a page of a schedule's firings, newest first.
    pub async fn list_firings(&self, mut request: v1::ListFiringsRequest) -> Result<v1::ListFiringsResponse, Error> {
        self.fill_namespace(&mut request.namespace);
        self.call(request, |channel, request| async move { schedules(channel).list_firings(request).await }).await
    }

    /// Creates or changes a trigger. Safe to repeat.
    pub async fn apply_trigger(&self, mut request: v1::ApplyTriggerRequest) -> Result<v1::ApplyTriggerResponse, Error> {
        if let Some(trigger) = &mut request.trigger {
            self.fill_namespace(&mut trigger.metadata.get_or_insert_default().namespace);
        }
        self.fill_principal(&mut request.principal);
        self.call(request, |channel, request| async move { triggers(channel).apply_trigger(request).await }).await
    }

    /// Returns one trigger.
    pub async fn get_trigger(&self, mut request: v1::GetTriggerRequest) -> Result<v1::TriggerState, Error> {
        self.fill_namespace(&mut request.namespace);
        let answer = self.call(request, |channel, request| async move { triggers(channel).get_trigger(request).await }).await?;
        answer.trigger.ok_or(Error::Incomplete("trigger"))
    }

    /// Returns a page of the list of triggers.
    pub async fn list_triggers(&self, mut request: v1::ListTriggersRequest) -> Result<v1::ListTriggersResponse, Error> {
        self.fill_namespace(&mut request.namespace);
        self.call(request, |channel, request| async move { triggers(channel).list_triggers(request).await }).await
    }

    /// Deletes a trigger. Safe to repeat.
    pub async fn delete_trigger(&self, mut request: v1::DeleteTriggerRequest) -> Result<v1::DeleteTriggerResponse, Error> {
        self.fill_namespace(&mut request.namespace);
        self.fill_principal(&mut request.principal);
        let op = |channel, request| async move { triggers(channel).delete_trigger(request).await };
        deleted(self.call_noting_repeats(request, op).await)
    }

    /// Pauses a trigger, so that it refuses events. Safe to repeat.
    pub async fn pause_trigger(&self, mut request: v1::PauseTriggerRequest) -> Result<v1::TriggerState, Error> {
        self.fill_namespace(&mut request.namespace);
        self.fill_principal(&mut request.principal);
        let answer = self.call(request, |channel, request| async move { triggers(channel).pause_trigger(request).await }).await?;
        answer.trigger.ok_or(Error::Incomplete("trigger"))
    }

    /// Resumes a paused trigger, so that it accepts events again. Safe to repeat.
    pub async fn resume_trigger(&self, mut request: v1::ResumeTriggerRequest) -> Result<v1::TriggerState, Error> {
        self.fill_namespace(&mut request.namespace);
        self.fill_principal(&mut request.principal);
        let answer = self.call(request, |channel, request| async move { triggers(channel).resume_trigger(request).await }).await?;
        answer.trigger.ok_or(Error::Incomplete("trigger"))
    }

    /// Returns what an event would start. Starts nothing.
    pub async fn test_trigger(&self, mut request: v1::TestTriggerRequest) -> Result<v1::TestTriggerResponse, Error> {
        self.fill_namespace(&mut request.namespace);
        if let Some(trigger) = &mut request.trigger {
            self.fill_namespace(&mut trigger.metadata.get_or_insert_default().namespace);
        }
        self.call(request, |channel, request| async move { triggers(channel).test_trigger(request).await }).await
    }
}

fn fill_request_id(request_id: &mut String) {
    if request_id.is_empty() {
        *request_id = uuid::Uuid::new_v4().to_string();
    }
}
