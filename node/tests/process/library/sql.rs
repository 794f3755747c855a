//! Tests `quorus/sql`. `client/sql` has the tests of the drivers.

use quorus_proto::v1::RunStatus;
use serde_json::json;

use super::{ODD, SECRET, Site};
use crate::{examples::scenarios::output_of, harness::reserved_port};

#[tokio::test(flavor = "multi_thread")]
async fn sql_gives_rows_and_files_and_retries_only_outages() {
    let site = Site::start(&[]).await;
    let database = format!("sqlite:{}", site.path("shop.db").display());
    let create = "create table notes (text); insert into notes values (:text), (:secret), (:none); select * from notes";
    let id =
        site.begin("sql", &json!({"database": database, "sql": create, "parameters": {"text": ODD, "secret": SECRET, "none": null}}), &[]);
    let rows = json!([{"text": ODD}, {"text": "***"}, {"text": null}]);
    assert_eq!(output_of(&site.ends(&id, RunStatus::Succeeded).await), json!({"rows": rows, "count": 3, "changed": 3, "file": null}));
    assert!(site.cli(&["runs", "logs", &id]).contains("has the value of a secret"));

    let query = json!({"database": database, "sql": "select count(*) n from notes", "read_only": true, "file": "rows.csv"});
    let print = json!({"command": "cat in/rows", "files": {"in": {"rows": "${steps.it.output.file}"}}});
    let steps = json!([{"id": "it", "use": "quorus/sql", "with": query}, {"id": "print", "needs": ["it"], "task": {"type": "exec"}, "with": print}]);
    let id = site.begin_spec(&json!({"steps": steps, "output": "${steps.print.output.stdout}"}), &json!({}));
    assert_eq!(output_of(&site.ends(&id, RunStatus::Succeeded).await), "n\n3\n");

    let rule = json!({"errors": [{"if": "error.details.results.code == '1'", "type": "Named"}]});
    let named =
        json!({"id": "it", "use": {"name": "quorus/sql", "defaults": rule}, "with": {"database": database, "sql": "delete from ordres"}});
    let id = site.begin_spec(&json!({"steps": [named]}), &json!({}));
    assert_eq!(site.ends(&id, RunStatus::Failed).await.failure.unwrap().r#type, "Named");

    let closed = format!("postgresql://ann@127.0.0.1:{}/shop", reserved_port());
    for (database, kind, text, attempts) in
        [(database, "SqlError", "line 1: no such table: ordres", 1), (closed, "SqlUnavailable", "refused", 2)]
    {
        let steps = json!([{"id": "it", "use": "quorus/sql", "with": {"database": database, "sql": "delete from ordres"}}]);
        let id = site.begin_spec(&json!({"defaults": {"retry": {"max_attempts": 2}}, "steps": steps}), &json!({}));
        let failure = site.ends(&id, RunStatus::Failed).await.failure.unwrap();
        assert!(failure.r#type == kind && failure.message.contains(text), "{failure:?}");
        assert_eq!(site.cli(&["runs", "logs", &id]).matches("error: ").count(), attempts);
    }
}
