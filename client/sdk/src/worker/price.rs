//! The price of a worker's time, which the worker adds to the usage of its attempts.
//!
//! Each report of usage is an event in the run's history. So the time between two reports grows with the attempt.
//!
//! The cluster has no prices, because two workers of one queue can cost different amounts.

use std::{future::Future, pin::pin, str::FromStr, time::Duration};

use tokio::time::Instant;

/// Shortest and longest time between two reports. In between, it is a tenth of the attempt's time so far.
const REPORT_AFTER_MIN: Duration = Duration::from_secs(5);
const REPORT_AFTER_MAX: Duration = Duration::from_secs(5 * 60);

/// What a worker costs for a time, see [`super::WorkerBuilder::price`].
///
/// ```
/// use quorus_sdk::Price;
///
/// let price: Price = "usd=1.10/h".parse().unwrap();
/// assert_eq!(Ok(price), Price::new("usd", 1.10, std::time::Duration::from_secs(3600)));
/// ```
#[derive(Clone, Debug, PartialEq)]
pub struct Price {
    unit: String,
    per_second: f64,
}

/// Why a price is not valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PriceError(String);

impl Price {
    /// A price of `amount` in the `unit` for each time `per`.
    pub fn new(unit: impl Into<String>, amount: f64, per: Duration) -> Result<Self, PriceError> {
        let (unit, per_second) = (unit.into(), amount / per.as_secs_f64());
        let problem = if !quorus_rules::is_unit(&unit) {
            format!("the unit is `{unit}`, expected a word of ASCII characters, such as usd")
        } else if unit.starts_with("quorus.") {
            "units that begin with `quorus.` are counted by Quorus itself; choose another one".to_owned()
        } else if per.is_zero() {
            "the time of a price must be longer than 0".to_owned()
        } else if !(per_second.is_finite() && amount >= 0.0) {
            format!("the amount is {amount}, expected a number from 0")
        } else {
            return Ok(Self { unit, per_second });
        };
        Err(PriceError(problem))
    }

    /// The unit of usage, such as `usd`.
    pub fn unit(&self) -> &str {
        &self.unit
    }
}

/// Reads `UNIT=AMOUNT/TIME`. The time is `s`, `m`, `h`, `d`, or a duration such as `30d`.
impl FromStr for Price {
    type Err = PriceError;

    fn from_str(text: &str) -> Result<Self, PriceError> {
        let parts = text.rsplit_once('=').and_then(|(unit, rest)| Some((unit, rest.split_once('/')?)));
        let (unit, (amount, time)) = parts.ok_or_else(|| PriceError("expected UNIT=AMOUNT/TIME, as in usd=1.10/h".to_owned()))?;
        let amount = amount.parse().map_err(|_| PriceError(format!("the amount is `{amount}`, expected a number such as 1.10")))?;
        let count = if time.starts_with(|character: char| character.is_ascii_digit()) { "" } else { "1" };
        let per = quorus_rules::parse_duration(&format!("{count}{time}"))
            .map_err(|_| PriceError(format!("the time is `{time}`, expected s, m, h, d, or a duration such as 30d")))?;
        Self::new(unit, amount, per)
    }
}

/// Waits for `work`, and passes its costs to `add`: from time to time, and at its end. `share` is the part of the worker
/// that the work takes.
pub(super) async fn charged<T>(prices: &[Price], share: f64, add: impl Fn(&str, f64), work: impl Future<Output = T>) -> T {
    if prices.is_empty() {
        return work.await;
    }
    let mut work = pin!(work);
    let began = Instant::now();
    let mut charged_until = began;
    loop {
        let pause = ((charged_until - began) / 10).clamp(REPORT_AFTER_MIN, REPORT_AFTER_MAX);
        let ended = tokio::time::timeout(pause, &mut work).await;
        let now = Instant::now();
        for price in prices {
            add(&price.unit, price.per_second * share * (now - charged_until).as_secs_f64());
        }
        charged_until = now;
        if let Ok(result) = ended {
            return result;
        }
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    /// The reports in `usd` for work of this length, each with the second at which it was made.
    async fn reports(price: &str, share: f64, seconds: u64) -> Vec<(u64, f64)> {
        let (began, reports) = (Instant::now(), Mutex::new(Vec::new()));
        let add = |unit: &str, amount: f64| {
            assert_eq!(unit, "usd");
            reports.lock().push((began.elapsed().as_secs(), amount));
        };
        charged(&[price.parse::<Price>().unwrap()], share, add, tokio::time::sleep(Duration::from_secs(seconds))).await;
        reports.into_inner()
    }

    fn sum(reports: &[(u64, f64)]) -> f64 {
        (reports.iter().map(|(_, amount)| amount).sum::<f64>() * 1000.0).round() / 1000.0
    }

    #[tokio::test(start_paused = true)]
    async fn ten_seconds_at_a_price_of_360_an_hour_cost_1() {
        assert_eq!(sum(&reports("usd=360/h", 1.0, 10).await), 1.0);
        assert_eq!(sum(&reports("usd=360/h", 0.25, 10).await), 0.25, "one of four slots");
    }

    #[tokio::test(start_paused = true)]
    async fn the_price_of_a_long_attempt_is_reported_in_time_and_in_few_events() {
        let reports = reports("usd=2/h", 1.0, 24 * 3600).await;
        assert_eq!(sum(&reports), 48.0);
        assert!(reports.len() < 350, "{}", reports.len());
        assert_eq!(reports[0].0, 5);
        for pair in reports.windows(2) {
            let (before, after) = (pair[0].0, pair[1].0);
            assert!(after - before <= (before / 10).clamp(5, 300) + 1, "a lost attempt lacks little: {before} to {after}");
        }
    }

    #[test]
    fn a_price_is_a_unit_an_amount_and_a_time() {
        for text in ["usd=3600/h", "usd=1/s", "usd=60/m", "usd=86400/d", "usd=1800/30m"] {
            assert_eq!(text.parse::<Price>(), Price::new("usd", 1.0, Duration::from_secs(1)), "{text}");
        }
        for (text, problem) in [
            ("usd=1.10", "expected UNIT=AMOUNT/TIME"),
            ("1.10/h", "expected UNIT=AMOUNT/TIME"),
            ("usd=1,10/h", "the amount is `1,10`"),
            ("usd=-1/h", "expected a number from 0"),
            ("usd=nan/h", "expected a number from 0"),
            ("usd=inf/h", "expected a number from 0"),
            ("usd=1/month", "the time is `month`"),
            ("usd=1/", "the time is ``"),
            ("usd=1/0s", "longer than 0"),
            ("=1/h", "the unit is ``"),
            ("€=1/h", "the unit is `€`"),
            ("quorus.attempts=1/h", "counted by Quorus itself"),
        ] {
            let error = text.parse::<Price>().unwrap_err().to_string();
            assert!(error.contains(problem), "{text}: {error}");
        }
    }
}
