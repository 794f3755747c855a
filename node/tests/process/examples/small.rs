//! Tests the examples that consist of one file, on a real node and with `quorus worker
//! exec`, as the first lines of each file say. Each example has a run that succeeds and one that
//! fails.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::Client;
use serde_json::{Value, json};

use crate::{
    examples::scenarios::{Running, examples, shorter, stdout},
    harness::*,
};

/// The input of an example, and its expected end: an output or the type of a failure.
struct Case {
    example: &'static str,
    input: Value,
    end: Result<Value, &'static str>,
}

/// All cases. Also creates the files that their commands expect, in a folder that the commands may
/// use.
fn cases(dir: &Path) -> Vec<Case> {
    let path = |name: &str| dir.join(name).to_str().unwrap().to_owned();
    let case = |example, input, end| Case { example, input, end };
    for folder in ["source", "backups", "odd"] {
        fs::create_dir(dir.join(folder)).unwrap();
    }
    fs::write(dir.join("source/precious.txt"), "keep me").unwrap();
    let old = fs::File::create(dir.join("backups/backup-last-year.tar.gz")).unwrap();
    old.set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
    // This file is no result of the workflow. The merge notices it, because the sum differs.
    fs::write(dir.join("odd/part_9.sorted"), "7\n").unwrap();
    vec![
        case("hello", json!({"name": "world"}), Ok(json!("hello world\n"))),
        case("hello", json!({}), Err("QuorusExpression")),
        case("fan", json!({"dir": path("fan")}), Ok(json!({"file": path("fan/merged.txt"), "lines": 60_000, "sum": 1_800_030_000}))),
        case("fan", json!({"dir": path("odd")}), Err("ExitCode")),
        case("etl", json!({"minimum": 100, "target": path("report.csv")}), Ok(json!({"orders": 4, "load": "succeeded"}))),
        case("etl", json!({"minimum": 1000, "target": path("nothing.csv")}), Ok(json!({"orders": 0, "load": "skipped"}))),
        case("etl", json!({"minimum": 100, "target": path("no/such/folder.csv")}), Err("ExitCode")),
        case(
            "timers",
            json!({"delay": "1s", "not_before": "2026-01-01T00:00:00Z"}),
            Ok(json!({"waited": ["2s", "1s", "until 2026-01-01T00:00:00Z"]})),
        ),
        case("timers", json!({"delay": "soon", "not_before": "2026-01-01T00:00:00Z"}), Err("QuorusExpression")),
        case(
            "backup",
            json!({"source": path("source"), "target": path("backups"), "keep": 1}),
            Ok(json!({"archive": path("backups/backup-backup-9.tar.gz")})),
        ),
        case("backup", json!({"source": path("gone"), "target": path("no-backups"), "keep": 1}), Err("ExitCode")),
    ]
}

async fn at_rest(client: &Client, id: &str) -> v1::Run {
    let get = || client.get_run(v1::GetRunRequest { run_id: id.to_owned(), ..Default::default() });
    eventually(&format!("run {id} comes to rest"), || async { get().await.ok().filter(|run| run.ended_at.is_some()) }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_small_example_runs_to_its_expected_end_and_so_does_its_failure() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let dir = tempfile::tempdir().unwrap();
    let _worker = Running(quorus(&cluster).args(["worker", "exec", "--queue", "default,backup", "--concurrency", "8"]).spawn().unwrap());

    let cases = cases(dir.path());
    let files = fs::read_dir(examples()).unwrap().map(|entry| entry.unwrap().path()).filter(|path| path.is_file());
    let mut names: Vec<_> = files.filter(|path| path.extension().is_some_and(|ending| ending == "yaml")).collect();
    names.sort();
    for file in &names {
        let name = file.file_stem().unwrap().to_str().unwrap();
        let of_example = || cases.iter().filter(|case| case.example == name);
        assert!(of_example().any(|case| case.end.is_ok()) && of_example().any(|case| case.end.is_err()), "{name} is not played both ways");
        fs::write(dir.path().join(format!("{name}.yaml")), shorter(&fs::read_to_string(file).unwrap())).unwrap();
    }
    for (number, case) in cases.iter().enumerate() {
        let id = format!("{}-{number}", case.example);
        let mut command = quorus(&cluster);
        command
            .args(["start", "--id", &id, "--input", &case.input.to_string(), "-f"])
            .arg(dir.path().join(format!("{}.yaml", case.example)));
        let started = command.stderr(Stdio::piped()).output().unwrap();
        assert!(started.status.success(), "{id}: {}", String::from_utf8_lossy(&started.stderr));
    }
    for (number, case) in cases.iter().enumerate() {
        let id = format!("{}-{number}", case.example);
        let run = at_rest(&client, &id).await;
        match &case.end {
            Ok(output) => {
                assert_eq!(run.status(), RunStatus::Succeeded, "{id}: {run:#?}");
                assert_eq!(serde_json::from_slice::<Value>(&run.output.unwrap().data).unwrap(), *output, "{id}");
            }
            Err(failure) => {
                assert_eq!((run.status(), run.failure.as_ref().unwrap().r#type.as_str()), (RunStatus::Failed, *failure), "{id}: {run:#?}");
            }
        }
    }

    let read = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap();
    assert_eq!(read("report.csv"), "north,430\nsouth,450\nwest,100\n");
    assert!(!dir.path().join("nothing.csv").exists());
    let archives: Vec<_> = fs::read_dir(dir.path().join("backups")).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(archives, ["backup-backup-9.tar.gz"], "the old one is gone");
    let archive = dir.path().join("backups/backup-backup-9.tar.gz");
    assert_eq!(stdout(Command::new("tar").arg("-xOzf").arg(archive).arg("./precious.txt")), "keep me");
    assert!(read("fan/merged.txt").lines().map(|line| line.parse::<u32>().unwrap()).eq(1..=60_000));
}
