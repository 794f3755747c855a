//! Finds names in the source code of the product, without its tests and comments.
//!
//! This relies on the layout that rustfmt gives to code. It does not rely on the names of crates or on the places of files.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::LazyLock,
};

use super::{Names, files, is_in_word, root};

pub(super) static PRODUCT: LazyLock<Sources> = LazyLock::new(|| Sources::read(&["client", "node", "raft"]));

pub(super) struct Sources(Vec<Source>);

struct Source {
    path: PathBuf,
    code: String,
    /// The paths of the modules that this file declares only for tests, without an extension.
    test_modules: Vec<PathBuf>,
}

pub(super) struct Constant<'a> {
    file: &'a Path,
    /// The last part of the path of its module.
    pub(super) module: &'a str,
    pub(super) name: &'a str,
    /// The value as it is written, without quotation marks.
    pub(super) value: &'a str,
}

impl Source {
    fn new(path: PathBuf, text: &str) -> Self {
        let is_root = ["lib.rs", "main.rs", "mod.rs"].iter().any(|name| path.ends_with(name));
        let folder = if is_root { path.parent().unwrap().to_owned() } else { path.with_extension("") };
        let (mut code, mut test_modules) = (String::new(), Vec::new());
        let mut lines = text.lines().filter(|line| !line.trim_start().starts_with("//"));
        while let Some(line) = lines.next() {
            let start = without_visibility(line);
            if start.starts_with("#[cfg(test)]") || start.starts_with("#[cfg(all(test") {
                let item = lines.find(|line| !line.trim_start().starts_with("#[")).unwrap();
                match without_visibility(item).strip_prefix("mod ").map(|rest| rest.strip_suffix(';')) {
                    Some(Some(module)) => test_modules.push(folder.join(module)),
                    // Clippy makes sure that nothing follows a module of tests.
                    Some(None) => break,
                    None => skip_item(item, &mut lines),
                }
            } else if start.starts_with("use ") {
                skip_item(line, &mut lines);
            } else {
                code.extend([line, "\n"]);
            }
        }
        Self { path, code, test_modules }
    }

    fn constants(&self) -> Vec<Constant<'_>> {
        let module_path = if self.path.ends_with("mod.rs") { self.path.parent().unwrap() } else { &self.path };
        let outer = module_path.file_stem().unwrap().to_str().unwrap();
        let (mut module, mut found) = (outer, Vec::new());
        for line in self.code.lines() {
            let start = without_visibility(line);
            if let Some(inner) = start.strip_prefix("mod ").and_then(|rest| rest.strip_suffix(" {")) {
                module = inner;
            } else if line == "}" {
                module = outer;
            } else if let Some((name, rest)) = start.strip_prefix("const ").and_then(|rest| rest.split_once(": "))
                && let Some((_, value)) = rest.split_once(" = ")
            {
                found.push(Constant { file: &self.path, module, name, value: value.trim_matches(['"', ';']) });
            }
        }
        found
    }

    /// True if the code uses `token` as a value. To declare it or to compare something with it does not count.
    fn produces(&self, token: &str) -> bool {
        self.code.match_indices(token).any(|(at, _)| {
            let before = self.code[..at].rsplit('\n').next().unwrap();
            let after = self.code[at + token.len()..].split('\n').next().unwrap();
            let is_whole = !before.ends_with(is_in_word) && !after.starts_with(is_in_word);
            let is_declared = without_visibility(before).starts_with("const ");
            let expression = before.rsplit('{').next().unwrap().rsplit("=>").next().unwrap();
            let is_compared = ["==", "!=", "matches!("].iter().any(|operator| expression.contains(operator))
                || [" ==", " !=", " |", " =>", " if "].iter().any(|next| after.trim_start_matches(')').starts_with(next));
            is_whole && !is_declared && !is_compared
        })
    }
}

impl Sources {
    fn read(folders: &[&str]) -> Self {
        let root = root();
        let paths = folders.iter().flat_map(|folder| files(&root.join(folder), "rs"));
        Self::new(paths.map(|path| (path.strip_prefix(&root).unwrap().to_owned(), fs::read_to_string(&path).unwrap())))
    }

    fn new(texts: impl Iterator<Item = (PathBuf, String)>) -> Self {
        // Other crates may use a module `testing` in their tests, so it need not have `cfg(test)`.
        let is_product = |path: &Path| path.iter().any(|part| part == "src") && !path.ends_with("testing.rs");
        let mut sources: Vec<_> = texts.filter(|(path, _)| is_product(path)).map(|(path, text)| Source::new(path, &text)).collect();
        let tests: Vec<_> = sources.iter().flat_map(|source| source.test_modules.clone()).collect();
        sources.retain(|source| {
            let module = source.path.with_extension("");
            !tests.iter().any(|test| module.starts_with(test))
        });
        Self(sources)
    }

