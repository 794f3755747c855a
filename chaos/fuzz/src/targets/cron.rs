//! A cron pattern. Two more lines may have a time zone, and a time in seconds since 1970.
//!
//! The next firing is a whole second after that time. It is the same wherever between the two the search begins, so a new
//! leader finds the same firings. A stored pattern fires when it did as a new one.

use std::sync::LazyLock;

use prost::Message;
use quorus_engine::{Timestamp, Zone};
use quorus_node_request::definitions::schedule;
use quorus_proto::v1::{Schedule, schedule_spec::When};

use crate::{NOW, Target, seeds};

pub(super) const TARGET: Target = Target { name: "cron", check, seeds, words };

/// The last second of the year 9999. RFC 3339 has no later one.
const SECOND_MAX: i64 = 253_402_300_799;

static SCHEDULE: LazyLock<Schedule> = LazyLock::new(|| {
    let text = "{api_version: quorus/v1, kind: Schedule, metadata: {name: a}, spec: {cron: '@daily', run: {workflow: a}}}";
    quorus_language::read_resource(text, "", schedule::KIND).unwrap()
});

fn seeds() -> Vec<Vec<u8>> {
    // Shortly before clocks skip an hour, repeat half an hour, and skip a day.
    let places = ["Europe/Berlin\n1774745000", "Australia/Lord_Howe\n1775313000", "Pacific/Apia\n1325239000"];
    let patterns = ["cron", "timing"].map(|file| seeds::quoted_in_tests(&format!("node/request/src/definitions/{file}.rs"))).concat();
    let patterns = patterns.into_iter().filter(|text| text.contains(['*', '@']));
    seeds::bytes(patterns.zip(places.into_iter().cycle()).map(|(pattern, place)| format!("{pattern}\n{place}")))
}

fn words() -> Vec<String> {
    let mut words = seeds::words("␣* */ ? + L LW 15W 5L #5 #L 29␣2 31 59 jan dec mon -sun @yearly @hourly 253402300000");
    words.extend(Zone::names().map(|zone| format!("\n{zone}\n")));
    words
}

fn check(input: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(input) else { return false };
    let mut lines = text.lines();
    let mut message = SCHEDULE.clone();
    let spec = message.spec.as_mut().unwrap();
    spec.when = Some(When::Cron(lines.next().unwrap_or_default().to_owned()));
    spec.time_zone = lines.next().unwrap_or_default().to_owned();
    let now = lines.next().and_then(|line| line.parse::<i64>().ok()).map_or(NOW, |second| Timestamp(second % SECOND_MAX * 1000));

    let new = schedule::compile(&message);
    let Ok((_, stored)) = schedule::decode(message.encode_to_vec().into()) else {
        assert!(new.is_err(), "a valid pattern can't be read when it is stored");
        return false;
    };
    let next = stored.timing.after(now);
    if let Ok(new) = &new {
        assert_eq!(new.timing.after(now), next);
    }
    if let Some(next) = next {
        assert!(next > now && next.0 % 1000 == 0, "{next:?} after {now:?}");
        for from in [now.0 + (next.0 - now.0) / 2, next.0 - 1] {
            assert_eq!(stored.timing.after(Timestamp(from)), Some(next), "from {from}, and from {now:?}");
        }
    }
    new.is_ok()
}
