//! Tests the uses of `quorus/sql`: its warning, which of them may be repeated, and the templates that it has replaced.

use quorus_language::{Diagnostic, Library, Loaded};
use serde_json::{Value, json};

fn load(template: &str, with: &Value) -> Result<Loaded, Vec<Diagnostic>> {
    let spec = json!({"constants": {"table": "t"}, "steps": [{"id": "a", "use": format!("quorus/{template}"), "with": with}]});
    let text = json!({"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": "x"}, "spec": spec}).to_string();
    Library::default().partial().with_remedy("ask a cluster").warning_of_repeats().load(&text, "x.yaml")
}

#[test]
fn an_expression_in_sql_gets_a_warning() {
    for (sql, expected) in
        [("select '${input.id}'", "value-as-code"), ("select '$${a}', ':id', 1::id from ${constants.table} -- :b", ""), ("select :id", "")]
    {
        let loaded = load("sql", &json!({"database": "d", "sql": sql, "parameters": {"id": "${input.id}"}})).unwrap();
        let codes: Vec<_> = loaded.warnings.iter().map(|warning| warning.code.clone()).collect();
        assert_eq!(codes.join(" "), expected, "{sql}");
    }
}

#[test]
fn a_use_of_a_replaced_template_is_told_how_to_change() {
    for (template, change) in [("sqlite", "sqlite:PATH"), ("postgres-query", "read_only: true"), ("postgres-execute", "`:name` for")] {
        let found = load(template, &json!({"database": "d", "sql": "s"})).unwrap_err();
        let [error] = &found[..] else { panic!("{found:?}") };
        assert_eq!(error.message, format!("`quorus/sql` has replaced the template `quorus/{template}`"));
        assert!(format!("{:?}", error.hint).contains(change), "{error:?}");
    }
}

#[test]
fn only_a_use_that_reads_may_be_repeated() {
    for read_only in [None, Some(false), Some(true)] {
        let mut with = json!({"database": "d", "sql": "s"});
        read_only.into_iter().for_each(|value| with["read_only"] = value.into());
        let loaded = load("sql", &with).unwrap();
        let task = loaded.plan.steps.iter().find_map(|step| step.kind.task()).unwrap();
        assert_eq!((task.only_reads, task.fail_on_crash), (read_only == Some(true), read_only != Some(true)));
    }
}
