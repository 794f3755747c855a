//! Writes the log lines of steps to standard error, as one JSON object per line. So the program that collects the
//! node's own log also collects them.
//!
//! Each line has the workflow and the trace of its run. They are remembered from the task that this node sent to the
//! worker. If another node sent the task, they are read from this node's replica of the run's shard. Without a
//! replica, the lines lack both.

use std::{
    collections::{BTreeMap, VecDeque},
    io::{self, Write as _},
    sync::Arc,
};

use quorus_engine::{RunUid, Timestamp};
use quorus_node_leader::traces::trace_id;
use quorus_node_state::store::ShardStore;
use quorus_proto::v1;
use quorus_raft::{GroupId, disk::Disk};
use serde::Serialize;

/// The largest number of runs whose workflow and trace are remembered.
const RUNS_MAX: usize = 10_000;

/// The fields of a line that describe its run, besides the run's id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RunLabels {
    workflow: String,
    trace_id: String,
}

impl RunLabels {
    /// The run of a task, with its labels.
    pub(super) fn of_task(task: &v1::Task) -> Option<(RunUid, Self)> {
        let uid = RunUid(u128::from_str_radix(&task.run_uid, 16).ok()?);
        Some((uid, Self { workflow: task.workflow.clone(), trace_id: trace_id(&task.traceparent, uid) }))
    }
}

/// The attempt that has written lines.
pub(super) struct LineSource<'a> {
    pub(super) shard: GroupId,
    pub(super) namespace: &'a str,
    pub(super) run_id: &'a str,
    pub(super) uid: RunUid,
    pub(super) step: &'a str,
    pub(super) attempt: u32,
}

/// A line of the output. The first fields are the same as in the node's own log.
#[derive(Serialize)]
struct PrintedLine<'a> {
    timestamp: String,
    level: &'static str,
    message: &'a str,
    target: &'static str,
    namespace: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    workflow: Option<&'a str>,
    run_id: &'a str,
    run_uid: String,
    step: &'a str,
    attempt: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    trace_id: Option<&'a str>,
    stream: &'a str,
    /// The number of the line in its attempt. A missing number shows that a line was dropped.
    #[serde(skip_serializing_if = "Option::is_none")]
    line: Option<u32>,
}

/// Writes the log lines of steps to standard error.
pub struct StepPrinter {
    disk: Arc<dyn Disk>,
    runs: BTreeMap<RunUid, RunLabels>,
    /// The remembered runs, oldest first.
    order: VecDeque<RunUid>,
}

impl StepPrinter {
    /// Creates a printer that finds runs on this disk.
    pub fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, runs: BTreeMap::new(), order: VecDeque::new() }
    }

    /// Remembers the labels of a run.
    pub(super) fn learn(&mut self, uid: RunUid, labels: RunLabels) {
        if self.runs.insert(uid, labels).is_none() {
            self.order.push_back(uid);
        }
        if self.order.len() > RUNS_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.runs.remove(&oldest);
        }
    }

    /// Writes all lines with a single call, so that other output can't get into the middle of a line.
    pub(super) fn print(&mut self, source: &LineSource<'_>, lines: &[v1::LogLine]) -> io::Result<()> {
        io::stderr().write_all(self.format(source, lines).as_bytes())
    }

    fn format(&mut self, source: &LineSource<'_>, lines: &[v1::LogLine]) -> String {
        if !self.runs.contains_key(&source.uid)
            && let Ok(Some(run)) = ShardStore::new(self.disk.clone(), source.shard).run_summary(source.uid)
        {
            let trace_id = trace_id(&run.info.traceparent, source.uid);
            self.learn(source.uid, RunLabels { workflow: run.info.workflow, trace_id });
        }
        let labels = self.runs.get(&source.uid);
        let mut text = String::new();
        for line in lines {
            let printed = PrintedLine {
                timestamp: Timestamp(line.time_ms).to_string(),
                level: "INFO",
                message: &line.text,
                target: "step",
                namespace: source.namespace,
                workflow: labels.map(|labels| labels.workflow.as_str()),
                run_id: source.run_id,
                run_uid: source.uid.to_string(),
                step: source.step,
                attempt: source.attempt,
                trace_id: labels.map(|labels| labels.trace_id.as_str()),
                stream: &line.stream,
                line: Some(line.number).filter(|number| *number > 0),
            };
            // Texts and numbers always have a form in JSON.
            text.push_str(&serde_json::to_string(&printed).unwrap_or_default());
            text.push('\n');
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use quorus_node_state::store::testing::disk_with;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_line_names_its_attempt_and_its_trace() {
        let mut printer = StepPrinter::new(disk_with([]));
        let source = LineSource { shard: 1, namespace: "shop", run_id: "r", uid: RunUid(7), step: "a[3].b", attempt: 2 };
        let line = |text: &str| v1::LogLine { time_ms: 1_000, stream: "stdout".into(), text: text.to_owned(), number: 0 };
        let unknown: Value = serde_json::from_str(&printer.format(&source, &[line("one")])).unwrap();
        assert_eq!((unknown.get("trace_id"), unknown.get("workflow")), (None, None));

        let task = v1::Task {
            run_uid: RunUid(7).to_string(),
            workflow: "release".into(),
            traceparent: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".into(),
            ..v1::Task::default()
        };
        let (uid, labels) = RunLabels::of_task(&task).unwrap();
        printer.learn(uid, labels);
        let text = printer.format(&source, &[line("two\nlines"), line("")]);
        let printed: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(printed.len(), 2);
        let expected = json!({
            "timestamp": Timestamp(1_000).to_string(),
            "level": "INFO",
            "message": "two\nlines",
            "target": "step",
            "namespace": "shop",
            "workflow": "release",
            "run_id": "r",
            "run_uid": RunUid(7).to_string(),
            "step": "a[3].b",
            "attempt": 2,
            "trace_id": "0af7651916cd43dd8448eb211c80319c",
            "stream": "stdout",
        });
        assert_eq!(printed[0], expected);
    }

    #[test]
    fn only_the_latest_runs_are_remembered() {
        let mut printer = StepPrinter::new(disk_with([]));
        let labels = RunLabels { workflow: "w".into(), trace_id: "t".into() };
        for uid in 0..2 * RUNS_MAX as u128 {
            printer.learn(RunUid(uid), labels.clone());
            printer.learn(RunUid(uid), labels.clone());
        }
        assert_eq!((printer.runs.len(), printer.order.len()), (RUNS_MAX, RUNS_MAX));
        assert!(printer.runs.contains_key(&RunUid(2 * RUNS_MAX as u128 - 1)));
    }
}
