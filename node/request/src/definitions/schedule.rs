//! The definition of a schedule: checks it, and compiles its cron pattern and expressions.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quorus_engine::{Expect, ExpectDefinition, FormulaTemplate, Millis, Timestamp, Zone};
use quorus_language::Problem;
use quorus_proto::{
    log::OverlapPolicy,
    v1::{self, RunTemplate, Schedule, ScheduleSpec, schedule_spec},
};
use sha2::{Digest, Sha256};

use super::{
    calendar::Calendar,
    cron::Cron,
    resource::{self, millis, missing},
    timing::{Timing, TimingRule, parse_time},
};
use crate::wire::SameName;

/// The `kind` in a schedule's definition.
pub const KIND: &str = "Schedule";
/// The variables that expressions of a schedule can read.
const ROOTS: &[&str] = &["schedule"];

const SECOND: i64 = 1000;
const HOUR: i64 = 3600 * SECOND;
const CATCH_UP_DEFAULT: i64 = HOUR;
/// Shortest catch-up window, in milliseconds. With a shorter one, an ordinary change of the leader
/// would lose firings.
const CATCH_UP_MIN: i64 = 10 * SECOND;
const JITTER_MAX: i64 = 24 * HOUR;

/// A schedule's definition with compiled expressions.
#[derive(Debug)]
pub struct Definition {
    /// The nominal times. They include the days of calendars until [`Definition::leave_out`] is called.
    pub timing: Timing,
    /// Names of the calendars on whose days the schedule does not fire.
    pub not_on: Vec<String>,
    pub overlap: OverlapPolicy,
    /// A firing that is late by more than this many milliseconds is skipped.
    pub catch_up_window: i64,
    /// Longest random delay of a firing, in milliseconds.
    pub jitter: i64,
    pub run: RunTemplate,
    pub input: Option<FormulaTemplate>,
    /// The time by which the run of a firing should be done.
    pub expect: Option<Expect>,
    /// Mistakes that are refused in a new definition, but were allowed when this one was stored.
    pub outdated: Vec<Problem>,
}

impl Definition {
    /// Removes the days of the schedule's calendars from its nominal times. `calendar` finds a calendar by its name.
    pub fn leave_out(&mut self, calendar: impl Fn(&str) -> Option<Arc<Calendar>>) {
        let names: std::collections::BTreeSet<_> = self.not_on.iter().collect();
        self.timing.not_on = names.into_iter().filter_map(|name| calendar(name)).collect();
    }

    /// The delay of a nominal time, in milliseconds. It depends only on the schedule and the time,
    /// so every leader computes the same delay.
    pub fn jitter_of(&self, uid: u64, nominal: Timestamp) -> i64 {
        if self.jitter == 0 {
            return 0;
        }
        let mut hash = Sha256::new();
        hash.update(uid.to_be_bytes());
        hash.update(nominal.0.to_be_bytes());
        let digest = hash.finalize();
        let number = digest.iter().take(7).fold(0_i64, |number, byte| number << 8 | i64::from(*byte));
        number % (self.jitter + 1)
    }
}

/// The canonical bytes of a definition, and their SHA-256.
pub fn canonical(schedule: &Schedule) -> (Bytes, Bytes) {
    let mut schedule = schedule.clone();
    if let Some(input) = schedule.spec.as_mut().and_then(|spec| spec.run.as_mut()).and_then(|run| run.input.as_mut()) {
        resource::sort_template(input);
    }
    resource::encode(&schedule)
}

/// Decodes and compiles a stored definition. The definition was valid when it was stored. If this
/// version is stricter, the definition keeps working. If a newer version has stored it, this
/// version may not understand it.
pub fn decode(bytes: Bytes) -> Result<(Schedule, Definition), String> {
    let size = bytes.len();
    let schedule = Schedule::decode(bytes).map_err(|error| error.to_string())?;
    let definition = resource::compile_stored(size, || compiled(&schedule, true))?;
    Ok((schedule, definition))
}

