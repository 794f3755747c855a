//! Tests with PostgreSQL.

use serde_json::json;

use crate::{Database, ODD, common, flags, servers::Server};

const SLEEPING: &str = "select pid from pg_stat_activity where wait_event = 'PgSleep'";

#[test]
#[ignore = "needs postgres"]
fn postgres_keeps_values_and_transactions_and_names_its_failures() {
    let mut server = Server::postgres();
    let db = server.database.clone();
    common::check(&db);
    types(&db);
    statements(&db);
    common::check_connections(&server, "select 1 from pg_stat_ssl where pid = pg_backend_pid() and ssl");
    let elsewhere = format!("postgresql://ann@db.example.org:{}/postgres?hostaddr=127.0.0.1", server.port());
    db.with("database", elsewhere).fails("select 1", "SqlDenied", "sslrootcert");
    common::check_stop(&db, "select pg_sleep(3600)", SLEEPING);
    lost_connections(&db);
    server.stop();
    assert_eq!(flags(&db.fails("delete from notes", "SqlUnavailable", "refused")), (true, true));
}

fn types(db: &Database) {
    db.answer("create type mood as enum ('ok')");
    for (sql, expected) in [
        ("1.123456789012345678", json!("1.123456789012345678")),
        ("98765432109876543.21", json!("98765432109876543.21")),
        ("100000000000000000000", json!("100000000000000000000")),
        ("19.90", json!(19.9)),
        ("9007199254740993", json!(9_007_199_254_740_993_i64)),
        ("0.1::float8 + 0.2", json!(0.1 + 0.2)),
        ("'NaN'::float8", json!("NaN")),
        ("'\\x00ff'::bytea", json!("00ff")),
        ("timestamptz '2027-01-05 12:00:00.25+01'", json!("2027-01-05T11:00:00.25Z")),
        ("timestamp '2027-01-05 12:00'", json!("2027-01-05T12:00:00")),
        ("date '2027-01-05'", json!("2027-01-05")),
        ("'ok'::mood", json!("ok")),
        ("inet '10.0.0.0/8'", json!("10.0.0.0/8")),
        ("array[[1, null], [3, 4]]", json!([[1, null], [3, 4]])),
        ("(array[1, 2, 3])[1:id] from (select 2 id) t", json!([1, 2])),
        (r#"'{"a": [1.123456789012345678, 2, "\"3"]}'::jsonb"#, json!({"a": ["1.123456789012345678", 2, "\"3"]})),
        ("$a$ ; :b $$ $a$ || e'\\';' /* /* ; */ :c */", json!(" ; :b $$ ';")),
    ] {
        assert_eq!(db.rows(&format!("select (select {sql}) v")), json!([{"v": expected}]), "{sql}");
    }
    assert_eq!(db.rows("set timezone = 'Europe/Berlin'; select to_timestamp(0) t"), json!([{"t": "1970-01-01T01:00:00+01:00"}]));
    let given = json!({"a": [ODD, null, "NULL", ""], "b": {"x": [ODD]}, "c": "1.123456789012345678", "d": "00ff", "e": false, "f": 12});
    let select = "select :a::text[] a, :b::jsonb b, :c::numeric c, decode(:d, 'hex') d, :e::bool e, :f + 0 f";
    assert_eq!(db.given(given.clone()).rows(select), json!([given]));
    let numbers = db.given(json!({"a": 10, "b": 9, "i": 1, "yes": true, "seven": 7}));
    let select = "select greatest(:a, :b) a, '[5, 6]'::jsonb -> :i b, :yes c where '7'::text = :seven";
    for db in [numbers.clone(), numbers.with("transaction", false)] {
        assert_eq!(db.rows(select), json!([{"a": 10, "b": 6, "c": true}]));
    }
}

fn statements(db: &Database) {
    let answer =
        db.answer("with n as (select 1) update notes set id = id where id < 2 returning id; do $$ begin raise notice 'hi'; end $$");
    assert_eq!((&answer["changed"], &answer["count"], &answer["log"]), (&json!(2), &json!(2), &json!("NOTICE: hi\n")));
    assert_eq!(
        db.rows("create function f() returns int begin atomic select case when true then 1 end; end; select f()"),
        json!([{"f": 1}])
    );
    assert_eq!(
        db.rows("set transaction isolation level serializable; show transaction_isolation")[0]["transaction_isolation"],
        "serializable"
    );
    let answer = db.answer("with moved as (update notes set id = id returning id) select * from moved");
    assert_eq!((&answer["changed"], &answer["count"]), (&json!(null), &json!(3)));
    db.with("read_only", true).fails("set transaction read write; delete from notes", "SqlError", "read-write");
    db.fails("select 1,\n  nmae\nfrom notes", "SqlError", "line 2: column \"nmae\" does not exist");
    db.fails("select $1", "SqlError", "`:name`");
    db.fails("vacuum notes", "SqlError", "`transaction: false`");
    assert_eq!(db.with("transaction", false).rows("create index concurrently on notes (paid); select 1 a"), json!([{"a": 1}]));
    let deferred = "create table late (a int unique deferrable initially deferred); insert into late values (1), (1)";
    assert_eq!(flags(&db.fails(deferred, "SqlConstraint", "(a)=(1)")), (false, true));
    let conflict = "do $$ begin raise serialization_failure; end $$";
    assert_eq!(flags(&db.fails(conflict, "SqlConflict", "40001")), (true, true));
}

fn lost_connections(db: &Database) {
    db.answer(
        "create function slow() returns trigger language plpgsql as 'begin perform pg_sleep(3600); return null; end';
         create constraint trigger slow after delete on notes initially deferred for each row execute function slow()",
    );
    for (sql, kind, expected) in
        [("select pg_sleep(3600)", "SqlUnavailable", (true, true)), ("delete from notes", "SqlInDoubt", (false, false))]
    {
        let call = db.start(sql);
        db.until(SLEEPING, true);
        db.answer(&format!("select pg_terminate_backend(pid) from ({SLEEPING}) found"));
        let failure = call.end().unwrap_err();
        assert_eq!((failure["type"].as_str().unwrap(), flags(&failure)), (kind, expected), "{failure}");
        db.until(SLEEPING, false);
    }
}
