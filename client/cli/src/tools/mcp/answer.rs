//! Turns the output of a command into the answer of a tool: without data of runs unless `--data` is set, and short
//! enough for the context of an assistant.

use std::{collections::BTreeSet, sync::LazyLock};

use serde_json::Value;

use super::tools::Output;
use crate::output::render::POOL;

/// Longest result in the answer of a tool.
const ANSWER_BYTES_MAX: usize = 64 * 1024;
/// Longest text of remarks or of an error in the answer of a tool.
const REMARKS_BYTES_MAX: usize = 4 * 1024;
/// How many characters of a text and how many entries of a list are kept. These are tried in turn, until the answer is
/// short enough.
const CUTS: [(usize, usize); 7] = [(4_000, 1_000), (1_000, 400), (1_000, 200), (500, 100), (500, 50), (300, 20), (100, 6)];

const REDACTED: &str = "[redacted]";
const WAS_REDACTED: &str = "Values of runs are shown as [redacted], because the server was started without `--data`.";
const WAS_CUT: &str = "The answer was too long. Each place where something is left out has the mark `…`. Ask for less to see it.";

/// The names of the fields that have data of runs: each payload of the API, and texts that are made from payloads.
static DATA_FIELDS: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    let mut names = BTreeSet::from(["item_name", "description", "last_lines", "search"].map(str::to_owned));
    // The messages of workers have payloads with names such as `succeeded`, which are counts elsewhere.
    let is_for_clients = |file: &str| file.starts_with("quorus/v1/") && file != "quorus/v1/worker.proto";
    for message in POOL.all_messages().filter(|message| is_for_clients(message.parent_file().name())) {
        let payloads =
            message.fields().filter(|field| field.kind().as_message().is_some_and(|kind| kind.full_name() == "quorus.v1.Payload"));
        names.extend(payloads.map(|field| field.name().to_owned()));
    }
    names
});

/// The result, and then remarks about it. A command without a result has failed. One with a result has not, whatever its
/// exit code: `validate` has found mistakes then, or `cluster status` a problem.
pub(super) fn of_command(stdout: &str, stderr: &str, output: Output, with_data: bool) -> Result<Vec<String>, String> {
    let stderr = without_middle(stderr.trim(), REMARKS_BYTES_MAX);
    if stdout.trim().is_empty() {
        return Err(if stderr.is_empty() { "the command has printed nothing".to_owned() } else { stderr });
    }
    let mut remarks = Vec::from_iter((!stderr.is_empty()).then_some(stderr));
    let result = if output == Output::Report {
        remarks.extend((stdout.len() > ANSWER_BYTES_MAX).then(|| WAS_CUT.to_owned()));
        without_middle(stdout, ANSWER_BYTES_MAX)
    } else {
        let mut value: Value = serde_json::from_str(stdout).map_err(|why| format!("the output of the command can't be read: {why}"))?;
        if !with_data && output != Output::Json && redact(&mut value) {
            remarks.push(WAS_REDACTED.to_owned());
        }
        let whole = value.to_string();
        if whole.len() <= ANSWER_BYTES_MAX {
            whole
        } else {
            remarks.push(WAS_CUT.to_owned());
            let mut tries = CUTS.iter().map(|(chars, entries)| shortened(&value, *chars, *entries).to_string());
            tries.find(|text| text.len() <= ANSWER_BYTES_MAX).ok_or("the answer is too long, even if it is cut; ask for less")?
        }
    };
    Ok(std::iter::once(result).chain(remarks).collect())
}

/// Replaces all data of runs. Returns true if there was any.
fn redact(value: &mut Value) -> bool {
    let mut found = false;
    match value {
        Value::Array(entries) => entries.iter_mut().for_each(|entry| found |= redact(entry)),
        Value::Object(fields) => {
            // The keys of these maps are no names of fields.
            for (name, value) in fields.iter_mut().filter(|(name, _)| !matches!(name.as_str(), "labels" | "usage")) {
                if DATA_FIELDS.contains(name) {
                    *value = REDACTED.into();
                    found = true;
                } else {
                    found |= redact(value);
                }
            }
        }
        _ => {}
    }
    found
}