/// Checks a definition and compiles it.
///
/// # Errors
/// All mistakes in the definition.
pub fn compile(schedule: &Schedule) -> Result<Definition, Vec<Problem>> {
    compiled(schedule, false)
}

/// Compiles only the times of a schedule. Definitions of maintenance use the same fields.
///
/// # Errors
/// All mistakes in them.
pub fn timing(spec: &ScheduleSpec) -> Result<Timing, Vec<Problem>> {
    let mut compiler = Compiler { problems: Vec::new(), stored: false, outdated: Vec::new() };
    let timing = compiler.timing(spec);
    if compiler.problems.is_empty() { timing.ok_or_else(Vec::new) } else { Err(compiler.problems) }
}

fn compiled(schedule: &Schedule, stored: bool) -> Result<Definition, Vec<Problem>> {
    let mut problems = resource::check_header(&schedule.api_version, &schedule.kind, KIND, schedule.metadata.as_ref());
    let Some(spec) = &schedule.spec else {
        problems.push(missing("spec", "add `spec: {cron: ..., run: {workflow: ...}}`"));
        return Err(problems);
    };
    let mut compiler = Compiler { problems, stored, outdated: Vec::new() };
    let timing = compiler.timing(spec);
    let jitter = compiler.duration("spec.jitter", spec.jitter.as_ref(), 0, 0..=JITTER_MAX, "at most 24h");
    let catch_up = "between 10s and 10 years";
    let catch_up_window =
        compiler.duration("spec.catch_up_window", spec.catch_up_window.as_ref(), CATCH_UP_DEFAULT, CATCH_UP_MIN..=i64::MAX, catch_up);
    let overlap = compiler.overlap(spec.overlap);
    let (run, input) = compiler.run(spec.run.as_ref());
    let expect = spec.expect.as_ref().and_then(|expect| compiler.expect(expect));
    match (timing, compiler.problems.is_empty()) {
        (Some(timing), true) => {
            let not_on = spec.not_on.clone();
            Ok(Definition { timing, not_on, overlap, catch_up_window, jitter, run, input, expect, outdated: compiler.outdated })
        }
        _ => Err(compiler.problems),
    }
}

/// Converts an overlap policy of the API to the one that firings are stored with.
pub fn stored_policy(policy: v1::OverlapPolicy) -> OverlapPolicy {
    OverlapPolicy::from_proto(policy).unwrap_or_default()
}

/// The mistake in a definition that will never fire. `None` if it will fire.
pub fn never_fires(schedule: &Schedule, definition: &Definition, now: Timestamp) -> Option<Problem> {
    if definition.timing.after(now).is_some() {
        return None;
    }
    let when = schedule.spec.as_ref().and_then(|spec| spec.when.as_ref());
    let bounded = definition.timing.not_after.is_some();
    Some(match when {
        Some(schedule_spec::When::At(time)) => {
            Problem::error("spec.at", "never-fires", format!("`{time}` is over, so the schedule would never fire"))
                .with_hint("give a time that is to come, or start a run now with `quorus start`")
        }
        Some(schedule_spec::When::Cron(pattern)) if !bounded => Problem::error(
            "spec.cron",
            "never-fires",
            format!("no day of the calendar matches `{pattern}`, so the schedule would never fire"),
        )
        .with_hint("check the day of month against the month: `0 0 30 2 *` asks for the 30th of February"),
        _ => Problem::error("spec.not_after", "never-fires", "no time comes before `not_after`, so the schedule would never fire")
            .with_hint("move `not_after`, or leave it out"),
    })
}

struct Compiler {
    problems: Vec<Problem>,
    /// True for a stored definition. An earlier version may have accepted what is refused now.
    stored: bool,
    outdated: Vec<Problem>,
}

impl Compiler {
    fn error(&mut self, path: &str, code: &'static str, message: String, hint: &str) {
        self.problems.push(Problem::error(path, code, message).with_hint(hint));
    }

