//! A schedule with any `overlap` fires until the faults end. Its runs can outlast its interval, and outages its catch-up window.
//! An operator pauses, resumes, triggers and changes it, and makes and cancels backfills. I25 judges the firings.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use prost_types::Timestamp;
use quorus_chaos_base::random::Rng;
use quorus_check::record::{
    Evidence, Shape,
    automation::{Firing, Schedule, Span},
};
use quorus_sdk::v1::{self, OverlapPolicy};

use super::{ONE_TASK, SUCCEEDED, timed, waits};
use crate::{
    activities::{Activity, Caller, Driver, document, shape, step, workflow},
    plan::{self, FaultKind, Target},
    scene::Scene,
    story::{self, Story},
    world::{World, chance},
};

/// The name of the schedule and of its workflow.
const NAME: &str = "timed";
/// A schedule keeps 1,000 firings. So a long seed has a longer interval.
const TIMES_MAX: u64 = 300;
const CATCH_UP_MS: i64 = 10_000;
/// An outage in which a time is missed.
const OUTAGE: Duration = Duration::from_secs(17);

/// The record of the schedule, once its driver has returned.
#[derive(Default)]
struct Schedules(Mutex<Option<Schedule>>);

pub(crate) fn new(_: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(Schedules::default())
}

impl Activity for Schedules {
    fn definitions(&self) -> Vec<String> {
        vec![workflow(NAME, ONE_TASK)]
    }

    fn shapes(&self) -> Vec<Shape> {
        vec![shape(NAME, vec![step("a", "task", &[])], SUCCEEDED)]
    }

    fn faults(&self, scene: &Scene) -> Vec<(Duration, Duration, FaultKind)> {
        let (at, is_wanted) = (scene.turmoil / 2, Rng::for_purpose(scene.seed, "missed times").percent(15) && !scene.gentle);
        plan::fit(scene, at, OUTAGE).filter(|_| is_wanted).map(|lasts| (at, lasts, FaultKind::PowerLossAll(0))).into_iter().collect()
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            let mut operator = Operator::new(caller);
            let (made, applied) = timed(operator.apply()).await;
            if applied? {
                operator.record.made = made;
                operator.operate().await?;
                *self.0.lock() = Some(operator.finish().await);
            }
            Ok(())
        })
    }

    fn add_to(&self, _: &World, evidence: &mut Evidence) -> anyhow::Result<()> {
        evidence.automation.schedules.extend(self.0.lock().clone());
        Ok(())
    }
}

struct Operator {
    caller: Caller,
    dice: Rng,
    record: Schedule,
}

impl Operator {
    fn new(caller: Caller) -> Self {
        let mut dice = caller.dice();
        let every_ms = dice.between(5, 7).max(caller.scene.turmoil.as_secs() / TIMES_MAX).cast_signed() * 1000;
        let end_ms = wall_ms() + (caller.left().as_secs().cast_signed() * 1000).max(2 * every_ms);
        let record = Schedule {
            workflow: NAME.to_owned(),
            every_ms,
            last_ms: end_ms - end_ms % every_ms,
            catch_up_ms: CATCH_UP_MS,
            overlap: (*dice.one_of(&["skip", "buffer_one", "allow", "cancel_other", "terminate_other"])).to_owned(),
            ..Schedule::default()
        };
        Self { caller, dice, record }
    }

    /// Applies the schedule with a new jitter and length of its runs. False if the faults delayed that until its times were over.
    async fn apply(&mut self) -> anyhow::Result<bool> {
        let Schedule { every_ms, last_ms, catch_up_ms, overlap, .. } = &self.record;
        let (jitter, ms) = (*self.dice.one_of(&["", "jitter: 2s,"]), self.dice.between(3_000, 11_000));
        let input = format!("{{at: '${{schedule.scheduled_at}}', ms: \"${{schedule.cause == 'time' ? {ms} : 800}}\"}}");
        let times = format!("every: {every_ms}ms, not_after: '{}', {jitter} catch_up_window: {catch_up_ms}ms", time(*last_ms));
        let spec = format!("{times}, overlap: {overlap}, run: {{workflow: {NAME}, input: {input}}}");
        let text = [document("Schedule", NAME, &spec)];
        // A node whose clock is ahead refuses a schedule that has no time left by that clock.
        while let Err(error) = self.caller.apply(&text).await {
            if wall_ms() + 1_000 > *last_ms {
                return Ok(false);
            }
            anyhow::ensure!(error.to_string().contains("never") && waits(&self.caller).await, error);
        }
        Ok(true)
    }

    async fn operate(&mut self) -> anyhow::Result<()> {
        let mut number = self.dice.below(4);
        while self.caller.pause(self.record.every_ms.cast_unsigned() * 3 / 2).await {
            number += 1;
            self.caller.cue(Target::Leader(0));
            match number % 4 {
                0 => self.pause().await,
                1 => self.trigger(format!("now-{number}")).await,
                2 => self.backfill(format!("backfill-{number}")).await,
                _ => _ = self.apply().await?,
            }
        }
        Ok(())
    }

