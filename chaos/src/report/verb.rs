//! `quorus-chaos report`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::Context as _;

use super::{material::Material, page, summary::Summary};

/// The command line of `report`.
#[derive(Debug, clap::Args)]
pub struct ReportArgs {
    /// A results folder
    pub dir: PathBuf,
}

/// Renders `report.html` again from the content of a results folder.
pub fn report(args: &ReportArgs) -> anyhow::Result<ExitCode> {
    let material = Material::read(&args.dir)?;
    anstream::println!("{}", write(&args.dir, &material, &Summary::of(&material))?.display());
    Ok(ExitCode::SUCCESS)
}

/// Writes `report.html` into a results folder.
pub fn write(folder: &Path, material: &Material, summary: &Summary) -> anyhow::Result<PathBuf> {
    let path = folder.join("report.html");
    fs::write(&path, page::render(material, summary)).with_context(|| format!("writing {}", path.display()))?;
    Ok(path)
}
