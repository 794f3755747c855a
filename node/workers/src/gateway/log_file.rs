//! The file with the log lines of one attempt.
//!
//! The first line is JSON with the step and the attempt. Then there is one line of JSON for each log line. A file that has
//! become too large is replaced by its beginning and its end. Lines keep their positions, so readers see the gap.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, BufRead, BufReader, Read, Write},
    os::unix::fs::FileExt,
    path::Path,
};

use quorus_proto::v1;
use serde::{Deserialize, Serialize};

/// Bytes that are kept of the beginning of a file, and as many of its end.
const PART_BYTES: usize = 128 * 1024;
/// A larger file is shortened. With room for a third part, it is not written anew for each line.
pub(super) const BYTES_MAX: usize = 3 * PART_BYTES;
/// Extension of a shortened file before it replaces the long one.
const UNFINISHED: &str = "new";

#[derive(Serialize, Deserialize)]
pub(super) struct Header {
    /// The namespace of the run. Empty in files of older versions.
    #[serde(default)]
    pub(super) namespace: String,
    pub(super) step: String,
    pub(super) attempt: u32,
}

#[derive(Serialize, Deserialize)]
struct Line {
    t: i64,
    s: String,
    l: String,
    /// The position. Without one, the line follows the line before it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    p: Option<u32>,
}

/// A file whose header has been read.
pub(super) struct LogFile {
    pub(super) header: Header,
    rest: BufReader<File>,
}

impl LogFile {
    /// Opens a file. `None` if it is unfinished, or has no header.
    pub(super) fn open(path: &Path) -> io::Result<Option<Self>> {
        if path.extension().is_some_and(|extension| extension == UNFINISHED) {
            return Ok(None);
        }
        let (mut rest, mut first) = (BufReader::new(File::open(path)?), Vec::new());
        rest.read_until(b'\n', &mut first)?;
        Ok(serde_json::from_slice(&first).ok().map(|header| Self { header, rest }))
    }

    /// Reads the log lines. `node` is the node that keeps the file.
    pub(super) fn lines(self, node: u64) -> io::Result<Vec<v1::StepLogLine>> {
        let Header { step, attempt, .. } = self.header;
        let (mut lines, mut next) = (Vec::new(), 0);
        for text in self.rest.split(b'\n') {
            // Skip a line that is being written, or was cut off by a crash.
            let Ok(Line { t, s, l, p }) = serde_json::from_slice(&text?) else { continue };
            let position: u32 = p.unwrap_or(next);
            next = position.saturating_add(1);
            lines.push(v1::StepLogLine {
                step: step.clone(),
                attempt,
                time_ms: t,
                stream: s,
                text: l,
                node,
                position,
                ..Default::default()
            });
        }
        Ok(lines)
    }
}

/// Appends lines to a file. Creates the file if there is none.
pub(super) fn append(path: &Path, header: &Header, lines: Vec<v1::LogLine>) -> io::Result<()> {
    let file = OpenOptions::new().create(true).read(true).append(true).open(path)?;
    let size = size_of_whole_lines(&file)?;
    let mut text = if size == 0 { encoded(header)? } else { Vec::new() };
    for v1::LogLine { time_ms, stream, text: line, number } in lines {
        text.extend(encoded(&Line { t: time_ms, s: stream, l: line, p: number.checked_sub(1) })?);
    }
    (&file).write_all(&text)?;
    if size + text.len() as u64 > BYTES_MAX as u64 { shorten(path) } else { Ok(()) }
}

/// Replaces a file by its beginning and its end.
fn shorten(path: &Path) -> io::Result<()> {
    let Some(file) = LogFile::open(path)? else { return Ok(()) };
    let header = encoded(&file.header)?;
    let encode = |line: v1::StepLogLine| encoded(&Line { t: line.time_ms, s: line.stream, l: line.text, p: Some(line.position) });
    let mut lines = file.lines(0)?.into_iter().map(encode).collect::<io::Result<Vec<_>>>()?;
    let first = lines_of_part(lines.iter());
    let last = lines_of_part(lines[first..].iter().rev());
    lines.drain(first..lines.len() - last);
    let unfinished = path.with_extension(UNFINISHED);
    fs::write(&unfinished, [header, lines.concat()].concat())?;
    fs::rename(unfinished, path)
}

/// How many of these lines fill a part.
fn lines_of_part<'l>(lines: impl Iterator<Item = &'l Vec<u8>>) -> usize {
    let bytes_before = lines.scan(0, |bytes: &mut usize, line| Some(std::mem::replace(bytes, *bytes + line.len())));
    bytes_before.take_while(|bytes| *bytes < PART_BYTES).count()
}

fn encoded(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut text = serde_json::to_vec(value)?;
    text.push(b'\n');
    Ok(text)
}

/// Removes the last line of a file if a crash has cut it off, because the next line would be glued
/// to it. Returns the size of the file.
fn size_of_whole_lines(file: &File) -> io::Result<u64> {
    let size = file.metadata()?.len();
    let mut last = *b"\n";
    if size > 0 {
        file.read_exact_at(&mut last, size - 1)?;
    }
    if last == *b"\n" {
        return Ok(size);
    }
    let mut text = Vec::new();
    BufReader::new(file).read_to_end(&mut text)?;
    let whole = text.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end as u64 + 1);
    file.set_len(whole)?;
    Ok(whole)
}
