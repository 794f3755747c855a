//! Reads the header `Retry-After`, with which another service asks for a pause.

use std::time::Duration;

use reqwest::header::{HeaderMap, RETRY_AFTER};

/// The longest pause for a receiver of traces or of messages. All that is meant for the receiver waits meanwhile, also
/// if its address is corrected.
pub const OF_RECEIVER_MAX: Duration = Duration::from_secs(10 * 60);

/// The pause that an answer asks for, in seconds or with a date, but at most `longest`.
pub fn read(headers: &HeaderMap, longest: Duration) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let after = match text.parse::<u64>() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let date = chrono::DateTime::parse_from_rfc2822(text).ok()?;
            (date.to_utc() - chrono::Utc::now()).to_std().unwrap_or_default()
        }
    };
    Some(after.min(longest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_is_understood_and_a_long_pause_is_shortened() {
        let mut headers = HeaderMap::new();
        let date = (chrono::Utc::now() + chrono::TimeDelta::seconds(100)).format("%a, %d %b %Y %H:%M:%S GMT").to_string();
        headers.insert(RETRY_AFTER, date.parse().unwrap());
        assert!((90..=100).contains(&read(&headers, OF_RECEIVER_MAX).unwrap().as_secs()));
        headers.insert(RETRY_AFTER, "99999999999".parse().unwrap());
        assert_eq!(read(&headers, OF_RECEIVER_MAX), Some(OF_RECEIVER_MAX));
    }
}
