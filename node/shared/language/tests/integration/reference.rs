//! Tests that the reference in `docs/language` is up to date. Its tables are generated
//! from the descriptors and constants (`UPDATE=1` writes them), its examples compile, and it lists
//! all error codes and reserved failure types.

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
};

use quorus_language::{about, load, members, messages, read_resources, render_all};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

fn pages() -> Vec<PathBuf> {
    let pages = fs::read_dir(root().join("docs/language")).unwrap().map(|entry| entry.unwrap().path());
    pages.chain([root().join("docs/workflow-language.md")]).collect()
}

/// The text of all pages.
fn document() -> String {
    pages().iter().map(|page| format!("\n{}", fs::read_to_string(page).unwrap())).collect()
}

/// Generates the table of a message's fields.
fn table(message: &str) -> Option<String> {
    let about = about(message)?.replacen(message, &format!("`{message}`"), 1);
    let mut text = format!("{about}\n\n| field | takes | meaning |\n|---|---|---|\n");
    let cell = |text: &str| text.replace("\n\n", " ").replace('|', "\\|");
    for member in members(message)? {
        let _ = writeln!(text, "| `{}` | {} | {} |", member.name, cell(&member.takes), cell(&member.text));
    }
    Some(text)
}

/// Generates the table of which kinds allow which fields.
fn matrix() -> String {
    let kinds = quorus_engine::KINDS;
    let mut text = format!("| field | {} |\n|---|{}\n", kinds.join(" | "), "---|".repeat(kinds.len()));
    for (field, known) in quorus_engine::FIELDS {
        let marks: Vec<&str> = kinds.iter().map(|kind| if known.contains(kind) { "x" } else { " " }).collect();
        let _ = writeln!(text, "| `{field}` | {} |", marks.join(" | "));
    }
    text
}

/// Reads the value of a constant from a source file, in the unit of its type. Times are in milliseconds.
fn constant(file: &str, name: &str) -> u64 {
    let text = fs::read_to_string(root().join(file)).unwrap();
    // A constant of a script has no type.
    let defines = |line: &&str| [": ", " = "].iter().any(|next| line.contains(&format!("const {name}{next}")));
    let line = text.lines().find(defines).unwrap_or_else(|| panic!("{file} has no {name}"));
    let value = line.split_once(" = ").unwrap().1.replace("Duration::from_secs(", "1000 * ").replace("Duration::from_millis(", "");
    let value = value.trim_start_matches("Millis(").trim_end_matches([';', ')']).trim_end_matches(".0");
    value.split('*').map(|factor| factor.trim().replace('_', "").parse::<u64>().unwrap()).product()
}

/// Generates the table of defaults from the code.
fn bounds() -> String {
    let kind = |file: &str, name: &str| constant(&format!("node/shared/engine/src/plan/kinds/{file}.rs"), name);
    let length = |file: &str, name: &str| match kind(file, name) {
        millis if millis.is_multiple_of(3_600_000) => format!("{} h", millis / 3_600_000),
        millis => format!("{} s", millis / 1000),
    };
    let [task, call, step, gate] = ["TASK_ATTEMPT", "CALL_ATTEMPT", "CALL", "GATE"].map(|name| length("mod", name));
    let rows = [
        ("attempt_timeout", format!("{task} for `task`, {call} for `http` and `emit`, the step's `timeout` for `gate`")),
        ("timeout", format!("{step} for `http` and `emit`, {gate} for `gate`, none for the others")),
        ("schedule_timeout", length("mod", "SCHEDULE")),
        ("retry.max_attempts", quorus_engine::RetryPolicy::default().max_attempts.to_string()),
        ("for_each.max_parallel", kind("containers", "PARALLEL").to_string()),
        ("gate.interval", format!("{}; it must be at least {}", length("gate", "INTERVAL"), length("gate", "INTERVAL_MIN"))),
    ];
    format!("| what | default |\n|---|---|\n{}", rows.map(|(what, default)| format!("| `{what}` | {default} |\n")).concat())
}

#[test]
fn each_limit_of_the_manual_is_that_of_the_code() {
    let page = fs::read_to_string(root().join("docs/limits.md")).unwrap();
    let rows: Vec<_> = page.lines().filter(|line| line.starts_with("| ") && !line.starts_with("| **")).skip(1).collect();
    assert!(rows.len() > 50);
    for row in rows {
        let mut limit = row.split('|').nth(2).unwrap().split_whitespace();
        let number: u64 = limit.next().unwrap().replace(',', "").parse().unwrap();
        let unit = match limit.next() {
            Some("KiB") => 1 << 10,
            Some("MiB") => 1 << 20,
            Some("minutes") => 60_000,
            Some("hours") => 3_600_000,
            Some("days") => 24 * 3_600_000,
            _ => 1,
        };
        let source: Vec<_> = row.split_once("<!-- ").unwrap().1.split(' ').collect();
        assert_eq!(number * unit, constant(source[0], source[1]), "{row}");
    }
}

