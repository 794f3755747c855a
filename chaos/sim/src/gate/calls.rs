//! Notes the calls that nodes answer with success. It listens to their metric, so no load has to report its calls.

use std::cell::RefCell;

use metrics::{Counter, Gauge, Histogram, Key, KeyName, LocalRecorderGuard, Metadata, Recorder, SharedString, Unit};
use quorus_node_base::observe::names;

use crate::story;

thread_local! {
    static ANSWERED: RefCell<Vec<(String, u64)>> = const { RefCell::new(Vec::new()) };
}

/// Notes the calls of this thread's nodes, until the result is dropped.
pub(crate) fn watch_calls() -> LocalRecorderGuard<'static> {
    metrics::set_default_local_recorder(&Calls)
}

/// The method of each call, such as `StartRun`, and the time of its answer in microseconds.
pub(super) fn answered() -> Vec<(String, u64)> {
    ANSWERED.with_borrow(Clone::clone)
}

struct Calls;

impl Recorder for Calls {
    // A node looks its counter up for each call.
    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        let label = |name: &str| key.labels().find(|label| label.key() == name).map(metrics::Label::value);
        if key.name() == names::RPC_REQUESTS
            && label("code") == Some("OK")
            && let Some((_, method)) = label("method").and_then(|path| path.strip_prefix("quorus.v1.")?.split_once('/'))
        {
            ANSWERED.with_borrow_mut(|answered| answered.push((method.to_owned(), story::now_us())));
        }
        Counter::noop()
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }

    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
}
