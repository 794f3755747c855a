//! Tests that the short answers of the command line name the failures that a workflow tolerates.

use super::{User, has, workflow};
use crate::harness::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_success_names_its_failed_items_and_how_to_redrive_them() {
    let cluster = Cluster::start(1).await;
    let user = User::admin(&cluster);
    let check = "{id: check, if: \"item == 'db-2'\", fail: {type: Refused, message: no route}}";
    let hosts = format!("{{id: hosts, for_each: {{in: \"${{['db-1', 'db-2']}}\", max_failures: 1, steps: [{check}]}}}}");
    user.apply(&workflow("fleet", &format!("{hosts}, {{id: extra, continue_on_error: true, fail: {{type: Full, message: no space}}}}")));
    let items = "quorus deadletters redrive r --items";
    for line in ["start fleet --id r --wait", "runs why r"] {
        has(
            &user.ok(line),
            &["1 of 2 items of hosts failed, which the workflow tolerates", "(db-2) failed: Refused: no route", items, "Full: no space"],
        );
    }
    assert!(!user.ok("runs why r --no-data").contains("db-2"));
    has(&user.fails("deadletters redrive r"), &[items]);
    user.ok("deadletters discard r --item hosts[1] --reason gone");
    let why = user.ok("runs why r");
    assert!(why.contains("since then: 1 discarded") && !why.contains(items), "{why}");
}