/// A value whose texts, lists and objects are cut. A list keeps its beginning and its end.
fn shortened(value: &Value, chars: usize, entries: usize) -> Value {
    let shorten = |value: &Value| shortened(value, chars, entries);
    match value {
        Value::String(text) => quorus_text::cut(text, chars).into(),
        Value::Array(all) if all.len() > entries => {
            let (first, last) = (&all[..entries / 2], &all[all.len() - entries / 2..]);
            let mark = Value::from(format!("… {} entries are left out", all.len() - first.len() - last.len()));
            first.iter().map(shorten).chain([mark]).chain(last.iter().map(shorten)).collect()
        }
        Value::Array(all) => all.iter().map(shorten).collect(),
        Value::Object(all) => {
            // Messages keep all their fields. Only values of users have more.
            let kept = entries.max(50);
            let mark = (all.len() > kept).then(|| ("…".to_owned(), format!("{} members are left out", all.len() - kept).into()));
            Value::Object(all.iter().take(kept).map(|(name, value)| (name.clone(), shorten(value))).chain(mark).collect())
        }
        other => other.clone(),
    }
}

/// A text of at most `bytes`, with a mark for its middle if that is left out.
fn without_middle(text: &str, bytes: usize) -> String {
    if text.len() <= bytes {
        return text.to_owned();
    }
    let half = bytes / 2 - 50;
    let (first, last) = (&text[..text.floor_char_boundary(half)], &text[text.ceil_char_boundary(text.len() - half)..]);
    let first = first.rsplit_once('\n').map_or(first, |(lines, _)| lines);
    let last = last.split_once('\n').map_or(last, |(_, lines)| lines);
    format!("{first}\n… {} bytes are left out\n{last}", text.len() - first.len() - last.len())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn answer(value: &Value, with_data: bool) -> (Value, Vec<String>) {
        let mut texts = of_command(&value.to_string(), "", Output::Runs, with_data).unwrap();
        assert!(texts[0].len() <= ANSWER_BYTES_MAX);
        (serde_json::from_str(&texts.remove(0)).unwrap(), texts)
    }

    #[test]
    fn data_of_runs_needs_the_option() {
        let step = |data: &str| json!({"output": data, "checkpoint": data, "item_name": data, "failure": {"type": "T", "details": data}});
        let run = |data: &str| json!({"input": data, "labels": {"input": "a"}, "scope": {"succeeded": 2}, "steps": [step(data)], "payload": data});
        assert_eq!(answer(&run("private"), false), (run(REDACTED), vec![WAS_REDACTED.to_owned()]));
        assert_eq!(answer(&run("private"), true), (run("private"), Vec::new()));
        assert_eq!(answer(&json!({"search": {"customer": "private"}}), false).0, json!({"search": REDACTED}));
    }

    #[test]
    fn a_long_answer_stays_json_keeps_its_ends_and_says_what_is_missing() {
        let events: Vec<_> =
            (0..5_000).map(|number| json!({"sequence": number, "reason": "ü".repeat(if number == 0 { 90_000 } else { 9 })})).collect();
        let (value, remarks) = answer(&json!({"events": events}), true);
        assert_eq!(remarks, [WAS_CUT]);
        assert!(value["events"][0]["reason"].as_str().unwrap().ends_with("ü…"));
        assert_eq!(value["events"][500], "… 4000 entries are left out");
        assert_eq!(value["events"][1_000]["sequence"], 4_999);

        let report = of_command(&format!("# first\n{}# last\n", "- ü\n".repeat(90_000)), "", Output::Report, true).unwrap().remove(0);
        assert!(report.len() <= ANSWER_BYTES_MAX && report.starts_with("# first\n") && report.ends_with("# last\n"));
        assert!(report.contains("- ü\n… "));
    }
}
