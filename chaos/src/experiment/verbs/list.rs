//! `quorus-chaos list`.

use std::{path::PathBuf, process::ExitCode};

use super::super::{library, read::read};

/// The command line of `list`.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// Folder with experiments [default: the shipped experiments]
    pub folder: Option<PathBuf>,
    /// Lists only experiments with this tag. If given several times, an experiment must have all
    /// tags
    #[arg(long)]
    pub tag: Vec<String>,
    /// Prints only the names, one per line, for scripts
    #[arg(long)]
    pub names: bool,
}

/// Prints experiments with their titles and tags.
pub fn list(args: &ListArgs) -> anyhow::Result<ExitCode> {
    let mut entries = library::shipped();
    if let Some(folder) = &args.folder {
        entries = library::in_folder(folder)?;
    }
    let width = entries.iter().map(|entry| entry.name.len()).max().unwrap_or(0);
    for entry in entries {
        let (experiment, _) = read(&entry.text);
        match experiment {
            Some(experiment) if !args.tag.iter().all(|tag| experiment.tags.contains(tag)) => {}
            Some(_) if args.names => anstream::println!("{}", entry.name),
            Some(experiment) => anstream::println!("{:width$}  {}  [{}]", entry.name, experiment.title, experiment.tags.join(", ")),
            None if args.names => {}
            None => anstream::println!("{:width$}  can't be read; see: quorus-chaos validate {}", entry.name, entry.label()),
        }
    }
    if args.folder.is_none() && args.tag.is_empty() && !args.names {
        anstream::println!("\nFor your own cluster, with --target ADDRESSES:");
        for (name, text) in library::FOR_OWN_CLUSTERS {
            anstream::println!("{name:width$}  {}", read(text).0.map(|experiment| experiment.title).unwrap_or_default());
        }
    }
    Ok(ExitCode::SUCCESS)
}
