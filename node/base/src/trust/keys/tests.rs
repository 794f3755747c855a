use std::{collections::BTreeSet, net::TcpListener as StdListener};

use futures::StreamExt as _;
use quorus_tls::{Anchors, Expected, Verifier};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;
use crate::{
    connection::Listen as _,
    trust::{JoinToken, Options, SecureListener},
};

const NOW: Timestamp = Timestamp(1_800_000_000_000);

fn now() -> Timestamp {
    crate::clock::Clock::now(&crate::clock::SystemClock)
}

fn trust(folder: &Path) -> Trust {
    Trust::open(Options { data_dir: folder.to_owned(), ..Options::default() }).unwrap()
}

fn later(days: i64) -> Timestamp {
    Timestamp(NOW.0 + days * 86_400_000)
}

#[test]
fn a_certificate_is_renewed_in_time_and_kept_through_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let node = trust(folder.path());
    assert!(!node.certify(1, None, NOW).unwrap(), "it has nothing to sign with");
    node.found(Security::Secure, NOW).unwrap();
    assert!(node.certify(1, None, NOW).unwrap());
    assert!(!node.certify(1, None, later(19)).unwrap());
    let again = trust(folder.path());
    assert!(again.is_certified() && again.security() == Security::Secure);
    assert!(!again.certify(1, None, later(19)).unwrap());
    assert!(again.certify(1, None, later(20)).unwrap());
}

#[test]
fn a_node_with_a_new_address_gets_a_certificate_for_it() {
    let folder = tempfile::tempdir().unwrap();
    trust(folder.path()).found(Security::Secure, NOW).unwrap();
    for host in ["old.example.org", "New_1.example.org.", "10.0.0.7", "fd00::7"] {
        let node = Trust::open(Options { data_dir: folder.path().to_owned(), hosts: vec![host.to_owned()], ..Options::default() }).unwrap();
        assert!(node.certify(1, None, NOW).unwrap(), "{host}");
        assert!(!node.certify(1, None, NOW).unwrap(), "{host}");
    }
}

#[test]
fn a_node_signs_with_the_new_issuer_only_when_told_to() {
    let folder = tempfile::tempdir().unwrap();
    let node = trust(folder.path());
    node.found(Security::Secure, NOW).unwrap();
    node.certify(1, None, NOW).unwrap();
    assert_eq!(node.next_issuer(1, NOW).unwrap().0, 2);
    assert!(!node.certify(1, Some(1), NOW).unwrap());
    assert_eq!(node.progress(), (2, 1));
    assert!(node.certify(1, Some(2), NOW).unwrap());
    assert_eq!(node.progress(), (2, 2));
    let restarted = trust(folder.path());
    assert!(!restarted.certify(1, Some(1), NOW).unwrap(), "a record from before a crash does not bring the old issuer back");
    assert!(restarted.certify(1, Some(1), later(20)).unwrap());
    assert_eq!(restarted.progress(), (2, 2));
    // Group 0 lists only the second certificate issuer, so the node deletes the first one.
    let second = node.issuer(2).unwrap();
    node.follow(Security::Secure, BTreeSet::from([1]), &BTreeMap::from([(2, second.as_slice())]), None).unwrap();
    assert_eq!((node.issuer(1), trust(folder.path()).issuer(1)), (None, None));
}

#[test]
fn an_unrecorded_issuer_or_root_is_created_only_once() {
    let folder = tempfile::tempdir().unwrap();
    let node = trust(folder.path());
    node.found(Security::Secure, NOW).unwrap();
    let made = node.next_issuer(1, NOW).unwrap();
    assert_eq!(node.next_issuer(1, NOW).unwrap(), made, "the first proposal may still be decided");
    assert_eq!(trust(folder.path()).next_issuer(1, NOW).unwrap(), made, "after a restart, too");
    let root = node.next_root(1, NOW).unwrap();
    assert_eq!((root.number, node.next_root(1, NOW).unwrap().root), (3, root.root), "both proposals may be decided");
    assert_eq!(node.next_issuer(1, NOW).unwrap(), made);
    assert_eq!(node.next_issuer(2, NOW).unwrap().0, 4, "the third one belongs to the new root");
    assert!(node.holds(3) && !node.holds(5) && !node.issuer_is_due(1, later(200)) && node.issuer_is_due(1, later(300)));
}

