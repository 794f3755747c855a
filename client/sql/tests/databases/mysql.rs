//! Tests with MariaDB, which stands for MySQL, too.

use serde_json::json;

use crate::{Database, common, flags, servers::Server};

#[test]
#[ignore = "needs mariadb"]
fn mariadb_keeps_values_and_transactions_and_names_its_failures() {
    let mut server = Server::mariadb();
    let db = server.database.clone();
    common::check(&db);
    types(&db);
    statements(&db);
    common::check_connections(&server, "show session status where variable_name = 'Ssl_cipher' and value <> ''");
    common::check_stop(&db, "select sleep(3600)", "select id from information_schema.processlist where state = 'User sleep'");
    server.stop();
    assert_eq!(flags(&db.fails("delete from notes", "SqlUnavailable", "refused")), (true, true));
}

fn types(db: &Database) {
    let columns = [
        ("decimal(30, 18)", json!("1.123456789012345678")),
        ("decimal(6, 2)", json!(19.9)),
        ("bigint", json!(-9_007_199_254_740_993_i64)),
        ("bigint unsigned", json!(u64::MAX)),
        ("mediumint", json!(-5)),
        ("tinyint(1)", json!(-2)),
        ("tinyint(1) unsigned", json!(200)),
        ("float", json!(0.1)),
        ("double", json!(0.1 + 0.2)),
        ("bit(10)", json!(513)),
        ("year", json!(2027)),
        ("date", json!("2027-01-05")),
        ("datetime", json!("2027-01-05T00:00:00")),
        ("datetime", json!("0000-00-00T00:00:00")),
        ("datetime", json!(null)),
        ("timestamp(6) null", json!("2027-01-05T12:30:01.25")),
        ("time(6)", json!("-100:02:03.5")),
        ("varchar(9) collate utf8mb4_bin", json!("é🙂")),
        ("enum('a', 'b')", json!("b")),
        ("set('a', 'b')", json!("a,b")),
    ];
    for (kind, value) in columns {
        let sql = format!("create temporary table t (v {kind}); insert into t values (:v); select v from t");
        assert_eq!(db.given(json!({"v": value})).rows(&sql), json!([{"v": value}]), "{kind}");
    }
    let select = r#"select unhex(:v) `a;:b`, 'c\';' c, 1--1 d # it's :e"#;
    assert_eq!(db.given(json!({"v": "00ff"})).rows(select), json!([{"a;:b": "00ff", "c": "c';", "d": 2}]));
    assert!(db.answer("select cast('1x' as signed)")["log"].as_str().unwrap().contains("Truncated"));
}

fn statements(db: &Database) {
    db.fails("delete from notes;\ncreate table more (a int)", "SqlError", "line 2: MySQL can't roll back");
    db.with("read_only", true).fails("drop table notes", "SqlError", "no query");
    db.fails("delete from notes; select row_count()", "SqlError", "`changed`");
    db.with("read_only", true).fails("select 1 into outfile 'a'", "SqlError", "writes a file");
    assert_eq!(db.given(json!({"d": "1.123456789012345679"})).rows("select 2 + :d as d"), json!([{"d": "3.123456789012345679"}]));
    db.fails("select ?", "SqlError", "`:name`");
    db.with("transaction", false).answer(
        "create table old (a int) engine MyISAM;
         create procedure p(a int) begin if a > 0 then select case a when 1 then 'one' end as b; end if; commit; end",
    );
    assert_eq!(db.given(json!({"a": 1})).rows("call p(:a)"), json!([{"b": "one"}]));
    for first in ["insert into old values (1)", "call p(0)"] {
        assert_eq!(flags(&db.fails(&format!("{first}; select * from missing"), "SqlError", "may have been kept")), (false, false));
    }
    assert_eq!(db.answer("update notes set id = id")["changed"], 3);
}
