//! Notes each `INTERNAL` error that a node builds, for a caller or for itself. It listens to the log, so no load has to report them.
//!
//! Clients repeat no call after this code. No fault of the simulation excuses it, because its disks never fail to read.

use std::{cell::RefCell, fmt::Debug, time::Duration};

use tracing::{Event, Level, Subscriber, field::Field};
use tracing_subscriber::{Layer, filter::Targets, layer::Context, registry::LookupSpan};

use crate::story;

/// The module that builds and logs these errors.
const TARGET: &str = "quorus_node_request::wire::errors";

thread_local! {
    static NOTED: RefCell<Vec<(Duration, String)>> = const { RefCell::new(Vec::new()) };
}

/// The part of the log's subscriber that notes the errors.
pub(super) fn layer<S: Subscriber + for<'a> LookupSpan<'a>>() -> impl Layer<S> {
    Noting.with_filter(Targets::new().with_target(TARGET, Level::ERROR))
}

/// The violation, if this thread's nodes have built such errors.
pub(super) fn violation() -> Option<String> {
    NOTED.with_borrow(|noted| {
        let (at, cause) = noted.first()?;
        Some(format!("internal: no node gives the error INTERNAL ({} in all), for example at {at:.3?}: {cause}", noted.len()))
    })
}

struct Noting;

impl<S: Subscriber> Layer<S> for Noting {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "error" {
                NOTED.with_borrow_mut(|noted| noted.push((story::now(), format!("{value:?}"))));
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use quorus_node_request::wire::errors;
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[test]
    fn an_internal_error_is_a_violation_that_names_its_cause() {
        let _log = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer()));
        errors::no_leader(1);
        tracing::error!(error = "of another module");
        assert_eq!(violation(), None);
        errors::internal(&std::io::Error::other("node 4 has no address"));
        assert!(violation().unwrap().ends_with(": node 4 has no address"));
    }
}