/// Replaces the text between each `<!-- marker -->` and `<!-- end -->` by generated text. Also
/// returns the markers.
fn remade(text: &str) -> (String, Vec<String>) {
    let mut result = String::new();
    let mut markers = Vec::new();
    let mut rest = text;
    while let Some(start) = rest.find("<!-- ") {
        let length = rest[start..].find(" -->\n").unwrap() + " -->\n".len();
        let marker = rest[start + 5..start + length - 5].to_owned();
        result.push_str(&rest[..start + length]);
        rest = &rest[start + length..];
        let end = rest.find("<!-- end -->\n").unwrap_or_else(|| panic!("`{marker}` has no end"));
        let made = match marker.split_once(": ") {
            Some(("fields", message)) => table(message).unwrap_or_else(|| panic!("there is no message {message}")),
            None if marker == "matrix" => matrix(),
            None if marker == "bounds" => bounds(),
            _ => panic!("`{marker}` is not known"),
        };
        result.push_str(&made);
        result.push_str("<!-- end -->\n");
        rest = &rest[end + "<!-- end -->\n".len()..];
        markers.push(marker);
    }
    result.push_str(rest);
    (result, markers)
}

#[test]
fn the_tables_say_what_the_code_says() {
    let mut markers = Vec::new();
    for page in pages() {
        let text = fs::read_to_string(&page).unwrap();
        let (remade, of_page) = remade(&text);
        markers.extend(of_page);
        if std::env::var_os("UPDATE").is_some() {
            fs::write(&page, &remade).unwrap();
        } else {
            assert!(remade == text, "{} is out of date: run this test with UPDATE=1", page.display());
        }
    }
    let tables: BTreeSet<&str> = markers.iter().filter_map(|marker| marker.strip_prefix("fields: ")).collect();
    let messages = messages();
    let wanted: BTreeSet<&str> = messages.iter().map(String::as_str).collect();
    let missing: Vec<_> = wanted.difference(&tables).collect();
    assert!(missing.is_empty(), "messages without a table: {missing:?}");
    let unknown: Vec<_> = tables.difference(&wanted).collect();
    assert!(unknown.is_empty(), "tables of what definitions are not made of: {unknown:?}");
}

#[test]
fn every_field_has_a_description() {
    for message in messages() {
        for member in members(&message).unwrap() {
            assert!(!member.text.is_empty(), "{message}.{} has no comment", member.name);
        }
    }
}

/// Completes an example that is only a list of steps or a part of `spec`.
fn whole(block: &str) -> String {
    let header = "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: example}\nspec:\n";
    let indented = |by: &str| block.lines().fold(String::new(), |text, line| format!("{text}{by}{line}\n"));
    if block.starts_with("api_version") {
        block.to_owned()
    } else if block.starts_with("- ") {
        format!("{header}  timeout: 1d\n  steps:\n{}", indented("    "))
    } else {
        let steps = if block.contains("steps:") { "" } else { "  steps: [{id: work, task: {type: t}}]\n" };
        format!("{header}{}{steps}", indented("  "))
    }
}

#[test]
fn every_example_compiles() {
    let text = document();
    let blocks: Vec<&str> = text.split("```yaml\n").skip(1).map(|rest| rest.split("```").next().unwrap()).collect();
    assert!(blocks.len() >= 18, "only {} examples", blocks.len());
    for block in blocks {
        let text = whole(block);
        for resource in read_resources(&text, "example") {
            assert!(resource.diagnostics.is_empty(), "{}", render_all(&resource.diagnostics, &text, false));
            if resource.kind == "Workflow" {
                let loaded = load(&text, "example").unwrap_or_else(|found| panic!("{}", render_all(&found, &text, false)));
                assert!(loaded.warnings.is_empty(), "{}", render_all(&loaded.warnings, &text, false));
            }
        }
    }
}

