//! Separates what a step has written from the messages of the kubelet.
//!
//! The kubelet begins its answer before it opens a log, so its errors arrive as text of the log. But if times are asked for,
//! it puts one before each line of the step, and none before its own.

use chrono::DateTime;

/// A time has at most 35 bytes.
const STAMP_BYTES_MAX: usize = 40;
/// An error can follow a line that is not complete. So much of the end of such a line is held back.
const HELD_BYTES: usize = 1024;

/// One reading of a log with times.
#[derive(Debug, Default)]
pub(super) struct Stamped {
    /// True between the time of a line and its end.
    is_in_line: bool,
    /// The end of the line so far, or the beginning of its time.
    held: Vec<u8>,
}

impl Stamped {
    /// Hands the lines of the step on, without their times. An error has the text that is not from the step.
    pub(super) fn push(&mut self, data: &[u8], take: &mut impl FnMut(&[u8])) -> Result<(), String> {
        for piece in data.split_inclusive(|byte| *byte == b'\n') {
            self.held.extend_from_slice(piece);
            let is_complete = piece.ends_with(b"\n");
            if !self.is_in_line {
                let is_time = |end: &usize| DateTime::parse_from_rfc3339(&String::from_utf8_lossy(&self.held[..*end])).is_ok();
                match self.held.iter().position(|byte| *byte == b' ') {
                    None if !is_complete && self.held.len() < STAMP_BYTES_MAX => continue,
                    end => drop(self.held.drain(..=end.filter(is_time).ok_or_else(|| self.foreign())?)),
                }
            }
            self.is_in_line = !is_complete;
            let certain = if is_complete { self.held.len() } else { self.held.len().saturating_sub(HELD_BYTES) };
            take(self.held.drain(..certain).as_slice());
        }
        Ok(())
    }

    /// After the end of a container and of its log: the rest of a last line that has no line break.
    pub(super) fn rest(self) -> Result<Vec<u8>, String> {
        let has_error = self.is_in_line && String::from_utf8_lossy(&self.held).contains("failed to read log file \"/");
        if has_error || (!self.is_in_line && !self.held.is_empty()) { Err(self.foreign()) } else { Ok(self.held) }
    }

    fn foreign(&self) -> String {
        String::from_utf8_lossy(&self.held).trim().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is handed on while a log is followed, and then its rest. `@` stands for a time.
    fn read(log: &str, chunk: usize) -> (String, Result<String, ()>) {
        let (mut stamped, mut taken) = (Stamped::default(), Vec::new());
        let log = log.replace('@', "2026-01-01T00:00:00.123456789+01:00 ");
        let pushed = log.as_bytes().chunks(chunk).try_for_each(|data| stamped.push(data, &mut |data| taken.extend_from_slice(data)));
        let rest = pushed.and_then(|()| stamped.rest()).map(|rest| String::from_utf8(rest).unwrap());
        (String::from_utf8(taken).unwrap(), rest.map_err(drop))
    }

    #[test]
    fn no_message_of_the_kubelet_is_taken_for_output() {
        let (gone, watcher) =
            ("unable to retrieve container logs for containerd://1", "failed to create fsnotify watcher: too many open files");
        for chunk in [1, 7, 1000] {
            assert_eq!(read("@a b\n@\n@c", chunk), ("a b\n\n".to_owned(), Ok("c".to_owned())));
            assert_eq!(read(&format!("@{gone}\n"), chunk), (format!("{gone}\n"), Ok(String::new())), "a step may say the same");
            assert_eq!(read(gone, chunk), (String::new(), Err(())));
            assert_eq!(read(&format!("@a\n{watcher}"), chunk), ("a\n".to_owned(), Err(())));
            assert_eq!(read(&format!("@a\n@b{watcher}"), chunk).0, "a\n");
        }
    }
}
