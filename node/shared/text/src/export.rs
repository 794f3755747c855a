//! Histories of runs as JSON lines. `quorus runs export` writes them, and so do nodes before they
//! remove a run.
//!
//! A run consists of a line for the run, a line for each event and a last line. A reader that finds
//! the last line has the whole run. Every line has its type and the uid of its run, so that tools
//! can sort, filter and load single lines.

use quorus_language::render;
use quorus_proto::v1::{HistoryEvent, Run};
use serde_json::{Value, json};

/// The first line of a run. It leaves out the steps, because the events describe them.
pub fn run_line(run: &Run) -> String {
    let run = Run { steps: Vec::new(), ..run.clone() };
    line(&json!({"type": "run", "run_uid": run.run_uid, "run": render::value(&run)}))
}

/// The line of an event.
pub fn event_line(run_uid: &str, event: &HistoryEvent) -> String {
    line(&json!({"type": "event", "run_uid": run_uid, "event": render::value(event)}))
}

/// The last line of a run.
pub fn end_line(run: &Run) -> String {
    line(&json!({"type": "end", "run_uid": run.run_uid, "started_at": run.started_at.map(|time| time.to_string())}))
}

fn line(value: &Value) -> String {
    format!("{value}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_json_and_says_what_it_is() {
        let run = Run { run_uid: "ab".to_owned(), steps: vec![Default::default()], ..Run::default() };
        let event = HistoryEvent { sequence: 1, ..HistoryEvent::default() };
        let lines = [run_line(&run), event_line("ab", &event), end_line(&run)];
        let kinds = lines.map(|line| {
            assert!(line.ends_with('\n') && line.lines().count() == 1);
            let value: Value = serde_json::from_str(&line).unwrap();
            assert_eq!(value["run_uid"], "ab");
            assert_eq!(value["run"]["steps"], Value::Null);
            value["type"].as_str().unwrap().to_owned()
        });
        assert_eq!(kinds, ["run", "event", "end"]);
    }
}
