//! Tests of the HTTP port of nodes that accept only encrypted connections.

use std::sync::Arc;

use quorus_tls::{Anchors, Expected, Verifier};
use rustls::{
    ClientConfig, SupportedProtocolVersion,
    pki_types::ServerName,
    version::{TLS12, TLS13},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;

use crate::harness::*;

fn roots(cluster: &Cluster) -> Arc<rustls::RootCertStore> {
    let ca_file = std::fs::read(cluster.tls().ca_file.unwrap()).unwrap();
    quorus_tls::roots(&quorus_tls::certificates(&ca_file).unwrap()).unwrap()
}

/// Sends a request such as `GET /metrics` to node 1. Returns the status and the body of the answer.
pub async fn ask(cluster: &Cluster, request: &str, key: Option<&str>, body: &str) -> (u16, String) {
    let mut config = quorus_tls::client(Verifier::new(Anchors::Certificates(roots(cluster)), Expected::AnyNode), None).unwrap();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let key = key.map(|key| format!("authorization: Bearer {key}\r\n")).unwrap_or_default();
    let length = body.len();
    let text = format!("{request} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-length: {length}\r\n{key}\r\n{body}");
    let ask = async {
        let stream = TcpStream::connect(cluster.http_address(1)).await.unwrap();
        let host = ServerName::try_from("127.0.0.1").unwrap();
        let mut stream = TlsConnector::from(Arc::new(config)).connect(host, stream).await.unwrap();
        stream.write_all(text.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    };
    let answer = tokio::time::timeout(LONG, ask).await.unwrap();
    let status = answer.split(' ').nth(1).unwrap().parse().unwrap();
    (status, answer.split_once("\r\n\r\n").unwrap().1.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_roles_see_the_metrics_of_a_secure_node() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let admin = cluster.local_admin();
    let viewer = key(&admin, "00000000000000f1", |key| key.roles = vec!["cluster-viewer".into()]).await;
    let starter = key(&admin, "00000000000000f2", |key| key.roles = vec!["starter".into()]).await;
    let get = async |path: &str, key| ask(&cluster, &format!("GET {path}"), key, "").await;

    assert_eq!(get("/metrics", None).await.0, 401);
    let (status, text) = get("/metrics", Some(&starter)).await;
    assert!(status == 403 && text.contains("quorus auth grant key:program cluster-viewer"), "{status} {text}");
    let (status, text) = get("/metrics", Some(&viewer)).await;
    assert!(status == 200 && text.contains("quorus_build_info{version="), "{status} {text}");
    assert_eq!((get("/version", None).await.0, get("/version", Some(&starter)).await.0), (401, 200));
    assert_eq!(get("/readyz", None).await, (200, "ok\n".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_tls_1_3_is_accepted() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let grpc = cluster.endpoint_of(1).replace("http://", "");
    for address in [grpc, cluster.http_address(1)] {
        let greet = async |version: &'static SupportedProtocolVersion| {
            let builder = ClientConfig::builder_with_provider(quorus_tls::provider()).with_protocol_versions(&[version]).unwrap();
            let config = builder.with_root_certificates(roots(&cluster)).with_no_client_auth();
            let stream = TcpStream::connect(&address).await.unwrap();
            let host = ServerName::try_from("127.0.0.1").unwrap();
            TlsConnector::from(Arc::new(config)).connect(host, stream).await.is_ok()
        };
        assert!(greet(&TLS13).await, "{address}");
        assert!(!greet(&TLS12).await, "{address}");
    }
}