#[test]
fn without_the_key_of_the_root_the_issuer_stays() {
    let folder = tempfile::tempdir().unwrap();
    let node = trust(folder.path());
    node.found(Security::Open, NOW).unwrap();
    std::fs::remove_file(folder.path().join("trust/ca.key")).unwrap();
    assert!(matches!(node.next_issuer(1, NOW), Err(Error::NoRootKey(_))));
}

#[test]
fn an_issuer_that_was_made_beside_the_recorded_one_signs_nothing() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [first, second] = folders.each_ref().map(|folder| trust(folder.path()));
    first.found(Security::Open, NOW).unwrap();
    let (recorded, (roots, _)) = (first.issuer(1).unwrap(), first.share().unwrap());
    let follow =
        || second.follow(Security::Open, BTreeSet::new(), &BTreeMap::from([(1, recorded.as_slice())]), Some(roots.clone())).unwrap();

    // `quorusd trust adopt` makes another root certificate and issuer before the node knows the recorded ones.
    assert!(found_in(folders[1].path(), Security::Open, NOW).unwrap());
    follow();
    second.read().unwrap();
    assert_eq!((second.progress(), second.issuer(1).as_ref()), ((0, 0), Some(&recorded)));
    assert!(matches!(second.certify(2, None, NOW), Err(Error::NoIssuer)));

    // The same case, but `quorusd trust adopt` writes its files after the node has written its own.
    found(&Store::of(folders[1].path()), None, Security::Open, NOW).unwrap();
    second.read().unwrap();
    assert_eq!(second.progress(), (1, 0));
    follow();
    assert_eq!((second.progress(), second.issuer(1).as_ref()), ((0, 0), Some(&recorded)));
}

#[test]
fn a_node_that_joins_gets_what_it_needs_to_certify_itself() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [first, second] = [0, 1].map(|index| trust(folders[index].path()));
    first.found(Security::Mixed, NOW).unwrap();
    let (roots, issuers) = first.share().unwrap();
    second.receive(&roots, issuers, Security::Mixed).unwrap();
    assert!(second.certify(2, None, NOW).unwrap());
    assert_eq!((second.root(), second.security()), (first.root(), Security::Mixed));
}

#[test]
fn only_certificates_of_the_own_cluster_name_its_nodes() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [own, other] = [0, 1].map(|index| trust(folders[index].path()));
    for cluster in [&own, &other] {
        cluster.found(Security::Secure, NOW).unwrap();
        cluster.certify(3, None, NOW).unwrap();
    }
    let certificate = |cluster: &Trust| {
        let state = cluster.0.state.lock();
        let names = quorus_tls::names(&state.own.as_ref().unwrap().identity.chain[0]).unwrap();
        crate::connection::PeerCertificate { name: names[0].clone(), fingerprint: [0; 32] }
    };
    assert_eq!(own.node_in(&certificate(&own)), Some(3));
    assert_eq!(own.node_in(&certificate(&other)), None);
}

/// Dials a server, and returns the first byte that it echoes.
async fn echo(server: &Trust, verifier: Verifier) -> Result<u8, String> {
    let port = StdListener::bind("127.0.0.1:0").unwrap();
    let uri = format!("https://{}", port.local_addr().unwrap()).parse().unwrap();
    let mut incoming = SecureListener::new(port, server.clone()).incoming().unwrap();
    let serve = async move {
        while let Some(Ok(mut connection)) = incoming.next().await {
            let byte = connection.read_u8().await.unwrap();
            connection.write_u8(byte).await.unwrap();
            connection.flush().await.unwrap();
        }
    };
    let ask = async {
        let config = quorus_tls::client(verifier, None).unwrap();
        let stream = quorus_tls::connect(uri, Arc::new(config), None).await.map_err(|error| error.to_string())?;
        let mut stream = stream.into_inner();
        stream.write_u8(7).await.unwrap();
        stream.flush().await.unwrap();
        Ok::<u8, String>(stream.read_u8().await.unwrap())
    };
    tokio::select! {
        answer = ask => answer,
        () = serve => panic!("the port is closed"),
    }
}

