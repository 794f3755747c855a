//! Task type `replay`: replaces a program of an imported scientific workflow. It waits as long as
//! the program once ran, multiplied by a scale.

use std::time::Duration;

use quorus_sdk::{Output, TaskContext, TaskError};
use serde::Deserialize;
use serde_json::json;

/// Type of the tasks that this executor handles.
pub const TASK_TYPE: &str = "replay";

/// Longest wait: ten years. The limit prevents an overflow of the timer.
const SECONDS_MAX: f64 = 315_360_000.0;

#[derive(Debug, Deserialize)]
struct Input {
    #[serde(default)]
    program: String,
    runtime_seconds: f64,
}

/// Waits for `runtime_seconds` multiplied by `time_scale`, or until the attempt is told to stop.
pub async fn replay(context: TaskContext, time_scale: f64) -> Result<Output, TaskError> {
    let input: Input = context.input()?;
    let time = scaled_runtime(input.runtime_seconds, time_scale)?;
    tokio::select! {
        () = tokio::time::sleep(time) => Ok(json!({"program": input.program, "slept_ms": time.as_millis() as u64}).into()),
        _ = context.cancelled() => Err(TaskError::Cancelled { nothing_done: true }),
    }
}

fn scaled_runtime(runtime_seconds: f64, time_scale: f64) -> Result<Duration, TaskError> {
    let seconds = runtime_seconds * time_scale;
    if !(0.0..=SECONDS_MAX).contains(&seconds) {
        return Err(TaskError::invalid_input(format!("{runtime_seconds} s x {time_scale} is not a time between 0 and {SECONDS_MAX} s")));
    }
    Ok(Duration::from_secs_f64(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_recorded_time_is_scaled() {
        assert_eq!(scaled_runtime(120.0, 0.01).unwrap(), Duration::from_millis(1200));
        assert_eq!(scaled_runtime(0.0, 0.01).unwrap(), Duration::ZERO);
    }

    #[test]
    fn nonsense_is_refused() {
        for (runtime, scale) in [(-1.0, 1.0), (f64::NAN, 1.0), (1.0, f64::INFINITY), (1e300, 1e300)] {
            assert!(scaled_runtime(runtime, scale).is_err(), "{runtime} x {scale}");
        }
    }
}
