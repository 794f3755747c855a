//! Tests the examples of the repository, which users copy first. Each must load without a warning,
//! and read back after printing.

use std::{
    fs,
    path::{Path, PathBuf},
};

use quorus_language::{read_resources, render_all};
use serde_json::Value;

/// All YAML files in a folder and its subfolders, sorted.
fn texts(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            match path.is_dir() {
                true => folders.push(path),
                false if path.extension().is_some_and(|extension| extension == "yaml") => found.push(path),
                false => {}
            }
        }
    }
    found.sort();
    found
}

fn examples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../examples")
}

/// True for resources that a cluster accepts. Examples also have tests and stubs, which only the
/// command line reads.
fn is_resource(text: &str) -> bool {
    ["Workflow", "Limit", "Secret", "Slo", "Notifier"].iter().any(|kind| text.lines().any(|line| line == format!("kind: {kind}")))
}

/// Takes one result for each document of a text, and keeps those of the workflows.
fn workflows_among<T>(text: &str, results: Vec<T>) -> Vec<T> {
    results.into_iter().zip(read_resources(text, "example")).filter(|(_, read)| read.kind == "Workflow").map(|(result, _)| result).collect()
}

#[test]
fn every_example_loads_without_a_warning_and_survives_printing() {
    let mut seen = 0;
    for path in texts(&examples()) {
        let text = fs::read_to_string(&path).unwrap();
        let name = path.display().to_string();
        if !is_resource(&text) {
            continue;
        }
        for resource in read_resources(&text, &name) {
            assert!(resource.diagnostics.is_empty(), "{}", render_all(&resource.diagnostics, &text, false));
        }
        for loaded in workflows_among(&text, quorus_language::load_all(&text, &name)) {
            let loaded = loaded.unwrap_or_else(|diagnostics| panic!("{}", render_all(&diagnostics, &text, false)));
            assert!(loaded.warnings.is_empty(), "{}", render_all(&loaded.warnings, &text, false));
            if path.parent() == Some(&examples()) {
                assert_eq!(path.file_stem().unwrap().to_str().unwrap(), loaded.workflow.metadata.as_ref().unwrap().name);
            }
            let printed = quorus_language::to_yaml(&loaded.workflow);
            assert_eq!(quorus_language::read(&printed, "printed").workflow.as_ref(), Some(&loaded.workflow), "{printed}");
            seen += 1;
        }
    }
    assert!(seen >= 5, "only {seen} examples found");
}

#[test]
fn the_input_of_an_example_fits_its_schema() {
    for path in texts(&examples()) {
        let (Ok(input), text) = (fs::read_to_string(path.with_file_name("input.json")), fs::read_to_string(&path).unwrap()) else {
            continue;
        };
        if path.file_name().is_none_or(|name| name != "workflow.yaml") {
            continue;
        }
        let loaded = quorus_language::load(&text, "workflow.yaml").unwrap_or_else(|found| panic!("{}", render_all(&found, &text, false)));
        let input: Value = serde_json::from_str(&input).unwrap();
        if let Some(schema) = &loaded.definition.input_schema {
            let found = quorus_language::Schema::compile(schema).unwrap().violations(&input);
            assert!(found.is_empty(), "{}: {found:#?}", path.display());
        }
    }
}

#[test]
fn the_schema_for_editors_accepts_every_example() {
    let schema = quorus_language::Schema::compile(&quorus_language::json_schema()).unwrap();
    for path in texts(&examples()) {
        let text = fs::read_to_string(&path).unwrap();
        if !is_resource(&text) {
            continue;
        }
        for read in workflows_among(&text, quorus_language::read_all(&text, "example")) {
            // The printed form uses the same shorthands as people do.
            let found = schema.violations(&quorus_language::to_json_value(&read.workflow.unwrap()));
            assert!(found.is_empty(), "{}: {found:#?}", path.display());
        }
    }
    let wrong = serde_json::json!({
        "api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": "x"},
        "spec": {"steps": [{"id": "a", "taks": {}}, {"id": "b", "wait": {"for": "soon"}}]},
    });
    assert!(!schema.violations(&wrong).is_empty());
}
