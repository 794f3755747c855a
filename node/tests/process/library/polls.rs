//! Tests `examples/polls` with SeaweedFS and NATS: each event starts one run, also if the node is killed.

use std::{
    fs,
    process::{Command, Stdio},
};

use data_encoding::BASE64;
use quorus_proto::v1::{self, RunStatus};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

use super::{ODD, PASSWORD, Site, server};
use crate::{
    backup::s3::Storage,
    examples::scenarios::{examples, output_of},
    harness::{eventually, reserved_port},
};

/// An example that is applied.
struct Example {
    site: Site,
    trigger: &'static str,
    handler: &'static str,
}

impl Example {
    fn apply(&self, file: &str, changes: &[(&str, &str)]) {
        let text = changes.iter().fold(fs::read_to_string(examples().join("polls").join(file)).unwrap(), |text, (old, new)| {
            assert!(text.contains(old), "{file} has no `{old}`");
            text.replace(old, new)
        });
        fs::write(self.site.path(file), text).unwrap();
        self.site.cli(&["apply", "-f", self.site.path(file).to_str().unwrap()]);
    }

    async fn until(&self, what: &str, holds: impl Fn(&v1::TriggerState) -> bool) -> v1::TriggerState {
        let (client, request) = (self.site.cluster.client(), v1::GetTriggerRequest { name: self.trigger.into(), ..Default::default() });
        eventually(what, || async { client.get_trigger(request.clone()).await.ok().filter(&holds) }).await
    }

    /// Waits until the trigger has at least this many runs, and returns them.
    async fn runs(&self, count: usize) -> Vec<v1::Run> {
        let (client, request) = (self.site.cluster.client(), v1::ListRunsRequest { workflow: self.handler.into(), ..Default::default() });
        let listed = || async { Some(client.list_runs(request.clone()).await.ok()?.runs).filter(|runs| runs.len() >= count) };
        eventually(&format!("{count} runs have started"), listed).await
    }

    /// Kills the node once it has started this many runs, and starts it again.
    async fn crash_after(&mut self, count: usize) {
        self.runs(count).await;
        self.site.cluster.kill(1);
        self.site.cluster.restart(1);
        self.site.cluster.ready().await;
    }

    /// Waits for this many runs, and then for further polls. Returns the events of all runs.
    async fn events(&self, count: usize, further_polls: u64) -> Vec<Value> {
        self.runs(count).await;
        let polls = |state: &v1::TriggerState| state.poll.as_ref().map_or(0, |poll| poll.polls);
        let before = polls(&self.until("a poll succeeds", |state| state.failure.is_none()).await);
        assert_eq!(self.until("further polls end", |state| polls(state) >= before + further_polls).await.failure, None);
        let mut events = Vec::new();
        for run in self.runs(count).await {
            events.push(output_of(&self.site.ends(&run.run_id, RunStatus::Succeeded).await));
        }
        events
    }
}

