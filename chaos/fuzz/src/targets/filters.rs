//! A filter for runs, or a duration.
//!
//! Both are written so that they read back as the same, a filter also at another time. A mistake has a column within the text.

use quorus_engine::Timestamp;
use quorus_language::{format_duration, parse_duration};
use quorus_node_state::query;

use crate::{NOW, Target, seeds};

pub(super) const TARGET: Target = Target { name: "filters", check, seeds, words };

fn seeds() -> Vec<Vec<u8>> {
    seeds::bytes(["node/state/src/query/tests.rs", "node/shared/engine/src/expr/duration.rs"].map(seeds::quoted_in_tests).concat())
}

fn words() -> Vec<String> {
    seeds::words(
        "id= workflow= parent= error= label. !label. status= late= version started> ended<= != >= \\\" \"\" open ended failed true \
         2h 1.5ms 3652500d @9223372036854775807 @-1 2026-11-24 9999-12-31 +10000- T23:59:60.999Z +14:00 ä \u{a0}",
    )
}

fn check(input: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(input) else { return false };
    if let Ok(duration) = parse_duration(text) {
        assert_eq!(parse_duration(&format_duration(&duration)), Ok(duration));
    }
    match query::parse("default", text, NOW) {
        Ok(filter) => {
            assert_eq!(query::parse("default", &filter.to_text(), Timestamp(0)), Ok(filter));
            true
        }
        Err(error) => {
            assert!((1..=text.chars().count() + 1).contains(&error.column), "not within the text: {error}");
            false
        }
    }
}
