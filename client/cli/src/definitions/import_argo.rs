//! `quorus import argo`: converts the definitions of Argo Workflows.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use quorus_import::argo::{IMAGE, Imported, Outcome, files, import_with, render_obstacle};
use quorus_language::{Diagnostic, render};
use quorus_proto::v1::Problem;
use quorus_sdk::exit_code;
use serde_json::{Value, json};

use super::source::{self, Source};
use crate::{
    base::{Failure, Format, Globals},
    output::{term, text::plural},
};

pub(crate) const EXAMPLES: &str = "\
Examples:
  quorus import argo hello.yaml                 print the result
  quorus import argo argo/ --to converted       write converted/definitions/ and converted/profiles/
  kubectl get workflowtemplates,cronworkflows,configmaps -o yaml | quorus import argo - --to converted

Name all files together: definitions refer to each other, and to ConfigMaps.
The exit code is 1 if a definition was refused. The others are still converted.";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Files, folders, or - for stdin
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<String>,
    /// Write a file for each definition and each profile into this folder
    #[arg(long, value_name = "FOLDER")]
    to: Option<PathBuf>,
    /// Replace files in that folder that differ
    #[arg(long, requires = "to")]
    overwrite: bool,
    /// The image of Quorus in your registry. The steps for `resource` and for artifacts in S3 or Git run in it
    #[arg(long, value_name = "IMAGE", default_value = IMAGE)]
    quorus_image: String,
}

pub(crate) fn run(args: &Args, globals: &Globals) -> Result<(), Failure> {
    let sources: Vec<Source> =
        args.paths.iter().map(|path| source::read(path)).collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect();
    let imported =
        import_with(&sources.iter().map(|source| (source.name.as_str(), source.text.as_str())).collect::<Vec<_>>(), &args.quorus_image);
    let files = files(&imported);
    let count = |is: fn(&Imported) -> bool| imported.iter().filter(|one| is(one)).count();
    let refused = count(|one| !one.obstacles.is_empty());
    let converted = count(|one| one.obstacles.is_empty() && matches!(one.outcome, Outcome::Converted(_)));
    let in_part = count(|one| !one.obstacles.is_empty() && matches!(one.outcome, Outcome::Converted(_)));
    if converted + refused == 0 {
        return Err(Failure::error(
            "there is no Workflow, WorkflowTemplate, ClusterWorkflowTemplate or CronWorkflow of Argo in these files",
        ));
    }
    if let Some(folder) = &args.to {
        write(folder, &files, args.overwrite)?;
    }
    if globals.output == Format::Table {
        report(&imported, &sources, globals);
        if args.to.is_none() {
            // Profiles are no definitions, so they are comments here.
            let shown = |(path, text): (&PathBuf, &String)| match path.starts_with("profiles") {
                true => format!("# {}:\n{}", path.display(), text.lines().map(|line| format!("#   {line}\n")).collect::<String>()),
                false => format!("---\n{text}"),
            };
            term::print(&files.iter().map(shown).collect::<String>())?;
        }
        let profiles = files.keys().filter(|path| path.starts_with("profiles")).count();
        let partly = if in_part == 0 { String::new() } else { format!(" ({in_part} only in part)") };
        let (converted, profiles) = (plural(converted, "definition"), plural(profiles, "profile"));
        term::remark(globals, &format!("{converted} converted, {refused} refused{partly}; {profiles}"));
    } else {
        let documents: Vec<Value> = imported.iter().map(value).collect();
        let all = json!({"converted": converted, "refused": refused, "refused_in_part": in_part, "documents": documents});
        term::print_as(globals, || all, String::new)?;
    }
    if refused == 0 { Ok(()) } else { Err(Failure::silent(exit_code::ERROR)) }
}

/// Writes the files. Without `overwrite`, it writes none if one of them exists with another content.
fn write(folder: &Path, files: &BTreeMap<PathBuf, String>, overwrite: bool) -> Result<(), Failure> {
    let differs = |(path, text): &(&PathBuf, &String)| fs::read(folder.join(path)).is_ok_and(|known| known != text.as_bytes());
    if let Some((path, _)) = files.iter().find(differs).filter(|_| !overwrite) {
        let failure = Failure::error(format!("`{}` exists with another content, so nothing was written", folder.join(path).display()));
        return Err(failure.hint("choose another folder, or say --overwrite"));
    }
    for (path, text) in files.iter().map(|(path, text)| (folder.join(path), text)) {
        let written = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(&path, text));
        written.map_err(|error| Failure::error(format!("can't write `{}`: {error}", path.display())))?;
    }
    Ok(())
}

fn report(imported: &[Imported], sources: &[Source], globals: &Globals) {
    for one in imported {
        match &one.outcome {
            Outcome::Converted(converted) => {
                converted
                    .notes
                    .iter()
                    .for_each(|note| term::remark(globals, &format!("{}:{}: note: {}", note.source, note.line, note.message)));
            }
            Outcome::Other => {
                term::remark(globals, &format!("{}: note: {} `{}` is no workflow, and is not converted", one.source, one.kind, one.name))
            }
            Outcome::Refused(_) => {}
        }
        let about = if one.kind.is_empty() { String::new() } else { format!("{} `{}`: ", one.kind, one.name) };
        for why in &one.obstacles {
            let text = sources.iter().find(|source| source.name == why.source).map_or("", |source| &source.text);
            term::note(&format!(
                "{}\n\n",
                render_obstacle(&Diagnostic { message: format!("{about}{}", why.message), ..why.clone() }, text)
            ));
        }
    }
}

fn value(one: &Imported) -> Value {
    let problem = |found: &Diagnostic| {
        let mut value = render::value(&Problem::from(found));
        value["file"] = found.source.as_str().into();
        value
    };
    let mut value = json!({"file": one.source, "kind": one.kind, "name": one.name});
    if let Outcome::Converted(converted) = &one.outcome {
        (value["definitions"], value["profiles"]) = (json!(converted.definitions), json!(converted.profiles));
        value["notes"] = converted.notes.iter().map(problem).collect();
    }
    if let Some(first) = one.obstacles.first() {
        (value["refusal"], value["obstacles"]) = (problem(first), one.obstacles.iter().map(problem).collect());
    }
    value
}
