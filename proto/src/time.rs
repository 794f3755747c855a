//! Converts the times of messages to milliseconds since 1970, and back.

use prost_types::Timestamp;

/// The milliseconds since 1970, rounded down. A time that is too far away gives the nearest number.
pub fn millis(time: Timestamp) -> i64 {
    time.seconds.saturating_mul(1000).saturating_add(i64::from(time.nanos) / 1_000_000)
}

/// The time that is this many milliseconds after 1970.
pub fn timestamp(millis: i64) -> Timestamp {
    Timestamp { seconds: millis.div_euclid(1000), nanos: millis.rem_euclid(1000) as i32 * 1_000_000 }
}
