//! Checks objectives, and fills in their defaults. The command line checks an objective before it sends it, and a
//! node before it stores it.

use std::time::Duration;

use quorus_proto::v1::{Slo, SloIndicator, SloSpec, WhenSpent};
use quorus_rules::{is_name, violation};

const HOUR: Duration = Duration::from_secs(60 * 60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const WINDOW: Duration = Duration::from_secs(30 * 24 * 60 * 60);
const WINDOW_DAYS_MAX: u32 = 90;
const MIN_BAD: u32 = 3;
/// The tolerated share of bad runs is stored as an integer, in millionths, so that all nodes compute the same result.
const PARTS: f64 = 1_000_000.0;

/// An objective, with all defaults filled in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Objective {
    /// How long a good run may take. `None` if only its outcome counts.
    pub within: Option<Duration>,
    /// How many of a million runs may be bad.
    pub tolerated: u32,
    /// The time over which runs are counted.
    pub window: Duration,
    /// The budget is not spent while there are fewer bad runs than this.
    pub min_bad: u32,
    /// True if changes wait while the budget is spent.
    pub holds_changes: bool,
}

impl Objective {
    /// Fills in the defaults. `spec` must have passed [`slo_problems`].
    pub fn of(spec: &SloSpec) -> Self {
        let within = time(spec.within.as_ref()).filter(|_| spec.sli() == SloIndicator::Duration);
        Self {
            within,
            // The result is between 1 and a million.
            tolerated: ((100.0 - spec.objective) / 100.0 * PARTS).round().clamp(1.0, PARTS) as u32,
            window: time(spec.window.as_ref()).unwrap_or(WINDOW),
            min_bad: if spec.min_bad == 0 { MIN_BAD } else { spec.min_bad },
            holds_changes: spec.when_spent() == WhenSpent::HoldChanges,
        }
    }

    /// The share of runs that may be bad, between 0 and 1.
    pub fn tolerated_ratio(&self) -> f64 {
        f64::from(self.tolerated) / PARTS
    }
}

/// Returns all mistakes in an objective, each as the name of the field and what is wrong with it.
pub fn slo_problems(slo: &Slo) -> Vec<(String, String)> {
    let mut problems = Vec::new();
    let mut must = |ok: bool, field: &str, what: &str| problems.extend(violation(ok, field, what));
    let spec = slo.spec.clone().unwrap_or_default();
    let name = slo.metadata.as_ref().map_or("", |metadata| metadata.name.as_str());
    must(is_name(name), "metadata.name", "must have 1 to 200 letters, digits, `.`, `_`, `-` or `:`");
    must(!spec.workflows.is_empty(), "spec.workflows", "must name at least one workflow");
    must(spec.workflows.iter().all(|name| is_name(name)), "spec.workflows", "must be names of workflows in the same namespace");
    must(SloIndicator::try_from(spec.sli).is_ok(), "spec.sli", "is not one that this version knows");
    must(WhenSpent::try_from(spec.when_spent).is_ok(), "spec.when_spent", "is not one that this version knows");
    let is_percentage = spec.objective > 0.0 && spec.objective <= 99.9999;
    must(is_percentage, "spec.objective", "must be above 0 and at most 99.9999: no cluster can promise that every run is good");
    if spec.sli() == SloIndicator::Duration {
        must(time(spec.within.as_ref()).is_some_and(|within| !within.is_zero()), "spec.within", "is required for `sli: duration`");
    } else {
        must(spec.within.is_none(), "spec.within", "is only for `sli: duration`");
    }
    let fits = |window: Duration| (HOUR..=DAY * WINDOW_DAYS_MAX).contains(&window);
    must(spec.window.is_none() || time(spec.window.as_ref()).is_some_and(fits), "spec.window", "must be between 1h and 90d");
    let is_link = spec.link.is_empty() || spec.link.starts_with("https://") || spec.link.starts_with("http://");
    must(is_link, "spec.link", "must begin with https:// or http://");
    problems
}

fn time(duration: Option<&prost_types::Duration>) -> Option<Duration> {
    Duration::try_from(*duration?).ok()
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::Metadata;

    use super::*;

    fn slo(spec: SloSpec) -> Slo {
        let metadata = Some(Metadata { name: "release-success".into(), ..Metadata::default() });
        Slo { metadata, spec: Some(spec), ..Slo::default() }
    }

    fn seconds(seconds: i64) -> Option<prost_types::Duration> {
        Some(prost_types::Duration { seconds, nanos: 0 })
    }

    #[test]
    fn missing_fields_have_their_defaults() {
        let objective = Objective::of(&SloSpec { objective: 99.5, ..SloSpec::default() });
        assert_eq!(objective, Objective { within: None, tolerated: 5_000, window: 30 * DAY, min_bad: 3, holds_changes: false });
        let least = Objective::of(&SloSpec { objective: 99.9999, ..SloSpec::default() });
        assert_eq!(least.tolerated, 1);
    }

    #[test]
    fn every_mistake_names_its_field() {
        let fields = |spec| slo_problems(&slo(spec)).into_iter().map(|(field, _)| field).collect::<Vec<_>>();
        let good = SloSpec { workflows: vec!["release".into()], objective: 99.5, ..SloSpec::default() };
        assert!(fields(good.clone()).is_empty());
        assert_eq!(fields(SloSpec::default()), ["spec.workflows", "spec.objective"]);
        assert_eq!(fields(SloSpec { objective: 100.0, ..good.clone() }), ["spec.objective"]);
        assert_eq!(fields(SloSpec { within: seconds(60), ..good.clone() }), ["spec.within"]);
        assert_eq!(fields(SloSpec { sli: SloIndicator::Duration.into(), ..good.clone() }), ["spec.within"]);
        assert_eq!(fields(SloSpec { window: seconds(60), link: "/d/1".into(), ..good }), ["spec.window", "spec.link"]);
    }
}