/// Outside of the reference, a sample may be a fragment with errors, or the file of another program.
#[test]
fn no_sample_of_the_manual_causes_a_warning() {
    let (mut paths, mut found, mut valid) =
        (vec![root().join("docs"), root().join("examples"), root().join("README.md")], String::new(), 0);
    while let Some(path) = paths.pop() {
        if path.is_dir() && !path.ends_with("adr") {
            paths.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        }
        let page =
            if path.extension().is_some_and(|extension| extension == "md") { fs::read_to_string(&path).unwrap() } else { String::new() };
        for text in page.split("```yaml\n").skip(1).map(|rest| whole(rest.split("```").next().unwrap())) {
            for loaded in quorus_language::Library::default().warning_of_repeats().load_all(&text, &path.display().to_string()) {
                valid += usize::from(loaded.is_ok());
                let mut warnings = loaded.map_or_else(|found| found, |loaded| loaded.warnings);
                warnings.retain(|diagnostic| !diagnostic.is_error());
                found.extend((!warnings.is_empty()).then(|| render_all(&warnings, &text, false)));
            }
        }
    }
    assert!(found.is_empty() && valid > 50, "{valid} valid samples\n{found}");
}

/// All quoted texts in the source files of a folder for which `fits` is true.
fn quoted(folder: &str, fits: &dyn Fn(&str) -> bool) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut folders = vec![root().join(folder)];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                if !path.ends_with("tests") {
                    folders.push(path);
                }
                continue;
            }
            let text = fs::read_to_string(&path).unwrap();
            let code = text.split("#[cfg(test)]").next().unwrap();
            // Every second piece is a quoted text. But a quoted quotation mark changes the order,
            // so all pieces are checked.
            found.extend(code.split('"').filter(|word| fits(word)).map(str::to_owned));
        }
    }
    found
}

/// The first column of the table below a heading.
fn listed(heading: &str) -> BTreeSet<String> {
    let text = document();
    let section = text.split(&format!("\n{heading}\n")).nth(1).unwrap_or_else(|| panic!("no section `{heading}`"));
    let section = section.split("\n#").next().unwrap();
    section.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()).map(str::to_owned).collect()
}

#[test]
fn every_reserved_failure_type_is_listed() {
    let is_type = |word: &str| word.starts_with("Quorus") && word.len() > 8 && word.chars().all(|c| c.is_ascii_alphanumeric());
    let mut used = quoted("node/shared/engine/src", &is_type);
    used.extend(quoted("node/workers/src/executors", &is_type));
    let listed = listed("# Reserved failure types");
    let missing: Vec<_> = used.difference(&listed).collect();
    assert!(missing.is_empty(), "failure types that the reference does not list: {missing:?}");
}

#[test]
fn the_refusals_that_are_retried_are_named() {
    let text = fs::read_to_string(root().join("node/workers/src/executors/http.rs")).unwrap();
    let statuses = text.split_once("RETRY_LATER: [u16; 3] = [").unwrap().1.split_once(']').unwrap().0;
    let (first, last) = statuses.rsplit_once(", ").unwrap();
    let named = document().matches(&format!("{first} and {last}")).count();
    assert_eq!(named, 2, "where `http` is described, and at `QuorusHttpStatus`");
}

#[test]
fn every_error_code_is_listed() {
    let is_code =
        |word: &str| word.contains('-') && word.split('-').all(|part| !part.is_empty() && part.chars().all(|c| c.is_ascii_lowercase()));
    let mut used = quoted("node/shared/engine/src/plan", &is_code);
    used.extend(quoted("node/shared/engine/src/expr", &is_code));
    used.extend(quoted("node/shared/language/src", &is_code));
    used.extend(quoted("client/import/src/argo", &is_code));
    // This is a suggestion in a test of the schema, not an error code.
    used.remove("max-interval");
    // And these are words of OpenAPI.
    used.retain(|word| !["date-time", "x-extensible-enum"].contains(&word.as_str()));
    // The importer looks for this program, names this Secret, and never shows this code.
    used.retain(|word| !["argo-server", "artifact-repository", "needs-workflow"].contains(&word.as_str()));
    // These are names of shipped templates.
    used.retain(|word| !root().join(format!("node/shared/language/library/{word}.yaml")).exists());
    // The rules for applying name some of these.
    let of_nodes = listed("## Further errors and warnings");
    let listed = listed("## Errors and warnings");
    let missing: Vec<_> = used.difference(&listed).filter(|code| !of_nodes.contains(*code)).collect();
    assert!(missing.is_empty(), "codes that the reference does not list: {missing:?}");
    let gone: Vec<_> = listed.iter().filter(|code| code.contains('-')).filter(|code| !used.contains(*code)).collect();
    assert!(gone.is_empty(), "codes that nothing reports: {gone:?}");
}