    fn timing(&mut self, spec: &ScheduleSpec) -> Option<Timing> {
        let zone = self.zone(&spec.time_zone);
        let not_before = self.time("spec.not_before", &spec.not_before);
        let not_after = self.time("spec.not_after", &spec.not_after);
        if let (Some(first), Some(last)) = (not_before, not_after)
            && first > last
        {
            self.error("spec.not_after", "bad-range", "`not_after` is before `not_before`".to_owned(), "swap them");
        }
        let when = match &spec.when {
            None => {
                self.problems
                    .push(missing("spec.cron", "say when it fires: `cron: \"0 2 * * *\"`, `every: 15m` or `at: 2026-12-24T18:00:00Z`"));
                None
            }
            Some(schedule_spec::When::Cron(pattern)) => self.cron(pattern).map(TimingRule::Cron),
            Some(schedule_spec::When::Every(period)) => {
                let whole = |path: &str, duration: &prost_types::Duration, problems: &mut Vec<Problem>| {
                    let value = millis(duration).filter(|value| value % SECOND == 0);
                    if value.is_none() {
                        problems.push(Problem::error(path, "bad-duration", format!("`{path}` must be whole seconds, at most 10 years")));
                    }
                    value
                };
                let period = whole("spec.every", period, &mut self.problems);
                let offset = spec.offset.as_ref().map_or(Some(0), |offset| whole("spec.offset", offset, &mut self.problems));
                match (period, offset) {
                    (Some(0), _) => {
                        self.error(
                            "spec.every",
                            "bad-duration",
                            "`every` must be at least 1s".to_owned(),
                            "write for example `every: 15m`",
                        );
                        None
                    }
                    (Some(period), Some(offset)) if offset >= period => {
                        self.error("spec.offset", "bad-duration", "`offset` must be less than `every`".to_owned(), "it shifts all times");
                        None
                    }
                    (Some(period), Some(offset)) => Some(TimingRule::Every { period, offset }),
                    _ => None,
                }
            }
            Some(schedule_spec::When::At(text)) => self.time("spec.at", text).map(TimingRule::At),
        };
        if spec.offset.is_some() && !matches!(spec.when, Some(schedule_spec::When::Every(_))) {
            self.error("spec.offset", "unused-field", "`offset` is only for `every`".to_owned(), "remove it");
        }
        if !spec.time_zone.is_empty() && !matches!(spec.when, Some(schedule_spec::When::Cron(_)) | None) {
            self.error("spec.time_zone", "unused-field", "`time_zone` is only for `cron`".to_owned(), "remove it");
        }
        Some(Timing { when: when?, zone: zone?, not_before, not_after, not_on: Vec::new() })
    }

    fn cron(&mut self, pattern: &str) -> Option<Cron> {
        let why = match Cron::parse(pattern) {
            Ok(cron) => return Some(cron),
            Err(why) => format!("`{pattern}` {why}"),
        };
        if let Some(cron) = self.stored.then(|| Cron::parse_as_before(pattern).ok()).flatten() {
            let message = format!("{why}. An earlier version took it, and the schedule fires as it did there");
            let hint = "see with `quorus schedules next` when it fires, and apply a pattern that means the same";
            self.outdated.push(Problem { warning: true, ..Problem::error("spec.cron", "bad-cron", message).with_hint(hint) });
            return Some(cron);
        }
        self.error("spec.cron", "bad-cron", why, "for example `0 2 * * *`: every day at 02:00");
        None
    }

    fn zone(&mut self, name: &str) -> Option<Arc<Zone>> {
        let zone = Zone::find(if name.is_empty() { "UTC" } else { name });
        if zone.is_none() {
            let given = quorus_text::cut(name, quorus_engine::COMPARED_BYTES_MAX).to_lowercase().replace(' ', "_");
            let to = |known: &str| strsim::osa_distance(&known.to_lowercase(), &given);
            // People often write only the city.
            let distance = |known: &str| to(known).min(to(known.rsplit('/').next().unwrap_or(known)));
            let allowed = (given.len() / 3).min(4);
            let nearest = Zone::names().map(|known| (distance(known), known)).min().filter(|(distance, _)| *distance <= allowed);
            let hint = match nearest {
                Some((_, name)) => format!("did you mean `{name}`?"),
                None => "write an IANA name such as `Europe/Berlin` or `America/New_York`".to_owned(),
            };
            self.error("spec.time_zone", "unknown-time-zone", format!("there is no time zone `{name}`"), &hint);
        }
        zone
    }

