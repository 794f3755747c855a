//! Tests with SQLite, which is in the program.

use serde_json::json;

use crate::{Database, common, flags};

#[test]
fn sqlite_keeps_values_and_transactions_and_names_its_failures() {
    let dir = tempfile::tempdir().unwrap();
    let db = Database(json!({"database": format!("sqlite:{}/it's é?mode=ro", dir.path().display())}));
    db.with("read_only", true).fails("select 1", "SqlError", "unable to open");
    common::check(&db);

    let given = json!({"a": 9_007_199_254_740_993_i64, "b": 0.1 + 0.2, "c": "007", "d": "a\0b", "e": "00ff"});
    assert_eq!(db.given(given.clone()).rows("select :a a, :b b, :c c, :d d, unhex(:e) e"), json!([given]));
    db.fails("select \"nmae\" from notes", "SqlError", "no such column");
    db.fails("select @note", "SqlError", "`@note` is no parameter");
    db.fails("select cast(x'ff' as text) a", "SqlError", "column `a` of row 1");
    db.fails("vacuum", "SqlError", "`transaction: false`");
    db.with("transaction", false).answer("vacuum");

    db.answer(
        "create table parts (note references notes on delete cascade);
         create trigger part after insert on notes begin insert into parts values (case when 1 then new.id end); select 1; end;
         insert into notes (id) values (7)",
    );
    assert_eq!(flags(&db.fails("insert into parts values (9)", "SqlConstraint", "FOREIGN KEY")), (false, true));
    assert_eq!(db.rows("select * from parts"), json!([{"note": 7}]));
    assert_eq!(db.rows("delete from notes where id = 7; select * from parts"), json!([]));
    db.answer("PRAGMA foreign_keys=OFF; BEGIN TRANSACTION; insert into parts values (9); COMMIT;");
    db.fails("select 1; pragma foreign_keys = off", "SqlError", "first statement");
}

#[test]
fn an_address_that_is_refused_is_not_repeated() {
    for address in ["shop.db", "sqlite:", "host=a password=hidden", "mysql://a:hidden@:x/b", "postgresql://a:hidden@127.0.0.1:x/b"] {
        let failure = Database(json!({"database": address})).fails("select 1", "SqlError", "");
        assert!(!failure.to_string().contains("hidden"), "{failure}");
    }
}
