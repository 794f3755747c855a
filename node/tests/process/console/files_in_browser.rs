//! Tests of files, links in logs and the audit page, in a browser.

use std::{fs, os::unix::fs::symlink, path::Path, process::Stdio};

use base64::Engine as _;
use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::Client;
use serde_json::{Value, json};

use crate::{
    console::{
        browser::Browser,
        in_browser::{console, must_be_accessible, start_of},
        pages,
    },
    examples::scenarios::{Running, stdout},
    harness::{runs::*, *},
};

/// Fails twice, and leaves its files each time. `dump` has several parts.
const TESTS: &str = r#"api_version: quorus/v1
kind: Workflow
metadata: {name: tests}
spec:
  steps:
    - id: test
      task: {type: exec}
      retry: {max_attempts: 2, initial_interval: 10ms}
      with:
        command: |
          echo 'FAIL refunds: <script>document.title = "ran"</script>' >out/a-report.html
          cp "$PICTURE" out/b-screen.png
          head -c 2200000 /dev/zero >out/c-dump
          echo 'Results: https://ci.example.org/builds/7?tab=tests.'
          exit 1
        files: {out: [a-report.html, b-screen.png, c-dump]}
"#;
/// A workflow that hands on the file of its child run.
const FAMILY: [&str; 2] = [
    "api_version: quorus/v1
kind: Workflow
metadata: {name: make}
spec: {output: '${steps.make.output}', steps: [{id: make, task: {type: exec}, with: {command: 'echo 7 >out/sum', files: {out: [sum]}}}]}",
    "api_version: quorus/v1
kind: Workflow
metadata: {name: above}
spec: {steps: [{id: child, workflow: {name: make}}]}",
];
/// A PNG of one pixel.
const PICTURE: &str = "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mP8z8BQDwAEhQGAhKmMIQAAAABJRU5ErkJggg==";
const DUMP_BYTES: usize = 2_200_000;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs browser, axe"]
async fn the_files_of_a_failed_test_are_previewed_and_downloaded_and_nothing_else_is() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, mounted) = (dir.path().join("storage"), dir.path().join("mounted"));
    fs::create_dir(&storage).unwrap();
    // The worker knows the storage under another path than the node.
    symlink(&storage, &mounted).unwrap();
    fs::write(dir.path().join("picture"), base64::engine::general_purpose::STANDARD.decode(PICTURE).unwrap()).unwrap();
    let settings = [("QUORUS_FILES", storage.to_str().unwrap())];
    let (cluster, browser) = tokio::join!(Cluster::start_with(1, &settings), Browser::start());
    let client = cluster.client();
    let mut worker = quorus(&cluster);
    let worker =
        Running(worker.args(["worker", "exec", "--files"]).arg(&mounted).env("PICTURE", dir.path().join("picture")).spawn().unwrap());
    apply(&client, TESTS).await;
    start_of(&client, "tests", "nightly").await;
    let run = until_status(&client, "nightly", RunStatus::Failed).await;
    for workflow in FAMILY {
        apply(&client, workflow).await;
    }
    start_of(&client, "above", "parent").await;
    until_status(&client, "parent", RunStatus::Succeeded).await;
    drop(worker);
    fs::remove_file(&mounted).unwrap();
    let details: Value = serde_json::from_slice(&step(&run, "test").failure.as_ref().unwrap().details.as_ref().unwrap().data).unwrap();
    let url = |name: &str| details["files"][name]["url"].as_str().unwrap().to_owned();
    let stored = |name: &str| storage.join(url(name).split_once("/mounted/").unwrap().1);

    // Two clicks lead from the first page to the report.
    browser.open(&console(&cluster)).await;
    browser.click("main a[href^='run?id=nightly']").await;
    let link = "return document.querySelector('#step-log code a')?.href === 'https://ci.example.org/builds/7?tab=tests'";
    browser.until("the log has a link", link).await;
    browser.click("#step-tabs a[href*='show=files']").await;
    browser.shows("FAIL refunds: <script>").await;
    browser.shows("of attempt 1").await;
    must_be_accessible(&browser, "the files of a step").await;
    browser.click(".files li:nth-child(2) .file-name").await;
    browser.until("the picture is shown", "return document.querySelector('.files img')?.naturalWidth === 1").await;
    assert_ne!(browser.ask("return document.title").await, Some(json!("ran")));

    let links =
        browser.ask("return [...document.querySelectorAll('.files .button')].map(link => link.getAttribute('href'))").await.unwrap();
    let http = pages::Browser::of(&cluster);
    let download = |number: usize| http.get(&format!("{}&inline=yes", links[number].as_str().unwrap())).send();
    let report = download(0).await.unwrap();
    let header = |name: &str| report.headers()[name].to_str().unwrap();
    assert_eq!((header("content-type"), header("x-content-type-options")), ("application/octet-stream", "nosniff"));
    assert!(header("content-disposition").starts_with("attachment; filename=\"a-report.html\""));
    assert!(header("content-security-policy").contains("sandbox"));
    assert_eq!(report.bytes().await.unwrap(), fs::read(stored("a-report.html")).unwrap());
    assert_eq!(download(2).await.unwrap().bytes().await.unwrap().len(), DUMP_BYTES);

    // The command line does not find the storage at the worker's path, and asks the node.
    let fetch = |to: &str| {
        let mut command = quorus(&cluster);
        command.args(["runs", "files", "nightly", "--to", to]).current_dir(dir.path()).env_remove("QUORUS_FILES");
        command
    };
    stdout(&mut fetch("fetched"));
    assert_eq!(fs::read(dir.path().join("fetched/test/c-dump")).unwrap().len(), DUMP_BYTES);
    stdout(quorus(&cluster).args(["runs", "files", "parent", "--to", "."]).current_dir(dir.path()).env_remove("QUORUS_FILES"));
    assert_eq!(fs::read_to_string(dir.path().join("child/sum")).unwrap(), "7\n");

    // Changed files are not delivered.
    fs::write(stored("a-report.html"), "PASS").unwrap();
    fs::write(stored("c-dump"), vec![1; DUMP_BYTES]).unwrap();
    assert_eq!(download(0).await.unwrap().status(), 409);
    assert!(async { download(2).await?.bytes().await }.await.is_err());
    browser.click(".files li:nth-child(1) .file-name").await;
    browser.shows("their SHA-256 differs").await;
    let failed = fetch("again").stderr(Stdio::piped()).output().unwrap();
    assert!(String::from_utf8_lossy(&failed.stderr).contains("2 files of 3 could not be fetched"), "{failed:?}");
    assert!(!dir.path().join("again/test/c-dump").exists());

    only_files_of_the_run_are_read(&client, &run, &url("c-dump"), &stored("c-dump"), dir.path()).await;
    the_audit_log_shows_actions_without_reads(&cluster, &browser).await;
    browser.quit().await;
}

