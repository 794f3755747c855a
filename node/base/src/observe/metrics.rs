//! The Prometheus recorder behind `/metrics`.

use std::{sync::OnceLock, time::Duration};

use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle};

use super::{
    names::{self, Kind},
    process,
};

/// Buckets for the duration of calls, in seconds: from half a millisecond, which is the goal for a
/// commit, to half a minute.
const CALLS: &[f64] = &[0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0];
/// Buckets for waits for a worker or a node, in seconds: as for calls, but up to a day, because
/// such a wait has no timeout.
const WAITS: &[f64] = &[
    0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0, 900.0, 3_600.0,
    14_400.0, 86_400.0,
];
/// Buckets for the duration of steps and runs, in seconds: from steps that the node executes itself up to a
/// month, because some steps wait for people.
const STEPS: &[f64] = &[0.005, 0.025, 0.1, 0.5, 1.0, 5.0, 15.0, 60.0, 300.0, 900.0, 3_600.0, 14_400.0, 86_400.0, 604_800.0, 2_592_000.0];
/// Buckets for the number of items in a group, such as the decisions in one record.
const COUNTS: &[f64] = &[1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 1_024.0];
/// Buckets for the attempts of a step, up to the largest `max_attempts`.
const ATTEMPTS: &[f64] = &[1.0, 2.0, 3.0, 5.0, 10.0, 30.0, 100.0, 1_000.0];

/// The buckets of each histogram, by the name of the metric or by its ending. A quantile above the
/// last bound can't be computed, so the last bound is above every threshold for alarms.
const BOUNDS: &[(&str, &[f64])] = &[
    (names::STEP_DURATION, STEPS),
    (names::RUN_DURATION, STEPS),
    (names::REMEDIATION, STEPS),
    (names::PROVISIONING, STEPS),
    (names::SCHEDULE_TO_START, WAITS),
    (names::SCHEDULE_DELAY, WAITS),
    (names::TIMER_DELAY, WAITS),
    (names::STEP_ATTEMPTS, ATTEMPTS),
    ("_seconds", CALLS),
    ("_batches", COUNTS),
    ("_jobs", COUNTS),
];

/// How often the samples of histograms are added to their buckets.
const UPKEEP_EVERY: Duration = Duration::from_secs(1);

static HANDLE: OnceLock<PrometheusHandle> = OnceLock::new();

/// Installs the recorder of this process, and describes all metrics. Later calls return the same
/// handle.
pub fn install() -> Result<PrometheusHandle, BuildError> {
    if let Some(handle) = HANDLE.get() {
        return Ok(handle.clone());
    }
    let handle = builder()?.install_recorder()?;
    describe();
    // If two threads race, `install_recorder` fails for the second one, so it never gets here.
    Ok(HANDLE.get_or_init(|| handle).clone())
}

/// Regularly adds the samples of histograms to their buckets, and never returns. Without this, the recorder keeps each sample in
/// memory until `/metrics` is read.
pub(crate) async fn keep_up(handle: PrometheusHandle) {
    loop {
        tokio::time::sleep(UPKEEP_EVERY).await;
        handle.run_upkeep();
    }
}

/// The recorder of this process, if there is one.
pub(crate) fn installed() -> Option<&'static PrometheusHandle> {
    HANDLE.get()
}

fn builder() -> Result<PrometheusBuilder, BuildError> {
    BOUNDS.iter().try_fold(PrometheusBuilder::new(), |builder, (name, bounds)| {
        let matcher = if name.starts_with('_') { Matcher::Suffix } else { Matcher::Full };
        builder.set_buckets_for_metric(matcher((*name).to_owned()), bounds)
    })
}

/// Returns the text of `/metrics`.
pub(crate) fn render(handle: &PrometheusHandle) -> String {
    process::measure();
    handle.render()
}

fn describe() {
    for description in names::DESCRIPTIONS {
        match description.kind {
            Kind::Counter => metrics::describe_counter!(description.name, description.help),
            Kind::Gauge => metrics::describe_gauge!(description.name, description.help),
            Kind::Histogram => metrics::describe_histogram!(description.name, description.help),
        }
    }
    metrics::gauge!(names::BUILD_INFO, "version" => env!("CARGO_PKG_VERSION")).set(1.0);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the highest bucket bound of a histogram that is below a value.
    fn above(name: &'static str, value: f64) -> Option<f64> {
        let recorder = builder().unwrap().build_recorder();
        let handle = recorder.handle();
        metrics::with_local_recorder(&recorder, || metrics::histogram!(name).record(value));
        let empty = format!("{name}_bucket{{le=\"");
        let text = handle.render();
        let bounds = text.lines().filter_map(|line| line.strip_prefix(&empty)?.split_once("\"} "));
        bounds.filter(|(_, count)| *count == "0").rev().find_map(|(bound, _)| bound.parse().ok())
    }

    #[test]
    fn what_alarms_ask_for_can_be_told() {
        // Thresholds from docs/operate/metrics.md, and usual goals for the start of work.
        for (name, threshold) in [(names::SCHEDULE_DELAY, 60.0), (names::SCHEDULE_TO_START, 60.0), (names::SCHEDULE_TO_START, 3_600.0)] {
            assert_eq!(above(name, threshold + 1.0), Some(threshold), "{name}");
        }
    }

    #[test]
    fn every_histogram_has_bounds() {
        for description in names::DESCRIPTIONS.iter().filter(|description| description.kind == Kind::Histogram) {
            assert_eq!(above(description.name, 1.5), Some(1.0), "{}", description.name);
        }
    }
}
