//! Derives valid ids and names from those of a WfFormat file.

use std::collections::BTreeSet;

/// Maximum length of a step's id and of a workflow's name, in characters.
const CHARS_MAX: usize = 63;
/// Prefix for ids that would not start with a letter.
const PREFIX: &str = "t_";

/// Derives a step id from each task id, in the same order. Each is unique, matches
/// `[a-z][a-z0-9_]*`, and is as similar to the original as possible.
pub(super) fn step_ids<'a>(tasks: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut taken = BTreeSet::new();
    tasks
        .map(|task| {
            let words = shortened(&words(task, '_'), '_', CHARS_MAX);
            // Add the prefix if needed, and shorten the words to make room for it.
            let wanted = match words.starts_with(|c: char| c.is_ascii_lowercase()) {
                true => words,
                false => format!("{PREFIX}{}", shortened(&words, '_', CHARS_MAX - PREFIX.len())),
            };
            let mut id = wanted.clone();
            let mut number = 2;
            while !taken.insert(id.clone()) {
                let suffix = format!("_{number}");
                id = format!("{}{suffix}", &wanted[..wanted.len().min(CHARS_MAX - suffix.len())]);
                number += 1;
            }
            id
        })
        .collect()
}

/// Derives a workflow name that matches `[a-z0-9-]+`.
pub(super) fn workflow_name(name: &str) -> String {
    let name = shortened(&words(name, '-'), '-', CHARS_MAX);
    if name.is_empty() { "imported".into() } else { name }
}

/// Converts a text to lower-case ASCII letters and digits. All other characters between them become
/// one separator.
fn words(text: &str, separator: char) -> String {
    let mut words = String::new();
    for c in text.chars() {
        if c.is_ascii_alphanumeric() {
            words.push(c.to_ascii_lowercase());
        } else if !words.is_empty() && !words.ends_with(separator) {
            words.push(separator);
        }
    }
    words.trim_end_matches(separator).to_owned()
}

/// Removes the first words of a text that is too long, because the last words usually distinguish
/// tasks.
fn shortened(text: &str, separator: char, most: usize) -> String {
    if text.len() <= most {
        return text.to_owned();
    }
    let tail = &text[text.len() - most..];
    let whole_words = tail.split_once(separator).map(|(_, rest)| rest).filter(|rest| rest.len() > most / 2);
    whole_words.unwrap_or(tail).trim_start_matches(separator).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_fit_and_stay_apart() {
        let long = "NFCORE_SAREK.SAREK.PREPARE_GENOME.GATK4_CREATESEQUENCEDICTIONARY_8";
        let longest = "x".repeat(80);
        // This id is shortened to one that starts with a digit, so that it also needs the prefix.
        let digits = "00012_".repeat(20);
        let ids = step_ids(
            ["mProject_ID0000001", "mproject-id0000001", "mproject_id0000001", "9lives", "--", long, &longest, &longest, &digits, &digits]
                .into_iter(),
        );
        assert_eq!(ids[..5], ["mproject_id0000001", "mproject_id0000001_2", "mproject_id0000001_3", "t_9lives", "t_"]);
        assert_eq!(ids[5], "sarek_sarek_prepare_genome_gatk4_createsequencedictionary_8");
        assert_ne!(ids[6], ids[7]);
        assert!(ids.iter().all(|id| id.len() <= CHARS_MAX && id.starts_with(|c: char| c.is_ascii_lowercase())), "{ids:?}");
    }

    #[test]
    fn names_fit() {
        assert_eq!(workflow_name("forkjoin-10-5000-0.6.json"), "forkjoin-10-5000-0-6-json");
        assert_eq!(workflow_name("-- --"), "imported");
    }
}
