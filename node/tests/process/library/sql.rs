//! Tests `quorus/sql`, `quorus/sqlite`, `quorus/postgres-query` and `quorus/postgres-execute`. `client/sql` has the tests of the drivers.

use std::{
    fs,
    os::unix::{
        fs::{MetadataExt as _, chown},
        process::CommandExt as _,
    },
    process::Command,
};

use quorus_proto::v1::RunStatus;
use serde_json::{Value, json};

use super::{ODD, PASSWORD, SECRET, Site, with};
use crate::{
    examples::scenarios::{output_of, sql, stdout},
    harness::reserved_port,
};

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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs sqlite"]
async fn sqlite_binds_parameters_and_executes_all_statements_or_none() {
    let site = Site::start(&[]).await;
    let database = site.path("-it's $(a) \"é\"?mode=ro");
    let call = |sql: &str, parameters: Value| json!({"database": database, "sql": sql, "parameters": parameters});
    let rows = async |sql: &str, parameters: Value| site.output("sqlite", &call(sql, parameters)).await["rows"].take();

    let create = "create table notes (text); insert into notes values (:text), (:secret) /* a comment can't hide the commit";
    assert_eq!(rows(create, json!({"text": ODD, "secret": SECRET})).await, json!([]));
    let stored = || sql(&database, "select text from notes");
    assert_eq!(stored(), format!("{ODD}\n{PASSWORD}\n"));
    assert_eq!(rows("select text from notes where text = :text;", json!({"text": ODD})).await, json!([{"text": ODD}]));
    let values = json!({"a": "007", "b": 9_007_199_254_740_993_i64, "c": 1.5, "d": null, "e": true, "f": ["x"], "g": "\\u0000"});
    let read = rows("select :a a, :b b, :c c, :d d, :e e, :f f, :g g", values.clone()).await;
    assert_eq!(read, json!([with(&values, &json!({"e": 1, "f": "[\"x\"]"}))]));
    let several = "select 1 n union select 2; select 0 where 0; select ']' n";
    assert_eq!(rows(several, json!({})).await, json!([{"n": 1}, {"n": 2}, {"n": "]"}]));

    site.fails("sqlite", &call("delete from notes;\nselect * from missing", json!({})), "no such table").await;
    site.fails("sqlite", &call("insert into notes values (:text)", json!({"text": "a\0b"})), "U+0000").await;
    site.fails("sqlite", &call("delete from notes; select 1 id, 'a\",' b, 2 id", json!({})), "two columns have the name \"id\"").await;
    site.fails("sqlite", &call(".print a", json!({})), "syntax error").await;
    let orphan =
        "pragma foreign_keys = on; create table p (id integer primary key); create table c (p references p); insert into c values (9)";
    site.fails("sqlite", &call(orphan, json!({})), "FOREIGN KEY").await;
    assert_eq!(stored(), format!("{ODD}\n{PASSWORD}\n"));
}

/// A server of PostgreSQL on loopback, whose user `ann` needs a password.
struct Postgres {
    dir: tempfile::TempDir,
    address: String,
}

impl Postgres {
    /// PostgreSQL refuses to run as root.
    const NOBODY: u32 = 65_534;

    fn start() -> Self {
        let (dir, port) = (tempfile::tempdir().unwrap(), reserved_port());
        if dir.path().metadata().unwrap().uid() == 0 {
            chown(&dir, Some(Self::NOBODY), None).unwrap();
        }
        fs::write(dir.path().join("password"), PASSWORD).unwrap();
        let server = Self { dir, address: format!("postgresql://ann@127.0.0.1:{port}/postgres") };
        let settings = ["--no-sync", "--no-locale", "--encoding=UTF8", "--username=ann", "--pwfile=password", "--auth=scram-sha-256"];
        stdout(server.program("initdb").args(settings));
        let options = format!("--options=-h 127.0.0.1 -p {port} -k '' -F");
        stdout(server.program("pg_ctl").args(["start", "--log=log", &options]));
        server
    }

