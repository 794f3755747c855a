//! Finds the pods that no worker takes care of.
//!
//! A worker changes an annotation of its pods, the claim, from time to time. Each worker removes the pods whose claim it
//! has not seen change for as long as the claim says. So no clocks are compared, and a worker needs no right to read runs.

use std::{collections::BTreeMap, time::Duration};

pub(super) const CLAIM_ANNOTATION: &str = "quorus/claim";
/// Prints a line for each pod: its key, its token and its claim.
pub(super) const LISTING: &str = r#"jsonpath={range .items[*]}{.metadata.labels.quorus/key} {.metadata.labels.quorus/token} {.metadata.annotations.quorus/claim}{"\n"}{end}"#;

/// Listings are not exactly as far apart as they are planned.
const TOLERANCE: Duration = Duration::from_secs(1);

/// A claim that lasts for this time.
pub(super) fn claim(lasts: Duration, random: u32) -> String {
    format!("{}s/{random:08x}", lasts.as_secs())
}

/// For each line of the last listing, since when it is the same.
#[derive(Debug, Default)]
pub(super) struct Claims(BTreeMap<String, Duration>);

impl Claims {
    /// Takes a listing, and returns the key and the token of each pod whose claim has run out. `now` is on the worker's clock.
    pub(super) fn orphans(&mut self, listing: &str, now: Duration) -> Vec<(String, u64)> {
        let before = std::mem::take(&mut self.0);
        let mut orphans = Vec::new();
        for line in listing.lines() {
            let Some((key, token, lasts)) = read(line) else { continue };
            let since = before.get(line).copied().unwrap_or(now);
            if now - since + TOLERANCE >= lasts {
                orphans.push((key.to_owned(), token));
            } else {
                self.0.insert(line.to_owned(), since);
            }
        }
        orphans
    }
}

fn read(line: &str) -> Option<(&str, u64, Duration)> {
    let mut words = line.split(' ');
    let (key, token, claim) = (words.next()?, words.next()?.parse().ok()?, words.next()?);
    Some((key, token, Duration::from_secs(claim.split_once("s/")?.0.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_is_an_orphan_when_its_claim_has_not_changed_for_its_time() {
        let mut claims = Claims::default();
        let seconds = Duration::from_secs;
        let mut found = Vec::new();
        for tick in 0..=10 {
            let (renewed, short, long) = (claim(seconds(50), tick), claim(seconds(50), 0), claim(seconds(600), 0));
            let listing = format!("renewed 1 {renewed}\nshort 2 {short}\nlong 3 {long}\nforeign  \n");
            found.extend(claims.orphans(&listing, seconds(u64::from(tick) * 10)).into_iter().map(|orphan| (tick, orphan)));
        }
        assert_eq!(found, [(5, ("short".to_owned(), 2))]);
    }
}
