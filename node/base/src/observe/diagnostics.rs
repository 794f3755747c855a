//! Keeps what a bug report needs of this process: its settings, its checks, its metrics and its latest log lines.
//!
//! A report goes to strangers. So the text of a log line is kept only if it comes from a part that never sees the values of
//! runs. Of all other lines, the place in the code and the numbers are kept.

use std::{
    collections::VecDeque,
    fmt::Debug,
    sync::OnceLock,
    time::{SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use tracing::{
    Event, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::{Layer, layer::Context};

use super::{Readiness, metrics};

/// The log lines that are kept have about this many bytes. Older ones are dropped.
const LOG_BYTES_MAX: usize = 1024 * 1024;
/// The parts whose texts are kept: replication, members, disks and connections.
const WITHOUT_VALUES: [&str; 6] =
    ["quorus_raft", "openraft", "quorus_node::", "quorus_node_base", "quorus_node_cluster", "quorus_node_api::server"];

static SETTINGS: OnceLock<String> = OnceLock::new();
static READINESS: OnceLock<Readiness> = OnceLock::new();
/// The lines, and the sum of their lengths.
static LOG: Mutex<(VecDeque<String>, usize)> = Mutex::new((VecDeque::new(), 0));

/// The texts of a report. Those that this process does not have are empty.
pub struct Diagnostics {
    /// The settings, with their origins.
    pub settings: String,
    /// The result of the readiness checks.
    pub readiness: String,
    /// All metrics, in the format of Prometheus.
    pub metrics: String,
    /// One JSON object for each line.
    pub log: String,
}

impl Diagnostics {
    /// The texts as they are now.
    pub fn of_this_process() -> Self {
        Self {
            settings: SETTINGS.get().cloned().unwrap_or_default(),
            readiness: READINESS.get().map(|readiness| readiness.verdict_with_replicas().to_string()).unwrap_or_default(),
            metrics: metrics::installed().map(metrics::render).unwrap_or_default(),
            log: LOG.lock().0.iter().flat_map(|line| [line.as_str(), "\n"]).collect(),
        }
    }
}

/// Sets the table of the settings.
pub fn set_settings(table: &str) {
    SETTINGS.get_or_init(|| without_credentials(table));
}

/// Sets the checks of the node.
pub fn set_readiness(readiness: &Readiness) {
    READINESS.get_or_init(|| readiness.clone());
}

/// Leaves only the host of each URL in a text. Many webhooks have their secret in the path.
fn without_credentials(text: &str) -> String {
    let clean = |word: &str| {
        let Some((scheme, rest)) = word.split_once("://") else { return word.to_owned() };
        let (rest, space) = rest.split_at(rest.trim_end().len());
        let (address, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        // A password may have these signs, too.
        let host = if path.contains('@') { "(hidden)" } else { address.rsplit('@').next().unwrap_or_default() };
        format!("{scheme}://{host}{}{space}", if path.is_empty() { "" } else { "/(hidden)" })
    };
    text.split_inclusive(char::is_whitespace).map(clean).collect()
}

/// The layer of the log that keeps its lines.
pub(super) struct RecentLines;

impl<S: Subscriber> Layer<S> for RecentLines {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let line = line_of(event);
        let (lines, bytes) = &mut *LOG.lock();
        *bytes += line.len();
        lines.push_back(line);
        while *bytes > LOG_BYTES_MAX {
            *bytes -= lines.pop_front().map_or(*bytes, |line| line.len());
        }
    }
}

fn line_of(event: &Event<'_>) -> String {
    let about = event.metadata();
    let time_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let mut fields = Fields { kept: Map::new(), keeps_texts: WITHOUT_VALUES.iter().any(|part| about.target().starts_with(part)) };
    event.record(&mut fields);
    let place = format!("{}:{}", about.target(), about.line().unwrap_or(0));
    json!({"time_ms": u64::try_from(time_ms).ok(), "level": about.level().as_str(), "place": place, "fields": fields.kept}).to_string()
}

struct Fields {
    kept: Map<String, Value>,
    keeps_texts: bool,
}

impl Visit for Fields {
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.kept.insert(field.name().to_owned(), value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.kept.insert(field.name().to_owned(), value.into());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let text = if self.keeps_texts { without_credentials(&format!("{value:?}")) } else { "(left out)".to_owned() };
        self.kept.insert(field.name().to_owned(), text.into());
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn a_report_has_no_text_about_runs_and_no_password() {
        tracing::subscriber::with_default(tracing_subscriber::registry().with(RecentLines), || {
            tracing::warn!(target: "quorus_node_leader::actors", attempt = 3_u32, run = "order-of-ada", "card 4111 was declined");
            tracing::warn!(target: "quorus_node_cluster::backup", "can't write to https://ada:hunter2@s3.example.org/t0k3n?key=k9 now");
        });
        let log = Diagnostics::of_this_process().log;
        assert!(log.contains(r#""attempt":3"#) && log.contains("https://s3.example.org/(hidden) now"), "{log}");
        assert!(["ada", "4111 ", "hunter2", "t0k3n", "k9"].iter().all(|value| !log.contains(value)), "{log}");
    }
}
