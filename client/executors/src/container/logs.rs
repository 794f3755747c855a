//! Reads what a container writes, for the step's log and for its output.
//!
//! Each reading begins with the first byte, and skips what is known. So it can be repeated when its connection breaks.

use std::{os::unix::process::ExitStatusExt, process::ExitStatus};

use quorus_engine::INCOMPLETE_MEMBER;
use quorus_sdk::{Output, TaskContext, TaskError};
use serde_json::{Value, json};

use super::{job::Job, phase::Exit, runtime::Runtime};
use crate::{
    capture::Lines,
    failure::{Named, verdict},
    files::{Storage, WholeLog},
    output::Streams,
};

/// Bytes by which the beginning of a stream is recognised.
const HEAD_BYTES: usize = 256;

/// What is known of one stream.
#[derive(Debug, Default)]
struct Seen {
    head: Vec<u8>,
    bytes: u64,
    /// How far the current reading is.
    position: u64,
    /// True if a reading began with other bytes than the one before it, as after the rotation of a log file.
    has_changed: bool,
}

impl Seen {
    /// The part of the next bytes of a reading that no reading had before.
    fn new_part<'d>(&mut self, data: &'d [u8]) -> &'d [u8] {
        let start = self.position.min(self.head.len() as u64) as usize;
        if self.head[start..].iter().zip(data).any(|(known, byte)| known != byte) {
            self.head.truncate(start);
            (self.bytes, self.has_changed) = (self.position, true);
        }
        let new = &data[(self.bytes - self.position).min(data.len() as u64) as usize..];
        self.position += data.len() as u64;
        self.bytes += new.len() as u64;
        let room = HEAD_BYTES - self.head.len();
        self.head.extend(new.iter().take(room));
        new
    }
}

pub(super) struct Logs<'c> {
    context: &'c TaskContext,
    streams: Streams,
    whole: WholeLog,
    stdout: (Seen, Lines),
    stderr: (Seen, Lines),
    /// True if stdout has both streams, and so the message of a failure.
    is_joined: bool,
}

impl<'c> Logs<'c> {
    pub(super) fn new(context: &'c TaskContext, storage: Option<&Storage>, is_joined: bool) -> Self {
        let whole = WholeLog::new(context, storage);
        Self { context, streams: Streams::new(None), whole, stdout: Default::default(), stderr: Default::default(), is_joined }
    }

    /// Reads the log of the container once.
    pub(super) async fn read(&mut self, runtime: &Runtime, job: &Job, follows: bool) -> Result<(), String> {
        let (context, whole) = (self.context, &self.whole);
        let Streams { stdout, stdout_end, stderr, .. } = &mut self.streams;
        let ((out_seen, out_lines), (err_seen, err_lines)) = (&mut self.stdout, &mut self.stderr);
        (out_seen.position, err_seen.position) = (0, 0);
        let progress = |new: &[u8]| {
            if !new.is_empty() {
                context.progress();
            }
        };
        let take_out = |data: &[u8]| {
            let data = out_seen.new_part(data);
            progress(data);
            stdout.push(data);
            stdout_end.push(data);
            whole.push("stdout", data);
            out_lines.push(data, |line, is_cut| context.log_from("stdout", line, is_cut));
        };
        let take_err = |data: &[u8]| {
            let data = err_seen.new_part(data);
            progress(data);
            stderr.push(data);
            whole.push("stderr", data);
            err_lines.push(data, |line, is_cut| context.log_from("stderr", line, is_cut));
        };
        runtime.read_log(job, follows, take_out, take_err).await?;
        let is_short = [out_seen, err_seen].iter().any(|seen| seen.position < seen.bytes);
        if is_short { Err("it ends before what was read earlier".to_owned()) } else { Ok(()) }
    }

    /// Makes the output of the task, or the details of its failure. `reading` is the result of the last reading.
    /// `made` has further members of the output. A `failure` takes precedence over the exit code.
    pub(super) async fn result(
        self,
        exit: Exit,
        reading: Result<(), String>,
        (made, failure): (Vec<(&'static str, Value)>, Option<TaskError>),
        allows_cut: bool,
    ) -> Result<Output, TaskError> {
        let Self { context, mut streams, whole, mut stdout, mut stderr, is_joined } = self;
        stdout.1.flush(|line, is_cut| context.log_from("stdout", line, is_cut));
        stderr.1.flush(|line, is_cut| context.log_from("stderr", line, is_cut));
        let log = whole.keep().await.map(|log| json!(log));
        let added: Vec<_> = made.into_iter().chain(log.map(|log| ("log", log))).collect();
        streams.reserve(added.iter().map(|(_, value)| value.to_string().len()).sum());
        let has_failed = exit.code != 0 || failure.is_some();
        let status = ExitStatus::from_raw(if has_failed { exit.code.clamp(1, 255) << 8 } else { 0 });
        let mut output = streams.output(context, status, exit.duration, allows_cut);
        output["exit_code"] = exit.code.into();
        for (name, value) in added {
            output[name] = value;
        }
        let is_rotated = stdout.0.has_changed || stderr.0.has_changed;
        if let Some(why) = reading.err().or_else(|| is_rotated.then(|| "it was rotated".to_owned())).filter(|_| !has_failed) {
            context.log(format!("lines of the container's log may be missing or repeated: {why}"));
            mark_as_cut(&mut output, allows_cut);
        }
        match failure {
            None => {
                verdict(context, status, if is_joined { &streams.stdout_end } else { &streams.stderr }, Named::default(), output.into())
            }
            Some(error) => Err(error.details(output)),
        }
    }
}

fn mark_as_cut(output: &mut Value, allows_cut: bool) {
    output["stdout_truncated"] = true.into();
    output["stderr_truncated"] = true.into();
    if let Some(members) = output.as_object_mut() {
        members.remove("json");
    }
    if !allows_cut {
        output[INCOMPLETE_MEMBER] = json!(["stdout", "stderr", "json"]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new_parts(readings: &[&[&str]]) -> (String, bool) {
        let (mut seen, mut all) = (Seen::default(), Vec::new());
        for reading in readings {
            seen.position = 0;
            reading.iter().for_each(|data| all.extend_from_slice(seen.new_part(data.as_bytes())));
        }
        (String::from_utf8(all).unwrap(), seen.has_changed)
    }

    #[test]
    fn a_log_that_is_read_again_repeats_nothing() {
        assert_eq!(new_parts(&[&["ab", "c"], &["a"], &["a", "bcd", "e"], &["abcde"]]), ("abcde".to_owned(), false));
        let long = "0123456789".repeat(100);
        assert_eq!(new_parts(&[&[&long[..700]], &[&long[..300], &long[300..]]]), (long.clone(), false));
    }

    #[test]
    fn a_log_that_was_rotated_is_noticed() {
        assert_eq!(new_parts(&[&["abcde"], &["xy"], &["xyz"]]), ("abcdexyz".to_owned(), true));
    }
}
