//! `quorus runs export`: writes the histories of runs as JSON lines, one run after the other. An
//! interrupted export can be continued. If the same command is repeated, it adds new runs to an
//! existing archive.

use std::{
    collections::HashMap,
    fs::{File, OpenOptions},
    io::{BufRead, BufReader, Seek, SeekFrom, Write},
    os::unix::fs::OpenOptionsExt,
};

use indicatif::ProgressBar;
use quorus_sdk::{Client, v1};
use quorus_text::export::{end_line, event_line, run_line};
use serde_json::Value;

use super::select::{Pages, Select};
use crate::{
    base::{Failure, Globals, client, private},
    output::{escape, term, text::plural},
};

/// Number of events in a page. Nodes return no more.
const EVENTS: u32 = 1000;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Ids of the runs [default: all that the flags select]
    #[arg(value_name = "RUN")]
    ids: Vec<String>,
    #[command(flatten)]
    select: Select,
    /// File to write; - is stdout
    #[arg(long, short = 'O', default_value = "-", value_name = "FILE")]
    to: String,
    /// Keep the content of the file, and add runs that are missing or have new events
    #[arg(long)]
    resume: bool,
    /// At most this many runs [default: all]
    #[arg(long, value_name = "NUMBER", conflicts_with = "ids")]
    limit: Option<usize>,
}

