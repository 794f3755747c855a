//! `quorus init`: writes a first workflow, its test, and the schema for editors. It overwrites nothing.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use serde_json::json;

use crate::{
    base::{Failure, Globals},
    output::{term, text::shell_word},
};

const WORKFLOW: &str = include_str!("workflow.yaml");
const TEST: &str = include_str!("workflow.test.yaml");
/// The file that the first line of the workflow names.
const SCHEMA: &str = "quorus.schema.json";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Folder for the files, which is made if necessary [default: the current one]
    #[arg(value_name = "FOLDER")]
    folder: Option<PathBuf>,
    /// Name of the workflow and of its files
    #[arg(long, default_value = "hello", value_name = "NAME")]
    name: String,
}

pub(crate) fn run(args: &Args, globals: &Globals) -> Result<(), Failure> {
    let folder = args.folder.clone().unwrap_or_default();
    let (workflow, test) = (folder.join(format!("{}.yaml", args.name)), folder.join(format!("{}.test.yaml", args.name)));
    let mut files = vec![(workflow.clone(), named(&args.name)?), (test.clone(), TEST.to_owned())];
    let exists = |path: &Path| path.symlink_metadata().is_ok();
    if let Some((path, _)) = files.iter().find(|(path, _)| exists(path)) {
        let message = format!("`{}` exists, so nothing was written", path.display());
        return Err(Failure::error(message).hint("choose another --name, or another folder"));
    }
    let schema = folder.join(SCHEMA);
    if exists(&schema) {
        term::remark(globals, &format!("`{}` is kept; `quorus schema --write FILE` replaces it", schema.display()));
    } else {
        files.push((schema, term::json(&quorus_language::json_schema())));
    }
    for (path, text) in &files {
        write(&folder, path, text).map_err(|error| Failure::error(format!("can't write `{}`: {error}", path.display())))?;
    }
    let written: Vec<String> = files.iter().map(|(path, _)| path.display().to_string()).collect();
    term::print_as(globals, || json!({"written": written}), || written.iter().map(|path| format!("wrote {path}\n")).collect())?;
    let [workflow, test] = [workflow, test].map(|path| shell_word(&path.to_string_lossy()));
    term::remark(globals, &format!("\nNext:\n  quorus try {workflow} --input '{{\"name\": \"Ada\"}}'\n  quorus test {test}"));
    Ok(())
}

/// The workflow with this name.
fn named(name: &str) -> Result<String, Failure> {
    let text = WORKFLOW.replace("NAME", quorus_language::value_to_yaml(&name.into()).trim_end());
    match quorus_language::load(&text, "--name").err().and_then(|mistakes| mistakes.into_iter().next()) {
        Some(mistake) => Err(Failure::usage(format!("--name: {}", mistake.message)).hint(mistake.hint)),
        None => Ok(text),
    }
}

fn write(folder: &Path, path: &Path, text: &str) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    File::create_new(path)?.write_all(text.as_bytes())
}