    async fn pause(&mut self) {
        let caller = self.caller.clone();
        let request = v1::PauseScheduleRequest { name: NAME.to_owned(), reason: "a test".to_owned(), ..Default::default() };
        let pause = self.switch("pause", || caller.client.pause_schedule(request.clone())).await;
        caller.pause(self.record.every_ms.cast_unsigned() * 3 / 2).await;
        let resume = self.resume().await;
        self.record.pauses.push((pause, resume));
    }

    async fn resume(&mut self) -> Span {
        let caller = self.caller.clone();
        let request = v1::ResumeScheduleRequest { name: NAME.to_owned(), ..Default::default() };
        self.switch("resume", || caller.client.resume_schedule(request.clone())).await
    }

    /// Pauses or resumes, and records if that may take effect once more.
    async fn switch<T, F: Future<Output = Result<T, quorus_sdk::Error>>>(&mut self, what: &str, send: impl Fn() -> F) -> Span {
        let calls = std::cell::Cell::new(0);
        let counted = || {
            calls.set(calls.get() + 1);
            send()
        };
        let (span, _) = timed(self.caller.insist(what, counted)).await;
        self.record.in_doubt.extend((calls.get() > 1).then_some(span));
        span
    }

    async fn trigger(&mut self, request_id: String) {
        let request = v1::TriggerScheduleRequest { name: NAME.to_owned(), request_id, ..Default::default() };
        let send = || self.caller.client.trigger_schedule(request.clone());
        let firing = self.caller.insist("trigger", send).await;
        self.caller.insist("trigger again", send).await;
        self.record.triggered.push(firing.run_id);
    }

    /// Asks for two past times. A backfill with `buffer_one` has to wait, so it can be cancelled.
    async fn backfill(&mut self, request_id: String) {
        let (caller, every_ms) = (&self.caller, self.record.every_ms);
        let times = [2, 1].map(|back| (wall_ms() / every_ms - back) * every_ms);
        let ([from, until], is_cancelled) = (times.map(|at| Some(time(at))), self.dice.percent(60));
        let overlap = if is_cancelled { OverlapPolicy::BufferOne } else { OverlapPolicy::Allow }.into();
        let request = v1::BackfillScheduleRequest { name: NAME.to_owned(), from, until, overlap, request_id, ..Default::default() };
        let id = caller.insist("backfill", || caller.client.backfill_schedule(request.clone())).await.id;
        self.record.backfilled_ms.extend(times);
        if is_cancelled {
            caller.pause(2_000).await;
            let request = v1::CancelBackfillRequest { name: NAME.to_owned(), id, ..Default::default() };
            caller.insist("cancel backfill", || caller.client.cancel_backfill(request.clone())).await;
            self.record.cancelled_ms.extend(times);
        }
    }

    /// Waits until all firings are final.
    async fn finish(mut self) -> Schedule {
        while waits(&self.caller).await {
            let request = v1::ListFiringsRequest { name: NAME.to_owned(), page_size: 1_000, ..Default::default() };
            let Ok(listed) = self.caller.client.list_firings(request).await else { continue };
            self.record.firings = listed.firings.iter().rev().map(firing).collect();
            if is_complete(&self.record) {
                break;
            }
            // A failed call to pause may have arrived after the resume.
            let state = self.caller.client.get_schedule(v1::GetScheduleRequest { name: NAME.to_owned(), ..Default::default() }).await;
            if state.is_ok_and(|state| state.pause.is_some()) {
                self.resume().await;
            }
        }
        for firing in &self.record.firings {
            self.caller.story.count(&format!("firings.{}", if firing.reason.is_empty() { &firing.cause } else { &firing.reason }), 1);
        }
        self.record
    }
}

fn is_complete(record: &Schedule) -> bool {
    let times =
        |cause: &'static str| record.firings.iter().filter(move |firing| firing.cause == cause).flat_map(|firing| record.times_of(firing));
    times("time").any(|time| time == record.last_ms)
        && times("backfill").count() >= record.backfilled_ms.len()
        && times("manual").count() >= record.triggered.len()
        && record.firings.iter().all(|firing| firing.status != "starting" && firing.status != "waiting")
}

fn firing(listed: &v1::Firing) -> Firing {
    let word = |name: &str| name.rsplit('_').next().unwrap_or_default().to_lowercase();
    let ms = |time: Option<Timestamp>| time.map_or(0, quorus_proto::time::millis);
    Firing {
        cause: word(listed.cause().as_str_name()),
        at_ms: ms(listed.scheduled_at),
        count: listed.count.cast_signed(),
        status: word(listed.status().as_str_name()),
        reason: listed.reason.clone(),
        run_id: listed.run_id.clone(),
        decided_ms: ms(listed.decided_at),
        started_ms: ms(listed.started_at),
    }
}

fn wall_ms() -> i64 {
    (chance::WALL_AT_ZERO_S * 1000 + story::now_us() / 1000).cast_signed()
}

fn time(wall_ms: i64) -> Timestamp {
    Timestamp { seconds: wall_ms / 1000, nanos: 0 }
}