    fn program(&self, name: &str) -> Command {
        // Debian keeps the programs of the server out of PATH.
        let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten();
        let found = versions.map(|version| version.unwrap().path().join("bin").join(name)).filter(|path| path.exists()).max();
        let mut command = Command::new(found.unwrap_or_else(|| name.into()));
        command.current_dir(&self.dir).env("PGDATA", self.dir.path().join("data")).uid(self.dir.path().metadata().unwrap().uid());
        command
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.program("pg_ctl").args(["stop", "--mode=immediate"]).output().ok();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn postgres_quotes_parameters_and_executes_all_statements_or_none() {
    const EXECUTE: &str = "postgres-execute";
    const QUERY: &str = "postgres-query";
    let postgres = Postgres::start();
    let site = Site::start(&[("LC_ALL", "C.UTF-8")]).await;
    let call =
        |sql: &str, parameters: Value| json!({"database": postgres.address, "password": SECRET, "sql": sql, "parameters": parameters});
    let rows = async |sql: &str, parameters: Value| site.output(QUERY, &call(sql, parameters)).await["rows"].take();

    let create = "create table notes (text text); select 'a'; insert into notes values (:'text'), (:'secret'); -- two rows";
    assert_eq!(site.output(EXECUTE, &call(create, json!({"text": ODD, "secret": SECRET}))).await, json!({"changed": 2}));
    let mut psql = Command::new("psql");
    psql.args(["-XAtc", "select text from notes", &postgres.address]).env("PGPASSWORD", PASSWORD).env("PGCLIENTENCODING", "UTF8");
    assert_eq!(stdout(&mut psql), format!("{ODD}\n{PASSWORD}\n"));
    assert_eq!(rows("select text from notes where text = :'text';\n", json!({"text": ODD})).await, json!([{"text": ODD}]));
    assert_eq!(rows("select from notes where false -- none", json!({})).await, json!([]));
    let values = json!({"a": "007", "b": 9_007_199_254_740_993_i64, "c": 1.5, "d": true, "e": {"x": [ODD, null]}, "f": ""});
    let select = "select :'a' a, :'b'::bigint b, :'c'::float c, :'d'::bool d, :'e'::jsonb e, :'f' f";
    assert_eq!(rows(select, values.clone()).await, json!([values]));
    assert_eq!(site.output(EXECUTE, &call("update notes set text = '' where false", json!({}))).await, json!({"changed": 0}));

    let pasted = "select :'a'::int a, :b b, $x$ ; :'a' $x$ || e'\\';' c, 1 d, 1 d /* /* ' */ ; */; -- it's the end\n";
    assert_eq!(rows(pasted, json!({"a": null, "b": 7})).await, json!([{"a": null, "b": 7, "c": " ; :'a' ';", "d": 1}]));

    let marker = site.path("executed");
    let command = format!("7 \\! touch {}", marker.display());
    site.fails(QUERY, &call("select :id", json!({"id": command})), "syntax error").await;
    site.fails(EXECUTE, &call(&format!("select {command}"), json!({})), "syntax error").await;
    assert!(!marker.exists());
    site.fails(QUERY, &call("select 1001 id, 7 id", json!({})), "two columns have the name id").await;
    site.fails(QUERY, &call("select repeat('x', 1100000) a", json!({})), "SqlResultTooLarge").await;
    site.fails(EXECUTE, &call("delete from notes;\nselect * from missing", json!({})), "\"missing\" does not exist").await;
    site.fails(EXECUTE, &call("delete from notes; select :'unknown'", json!({})), "syntax error").await;
    site.fails(EXECUTE, &call("delete from notes where text = :'text'", json!({"text": "a\0b"})), "Unicode").await;
    site.fails(QUERY, &call("select * from notes for update", json!({})), "read-only transaction").await;
    site.fails(QUERY, &with(&call("select 1", json!({})), &json!({"password": "wrong"})), "password authentication failed").await;
    assert_eq!(stdout(&mut psql), format!("{ODD}\n{PASSWORD}\n"));
}
