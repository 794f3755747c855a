//! Tests backups to a real S3 storage, SeaweedFS, and the trust in the certificate of a storage.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::Output;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

use crate::{examples::scenarios::Running, harness::*};

const KEY: (&str, &str) = ("quorus", "quorus-secret");

/// SeaweedFS on loopback, with the bucket `backups`.
pub struct Storage {
    _server: Running,
    endpoint: String,
    sockets: Vec<String>,
}

impl Drop for Storage {
    fn drop(&mut self) {
        // A killed server leaves its sockets behind.
        for socket in &self.sockets {
            fs::remove_file(socket).ok();
        }
    }
}

impl Storage {
    /// Rarely, SeaweedFS starts and never answers. Then another one is started, in an empty folder.
    pub async fn start(dir: &Path) -> Self {
        for seconds in [20, 30, 50] {
            let dir = dir.join(format!("storage-{seconds}"));
            fs::create_dir_all(&dir).unwrap();
            if let Ok(storage) = tokio::time::timeout(Duration::from_secs(seconds), Self::start_once(&dir)).await {
                return storage;
            }
            eprintln!("SeaweedFS was not ready after {seconds} s:\n{}", fs::read_to_string(dir.join("log")).unwrap());
        }
        panic!("SeaweedFS does not start");
    }

