//! Tests `quorus/s3-get` and `quorus/s3-put` with SeaweedFS.

use quorus_proto::v1::RunStatus;
use serde_json::{Value, json};

use super::{SECRET, Site, with};
use crate::{backup::s3::Storage, examples::scenarios::output_of};

/// Lists all files below `in/` with their hashes.
const LIST: &str = "cd in/it 2>/dev/null && find . -type f | sort | xargs -d '\\n' sha256sum || sha256sum <in/it";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs s3"]
async fn files_and_folders_come_back_from_s3_as_they_were_written() {
    let dir = tempfile::tempdir().unwrap();
    let storage = Storage::start(dir.path()).await;
    let [(_, id), (_, key), (_, endpoint), _] = storage.environment();
    // The parameters win over the worker's own variables.
    let site = Site::start(&[("QUORUS_SECRET_S3", key), ("AWS_SESSION_TOKEN", "other"), ("AWS_ENDPOINT_URL", "http://127.0.0.1:1")]).await;
    let place = json!({"bucket": "backups", "endpoint": endpoint, "access_key_id": id, "secret_access_key": "${secrets.s3}"});
    let command = |id: &str, needs: &str, with: Value| json!({"id": id, "needs": [needs], "task": {"type": "exec"}, "with": with});
    let list = |id: &str, needs: &str, file: &str| command(id, needs, json!({"command": LIST, "files": {"in": {"it": file}}}));
    let make = "mkdir -p out/folder/a; seq 2000000 >out/large; echo 1 >'out/folder/a/é +%20b'; : >out/folder/empty";
    let mut steps = vec![json!({"id": "make", "task": {"type": "exec"}, "with": {"command": make, "files": {"out": ["large", "folder"]}}})];
    let (mut written, mut fetched) = (Vec::new(), Vec::new());
    for (number, (name, pack_as)) in [("large", ""), ("folder", ""), ("large", "one"), ("folder", "many")].into_iter().enumerate() {
        let ([put, get, before, after], key) =
            (["put", "get", "before", "after"].map(|id| format!("{id}_{number}")), format!("a b/{number}"));
        let file = format!("${{steps.make.output.files.{name}}}");
        steps.extend([
            json!({"id": put, "needs": ["make"], "use": "quorus/s3-put", "with": with(&place, &json!({"key": key, "file": file, "pack_as": pack_as}))}),
            json!({"id": get, "needs": [put], "use": "quorus/s3-get", "with": with(&place, &json!({"key": key, "unpack": true}))}),
            list(&before, "make", &file),
            list(&after, &get, &format!("${{steps.{get}.output.file}}")),
        ]);
        written.push(format!("${{steps.{before}.output.stdout}}"));
        fetched.push(format!("${{steps.{after}.output.stdout}}"));
    }
    let spec =
        json!({"defaults": {"retry": {"max_attempts": 1}}, "steps": steps, "output": [written, fetched, "${steps.put_1.output.url}"]});
    let output = output_of(&site.ends(&site.begin_spec(&spec, &json!({})), RunStatus::Succeeded).await);
    assert_eq!((&output[1], &output[2]), (&output[0], &json!("s3://backups/a b/1")));
    assert_eq!(output[0][1].as_str().unwrap().lines().count(), 2);

    // `a` begins a key, but is no folder.
    site.fails("s3-get", &with(&place, &json!({"key": "a"})), "ObjectMissing").await;
    assert_eq!(site.output("s3-get", &with(&place, &json!({"key": "a", "optional": true}))).await, json!({"file": null}));
    site.fails("s3-get", &with(&place, &json!({"key": "a b/0", "optional": true, "secret_access_key": SECRET})), "; check the keys").await;
    site.fails("s3-get", &with(&place, &json!({"key": "a", "bucket": "s3://backups"})), "is no name of a bucket").await;
}
