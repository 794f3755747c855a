//! Tests that people can watch the demo in a browser. It needs the programs of the whole workspace.

#![allow(clippy::unwrap_used, reason = "a test that can't go on says so by panicking")]

use std::{
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use quorus_node_base::net::http_client;

/// The longest that the page may take, even on a slow machine.
const LONG: Duration = Duration::from_secs(60);
/// The time between two requests for the page.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// Interrupts the demo at the end of the test. It then stops its processes and deletes its folder.
struct Demo(Child);

impl Drop for Demo {
    fn drop(&mut self) {
        // This fails if the demo has ended already, which is fine.
        let _ = Command::new("kill").args(["-INT", &self.0.id().to_string()]).status().and_then(|_| self.0.wait());
    }
}

#[test]
fn the_definitions_of_the_open_demo_have_no_error_and_no_warning() {
    let quorus = Path::new(env!("CARGO_BIN_EXE_quorus-demo")).with_file_name("quorus");
    let output = Command::new(quorus).args(["validate", "-f", concat!(env!("CARGO_MANIFEST_DIR"), "/showcase")]).output().unwrap();
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && !stderr.contains("warning"), "{stderr}");
    assert!(stdout.starts_with("7 workflows valid"), "{stdout}");
}

#[tokio::test]
async fn the_demo_prints_the_address_of_its_run_in_the_console() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorus-demo"));
    let mut demo = Demo(command.args(["--small-runs", "1"]).stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(demo.0.stdout.take().unwrap()).lines();
    let mut printed = Vec::new();
    let address = loop {
        let line = lines.next().unwrap_or_else(|| panic!("the demo has ended without an address: {printed:?}")).unwrap();
        if let Some((_, address)) = line.split_once("watch it in a browser: ") {
            break address.to_owned();
        }
        printed.push(line);
    };

    let http = http_client::builder().no_proxy().build().unwrap();
    // The demo kills the leader of the run, and for a moment there is no other one.
    let is_shown = async {
        loop {
            if let Ok(answer) = http.get(&address).send().await
                && answer.status().is_success()
                && answer.text().await.is_ok_and(|page| page.contains("<h1>big</h1>"))
            {
                return;
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    };
    tokio::time::timeout(LONG, is_shown).await.unwrap_or_else(|_| panic!("{address} does not show the run"));
}
