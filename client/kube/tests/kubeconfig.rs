//! Starts `quorus-kube` with environments in which kubectl works. Its server and its proxy are stand-ins on loopback.

#![expect(clippy::unwrap_used, reason = "a failure ends the test")]

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpListener,
    os::unix::net::UnixStream,
    process::{Command, Stdio},
};

use serde_json::{Value, json};

/// The address of a server that answers each request with its name. As a proxy, it answers within the tunnel.
fn serve(name: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
            while let Some(first) = lines.next() {
                lines.by_ref().take_while(|line| !line.is_empty()).for_each(drop);
                let rest = if first.starts_with("CONNECT") {
                    "\r\n".to_owned()
                } else {
                    format!("content-length: {}\r\nconnection: close\r\n\r\n{name}", name.len())
                };
                drop((&stream).write_all(format!("HTTP/1.1 200 OK\r\n{rest}").as_bytes()));
            }
        }
    });
    url
}

/// Who has answered a request, or why the program has not started. The file `config` has the cluster.
fn ask(cluster: &Value, environment: &[(&str, &str)]) -> String {
    let folder = tempfile::tempdir().unwrap();
    let config = json!({
        "current-context": "a",
        "contexts": [{"name": "a", "context": {"cluster": "a"}}],
        "clusters": [{"name": "a", "cluster": cluster}],
    });
    std::fs::write(folder.path().join("config"), config.to_string()).unwrap();
    std::fs::write(folder.path().join("broken"), "clusters: 1").unwrap();
    let socket = folder.path().join("socket");
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorus-kube"));
    command.arg(&socket).current_dir(&folder).env_clear().env("HOME", folder.path()).env("KUBECONFIG", "config");
    let mut child = command.envs(environment.iter().copied()).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let ready = BufReader::new(child.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let said = serde_json::from_str::<Value>(&ready).unwrap()["error"].as_str().map(str::to_owned).unwrap_or_else(|| {
        let (mut stream, mut answer) = (UnixStream::connect(&socket).unwrap(), String::new());
        stream.write_all(b"GET /api HTTP/1.0\r\n\r\n").unwrap();
        stream.read_to_string(&mut answer).unwrap();
        answer.split_once("\r\n\r\n").unwrap().1.to_owned()
    });
    child.wait().unwrap();
    said
}

#[test]
fn a_missing_file_in_the_list_is_skipped_and_a_broken_one_is_not() {
    let cluster = json!({"server": serve("server")});
    assert_eq!(ask(&cluster, &[("KUBECONFIG", "missing::config:absent")]), "server");
    for (list, expected) in [("missing", "missing"), ("missing:broken:config", "parse")] {
        let said = ask(&cluster, &[("KUBECONFIG", list)]);
        assert!(said.contains(expected) && said.contains("no service account"), "{said}");
    }
}

#[test]
fn empty_and_unreadable_entries_of_no_proxy_are_skipped() {
    let (cluster, proxy) = (json!({"server": serve("server")}), serve("proxy"));
    for list in ["127.0.0.1,", ",", "a b, ,/c,192.0.2.0/33,192.0.2.0/24,::1,*.svc"] {
        for name in ["NO_PROXY", "no_proxy"] {
            assert_eq!(ask(&cluster, &[("HTTPS_PROXY", &proxy), (name, list)]), "server", "{name}={list}");
        }
    }
}

#[test]
fn a_server_on_loopback_is_reached_only_through_the_proxy_of_its_kubeconfig() {
    let (server, proxy) = (serve("server"), serve("proxy"));
    assert_eq!(ask(&json!({"server": server}), &[("HTTPS_PROXY", &proxy)]), "server");
    assert_eq!(ask(&json!({"server": server, "proxy-url": proxy}), &[("NO_PROXY", "127.0.0.1")]), "proxy");
}
