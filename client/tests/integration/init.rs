//! Tests of `quorus init`.

use std::{fs, path::Path, process::Command};

/// Returns the exit code, and all that the command printed.
fn quorus(folder: &Path, arguments: &[&str]) -> (i32, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_quorus")).args(arguments).current_dir(folder).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn the_first_workflow_is_valid_and_passes_its_test() {
    let folder = tempfile::tempdir().unwrap();
    assert_eq!(quorus(folder.path(), &["init", "new"]).0, 0);
    assert_eq!(quorus(folder.path(), &["validate", "-f", "new"]), (0, "1 workflow valid, 2 steps\n".to_owned()));
    let (code, said) = quorus(folder.path(), &["test", "new"]);
    assert!(code == 0 && said.contains("2 passed"), "{said}");
    let workflow = fs::read_to_string(folder.path().join("new/hello.yaml")).unwrap();
    let schema = workflow.lines().next().unwrap().strip_prefix("# yaml-language-server: $schema=").unwrap();
    assert_eq!(fs::read_to_string(folder.path().join("new").join(schema)).unwrap(), quorus(folder.path(), &["schema"]).1);
}

#[test]
fn nothing_is_overwritten() {
    let folder = tempfile::tempdir().unwrap();
    let own = ["hello.test.yaml", "quorus.schema.json"].map(|name| folder.path().join(name));
    own.iter().for_each(|path| fs::write(path, "mine").unwrap());
    let (code, said) = quorus(folder.path(), &["init"]);
    assert!(code == 1 && said.contains("`hello.test.yaml` exists"), "{said}");
    assert_eq!(quorus(folder.path(), &["init", "--name", "../up"]).0, 2);
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2);
    assert_eq!(quorus(folder.path(), &["init", "--name", "second"]).0, 0);
    assert!(own.iter().all(|path| fs::read_to_string(path).unwrap() == "mine"));
}