    pub(super) fn constants(&self) -> impl Iterator<Item = Constant<'_>> {
        self.0.iter().flat_map(Source::constants)
    }

    /// For each occurrence of `start`, the code that follows it in its file.
    pub(super) fn after<'a>(&'a self, start: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().flat_map(move |source| source.code.match_indices(start).map(move |(at, _)| &source.code[at + start.len()..]))
    }

    /// All texts in quotation marks for which `fits` is true.
    pub(super) fn literals(&self, fits: fn(&str) -> bool) -> Names {
        self.0.iter().flat_map(|source| source.code.split('"')).filter(|piece| fits(piece)).map(str::to_owned).collect()
    }

    /// Those of `names` that no code uses as a value, neither as a literal nor through a constant.
    pub(super) fn never_produced(&self, names: &Names) -> Vec<String> {
        let constants: Vec<_> = self.constants().collect();
        let through = |constant: &Constant<'_>| {
            let path = format!("{}::{}", constant.module, constant.name);
            self.0.iter().any(|source| source.produces(if source.path == constant.file { constant.name } else { &path }))
        };
        let is_produced = |name: &str| {
            let literal = format!("\"{name}\"");
            constants.iter().any(|constant| constant.value == name && through(constant))
                || self.0.iter().any(|source| source.produces(&literal))
        };
        names.iter().filter(|name| !is_produced(name)).cloned().collect()
    }
}

/// An argument of a call. `text` begins after the opening parenthesis.
pub(super) fn argument(text: &str, index: usize) -> &str {
    let mut depth = 0;
    let mut arguments = text.split(|letter| {
        depth += i32::from(letter == '(') - i32::from(letter == ')');
        depth < 0 || (depth == 0 && letter == ',')
    });
    arguments.nth(index).unwrap().trim()
}

fn without_visibility(line: &str) -> &str {
    let line = line.trim_start();
    ["pub ", "pub(crate) ", "pub(super) "].iter().find_map(|visibility| line.strip_prefix(visibility)).unwrap_or(line)
}

/// Consumes the other lines of the item that begins with `first`.
fn skip_item<'a>(first: &str, lines: &mut impl Iterator<Item = &'a str>) {
    let indentation = |line: &str| line.len() - line.trim_start().len();
    let is_last = |line: &str| indentation(line) == indentation(first) && line.ends_with([';', '}', ',']);
    if !is_last(first) {
        lines.find(|line| is_last(line));
    }
}

#[test]
fn a_name_is_produced_only_if_the_product_uses_it_as_a_value() {
    let declared = "pub mod kinds {\n    pub const LOST: &str = \"Lost\";\n}\n#[cfg(test)]\nmod checks;\n";
    let is_produced = |file: &str, code: &str| {
        let texts = [("a/src/lib.rs", declared), (file, code)].map(|(path, text)| (PathBuf::from(path), text.to_owned()));
        Sources::new(texts.into_iter()).never_produced(&Names::from(["Lost".to_owned()])).is_empty()
    };
    for code in [
        "fail(kinds::LOST)",
        "fail(\"Lost\")",
        "Gone => kinds::LOST,",
        "if a == b { kinds::LOST } else { other }",
        "#[cfg(test)]\nfn helper() {\n    other();\n}\nfail(kinds::LOST)",
    ] {
        assert!(is_produced("b/src/run.rs", code), "{code}");
        for file in ["a/src/checks.rs", "a/src/checks/run.rs", "a/tests/run.rs"] {
            assert!(!is_produced(file, code), "{file}");
        }
    }
    for code in [
        "",
        "/// Fails with kinds::LOST.",
        "use a::{\n    kinds::LOST,\n};",
        "const ALL: [&str; 1] = [kinds::LOST];",
        "fail(kinds::LOST_AGAIN)",
        "fail(reasons::LOST)",
        "if kind == kinds::LOST {",
        "matches!(kind, \"Lost\")",
        "Some(kinds::LOST) => 1,",
        "kinds::LOST | OTHER => 1,",
        "#[cfg(test)]\nfn helper() {\n    fail(kinds::LOST);\n}",
        "#[cfg(test)]\nmod tests {\n    fail(kinds::LOST);\n}",
    ] {
        assert!(!is_produced("b/src/run.rs", code), "{code}");
    }
}
