//! What holds in each database.

use serde_json::{Value, json};

use crate::{Database, ODD, flags, servers::Server};

pub(crate) fn check(db: &Database) {
    db.answer("create table notes (id integer primary key, note text, paid boolean)");
    values_arrive_as_they_are(db);
    statements_have_their_effect_together(db);
    mistakes_are_named_and_not_retried(db);
    rows_become_files(db);
}

fn values_arrive_as_they_are(db: &Database) {
    let insert =
        "insert into notes values (:zero, :empty, :no), (1, :odd, :yes); insert into notes values (:two, :null, :unknown); -- it's :done";
    let given =
        json!({"zero": 0, "empty": "", "no": false, "odd": ODD, "yes": true, "two": 2.0, "null": null, "unknown": null, "extra": 1});
    let answer = db.given(given).answer(insert);
    assert_eq!((&answer["changed"], &answer["rows"]), (&json!(3), &json!([])));
    assert!(answer["log"].as_str().unwrap().contains(":extra"));
    let stored = json!([{"id": 0, "note": "", "paid": 0}, {"id": 1, "note": ODD, "paid": 1}, {"id": 2, "note": null, "paid": null}]);
    assert_eq!(db.rows("select id, note, case when paid then 1 when not paid then 0 end as paid from notes order by id;\n"), stored);
    assert_eq!(db.rows("select ';:a--' as a /* ; :b ' */"), json!([{"a": ";:a--"}]));

    let ids = |sql: &str, list: Value| db.given(json!({"list": list})).rows(&format!("select id from notes where {sql} order by id"));
    assert_eq!(ids("note in (:list)", json!([ODD, "", "x"])), json!([{"id": 0}, {"id": 1}]));
    assert_eq!(ids("id not in :list", json!([0, 2])), json!([{"id": 1}]));
    assert_eq!(ids("id in (:list)", json!([])), json!([]));
    assert_eq!(ids("id > 1 and id not in (:list)", json!([])), json!([{"id": 2}]));
    assert_eq!(ids("note = :list", json!("' or '' = '")), json!([]));
    for sql in ["delete from notes where id not in (:list, 4)", "select 1 from notes where id in ((:list))"] {
        db.given(json!({"list": [1, 2]})).fails(sql, "SqlError", "must stand alone");
    }
    let numbers = db.given(json!({"a": 9, "b": 1000, "c": 8.0}));
    assert_eq!(numbers.rows("select id, id / :c as part from notes where :a < :b and id = 2"), json!([{"id": 2, "part": 0.25}]));
}

fn statements_have_their_effect_together(db: &Database) {
    let failure = db.fails("delete from notes where id = 0;\ninsert into notes (id) values (1)", "SqlConstraint", "line 2: ");
    assert_eq!(flags(&failure), (false, true));
    db.fails("begin; delete from notes; commit; select * from missing", "SqlError", "one transaction");
    db.fails("delete from notes;\ncommit;\nselect * from missing", "SqlError", "line 2: all statements are one transaction");
    db.fails("delete from notes; select 1 as id, 2 as id", "SqlError", "two columns have the name `id`");
    let reader = db.with("read_only", true);
    assert_eq!(flags(&reader.fails("delete from notes", "SqlDenied", "")), (false, true));
    assert_eq!(reader.rows("select count(*) as n from notes"), json!([{"n": 3}]));

    let failure =
        db.with("transaction", false).fails("insert into notes (id) values (3); select * from missing", "SqlError", "may have been kept");
    assert_eq!(flags(&failure), (false, false));
    let answer = db.answer("BEGIN; savepoint a; select 1 as a; rollback to a; delete from notes where id = 3; select 2 as b; COMMIT;");
    assert_eq!((&answer["changed"], &answer["rows"]), (&json!(1), &json!([{"b": 2}])));
}

fn mistakes_are_named_and_not_retried(db: &Database) {
    let db = db.given(json!({"note": "a"}));
    for (sql, text) in [
        ("select * from ordres", "ordres"),
        ("select 1;\n\nselect nmae from notes", "line 3: "),
        ("update notes set note = :notes", "`parameters` has no `notes`; it has: note"),
        ("select * from notes where note like '%:note%'", "`:note` is in quotes"),
        ("select :'note'", "without quotes"),
        ("select 'a", "not closed"),
        ("-- nothing", "no statement"),
        ("select 1 \\! true", ""),
    ] {
        assert_eq!(flags(&db.fails(sql, "SqlError", text)), (false, true), "{sql}");
    }
}

fn rows_become_files(db: &Database) {
    let small = "select id, case id when 1 then 'a,\"b\"' else note end as note from notes order by id";
    assert_eq!(db.with("file", "rows.csv").answer(small)["text"], "id,note\n0,\"\"\n1,\"a,\"\"b\"\"\"\n2,\n");
    assert_eq!(db.with("file", "rows.csv").answer("select 1 as a; select id from notes where false")["text"], "id\n");

    let large = format!(
        "with recursive n(i) as (select 1 union all select i + 1 from n where i < 100) select a.i, '{}' as t from n a, n b",
        "x".repeat(100)
    );
    assert_eq!(flags(&db.fails(&format!("delete from notes; {large}"), "SqlResultTooLarge", "file: rows.csv")), (false, true));
    assert_eq!(db.answer("select * from notes")["count"], 3);
    let answer = db.with("file", "rows.jsonl").answer(&large);
    let lines: Vec<Value> = answer["text"].as_str().unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!((lines.len(), &answer["count"], &answer["rows"]), (10_000, &json!(10_000), &Value::Null));
    assert_eq!(lines.iter().map(|row| row["i"].as_u64().unwrap()).sum::<u64>(), 505_000);
}

/// `encrypted` is a query that has a row if its connection has TLS. The server's certificate names only 127.0.0.1.
pub(crate) fn check_connections(server: &Server, encrypted: &str) {
    let db = &server.database;
    let by_name = db.with("database", db.0["database"].as_str().unwrap().replace("127.0.0.1", "localhost"));
    let (right, other) = (format!("sslrootcert={}", server.path("authority.pem")), format!("sslrootcert={}", server.path("other.pem")));
    for db in [db.clone(), db.options("sslmode=require"), db.options(&right), by_name.options(&format!("sslmode=verify-ca&{right}"))] {
        assert_eq!(db.answer(encrypted)["count"], 1, "{}", db.0);
    }
    assert_eq!(db.options("sslmode=disable").answer(encrypted)["count"], 0);
    for db in
        [db.options("sslmode=verify-full"), db.options(&other), db.options(&format!("sslmode=require&{other}")), by_name.options(&right)]
    {
        assert_eq!(flags(&db.fails("select 1", "SqlDenied", "certificate")), (false, true));
    }
    db.options("ssl=true").fails("select 1", "SqlError", "`ssl`");
    assert_eq!(flags(&db.with("password", "wrong").fails("select 1", "SqlDenied", "ann")), (false, true));
}

/// `sleep` is a statement that takes an hour, and `sleeping` a query for the `id` of its connection.
pub(crate) fn check_stop(db: &Database, sleep: &str, sleeping: &str) {
    let call = db.start(&format!("delete from notes; {sleep}"));
    db.until(sleeping, true);
    call.terminate();
    call.end().unwrap_err();
    db.until(sleeping, false);
    assert_eq!(db.answer("select * from notes")["count"], 3);
}
