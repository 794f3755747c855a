//! Runs the program with real databases. `node/tests/process/library` tests the template around it.

#![allow(clippy::unwrap_used)]

mod common;
mod mysql;
mod postgres;
mod servers;
mod sqlite;

use std::{
    fs,
    io::Write as _,
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use tempfile::TempDir;

/// A value that means something to SQL, psql and shells.
const ODD: &str = "'a' \"b\" \\ \\n $1 ? :name; -- /* é日本🙂\n\\! true\n.quit\n{c,NULL} ";

/// The parameters that all calls have.
#[derive(Clone)]
struct Database(Value);

/// A program that runs.
struct Call(Child, TempDir);

impl Database {
    fn with(&self, name: &str, value: impl Into<Value>) -> Self {
        let mut changed = self.clone();
        changed.0[name] = value.into();
        changed
    }

    /// With options at the end of the address.
    fn options(&self, options: &str) -> Self {
        self.with("database", format!("{}?{options}", self.0["database"].as_str().unwrap()))
    }

    fn given(&self, parameters: Value) -> Self {
        self.with("parameters", parameters)
    }

    fn start(&self, sql: &str) -> Call {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorus-sql"));
        command.env("QUORUS_OUT", dir.path()).env("QUORUS_RESULTS", dir.path()).env("QUORUS_FAILURE", dir.path().join("failure"));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(self.with("sql", sql).0.to_string().as_bytes()).unwrap();
        Call(child, dir)
    }

    #[track_caller]
    fn answer(&self, sql: &str) -> Value {
        self.start(sql).end().unwrap_or_else(|failure| panic!("{sql}: {failure}"))
    }

    #[track_caller]
    fn rows(&self, sql: &str) -> Value {
        self.answer(sql)["rows"].take()
    }

    #[track_caller]
    fn fails(&self, sql: &str, kind: &str, text: &str) -> Value {
        let failure = self.start(sql).end().expect_err(sql);
        assert!(
            failure["type"] == kind && failure["message"].as_str().unwrap().contains(text),
            "{sql}: no {kind} with `{text}`: {failure}"
        );
        failure
    }

    /// Waits until a query has a row, or until it has none.
    #[track_caller]
    fn until(&self, sql: &str, has_row: bool) {
        let began = Instant::now();
        while !self.start(sql).end().is_ok_and(|answer| (answer["count"] != 0) == has_row) {
            assert!(began.elapsed() < Duration::from_secs(120), "{sql}: {:?}", self.start(sql).end());
            thread::sleep(Duration::from_millis(50));
        }
    }
}

impl Call {
    fn terminate(&self) {
        assert!(Command::new("sh").args(["-c", &format!("kill {}", self.0.id())]).status().unwrap().success());
    }

    /// The answer or the failure, with the `log`, and the `text` of a file.
    fn end(self) -> Result<Value, Value> {
        let output = self.0.wait_with_output().unwrap();
        let read = |name: &str| fs::read_to_string(self.1.path().join(name)).ok();
        let value = |name: &str| serde_json::from_str::<Value>(&read(name).unwrap_or_else(|| panic!("{output:?}"))).unwrap();
        let answer = || ["rows", "count", "changed"].into_iter().map(|name| (name, value(name))).collect();
        let mut told = if output.status.success() { answer() } else { value("failure") };
        told["log"] = json!(String::from_utf8_lossy(&output.stderr));
        told["text"] = json!(read("rows.csv").or_else(|| read("rows.jsonl")));
        if output.status.success() { Ok(told) } else { Err(told) }
    }
}

/// `retryable` and `nothing_done` of a failure.
fn flags(failure: &Value) -> (bool, bool) {
    (failure["retryable"] == true, failure["nothing_done"] == true)
}