pub(crate) async fn run(args: Args, globals: &Globals) -> Result<(), Failure> {
    if !args.ids.is_empty() && !args.select.is_empty() {
        return Err(Failure::usage("name runs, or say which with flags, but not both"));
    }
    let client = client::connect(globals)?;
    // A wrong id is reported before a file is made.
    let mut named = Vec::new();
    for id in &args.ids {
        named.push(client.run_outline(v1::GetRunRequest { run_id: id.clone(), ..Default::default() }).await?);
    }
    let ExportOutput { mut out, file, known } = open(&args)?;
    let is_known = |run: &v1::Run| known.get(&run.run_uid).is_some_and(|sequence| *sequence >= run.sequence);
    let bar = if globals.quiet || args.to == "-" { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
    let mut pages = Pages::new(args.select.text(), args.limit.unwrap_or(usize::MAX));
    let (mut written, mut kept, mut missed) = (0, 0, 0);
    let mut named = Some(named);
    while let Some(page) = if args.ids.is_empty() { pages.next(&client).await? } else { named.take() } {
        for run in &page {
            if is_known(run) {
                kept += 1;
            } else if let Some(lines) = history(&client, run).await? {
                out.write_all(escape::controls(&lines).as_bytes())?;
                written += 1;
                bar.set_message(plural(written, "run"));
                bar.tick();
            } else {
                missed += 1;
            }
        }
        out.flush()?;
    }
    // Sync the file, because the exported runs may be deleted from the cluster afterwards.
    file.map_or(Ok(()), |file| file.sync_all())?;
    bar.finish_and_clear();
    let kept = if kept == 0 { String::new() } else { format!(", {kept} there already") };
    let missed = if missed == 0 { String::new() } else { format!(", {missed} removed meanwhile") };
    term::remark(globals, &format!("{} exported{kept}{missed}", plural(written, "run")));
    Ok(())
}

/// All lines of a run. `None` if the run was deleted since it was listed.
async fn history(client: &Client, run: &v1::Run) -> Result<Option<String>, Failure> {
    let (run_id, run_uid) = (run.run_id.clone(), run.run_uid.clone());
    let request = v1::GetRunRequest { run_id: run_id.clone(), run_uid: run_uid.clone(), ..Default::default() };
    let whole = match client.get_run(request).await {
        Ok(whole) => whole,
        Err(error) if error.reason() == "RUN_NOT_FOUND" => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let mut lines = run_line(&whole);
    let mut request = v1::GetRunHistoryRequest { run_id, run_uid, page_size: EVENTS, ..Default::default() };
    loop {
        let page = match client.run_history(request.clone()).await {
            Ok(page) => page,
            Err(error) if error.reason() == "RUN_NOT_FOUND" => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        // A running run may have further events by now. Leave them out, so that the history fits
        // the state in the run's first line.
        for event in page.events.iter().filter(|event| event.sequence <= whole.sequence) {
            lines.push_str(&event_line(&whole.run_uid, event));
        }
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    lines.push_str(&end_line(&whole));
    Ok(Some(lines))
}

/// The output of the export.
struct ExportOutput {
    out: Box<dyn Write>,
    /// The file that `out` writes to. `None` if that is stdout.
    file: Option<File>,
    /// The runs that the file already has, by their uids, with the last sequence of each.
    known: HashMap<String, u64>,
}

impl ExportOutput {
    fn file(file: File, known: HashMap<String, u64>) -> std::io::Result<Self> {
        Ok(Self { out: Box::new(file.try_clone()?), file: Some(file), known })
    }
}

fn open(args: &Args) -> Result<ExportOutput, Failure> {
    if args.to == "-" {
        if args.resume {
            return Err(Failure::usage("only a file can be resumed; name one with --to"));
        }
        return Ok(ExportOutput { out: Box::new(std::io::stdout()), file: None, known: HashMap::new() });
    }
    let failed = |error: std::io::Error| Failure::error(format!("can't write `{}`: {error}", args.to));
    let mut options = OpenOptions::new();
    options.write(true).mode(private::FILE_MODE);
    if !args.resume {
        let file = options.create_new(true).open(&args.to).map_err(|error| match error.kind() {
            std::io::ErrorKind::AlreadyExists => Failure::usage(format!("`{}` exists; --resume continues it", args.to)),
            _ => failed(error),
        })?;
        return ExportOutput::file(file, HashMap::new()).map_err(failed);
    }
    let mut file = options.read(true).create(true).truncate(false).open(&args.to).map_err(failed)?;
    let (known, end) = whole_runs(&file).map_err(failed)?;
    file.set_len(end).map_err(failed)?;
    file.seek(SeekFrom::End(0)).map_err(failed)?;
    ExportOutput::file(file, known).map_err(failed)
}

/// Finds the complete runs in a file. Returns the last sequence of each, and the position after the
/// last complete run.
fn whole_runs(file: &File) -> std::io::Result<(HashMap<String, u64>, u64)> {
    let mut known = HashMap::new();
    let (mut at, mut end, mut sequence) = (0, 0, 0);
    let mut lines = BufReader::new(file);
    let mut line = String::new();
    loop {
        line.clear();
        let read = lines.read_line(&mut line)? as u64;
        at += read;
        let whole = line.ends_with('\n').then(|| serde_json::from_str::<Value>(&line).ok()).flatten();
        // Ignore everything after a broken line.
        let Some(value) = whole else { return Ok((known, end)) };
        match (value["type"].as_str(), value["run_uid"].as_str()) {
            (Some("run"), _) => sequence = value["run"]["sequence"].as_u64().unwrap_or(0),
            (Some("end"), Some(uid)) => {
                known.insert(uid.to_owned(), sequence);
                end = at;
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_half_written_run_is_not_whole() {
        let mut file = tempfile::tempfile().unwrap();
        let whole = "{\"type\":\"run\",\"run_uid\":\"a\",\"run\":{\"sequence\":7}}\n{\"type\":\"end\",\"run_uid\":\"a\"}\n";
        file.write_all(format!("{whole}{{\"type\":\"run\",\"run_uid\":\"b\"}}\n{{\"type\":\"ev").as_bytes()).unwrap();
        file.rewind().unwrap();
        let (known, end) = whole_runs(&file).unwrap();
        assert_eq!(known, HashMap::from([("a".to_owned(), 7)]));
        assert_eq!(end, whole.len() as u64);
    }
}
