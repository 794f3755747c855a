//! Makes the output of a command from what it wrote.
//!
//! Streams are kept whole if they fit into a value. Otherwise the output says what is missing, and so does the step's log.

use std::{os::unix::process::ExitStatusExt, process::ExitStatus, time::Duration};

use quorus_engine::{INCOMPLETE_MEMBER, PayloadFault};
use quorus_sdk::{PAYLOAD_BYTES_MAX, TaskContext};
use quorus_secrets::Cut;
use serde_json::{Value, json};

use super::capture::{Capture, Keep};

/// Bytes that are kept of a stream that does not fit, and of each stream of a command that failed. Both are stored with the
/// run, and are mostly for people.
const CUT_BYTES: usize = 256 * 1024;
/// Bytes of the end of a stream that are enough for its last lines.
const END_BYTES: usize = 8 * 1024;
/// Room in an output for all but the streams and `json`, in bytes.
const OTHER_BYTES: usize = 1024;

/// Encrypts the members of the output that repeat an encrypted one, and says which streams the log lacks. `is_joined` says that
/// stdout has both streams.
pub(super) fn encrypt_copies(context: &TaskContext, is_joined: bool) {
    let [stdout, stderr, json] = ["stdout", "stderr", "json"].map(|member| context.encrypts(member));
    if stdout || json || (is_joined && stderr) {
        context.encrypt_too("stdout");
        // With `json.card`, the other members of `json` stay readable.
        if !json {
            context.encrypt_too("json");
        }
        if is_joined {
            context.encrypt_too("stderr");
        }
    }
    for stream in ["stdout", "stderr"].into_iter().filter(|stream| context.encrypts(stream)) {
        context.log(format!("{stream} is encrypted, so this log does not have it"));
    }
}

/// What is kept of the streams of a command.
#[derive(Debug)]
pub(super) struct Streams {
    pub(super) stdout: Capture,
    /// The end of stdout, for the details of a failure.
    pub(super) stdout_end: Capture,
    pub(super) stderr: Capture,
    /// Bytes that are kept of a stream that is cut.
    cut_bytes: usize,
    /// Room in the output for members that the caller adds, in bytes.
    reserved: usize,
}

impl Streams {
    /// `capture_bytes` is the limit for each stream, if the worker's operator has chosen one.
    pub(super) fn new(capture_bytes: Option<usize>) -> Self {
        let max = capture_bytes.unwrap_or(usize::MAX).min(PAYLOAD_BYTES_MAX);
        Self {
            stdout: Capture::new(Keep::Head, max),
            stdout_end: Capture::new(Keep::Tail, END_BYTES),
            stderr: Capture::new(Keep::Tail, max),
            cut_bytes: capture_bytes.unwrap_or(CUT_BYTES),
            reserved: 0,
        }
    }

    /// Leaves room in the output for `files` and `log`.
    pub(super) fn reserve(&mut self, bytes: usize) {
        self.reserved += bytes;
    }

    /// The output of the task, or the details of its failure. Unless `allows_cut`, it lists the members that expressions
    /// must not read.
    pub(super) fn output(&mut self, context: &TaskContext, status: ExitStatus, duration: Duration, allows_cut: bool) -> Value {
        let has_failed = !status.success();
        if has_failed {
            self.stdout.shrink(self.cut_bytes);
            self.stderr.shrink(self.cut_bytes);
        }
        // The order of precedence: the last lines of stderr, stdout, `json`, the rest of stderr.
        let mut room = context.output_bytes_max() - OTHER_BYTES - self.reserved;
        let for_stderr = size(&self.stderr.text().into()).min(END_BYTES);
        // JSON needs up to six bytes for one.
        let for_end = if has_failed { 6 * END_BYTES } else { 0 };
        fit(&mut self.stdout, room - for_stderr - for_end, self.cut_bytes);
        let is_cut = self.stdout.truncated();
        let stdout = Value::from(if is_cut && has_failed { self.both_ends(context) } else { text(context, &self.stdout, Cut::End) });
        room -= size(&stdout);
        let mut json = stdout.as_str().filter(|_| !is_cut).and_then(|stdout| json_value(context, stdout));
        let lacks_json = json.take_if(|json| size(json) + for_stderr > room).is_some();
        fit(&mut self.stderr, room - json.as_ref().map_or(0, size), self.cut_bytes);

        let mut output = json!({
            "exit_code": status.code().unwrap_or(-1),
            "stdout": stdout,
            "stderr": text(context, &self.stderr, Cut::Start),
            "stdout_truncated": is_cut,
            "stderr_truncated": self.stderr.truncated(),
            "duration_ms": duration.as_millis() as u64,
        });
        if let Some(signal) = status.signal() {
            output["signal"] = signal.into();
        }
        if let Some(json) = json {
            output["json"] = json;
        }
        let mut incomplete = self.describe_losses(context, &mut output, has_failed);
        if lacks_json {
            context.log("the output has no `json`: it does not fit into 2 MiB beside `stdout`");
        }
        incomplete.extend((is_cut || lacks_json).then_some("json"));
        if !incomplete.is_empty() && !allows_cut && !has_failed {
            output[INCOMPLETE_MEMBER] = incomplete.into();
        }
        output
    }