#[tokio::test]
async fn only_the_right_node_of_the_right_cluster_is_spoken_to() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [server, other] = [0, 1].map(|index| trust(folders[index].path()));
    for cluster in [&server, &other] {
        cluster.found(Security::Secure, now()).unwrap();
        cluster.certify(3, None, now()).unwrap();
    }
    let pinned = |trust: &Trust| Anchors::Pinned(trust.root().unwrap());
    assert_eq!(echo(&server, Verifier::new(pinned(&server), Expected::AnyNode)).await, Ok(7));
    assert_eq!(echo(&server, Verifier::new(pinned(&server), Expected::Node(3))).await, Ok(7));
    let wrong = echo(&server, Verifier::new(pinned(&server), Expected::Node(2))).await.unwrap_err();
    assert!(wrong.contains("this is the address of node 2"), "{wrong}");
    let wrong = echo(&server, Verifier::new(pinned(&other), Expected::AnyNode)).await.unwrap_err();
    assert!(wrong.contains("another cluster"), "{wrong}");

    // Clusters that share an authority differ only in their trust domains.
    let domain = |trust: &Trust| trust.0.state.lock().own.as_ref().unwrap().domain.clone();
    for expected in [Expected::Node(3), Expected::AnyNode] {
        let from = |trust: &Trust| Verifier::new(pinned(&server), expected).within(domain(trust));
        assert_eq!(echo(&server, from(&server)).await, Ok(7));
        let wrong = echo(&server, from(&other)).await.unwrap_err();
        assert!(wrong.contains("another cluster: it is spiffe://"), "{wrong}");
    }
}

#[tokio::test]
async fn a_secret_reaches_only_the_cluster_whose_root_is_in_the_token() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [server, other] = [0, 1].map(|index| trust(folders[index].path()));
    for cluster in [&server, &other] {
        cluster.found(Security::Secure, now()).unwrap();
        cluster.certify(1, None, now()).unwrap();
    }
    let port = StdListener::bind("127.0.0.1:0").unwrap();
    let uri: tonic::transport::Uri = format!("https://{}", port.local_addr().unwrap()).parse().unwrap();
    let mut incoming = SecureListener::new(port, server.clone()).incoming().unwrap();
    let join = async |token: JoinToken| {
        let config = quorus_tls::client(Verifier::new(Anchors::Pinned(token.root), Expected::AnyNode), None).unwrap();
        let stream = quorus_tls::connect(uri.clone(), Arc::new(config), None).await.map_err(|error| error.to_string())?;
        let mut stream = stream.into_inner();
        stream.write_all(&token.secret()).await.unwrap();
        stream.flush().await.unwrap();
        Ok::<_, String>(stream)
    };
    let [wrong, right] = [&other, &server].map(|cluster| JoinToken::new(cluster.root().unwrap()));
    let secret = right.secret();
    let ask = async {
        let refused = join(wrong).await.err().unwrap();
        assert!(refused.contains("another cluster"), "{refused}");
        join(right).await.unwrap()
    };
    let (_stream, connection) = tokio::join!(ask, incoming.next());
    // The server reads nothing on the first connection, which had the wrong hash.
    let mut read = [0; 32];
    connection.unwrap().unwrap().read_exact(&mut read).await.unwrap();
    assert_eq!(read, secret[..]);
}

#[tokio::test]
async fn plaintext_is_accepted_on_the_same_port_and_a_silent_client_delays_nobody() {
    let folder = tempfile::tempdir().unwrap();
    let server = trust(folder.path());
    server.found(Security::Mixed, now()).unwrap();
    server.certify(1, None, now()).unwrap();
    let port = StdListener::bind("127.0.0.1:0").unwrap();
    let address = port.local_addr().unwrap();
    let mut incoming = SecureListener::new(port, server).incoming().unwrap();
    let _silent = tokio::net::TcpStream::connect(address).await.unwrap();
    let mut client = tokio::net::TcpStream::connect(address).await.unwrap();
    client.write_all(b"PRI").await.unwrap();
    let mut connection = incoming.next().await.unwrap().unwrap();
    let peer = tonic::transport::server::Connected::connect_info(&connection);
    assert!(!peer.encrypted && peer.address.is_some());
    let mut read = [0; 3];
    connection.read_exact(&mut read).await.unwrap();
    assert_eq!(&read, b"PRI", "nothing is lost");
}
