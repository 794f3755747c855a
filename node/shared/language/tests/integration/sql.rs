//! Tests the uses of the shipped templates for databases: their warnings, and which of them may be repeated.

use quorus_language::{Library, Loaded, needed_format};
use serde_json::{Value, json};

fn load(template: &str, with: &Value) -> Loaded {
    let spec = json!({"constants": {"table": "t"}, "steps": [{"id": "a", "use": format!("quorus/{template}"), "with": with}]});
    let text = json!({"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": "x"}, "spec": spec}).to_string();
    Library::default().warning_of_repeats().load(&text, "x.yaml").unwrap_or_else(|found| panic!("{with}: {found:?}"))
}

#[test]
fn traps_in_sql_get_a_warning() {
    for (templates, sql, expected) in [
        ("sql sqlite postgres-query postgres-execute", "select '${input.id}'", "value-as-code"),
        ("sql sqlite postgres-query postgres-execute", "select '$${a}', ':id', 1::id from ${constants.table} -- :b", ""),
        ("postgres-query postgres-execute", "select :id", "value-as-code"),
        ("postgres-query postgres-execute", "select :'id', $a$ :id $a$ limit :fixed", ""),
        ("sql sqlite", "select :id", ""),
        ("sqlite", "select :ids", "missing-parameter"),
        ("sqlite postgres-execute", "begin; select 1; COMMIT; select 2", "own-transaction"),
        ("postgres-execute", "begin; savepoint a; rollback to a; select '; commit;'; commit; -- end", ""),
    ] {
        for template in templates.split(' ') {
            let loaded = load(template, &json!({"database": "d", "sql": sql, "parameters": {"id": "${input.id}", "fixed": 5}}));
            let codes: Vec<_> = loaded.warnings.iter().map(|warning| warning.code.clone()).collect();
            assert_eq!(codes.join(" "), expected, "{template}: {sql}");
        }
    }
}

#[test]
fn only_a_use_that_reads_may_be_repeated() {
    for read_only in [None, Some(false), Some(true)] {
        let mut with = json!({"database": "d", "sql": "s"});
        read_only.into_iter().for_each(|value| with["read_only"] = value.into());
        let loaded = load("sql", &with);
        let task = loaded.plan.steps.iter().find_map(|step| step.kind.task()).unwrap();
        assert_eq!((task.only_reads, task.fail_on_crash), (read_only == Some(true), read_only != Some(true)));
        assert_eq!(needed_format(&loaded.workflow).unwrap().format, 5);
    }
}