    fn time(&mut self, path: &str, text: &str) -> Option<Timestamp> {
        if text.is_empty() && path != "spec.at" {
            return None;
        }
        let time = parse_time(text);
        if time.is_none() {
            let message = format!("`{text}` is not a time as RFC 3339 has it");
            self.error(path, "bad-time", message, "write for example `2026-12-24T18:00:00Z` or `2026-12-24T18:00:00+01:00`");
        }
        time
    }

    fn duration(
        &mut self,
        path: &str,
        duration: Option<&prost_types::Duration>,
        default: i64,
        range: std::ops::RangeInclusive<i64>,
        expected: &str,
    ) -> i64 {
        let Some(duration) = duration else { return default };
        millis(duration).filter(|value| range.contains(value)).unwrap_or_else(|| {
            self.problems.push(Problem::error(path, "bad-duration", format!("`{path}` must be {expected}")));
            default
        })
    }

    fn expect(&mut self, expect: &v1::Expect) -> Option<Expect> {
        if expect.times_usual.is_some() {
            let hint = "put it into the `expect` of the workflow; it then holds for the runs of this schedule, too";
            self.error("spec.expect.times_usual", "invalid-expect", "a schedule can't have `times_usual`".to_owned(), hint);
            return None;
        }
        let range = "between 1ms and 10 years";
        let within = expect.within.as_ref().map(|within| self.duration("spec.expect.within", Some(within), 0, 1..=i64::MAX, range));
        let within = within.map(|within| Millis(u64::try_from(within).unwrap_or(0)));
        if within == Some(Millis(0)) {
            return None;
        }
        let compiled = Expect::new(&ExpectDefinition { within, done_by: expect.done_by.clone(), times_usual: None });
        compiled.map_err(|why| self.error(&format!("spec.expect{}", why.field), "invalid-expect", why.message, why.hint)).ok()
    }

    fn overlap(&mut self, policy: i32) -> OverlapPolicy {
        match v1::OverlapPolicy::try_from(policy) {
            Ok(v1::OverlapPolicy::Unspecified) => OverlapPolicy::Skip,
            Ok(policy) => stored_policy(policy),
            Err(_) => {
                self.error(
                    "spec.overlap",
                    "unknown-value",
                    format!("{policy} is no policy"),
                    "one of: `skip`, `buffer_one`, `allow`, `cancel_other`, `terminate_other`",
                );
                OverlapPolicy::Skip
            }
        }
    }

    fn run(&mut self, run: Option<&RunTemplate>) -> (RunTemplate, Option<FormulaTemplate>) {
        let Some(run) = run else {
            self.problems.push(missing("spec.run", "add `run: {workflow: NAME}`"));
            return (RunTemplate::default(), None);
        };
        if run.workflow.is_empty() {
            self.problems.push(missing("spec.run.workflow", "name the workflow that it starts"));
        }
        self.problems.extend(resource::check_labels("spec.run.labels", run.labels.keys()));
        let input = run.input.as_ref().and_then(|template| {
            let value = resource::template_value("spec.run.input", template).map_err(|problem| vec![problem]);
            let compiled = value.and_then(|value| {
                if !self.stored {
                    resource::count_expressions("spec.run.input", &value, &mut 0)?;
                }
                FormulaTemplate::compile(&value, ROOTS)
                    .map_err(|problems| problems.into_iter().map(|problem| resource::at("spec.run.input", problem)).collect())
            });
            compiled.map_err(|problems: Vec<Problem>| self.problems.extend(problems)).ok()
        });
        (run.clone(), input)
    }
}