    /// Says in the output and in the log which streams are not as the command wrote them. Returns those that were cut.
    fn describe_losses(&self, context: &TaskContext, output: &mut Value, has_failed: bool) -> Vec<&'static str> {
        let mut cut = Vec::new();
        for (name, capture, part) in [("stdout", &self.stdout, "first"), ("stderr", &self.stderr, "last")] {
            if !capture.is_utf8() {
                output[format!("{name}_not_utf8")] = true.into();
                context.log(format!("{name} has bytes that are not UTF-8, which are replaced by U+FFFD; `base64` or `iconv` keeps them"));
            }
            if capture.truncated() {
                cut.push(name);
                output[format!("{name}_bytes")] = capture.written().into();
                // The log of a failed command ends with the command's own words.
                if !has_failed {
                    context.log(format!("{name} is cut: the output has the {part} {} of its {} bytes", capture.kept(), capture.written()));
                }
            }
        }
        cut
    }

    /// The beginning and the end of a stdout that was cut, with a mark between them. Together they are as long as the
    /// beginning was.
    fn both_ends(&mut self, context: &TaskContext) -> String {
        self.stdout_end.shrink(self.stdout.kept() / 2);
        self.stdout.shrink(self.stdout.kept() - self.stdout_end.kept());
        let missing = self.stdout.written() - (self.stdout.kept() + self.stdout_end.kept()) as u64;
        let (first, last) = (text(context, &self.stdout, Cut::End), text(context, &self.stdout_end, Cut::Start));
        format!("{first}\n[… {missing} bytes are left out …]\n{last}")
    }
}

/// Size of a value as JSON, in bytes.
fn size(value: &Value) -> usize {
    value.to_string().len()
}

/// Cuts a stream if it needs more than `room` as JSON. Of a stream that is cut, at most `cut_bytes` are kept.
fn fit(capture: &mut Capture, room: usize, cut_bytes: usize) {
    if capture.truncated() {
        capture.shrink(cut_bytes);
    }
    while capture.kept() > 0 && size(&capture.text().into()) > room {
        capture.shrink(cut_bytes.min(capture.kept() / 2));
    }
}

/// Parses stdout as JSON. `None` if it is not a JSON value.
fn json_value(context: &TaskContext, stdout: &str) -> Option<Value> {
    // `cat` passes on the byte-order mark of a file.
    let stdout = stdout.trim_start_matches('\u{feff}');
    match quorus_rules::check_payload(stdout.as_bytes(), "") {
        Ok(()) => serde_json::from_str(stdout).ok(),
        // As numbers, these integers would be rounded.
        Err(PayloadFault::WideInteger(_)) => serde_json::from_str(&quorus_rules::wide_integers_as_texts(stdout)).ok(),
        // Stdout looks like JSON but is not valid. Write the reason to the log, because a step that
        // reads `json` will not find it.
        Err(fault @ PayloadFault::NotANumber(_)) if stdout.trim_start().starts_with(['{', '[']) => {
            context.log(format!("the output has no `json`: what the command wrote {fault}"));
            None
        }
        Err(_) => None,
    }
}

/// The captured text. The output is masked later, so complete secrets are no problem here. But a
/// secret of which the cut left only a part would not be found later, so it is masked now.
fn text(context: &TaskContext, capture: &Capture, cut: Cut) -> String {
    let text = capture.text();
    if capture.truncated() { context.without_secrets(&text, Some(cut)) } else { text }
}