/// `url` and `stored` name a file of the run. `outside` is a folder that is no storage of the node.
async fn only_files_of_the_run_are_read(client: &Client, run: &v1::Run, url: &str, stored: &Path, outside: &Path) {
    let refusal = async |url: String| {
        let answer = client.get_file(v1::GetFileRequest { run_id: run.run_id.clone(), url, max_bytes: 1, ..Default::default() }).await;
        answer.map_or_else(|error| error.reason().to_owned(), |_| String::new())
    };
    let of_run = stored.parent().unwrap().parent().unwrap();
    let other_uid = "0".repeat(32);
    for folder in [of_run.with_file_name(&other_uid).join("step"), outside.join("default").join(&run.run_uid).join("step")] {
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("file"), "private").unwrap();
    }
    symlink(outside.join("picture"), stored.with_file_name("link")).unwrap();
    symlink(outside, of_run.join("linked")).unwrap();
    let own = format!("file://{}", of_run.display());
    assert_eq!(refusal(url.to_owned()).await, "");
    for (url, reason) in [
        (format!("{}/step/file", own.replace(&run.run_uid, &other_uid)), "FILE_NOT_FOUND"),
        (format!("{own}/../{other_uid}/step/file"), "FILE_NOT_FOUND"),
        (format!("{own}/%2e%2e/file"), "FILE_NOT_FOUND"),
        (format!("{own}/run.json"), "FILE_NOT_FOUND"),
        (url.replace("/default/", "/other/"), "FILE_NOT_FOUND"),
        (url.replace("c-dump", "link"), "STORAGE_NOT_READABLE"),
        (format!("{own}/linked/picture"), "STORAGE_NOT_READABLE"),
        (format!("file://{}/default/{}/step/file", outside.display(), run.run_uid), "STORAGE_NOT_READABLE"),
    ] {
        assert_eq!(refusal(url.clone()).await, reason, "{url}");
    }
}

async fn the_audit_log_shows_actions_without_reads(cluster: &Cluster, browser: &Browser) {
    browser.open(&format!("{}audit", console(cluster))).await;
    browser.shows("StartRun").await;
    assert_eq!(browser.ask("return /GetRun|GetFile/.test(document.body.innerText)").await, Some(json!(false)));
    browser.click("input[name=reads]").await;
    browser.click(".audit-filter button").await;
    browser.shows("GetFile").await;
    let listed = stdout(quorus(cluster).args(["audit", "list", "--without-reads"]));
    assert!(listed.contains("StartRun") && !listed.contains("GetFile"), "{listed}");
}
