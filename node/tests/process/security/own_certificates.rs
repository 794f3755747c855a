//! Tests of certificates that an authority of the operator has signed, for nodes and for programs.

use std::{path::Path, process::Stdio};

use quorus_proto::v1::{self, Security};
use quorus_sdk::{Client, Options, Tls};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType, date_time_ymd,
};
use tonic::Code;

use crate::{harness::*, security::access::refusal};

/// The name of a program in its certificate.
const PROGRAM: &str = "spiffe://shop.example/ci";
/// 1 January 2100, in seconds since the Unix epoch.
const YEAR_2100: i64 = 4_102_444_800;

struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// Its certificate.
    pem: String,
}

impl Authority {
    fn new() -> Self {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let pem = params.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    /// Writes a certificate with this SPIFFE id, and its key, as `FILE.pem` and `FILE.key`.
    fn sign(&self, folder: &Path, file: &str, id: &str, last_year: i32) {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, file);
        params.subject_alt_names = vec![SanType::URI(id.try_into().unwrap())];
        params.not_after = date_time_ymd(last_year, 1, 1);
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        std::fs::write(folder.join(format!("{file}.pem")), certificate.pem()).unwrap();
        std::fs::write(folder.join(format!("{file}.key")), key.serialize_pem()).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn nodes_and_programs_can_have_certificates_of_another_authority() {
    let (authority, certificates, folder) = (Authority::new(), tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let node = |number: u64, last_year| authority.sign(certificates.path(), &number.to_string(), &node_id(number), last_year);
    (1..=3).for_each(|number| node(number, 2099));
    authority.sign(certificates.path(), "ci", PROGRAM, 2099);
    // The clients of the harness trust this file.
    let ca = folder.path().join("node-1/trust/ca.pem");
    std::fs::create_dir_all(ca.parent().unwrap()).unwrap();
    std::fs::write(&ca, &authority.pem).unwrap();
    let file = |name: &str| certificates.path().join(name).display().to_string();
    let (cert, key_file, ca) = (file("{id}.pem"), file("{id}.key"), ca.display().to_string());
    let settings = [
        ("QUORUS_SECURE", "true"),
        ("QUORUS_TLS_CERT", cert.as_str()),
        ("QUORUS_TLS_KEY", key_file.as_str()),
        ("QUORUS_TLS_CA", ca.as_str()),
    ];
    let mut cluster = Cluster::start_in(folder, 3, &settings).await;
    let admin = cluster.local_admin();
    let certified = |until: Option<i64>| {
        let admin = &admin;
        async move {
            let trust = admin.trust().await.ok()?;
            let first = trust.nodes.first()?.valid_until.as_ref().map(|time| time.seconds);
            let all = trust.security() == Security::Secure && trust.nodes.iter().all(|node| node.certified);
            (all && trust.nodes.len() == 3 && (until.is_none() || first == until)).then_some(())
        }
    };
    eventually("all nodes use their certificates", || certified(None)).await;

    // The certificate of a program says who it is. It needs a role like everybody else.
    let tls = Tls { cert_file: Some(file("ci.pem").into()), key_file: Some(file("ci.key").into()), ..cluster.tls() };
    let endpoints = cluster.secure_endpoints()[..1].to_vec();
    let program = Client::new(Options { endpoints, connector: Some(tls.connector().unwrap()), ..Options::default() }).unwrap();
    let known = program.who_am_i().await.unwrap();
    assert_eq!((known.who, known.kind.as_str()), (format!("certificate:{PROGRAM}"), "service"));
    let list = || program.list_runs(v1::ListRunsRequest::default());
    let (code, _, message) = refusal(list().await);
    assert_eq!(code, Code::PermissionDenied);
    assert!(message.contains(&format!("quorus auth grant certificate:{PROGRAM} viewer")), "{message}");
    let secret = key(&admin, "00000000000000a9", |key| key.roles = vec!["cluster-admin".to_owned()]).await;
    cluster.make_key(&admin).await;
    cluster.knows(&secret).await;
    let mut grant = quorus(&cluster);
    grant.env("QUORUS_KEY", &secret).args(["auth", "grant", &format!("certificate:{PROGRAM}"), "viewer"]).stderr(Stdio::piped());
    let granted = tokio::task::block_in_place(|| grant.output()).unwrap();
    assert!(granted.status.success(), "{}", String::from_utf8_lossy(&granted.stderr));
    eventually("the program may read", || async { list().await.ok() }).await;

    // A node uses a replaced certificate without a restart.
    node(1, 2100);
    eventually("node 1 uses its new certificate", || certified(Some(YEAR_2100))).await;
    assert!(program.who_am_i().await.is_ok());
}

/// The name of a node in its certificate.
fn node_id(number: u64) -> String {
    format!("spiffe://shop.example/node/{number}")
}
