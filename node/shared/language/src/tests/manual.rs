//! Reads names from the pages of the manual.

use std::fs;

use super::{Names, files, root, words};

pub(super) fn page(name: &str) -> String {
    fs::read_to_string(root().join("docs").join(name)).unwrap()
}

/// The text from a heading to the next heading of the second level.
pub(super) fn section(name: &str, heading: &str) -> String {
    let text = page(name);
    let (_, rest) = text.split_once(&format!("\n{heading}\n")).unwrap_or_else(|| panic!("docs/{name} has no heading `{heading}`"));
    rest.split("\n## ").next().unwrap().to_owned()
}

/// The cells of each row of all tables in a text.
pub(super) fn rows(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.lines().filter_map(|line| line.strip_prefix("| ")).map(|line| line.split('|').map(str::trim).collect())
}

/// All names in backticks in the first column of the tables in a text.
pub(super) fn listed(text: &str) -> Names {
    rows(text).flat_map(|cells| cells[0].split('`').skip(1).step_by(2)).map(str::to_owned).collect()
}

/// The words of all pages for which `fits` is true. Decisions and designs are left out, because they are not kept up to date.
pub(super) fn mentioned(fits: fn(&str) -> bool) -> Names {
    let docs = root().join("docs");
    let mut pages = files(&docs, "md");
    pages.retain(|page| !page.starts_with(docs.join("adr")) && !page.starts_with(docs.join("design")));
    let text: String = pages.iter().map(|page| fs::read_to_string(page).unwrap()).collect();
    words(&text).filter(|word| fits(word)).map(str::to_owned).collect()
}
