//! Tests that a pulled cable of a stage loses packets and has no other effect.
#![cfg(target_os = "linux")]

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
    process::{Child, Command, Stdio},
    time::Duration,
};

use quorus_chaos::stage::network::{self, Cables, Pull};

/// Environment variable with the address on which the helper process listens in a node's namespace.
const SERVE: &str = "QUORUS_TEST_SERVE";

/// The test starts itself again: in a network namespace, and as the helper process.
const TEST: &str = "network::a_pulled_cable_loses_packets_and_nothing_is_refused_or_reset";

/// The helper process at the other end of the cable.
#[expect(clippy::print_stdout, reason = "the test that started this process reads its output")]
fn serve(address: &str) {
    let listener = TcpListener::bind(address).unwrap();
    println!("listens");
    for stream in listener.incoming() {
        let mut stream = stream.unwrap();
        std::thread::spawn(move || {
            let mut byte = [0];
            while stream.read_exact(&mut byte).is_ok() {
                stream.write_all(&byte).unwrap();
            }
        });
    }
}

/// Kills the process at the end of the test.
struct Ends(Child);

impl Drop for Ends {
    fn drop(&mut self) {
        // Killing fails if the process has ended already, which is fine.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Sends a byte, and waits until it comes back.
fn echo(stream: &mut TcpStream, byte: u8, patience: Duration) -> std::io::Result<u8> {
    stream.write_all(&[byte])?;
    hear(stream, patience)
}

fn hear(stream: &mut TcpStream, patience: Duration) -> std::io::Result<u8> {
    stream.set_read_timeout(Some(patience))?;
    let mut byte = [0];
    stream.read_exact(&mut byte).map(|()| byte[0])
}

#[tokio::test]
#[ignore = "needs namespaces"]
async fn a_pulled_cable_loses_packets_and_nothing_is_refused_or_reset() {
    if let Ok(address) = std::env::var(SERVE) {
        return serve(&address);
    }
    if !network::is_inside() {
        network::can_make().unwrap();
        let mut inside = Command::new("unshare");
        inside.arg("--net").arg(std::env::current_exe().unwrap()).args(["--exact", TEST, "--ignored"]).env(network::INSIDE, "1");
        let output = inside.stderr(Stdio::inherit()).output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && said.contains(" 1 passed"), "{said}");
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let cables = Cables::lay(&[1, 2], &folder.path().join("log")).unwrap();
    let home = cables.home(1).unwrap();
    let address = SocketAddr::from((home.address, 4000));
    let node = Command::new(&home.enter[0])
        .args(&home.enter[1..])
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", TEST, "--ignored", "--nocapture"])
        .env(SERVE, address.to_string())
        .stdout(Stdio::piped())
        .spawn();
    let mut node = Ends(node.unwrap());
    let mut said = String::new();
    let mut output = std::io::BufReader::new(node.0.stdout.take().unwrap());
    while !said.contains("listens") {
        assert!(std::io::BufRead::read_line(&mut output, &mut said).unwrap() > 0, "{said}");
    }

    let (long, short) = (Duration::from_secs(60), Duration::from_millis(300));
    let mut stream = TcpStream::connect_timeout(&address, long).unwrap();
    for how in [Pull::Silent, Pull::Carrier] {
        assert_eq!(echo(&mut stream, 1, long).unwrap(), 1);
        cables.pull(1, how).unwrap();
        let silence = echo(&mut stream, 2, short).unwrap_err();
        assert_eq!(silence.kind(), ErrorKind::WouldBlock, "{how:?}: {silence}");
        let nobody = TcpStream::connect_timeout(&address, short).unwrap_err();
        assert_eq!(nobody.kind(), ErrorKind::TimedOut, "{how:?}: {nobody}");
        cables.plug(1).unwrap();
        assert_eq!(hear(&mut stream, long).unwrap(), 2, "{how:?}: the kernel sends again what was lost");
        TcpStream::connect_timeout(&address, long).unwrap();
    }
    assert!(cables.home(3).is_err());
}
