//! Tests of the audit log: what somebody did stays known, and a log that was changed is found.

use std::process::Stdio;

use quorus_proto::v1;
use sha2::{Digest as _, Sha256};

use crate::harness::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_is_known_although_the_files_of_its_node_are_lost() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client_of(2);
    apply(&client, &chain("order", 1)).await;
    let principal = Some(v1::Principal { subject: "ada".to_owned(), ..Default::default() });
    client.delete_workflow(v1::DeleteWorkflowRequest { name: "order".to_owned(), principal, ..Default::default() }).await.unwrap();

    let other = cluster.client_of(1);
    let by_ada = |changes| v1::ListAuditEntriesRequest { who: "ada".to_owned(), changes, ..Default::default() };
    let entry = eventually("node 2 has written the call", || async {
        other.list_audit_entries(by_ada(false)).await.ok()?.entries.into_iter().find(|entry| entry.node_id == 2)
    })
    .await;
    assert_eq!((entry.method.as_str(), entry.verdict.as_str(), entry.claimed), ("WorkflowService/DeleteWorkflow", "ok", true));
    assert_eq!(entry.object["name"], "order");

    cluster.kill(2);
    cluster.wipe(2);
    let left = other.list_audit_entries(by_ada(false)).await.unwrap();
    assert_eq!((left.entries, left.missing_nodes), (Vec::new(), vec![2]));
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("audit.jsonl");
    std::fs::write(&file, "complete\n").unwrap();
    let done = quorus(&cluster).args(["audit", "export", "--to"]).arg(&file).stderr(Stdio::piped()).output().unwrap();
    assert_eq!((done.status.code(), std::fs::read_to_string(&file).unwrap().as_str()), (Some(6), "complete\n"));
    assert!(folder.path().join("audit.jsonl.partial").exists(), "{}", String::from_utf8_lossy(&done.stderr));
    let kept = eventually("the cluster knows the change", || async {
        other.list_audit_entries(by_ada(true)).await.ok()?.entries.into_iter().next()
    })
    .await;
    assert_eq!((kept.method.as_str(), kept.subject.as_str(), kept.object["name"].as_str()), ("DeleteWorkflow", "ada", "order"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_changed_and_a_cut_log_are_found() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    for name in ["a", "b", "c", "d"] {
        apply(&client, &chain(name, 1)).await;
    }
    eventually("the cluster has noted the fourth line", || async {
        client.audit_hashes().await.ok()?.into_iter().find(|hash| hash.number >= 4)
    })
    .await;

    let folder = cluster.data(1).join("audit");
    let mut files: Vec<_> = std::fs::read_dir(&folder).unwrap().map(|file| file.unwrap().path()).collect();
    files.sort();
    let text: String = files.iter().map(|file| std::fs::read_to_string(file).unwrap()).collect();
    let lines: Vec<_> = text.split_inclusive('\n').collect();
    let copy = tempfile::tempdir().unwrap();
    let verify = |text: String| {
        let file = copy.path().join("copy.jsonl");
        std::fs::write(&file, text).unwrap();
        let done = quorus(&cluster).args(["audit", "verify"]).arg(file).stderr(Stdio::piped()).output().unwrap();
        (done.status.code(), String::from_utf8(done.stderr).unwrap())
    };
    let (code, said) = verify(text.clone());
    assert_eq!(code, Some(0), "{said}");

    let mut changed: Vec<_> = lines.iter().map(|line| (*line).to_owned()).collect();
    changed[1] = changed[1].replace(r#""verdict":"ok""#, r#""verdict":"denied""#);
    let (code, said) = verify(changed.concat());
    assert!(code == Some(1) && said.contains("copy.jsonl:2: "), "{said}");

    let (code, said) = verify(lines[..2].concat());
    assert!(code == Some(1) && said.contains("ends here with line 2"), "{said}");

    // An export has the same lines, and can be checked like the files.
    let exported = copy.path().join("export.jsonl");
    let run = |arguments: &[&str]| quorus(&cluster).args(arguments).arg(&exported).stderr(Stdio::piped()).output().unwrap();
    let done = run(&["audit", "export", "--to"]);
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    assert!(std::fs::read_to_string(&exported).unwrap().starts_with(&text));
    // The cluster may know newer lines than the export has.
    let done = run(&["audit", "verify", "--chain-only"]);
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));

    // The node's own log is whole.
    let done = quorus(&cluster).args(["audit", "verify"]).stderr(Stdio::piped()).output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn older_files_are_compressed_and_the_commands_read_them() {
    let mut cluster = Cluster::start_with(1, &[("QUORUS_AUDIT_UNCOMPRESSED_MIB", "1")]).await;
    apply(&cluster.client(), &chain("order", 1)).await;
    assert!(cluster.stop(1));

    // A second file goes on with the chain, and has more than 1 MiB.
    let folder = cluster.data(1).join("audit");
    let old = std::fs::read_dir(&folder).unwrap().map(|file| file.unwrap().path()).max().unwrap();
    let text = std::fs::read_to_string(&old).unwrap();
    let last = text.lines().last().unwrap();
    let mut line: serde_json::Value = serde_json::from_str(last).unwrap();
    let number = line["number"].as_u64().unwrap() + 1;
    line["number"] = number.into();
    line["before"] = data_encoding::HEXLOWER.encode(&Sha256::digest(last)).into();
    line["object"] = serde_json::json!({"name": "x".repeat(1 << 20)});
    let name = format!("{number:012}-{}.jsonl", &line["time"].as_str().unwrap()[..10]);
    std::fs::write(folder.join(name), format!("{line}\n")).unwrap();
    cluster.restart(1);
    eventually("the first file is compressed", || async { (!old.exists()).then_some(()) }).await;

    let run = |arguments: &[&str]| {
        let done = quorus(&cluster).args(arguments).stdout(Stdio::piped()).stderr(Stdio::piped()).output().unwrap();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        String::from_utf8(done.stdout).unwrap()
    };
    assert!(run(&["audit", "export", "--to", "-"]).contains(&text));
    assert!(run(&["audit", "list", "--object", "order"]).contains("ApplyWorkflow"));
    let lines = |files: &[&str]| {
        let said = run(&[&["audit", "verify", "-o", "json"], files].concat());
        serde_json::from_str::<serde_json::Value>(&said).unwrap()["lines"].as_u64().unwrap()
    };
    assert!(lines(&[]) >= number && lines(&[folder.to_str().unwrap(), "--chain-only"]) >= number);
    assert_eq!(lines(&[&format!("{}.gz", old.display()), "--chain-only"]), text.lines().count() as u64);
}
