//! `quorus audit verify`: checks the logs of all nodes, or copies of their files.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufRead, BufReader},
    path::{Path, PathBuf},
    rc::Rc,
};

use flate2::bufread::MultiGzDecoder;
use quorus_sdk::exit_code;
use serde_json::json;

use super::{
    chain::{Chains, Place, Wrong},
    complete, each_line, missing_logs,
};
use crate::{
    base::{Failure, Format, Globals, client},
    output::{term, text::plural},
};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Files or folders of audit logs, plain or gzip [default: those of all nodes]
    #[arg(value_name = "FILES")]
    files: Vec<PathBuf>,
    /// Don't compare with what the cluster has noted: for old or single files
    #[arg(long, requires = "files")]
    chain_only: bool,
}

pub(crate) async fn run(args: Args, globals: &Globals) -> Result<(), Failure> {
    // The hashes are asked for first: what the cluster has noted is in the files since then.
    let noted = if args.chain_only { Vec::new() } else { client::connect(globals)?.audit_hashes().await? };
    let has_noted = !noted.is_empty();
    let mut chains = Chains::new(noted);
    let (mut wrong, mut silent, mut gone) = (None, Vec::new(), BTreeMap::new());
    if args.files.is_empty() {
        let client = client::connect(globals)?;
        let mut nodes: Vec<u64> = client.cluster_status().await?.nodes.into_iter().map(|node| node.node_id).collect();
        gone = chains.gone(&nodes);
        let read = each_line(&client, None, |node, line, text| {
            if wrong.is_none() {
                let place = Place { source: format!("node {node}").into(), line };
                wrong = chains.check(place, text).err();
            }
            Ok(())
        });
        silent = read.await?;
        nodes.retain(|node| !silent.contains(node));
        silent.iter().for_each(|node| chains.forget_end(*node));
        wrong = wrong.or_else(|| chains.finish(nodes).err());
    } else {
        for path in files(&args.files)? {
            wrong = wrong.or(check_file(&path, &mut chains).map_err(|failure| failure.within(&path.display().to_string()))?);
        }
        wrong = wrong.or_else(|| chains.finish([]).err());
    }
    tell(globals, &chains, wrong.as_ref(), has_noted, &gone)?;
    complete(&silent)
}

/// The files in the order of their names. Of a folder, those of audit logs. If a file exists in both forms, only the plain one.
fn files(paths: &[PathBuf]) -> Result<Vec<PathBuf>, Failure> {
    let mut files = Vec::new();
    for path in paths {
        if path.is_dir() {
            for entry in std::fs::read_dir(path)? {
                files.extend(Some(entry?.path()).filter(|path| plain_name(path).extension().is_some_and(|end| end == "jsonl")));
            }
        } else {
            files.push(path.clone());
        }
    }
    files.sort();
    files.dedup_by_key(|path| plain_name(path));
    Ok(files)
}

/// The path without `.gz`.
fn plain_name(path: &Path) -> PathBuf {
    if path.extension().is_some_and(|end| end == "gz") { path.with_extension("") } else { path.to_owned() }
}

/// Opens a file, and unpacks it if it begins as gzip does.
fn open(path: &Path) -> io::Result<Box<dyn BufRead>> {
    // A node may have compressed the file since it was listed.
    let file = File::open(path).or_else(|error| File::open(path.with_added_extension("gz")).map_err(|_| error))?;
    let mut reader = BufReader::new(file);
    let is_gzip = reader.fill_buf()?.starts_with(&[0x1f, 0x8b]);
    Ok(if is_gzip { Box::new(BufReader::new(MultiGzDecoder::new(reader))) } else { Box::new(reader) })
}

/// Checks the lines of a file until one is wrong.
fn check_file(path: &Path, chains: &mut Chains) -> Result<Option<Wrong>, Failure> {
    let mut reader = open(path)?;
    let source: Rc<str> = path.display().to_string().into();
    for line in 1.. {
        let mut text = Vec::new();
        reader.read_until(b'\n', &mut text)?;
        // A node may be writing the last line just now.
        if text.pop() != Some(b'\n') {
            break;
        }
        if let Err(wrong) = chains.check(Place { source: source.clone(), line }, &text) {
            return Ok(Some(wrong));
        }
    }
    Ok(None)
}

fn tell(globals: &Globals, chains: &Chains, wrong: Option<&Wrong>, has_noted: bool, gone: &BTreeMap<u64, u64>) -> Result<(), Failure> {
    term::note(&missing_logs(gone));
    if globals.output != Format::Table {
        let problem = wrong.map(|wrong| json!({"place": wrong.place.to_string(), "what": wrong.what}));
        let gone: Vec<_> = gone.iter().map(|(node, line)| json!({"node_id": node, "last_noted_line": line})).collect();
        let result = json!({
            "valid": wrong.is_none(),
            "lines": chains.lines,
            "compared_hashes": chains.compared,
            "problem": problem,
            "missing_logs": gone,
        });
        term::print_as(globals, || result, String::new)?;
        return if wrong.is_none() { Ok(()) } else { Err(Failure::silent(exit_code::ERROR)) };
    }
    if let Some(Wrong { place, what }) = wrong {
        return Err(Failure::error(format!("{place}: {what}")));
    }
    let noted = match (has_noted, chains.compared) {
        (false, _) => "; hashes of the cluster were not compared".to_owned(),
        (true, compared) => format!("; the cluster has noted the same {}", if compared == 1 { "hash of one" } else { "hashes" }),
    };
    term::remark(globals, &format!("{} follow each other{noted}", plural(chains.lines, "line")));
    Ok(())
}