fn sorted<T: Ord>(values: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut values: Vec<_> = values.into_iter().collect();
    values.sort();
    values
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs s3"]
async fn each_new_object_in_s3_starts_one_run() {
    let dir = tempfile::tempdir().unwrap();
    let storage = Storage::start(dir.path()).await;
    let [(_, key_id), (_, secret_key), (_, endpoint), _] = storage.environment();
    let site = Site::start(&[("QUORUS_SECRET_S3_KEY_ID", key_id), ("QUORUS_SECRET_S3_SECRET_KEY", secret_key)]).await;
    let mut example = Example { site, trigger: "new-objects", handler: "handle-object" };
    let bucket = format!("{endpoint}/backups");
    let upload = async |site: &Site, keys: &[&str], body: &str| {
        let aws = json!({"service": "s3", "region": "us-east-1", "key_id": key_id, "secret_key": "${secrets.s3_secret_key}"});
        let url = format!("{bucket}/${{item.split('/').map(part, url.encode(part)).join('/')}}");
        let put = json!({"id": "put", "http": {"method": "PUT", "url": url, "body": body, "auth": {"aws": aws}, "allow_private": true},
            "retry": {"max_attempts": 50, "initial_interval": "200ms", "max_interval": "1s"}});
        let spec = json!({"steps": [{"id": "each", "for_each": {"in": "${input.keys}", "steps": [put]}}]});
        site.ends(&site.begin_spec(&spec, &json!({"keys": keys})), RunStatus::Succeeded).await;
    };
    let odd = |number| format!("incoming/{number} -a+b %20 <Key>&amp;'c' \"d\" $(e) é日本");
    let odd = [odd(1), odd(2), odd(3)];
    let first = [&odd[0], &odd[1], &odd[2], "incoming/m.csv", "incoming/m/1", "incoming/m/2", "incoming/m/n/3", "incoming/z"];
    upload(&example.site, &[&first[..], &["other/a"]].concat(), "1").await;

    let changes = [("http://127.0.0.1:8333/uploads", &*bucket), ("every: 30s", "every: 1s"), ("incoming/}", "incoming/, page_size: 3}")];
    example.apply("s3.yaml", &changes);
    example.crash_after(1).await;
    example.runs(first.len()).await;
    // One has a name before all others, and one replaces an object.
    let second = ["incoming/0", "incoming/z"];
    upload(&example.site, &second, "22").await;
    // A pass has three pages, and fetches the same objects again.
    let events = example.events(first.len() + second.len(), 6).await;
    let found = sorted(events.iter().map(|event| (event["key"].as_str().unwrap(), event["bytes"].as_u64().unwrap())));
    assert_eq!(found, sorted(first.map(|key| (key, 1)).into_iter().chain(second.map(|key| (key, 2)))));

    // Objects that are older than the longest upload are no longer events, so their ids may be forgotten.
    example.apply("s3.yaml", &[changes[0], changes[1], ("incoming/}", "incoming/, longest_upload: 0s}")]);
    let is_empty = |poll: &v1::PollState| poll.events == 0 && !poll.cursor.contains("token");
    example.until("a pass has no events", |state| state.failure.is_none() && state.poll.as_ref().is_some_and(is_empty)).await;
    example.site.cli(&["triggers", "pause", example.trigger]);
    upload(&example.site, &["incoming/late"], "333").await;
    example.site.cli(&["triggers", "resume", example.trigger]);
    assert_eq!(example.events(events.len() + 1, 1).await.len(), events.len() + 1);

    // A pass looks back by an hour, but not to before its cursor.
    let input = json!({"bucket": bucket, "region": "us-east-1", "cursor": {"since": "2999-01-01T00:00:00Z"}});
    example.site.cli(&["start", "list-objects", "--id", "later", "--input", &input.to_string()]);
    assert_eq!(output_of(&example.site.ends("later", RunStatus::Succeeded).await)["cursor"], input["cursor"]);
}

/// Sends a request to JetStream, which must succeed.
async fn ask(port: u16, subject: &str, body: &[u8]) {
    let mut stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let login = json!({"verbose": false, "user": "ann", "pass": PASSWORD});
    let head = format!("CONNECT {login}\r\nSUB answer 1\r\nPUB {subject} answer {}\r\n", body.len());
    stream.write_all(&[head.as_bytes(), body, b"\r\n"].concat()).await.unwrap();
    let mut lines = BufReader::new(stream).lines();
    while !lines.next_line().await.unwrap().unwrap().starts_with("MSG ") {}
    let answer = lines.next_line().await.unwrap().unwrap();
    assert!(!answer.contains("\"error\""), "{subject}: {answer}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn each_message_in_nats_starts_one_run() {
    let site = Site::start(&[("NATS_USER", "ann"), ("NATS_PASSWORD", PASSWORD)]).await;
    let port = reserved_port();
    // Debian has it in a folder that only root has in PATH.
    let mut command = Command::new("nats-server");
    command.env("PATH", format!("{}:/usr/sbin", std::env::var("PATH").unwrap())).stderr(Stdio::null());
    command.args(["--addr", "127.0.0.1", "--port", &port.to_string(), "--user", "ann", "--pass", PASSWORD, "--jetstream"]);
    let broker = server(command.arg("--store_dir").arg(site.path("nats")), port).await;
    let create = async || ask(port, "$JS.API.STREAM.CREATE.ORDERS", br#"{"name": "ORDERS", "subjects": ["orders.>", "other"]}"#).await;
    create().await;
    let mut sent: Vec<Vec<u8>> = vec![ODD.into(), vec![0, 255], vec![], vec![1; 256 * 1024], b"same".into(), b"same".into()];
    sent.extend((0..10).map(|number| vec![number]));
    for body in &sent {
        ask(port, "orders.new", body).await;
        ask(port, "other", b"of another subject").await;
    }
    ask(port, "orders.large", &vec![1; 1_000_000]).await;

    let mut example = Example { site, trigger: "new-messages", handler: "handle-message" };
    example
        .apply("nats.yaml", &[(":4222", &format!(":{port}")), ("every: 5s", "every: 1s"), ("stream: ORDERS", "stream: ORDERS, batch: 8")]);
    example.crash_after(1).await;
    example.runs(sent.len() + 1).await;

    drop(broker);
    example.until("the trigger reports the broker's absence", |state| state.failure.is_some()).await;
    let broker = server(&mut command, port).await;
    sent.push(b"after a restart".into());
    ask(port, "orders.new", sent.last().unwrap()).await;
    example.runs(sent.len() + 1).await;

    // In some versions, a restart after an update changes the time at which the stream was made.
    let read = async |id: &str, cursor: &Value| {
        let input = json!({"server": format!("nats://127.0.0.1:{port}"), "stream": "ORDERS", "subject": "other", "cursor": cursor});
        example.site.cli(&["start", "read-stream", "--id", id, "--input", &input.to_string()]);
        output_of(&example.site.ends(id, RunStatus::Succeeded).await)
    };
    let cursor = read("before", &json!({})).await["cursor"].take();
    ask(port, "$JS.API.STREAM.UPDATE.ORDERS", br#"{"name": "ORDERS", "subjects": ["orders.>", "other", "more"]}"#).await;
    drop(broker);
    let _broker = server(&mut command, port).await;
    assert_eq!(read("after", &cursor).await["events"], json!([]));

    ask(port, "$JS.API.STREAM.DELETE.ORDERS", b"").await;
    create().await;
    sent.push(b"the first of a new stream".into());
    ask(port, "orders.new", sent.last().unwrap()).await;
    let (large, small): (Vec<_>, Vec<_>) = example.events(sent.len() + 1, 2).await.into_iter().partition(|event| event["data"].is_null());
    assert!(sorted(small.iter().map(|event| BASE64.decode(event["data"].as_str().unwrap().as_bytes()).unwrap())) == sorted(sent));
    assert_eq!(large.iter().map(|event| &event["bytes"]).collect::<Vec<_>>(), [1_000_000]);
}
