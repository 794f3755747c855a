//! Tests `quorusd dev` as people use it: a real process with real child processes.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};

use crate::harness::reserved_port;

fn dev(port: u16, http_port: u16) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorusd"));
    command.args(["dev", "--quiet", "--port", &port.to_string(), "--http-port", &http_port.to_string()]);
    command.env_remove("QUORUS_CONFIG").stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Reads the banner of `quorusd dev` to its last line, and returns it.
fn banner(child: &mut Child) -> String {
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut text = String::new();
    loop {
        let line = lines.next().expect("it ended before it was ready").unwrap();
        text.push_str(&line);
        text.push('\n');
        if line.contains("Ctrl-C stops all nodes") {
            return text;
        }
    }
}

fn get(port: u16, path: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

fn send(child: &Child, signal: Signal) {
    kill_process(Pid::from_child(child), signal).unwrap();
}

#[test]
fn a_cluster_comes_up_answers_and_goes_without_a_trace() {
    let (port, http_port) = (reserved_port(), reserved_port());
    let mut child = dev(port, http_port).arg("--worker").spawn().unwrap();
    let banner = banner(&mut child);
    send(&child, Signal::HUP);
    let mut told = BufReader::new(child.stderr.take().unwrap()).lines();
    assert!(told.any(|line| line.unwrap().contains("goes on after SIGHUP")));
    let hello = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/hello.yaml");
    let run = Command::new(PathBuf::from(env!("CARGO_BIN_EXE_quorusd")).with_file_name("quorus"))
        .args(["start", "-f", hello, "--input", r#"{"name": "dev"}"#, "--wait", "--timeout", "60s"])
        .env("QUORUS_ENDPOINTS", format!("127.0.0.1:{port}"))
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&run.stdout).contains("hello dev"), "{run:?}");
    assert!(banner.contains(&format!("export QUORUS_ENDPOINTS=http://127.0.0.1:{port}")), "{banner}");
    assert!(get(http_port, "/readyz").starts_with("HTTP/1.1 200"));
    let metrics = get(http_port, "/metrics");
    assert!(metrics.contains("quorus_build_info{version="), "{metrics}");
    let folder = banner.lines().find_map(|line| line.strip_prefix("Data and logs: ")).unwrap().split(" (").next().unwrap();
    let folder = PathBuf::from(folder);
    assert!(folder.join("node-1.log").is_file());

    // A second `quorusd dev` on the same ports fails, and names the process that uses them.
    let second = dev(port, http_port).output().unwrap();
    let complaint = String::from_utf8(second.stderr).unwrap();
    assert!(!second.status.success() && complaint.contains(&format!("127.0.0.1:{port} is used by")), "{complaint}");

    send(&child, Signal::INT);
    assert!(child.wait().unwrap().success());
    assert!(!folder.exists(), "{} is left", folder.display());
    assert!(TcpListener::bind(("127.0.0.1", port)).is_ok(), "the node is still there");
}

#[test]
fn a_cluster_that_others_can_reach_warns_that_it_has_no_encryption() {
    let (port, http_port) = (reserved_port(), reserved_port());
    let mut child = dev(port, http_port).args(["--", "--listen", &format!("0.0.0.0:{port}")]).spawn().unwrap();
    banner(&mut child);
    let details = get(http_port, "/readyz?verbose");
    assert!(details.contains("[!] encryption"), "{details}");
    send(&child, Signal::INT);
    assert!(child.wait().unwrap().success());
}

#[test]
fn a_node_starts_again_after_its_program_was_replaced() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let program = folder.path().join("quorusd");
    let install = || std::fs::hard_link(env!("CARGO_BIN_EXE_quorusd"), &program).unwrap();
    install();
    let mut command = Command::new(&program);
    command.args(dev(reserved_port(), reserved_port()).get_args()).args(["--restart", "--data"]).arg(folder.path().join("data"));
    let mut child = command.env_remove("QUORUS_CONFIG").stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    banner(&mut child);
    std::fs::remove_file(&program).unwrap();
    install();
    let layout: serde_json::Value = serde_json::from_slice(&std::fs::read(folder.path().join("data/dev.json")).unwrap()).unwrap();
    assert!(Command::new("kill").args(["-9", &layout["nodes"][0]["pid"].to_string()]).status().unwrap().success());
    let mut told = BufReader::new(child.stderr.take().unwrap()).lines();
    assert!(told.any(|line| line.unwrap().contains("starts again (pid")));
    send(&child, Signal::INT);
    assert!(child.wait().unwrap().success());
}
