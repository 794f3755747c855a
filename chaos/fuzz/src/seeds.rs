//! Finds seeds in the repository. So they follow the examples and tests, and no corpus is committed.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use data_encoding::HEXLOWER;

/// The contents of a file, or of the files in and below a folder, whose names have this extension. `path` begins at the
/// root of the repository.
pub(crate) fn files(path: &str, extension: &str) -> Vec<String> {
    let mut found = Vec::new();
    collect(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path), &mut found);
    found.retain(|file| file.extension().is_some_and(|has| has == extension));
    found.sort();
    assert!(!found.is_empty(), "{path} has no file *.{extension}");
    found.iter().map(|file| fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))).collect()
}

fn collect(path: PathBuf, found: &mut Vec<PathBuf>) {
    match fs::read_dir(&path) {
        Ok(entries) => entries.for_each(|entry| collect(entry.unwrap().path(), found)),
        Err(_) => found.push(path),
    }
}

/// The YAML of the examples, of the golden data and of the manual.
pub(crate) fn definitions() -> Vec<String> {
    let mut texts = [files("examples", "yaml"), files("node/tests/golden", "yaml")].concat();
    for page in files("docs", "md") {
        texts.extend(page.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next()).map(str::to_owned));
    }
    texts
}

/// The texts that the tests at this path have in quotes, each on a single line.
pub(crate) fn quoted_in_tests(path: &str) -> Vec<String> {
    let mut texts = BTreeSet::new();
    for source in files(path, "rs") {
        let tests = source.split_once("\nmod tests {").map_or(source.as_str(), |(_, tests)| tests);
        for mut line in tests.lines() {
            while let Some((before, rest)) = line.split_once('"') {
                let raw = || rest.split_once("\"#").map(|(text, after)| (text.to_owned(), after));
                let Some((text, after)) = (if before.ends_with("r#") { raw() } else { unescaped(rest) }) else { break };
                texts.insert(text);
                line = after;
            }
        }
    }
    texts.into_iter().collect()
}

/// The text up to the closing quote, and what follows that. `None` if there is no such quote.
fn unescaped(rest: &str) -> Option<(String, &str)> {
    let (mut text, mut chars) = (String::new(), rest.chars());
    loop {
        text.push(match chars.next()? {
            '"' => return Some((text, chars.as_str())),
            '\\' => match chars.next()? {
                'n' => '\n',
                't' => '\t',
                other => other,
            },
            other => other,
        });
    }
}

/// The golden bytes of stored values.
pub(crate) fn golden() -> Vec<Vec<u8>> {
    files("node/state/src/codec/golden", "hex").iter().map(|hex| HEXLOWER.decode(hex.trim().as_bytes()).unwrap()).collect()
}

/// Texts as inputs.
pub(crate) fn bytes(texts: impl IntoIterator<Item = String>) -> Vec<Vec<u8>> {
    texts.into_iter().map(String::into_bytes).collect()
}

/// The words of a list in which spaces separate them. `␣` stands for a space within a word.
pub(crate) fn words(list: &str) -> Vec<String> {
    list.split(' ').filter(|word| !word.is_empty()).map(|word| word.replace('␣', " ")).collect()
}
