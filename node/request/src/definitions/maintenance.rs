//! Definitions of maintenance: when it takes place, and for which workflows.

use quorus_engine::Timestamp;
use quorus_language::Problem;
use quorus_proto::v1::{self, ScheduleSpec, maintenance_spec, schedule_spec};

use super::{
    resource::{self, millis, missing},
    schedule,
    timing::Timing,
};

const KIND: &str = "Maintenance";
const LASTS_MAX: i64 = 7 * 24 * 60 * 60 * 1000;
/// The largest number of starts that are examined to find the end of overlapping maintenance.
const BEGINNINGS_MAX: u64 = 1_000;

/// A compiled definition of maintenance.
#[derive(Clone, Debug)]
pub struct Definition {
    /// The workflows that the maintenance applies to. Empty if it applies to all.
    workflows: Vec<String>,
    timing: Timing,
    lasts: i64,
}

/// Checks a definition and compiles it.
///
/// # Errors
/// All mistakes in the definition.
pub fn compile(maintenance: &v1::Maintenance) -> Result<Definition, Vec<Problem>> {
    let mut problems = resource::check_header(&maintenance.api_version, &maintenance.kind, KIND, maintenance.metadata.as_ref());
    let spec = maintenance.spec.clone().unwrap_or_default();
    let lasts = spec.lasts.as_ref().and_then(millis).filter(|lasts| (1..=LASTS_MAX).contains(lasts));
    if spec.lasts.is_none() {
        problems.push(missing("spec.lasts", "say how long it takes, for example `lasts: 2h`"));
    } else if lasts.is_none() {
        problems.push(Problem::error("spec.lasts", "bad-duration", "`spec.lasts` must be above 0 and at most 7 days"));
    }
    let when = spec.when.map(|when| match when {
        maintenance_spec::When::Cron(pattern) => schedule_spec::When::Cron(pattern),
        maintenance_spec::When::At(time) => schedule_spec::When::At(time),
    });
    if when.is_none() {
        problems.push(missing("spec.cron", "say when it begins: `cron: \"0 2 * * SUN\"` or `at: 2026-12-24T18:00:00Z`"));
        return Err(problems);
    }
    let timing = schedule::timing(&ScheduleSpec { when, time_zone: spec.time_zone, ..ScheduleSpec::default() });
    match (timing, lasts) {
        (Ok(timing), Some(lasts)) if problems.is_empty() => Ok(Definition { workflows: spec.workflows, timing, lasts }),
        (timing, _) => {
            problems.extend(timing.err().into_iter().flatten());
            Err(problems)
        }
    }
}

impl Definition {
    /// True if the maintenance applies to a workflow.
    pub fn is_for(&self, workflow: &str) -> bool {
        self.workflows.is_empty() || self.workflows.iter().any(|name| name == workflow)
    }

    /// True if maintenance is under way at this time.
    pub fn is_under_way(&self, time: Timestamp) -> bool {
        self.timing.after(self.ended_before(time)).is_some_and(|begin| begin <= time)
    }

    /// The end of the maintenance that is under way at this time. `None` if none is.
    pub fn until(&self, time: Timestamp) -> Option<Timestamp> {
        let (last, _) = self.timing.span(self.ended_before(time), time, BEGINNINGS_MAX)?;
        Some(Timestamp(last.0.saturating_add(self.lasts)))
    }

    /// Returns the latest start of maintenance that has ended by `time`.
    fn ended_before(&self, time: Timestamp) -> Timestamp {
        Timestamp(time.0.saturating_sub(self.lasts))
    }

    /// When the next maintenance begins.
    pub fn next(&self, time: Timestamp) -> Option<Timestamp> {
        self.timing.after(time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definitions::timing::parse_time;

    fn compiled(spec: &str) -> Result<Definition, Vec<String>> {
        let text = format!("api_version: quorus/v1\nkind: Maintenance\nmetadata: {{name: patches}}\nspec: {spec}\n");
        let maintenance: v1::Maintenance = quorus_language::read_resource(&text, "m.yaml", KIND).unwrap();
        compile(&maintenance).map_err(|problems| problems.into_iter().map(|problem| problem.path).collect())
    }

    #[test]
    fn maintenance_takes_place_from_its_beginning_to_its_end() {
        let weekly = compiled("{workflows: [release], cron: '0 2 * * SUN', time_zone: Europe/Berlin, lasts: 90m}").unwrap();
        let at = |text: &str| parse_time(text).unwrap();
        // A Sunday, one hour ahead of UTC.
        assert_eq!(weekly.until(at("2026-01-04T00:59:59Z")), None);
        assert_eq!(weekly.until(at("2026-01-04T01:00:00Z")), Some(at("2026-01-04T02:30:00Z")));
        assert_eq!(weekly.until(at("2026-01-04T02:29:59Z")), Some(at("2026-01-04T02:30:00Z")));
        assert_eq!(weekly.until(at("2026-01-04T02:30:00Z")), None);
        assert_eq!(weekly.next(at("2026-01-04T02:30:00Z")), Some(at("2026-01-11T01:00:00Z")));
        assert!(weekly.is_for("release") && !weekly.is_for("deploy"));

        let once = compiled("{at: '2026-01-04T01:00:00Z', lasts: 1h}").unwrap();
        assert!(once.is_for("deploy") && once.is_under_way(at("2026-01-04T01:59:00Z")));
        assert!(!once.is_under_way(at("2026-01-04T02:00:00Z")) && !once.is_under_way(at("2026-01-04T00:59:59Z")));
        assert_eq!(once.next(at("2026-01-04T02:00:00Z")), None);
    }

    #[test]
    fn mistakes_name_their_fields() {
        assert_eq!(compiled("{lasts: 8d, at: soon}").unwrap_err(), ["spec.lasts", "spec.at"]);
        assert_eq!(compiled("{workflows: [a]}").unwrap_err(), ["spec.lasts", "spec.cron"]);
    }
}