    async fn start_once(dir: &Path) -> Self {
        let ports = [(); 8].map(|()| reserved_port());
        let (id, secret) = KEY;
        let keys = serde_json::json!([{"accessKey": id, "secretKey": secret}]);
        let identities = serde_json::json!({"identities": [{"name": "test", "credentials": keys, "actions": ["Admin"]}]});
        let config = dir.join("s3.json");
        fs::write(&config, identities.to_string()).unwrap();
        let mut command = Command::new("weed");
        command.args(["server", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-filer", "-s3", "-s3.port.iceberg=0"]);
        command.args(["-master.volumeSizeLimitMB=64", "-volume.max=20"]).arg(format!("-dir={}", dir.display()));
        command.arg(format!("-s3.config={}", config.display()));
        for part in ["filer", "s3"] {
            command.arg(format!("-{part}.localSocket={}", dir.join(part).with_extension("sock").display()));
        }
        let mut sockets = Vec::new();
        for (part, ports) in ["master", "volume", "filer", "s3"].into_iter().zip(ports.chunks(2)) {
            command.arg(format!("-{part}.port={}", ports[0])).arg(format!("-{part}.port.grpc={}", ports[1]));
            sockets.push(format!("/tmp/seaweedfs-{part}-grpc-{}.sock", ports[1]));
        }
        let log = fs::File::create(dir.join("log")).unwrap();
        let server = Running(command.stdout(Stdio::null()).stderr(log).spawn().expect("SeaweedFS is installed"));
        let storage = Self { _server: server, endpoint: format!("http://127.0.0.1:{}", ports[6]), sockets };
        eventually("the storage answers", || async { http_get(ports[6], "/status").await?.starts_with("HTTP/1.1 200").then_some(()) })
            .await;
        // A bucket is a folder of the filer.
        let bucket = format!("http://127.0.0.1:{}/buckets/backups/", ports[4]);
        let client = quorus_node_base::net::http_client::builder().no_proxy().build().unwrap();
        eventually("the bucket is made", || async { client.post(&bucket).send().await.ok()?.status().is_success().then_some(()) }).await;
        storage
    }

    /// The environment that gives access to the storage.
    pub fn environment(&self) -> [(&str, &str); 4] {
        let (id, secret) = KEY;
        [("AWS_ACCESS_KEY_ID", id), ("AWS_SECRET_ACCESS_KEY", secret), ("AWS_ENDPOINT_URL", &self.endpoint), ("AWS_ALLOW_HTTP", "true")]
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs s3"]
async fn a_cluster_is_backed_up_to_s3_and_restored_from_there() {
    let dir = tempfile::tempdir().unwrap();
    let storage = Storage::start(dir.path()).await;
    let url = "s3://backups/quorus/test";
    let settings = [&storage.environment()[..], &[("QUORUS_SHARDS", "4")]].concat();
    let mut cluster = Cluster::start_with(3, &settings).await;
    let client = cluster.client();
    let revision = apply(&client, &chain("chain", 2)).await;
    let _worker = work(&cluster, "w", 4, &Record::default(), |_| async { Ok(Output::from(serde_json::json!(1))) });
    eventually("the storage takes files", || async {
        client.start_backup(v1::StartBackupRequest { to: url.to_owned(), ..Default::default() }).await.ok()
    })
    .await;
    eventually("the first times can be restored", || async { client.backup_status().await.ok()?.restorable_until }).await;
    // The new leader finds out from the file names where the backup has to continue. It may write some files again.
    let leader = cluster.leader_of(1).await;
    cluster.kill(leader);
    for run in ["a", "b"] {
        start(&client, "chain", run, revision).await;
        assert_eq!(end(&client, run).await.status(), RunStatus::Succeeded);
    }
    cluster.restart(leader);
    cluster.ready().await;
    let now = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()).unwrap();
    let until = eventually("the runs can be restored", || async {
        let status = client.backup_status().await.ok()?;
        status.restorable_until.filter(|until| until.seconds > now && status.shards.iter().all(|shard| shard.error.is_empty()))
    })
    .await;
    assert_eq!(client.list_backups(String::new()).await.unwrap().restorable.len(), 1, "there is no gap");

    let mut verify = Command::new(env!("CARGO_BIN_EXE_quorusd"));
    let found = verify.args(["backup", "verify", url]).envs(storage.environment()).output().unwrap();
    assert!(found.status.success(), "{}", String::from_utf8_lossy(&found.stderr));
    let restored = Cluster::start_restored(url, &until.to_string(), &storage.environment()).await;
    for run in ["a", "b"] {
        assert_eq!(end(&restored.client_of(1), run).await.status(), RunStatus::Succeeded);
    }
    eventually("the old cluster is held", || async { client.cluster_status().await.ok()?.held }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_storage_with_a_private_authority_is_trusted_only_with_its_bundle() {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = quorus_tls::private_key(made.signing_key.serialize_pem().as_bytes()).unwrap();
    let config = rustls::ServerConfig::builder_with_provider(quorus_tls::provider()).with_safe_default_protocol_versions().unwrap();
    let config = config.with_no_client_auth().with_single_cert(vec![made.cert.der().clone()], key).unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("https://{}", listener.local_addr().unwrap());
    let (asked, mut requests) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(async move {
        loop {
            let Ok(mut stream) = acceptor.accept(listener.accept().await.unwrap().0).await else { continue };
            let mut line = String::new();
            BufReader::new(&mut stream).read_line(&mut line).await.ok();
            asked.send(line).ok();
            stream.write_all(b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\nconnection: close\r\n\r\n").await.ok();
            stream.shutdown().await.ok();
        }
    });
    let dir = tempfile::tempdir().unwrap();
    let bundle = dir.path().join("ca.pem");
    fs::write(&bundle, made.cert.pem()).unwrap();

    let mut verify = tokio::process::Command::new(env!("CARGO_BIN_EXE_quorusd"));
    verify.args(["backup", "verify", "s3://backups/test"]).env_clear();
    verify.envs([("AWS_ACCESS_KEY_ID", KEY.0), ("AWS_SECRET_ACCESS_KEY", KEY.1), ("AWS_ENDPOINT_URL", endpoint.as_str())]);
    let without = verify.output().await.unwrap();
    assert!(!without.status.success() && requests.try_recv().is_err(), "{without:?}");
    let with = verify.env("AWS_CA_BUNDLE", &bundle).output().await.unwrap();
    assert!(requests.try_recv().is_ok_and(|line| line.starts_with("GET /backups")), "{with:?}");
}
