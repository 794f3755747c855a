//! Tests that the local checks follow `QUORUS_LIMITS_SCALE`.

use std::process::Command;

use serde_json::json;

#[test]
fn a_variable_scales_or_lifts_the_limits_of_definitions() {
    let templates = json!({
        "t0": {"steps": [{"id": "b", "use": "t1", "with": {"v": vec!["${input.v}"; 30]}}]},
        "t1": {"steps": [{"id": "c", "set": 1}]},
    });
    let spec = json!({"templates": templates, "steps": [{"id": "a", "use": "t0", "with": {"v": "x".repeat(100_000)}}]});
    let workflow = json!({"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": "x"}, "spec": spec});
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("large.yaml");
    std::fs::write(&file, format!("{workflow:#}")).unwrap();
    for (factor, is_valid) in [("", false), ("2", true), ("0", true), ("many", false)] {
        let mut quorus = Command::new(env!("CARGO_BIN_EXE_quorus"));
        quorus.env_clear().env("QUORUS_CONTEXTS", "/nonexistent/config.yaml").env("QUORUS_LIMITS_SCALE", factor);
        let output = quorus.args(["validate", "-f"]).arg(&file).output().unwrap();
        let said = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert_eq!((output.status.success(), said.contains("QUORUS_LIMITS_SCALE")), (is_valid, !is_valid), "{factor}: {said:.900}");
    }
}
