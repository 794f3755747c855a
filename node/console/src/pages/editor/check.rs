//! Reads a text with definitions as `quorus apply` does, and finds its mistakes. Nothing here calls the cluster.

use std::collections::BTreeMap;

use quorus_language::applying::{Definition, Kind};
use quorus_language::{DEFAULT_NAMESPACE, Diagnostic, Library, Problem, TEXT_BYTES_MAX, applying, planned_step, scale};
use quorus_proto::v1;
use quorus_secrets::secret_problems;

/// The largest number of documents in the editor.
const DOCUMENTS_MAX: usize = 100;
/// No further document is checked after this many steps, with those of templates.
const STEPS_MAX: usize = 50_000;
/// The name of the text in messages.
const SOURCE: &str = "this text";

/// The result of checking a text.
#[derive(Debug, Default)]
pub(super) struct Checked {
    /// The definitions without mistakes, in the order in which they must be applied.
    pub(super) definitions: Vec<Definition>,
    /// The name and the steps of each workflow without mistakes, in the order of the text.
    pub(super) plans: Vec<(String, Vec<v1::PlannedStep>)>,
    /// Mistakes and warnings, in the order of the text.
    pub(super) diagnostics: Vec<Diagnostic>,
    /// The child workflows of each workflow.
    children: BTreeMap<String, Vec<String>>,
}

impl Checked {
    pub(super) fn mistakes(&self) -> usize {
        self.diagnostics.iter().filter(|diagnostic| diagnostic.is_error()).count()
    }

    /// True if the text has something to apply, and no mistake.
    pub(super) fn is_valid(&self) -> bool {
        self.mistakes() == 0 && !self.definitions.is_empty()
    }

    /// Reads one document. Returns its definition if that has no mistakes.
    fn read(&mut self, document: &str, library: &Library) -> Vec<Definition> {
        let with_kind = |read: quorus_language::ReadResource| Some((Kind::named(&read.kind).filter(|kind| !kind.is_workflow())?, read));
        let others: Vec<_> = quorus_language::read_resources(document, SOURCE).into_iter().filter_map(with_kind).collect();
        let mut definitions = Vec::new();
        for (kind, read) in &others {
            let problems = kind.problems(read, secret_problems, library);
            self.diagnostics.extend(read.diagnostics.iter().cloned());
            self.diagnostics.extend(quorus_language::place(document, SOURCE, &read.kind, &problems));
            definitions.extend(Definition::read(read).filter(|_| problems.iter().all(|problem| problem.warning)));
        }
        // The reader of workflows also reports missing and unknown kinds.
        for loaded in if others.is_empty() { library.load_all(document, SOURCE) } else { Vec::new() } {
            match loaded {
                Ok(loaded) => {
                    let plan = &loaded.plan;
                    self.plans.push((plan.name.clone(), plan.steps.iter().map(|step| planned_step(plan, step)).collect()));
                    self.children.insert(plan.name.clone(), applying::children(plan).into_iter().map(str::to_owned).collect());
                    self.diagnostics.extend(loaded.warnings);
                    definitions.push(Definition::of(&loaded.workflow));
                }
                Err(diagnostics) => self.diagnostics.extend(diagnostics),
            }
        }
        definitions
    }
}

/// Checks a text whose line ends are `\n`. `namespace` acts like the option `-n`, and may be empty.
pub(super) fn check(text: &str, namespace: &str) -> Checked {
    check_within(text, namespace, scale::limit(STEPS_MAX))
}

fn check_within(text: &str, namespace: &str, steps_max: usize) -> Checked {
    let mut checked = Checked::default();
    if let Some(message) = too_large(text) {
        return refused(message);
    }
    let documents = applying::documents(text);
    // The cluster adds its own templates when the text is applied.
    let mut library = Library::new(namespace).partial();
    library.add_text(text, SOURCE);
    let mut first = BTreeMap::new();
    for document in &documents {
        if checked.plans.iter().map(|(_, steps)| steps.len()).sum::<usize>() > steps_max {
            return refused(format!("the workflows have more than the {steps_max} steps that the editor takes with this `limits.scale`"));
        }
        for mut definition in checked.read(document, &library) {
            let (kind, name) = (definition.kind.name, definition.metadata.name.clone());
            if let Err(problem) = adopt_namespace(&mut definition, namespace) {
                checked.diagnostics.extend(quorus_language::place(document, SOURCE, kind, &[problem]));
            }
            if let Some(earlier) = first.insert((kind, definition.namespace(), name.clone()), document) {
                checked.diagnostics.extend(quorus_language::defined_twice(kind, &name, (earlier, SOURCE), (document, SOURCE)));
            }
            checked.definitions.push(definition);
        }
    }
    checked.diagnostics.sort_by_key(|diagnostic| (diagnostic.line, diagnostic.column));
    // Child workflows come before their parents.
    let depths = applying::depths(&checked.children);
    checked.definitions.sort_by_cached_key(|one| (one.kind.rank(), depths.get(one.metadata.name.as_str()).copied()));
    checked
}

fn refused(message: String) -> Checked {
    let problem = v1::Problem { message, hint: "apply it in parts, or with `quorus apply`".to_owned(), ..v1::Problem::default() };
    Checked { diagnostics: vec![Diagnostic::from_problem(&problem, "", SOURCE)], ..Checked::default() }
}

fn too_large(text: &str) -> Option<String> {
    if text.len() > TEXT_BYTES_MAX {
        return Some(format!("the text has {} bytes, and the editor takes at most {TEXT_BYTES_MAX}", text.len()));
    }
    let documents = 1 + text.matches("\n---").count();
    (documents > DOCUMENTS_MAX).then(|| format!("the text has {documents} documents, and the editor takes at most {DOCUMENTS_MAX}"))
}

/// Gives a definition the namespace of the page, unless it names one itself.
fn adopt_namespace(definition: &mut Definition, of_page: &str) -> Result<(), Problem> {
    let Some(own) = definition.namespace() else { return Ok(()) };
    let wanted = if of_page.is_empty() { own } else { of_page.to_owned() };
    // The default namespace is not written into a workflow, because that would make a new version.
    let stays_empty = definition.kind.is_workflow() && wanted == DEFAULT_NAMESPACE;
    let named = &mut definition.metadata.namespace;
    if named.is_empty() && !stays_empty {
        *named = wanted;
    } else if !named.is_empty() && *named != wanted {
        let message = format!("this definition is for the namespace `{named}`, but the page is for `{wanted}`");
        return Err(Problem::error("metadata.namespace", "wrong-value", message).with_hint("change one of the two"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn workflow(name: &str, step: &str) -> String {
        format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec:\n  steps:\n    - {{id: a, {step}}}\n")
    }

    const SCHEDULE: &str =
        "api_version: quorus/v1\nkind: Schedule\nmetadata: {name: nightly}\nspec: {every: 1h, run: {workflow: parent}}\n";
    const POLICY: &str =
        "api_version: quorus/v1\nkind: Policy\nmetadata: {name: owned}\nspec: {at: apply, require: \"workflow.owner != ''\"}\n";

    fn told(checked: &Checked) -> Vec<(u32, &str)> {
        checked.diagnostics.iter().map(|diagnostic| (diagnostic.line, diagnostic.code.as_str())).collect()
    }

    #[test]
    fn documents_are_applied_in_the_order_of_their_references() {
        let text = [SCHEDULE, &workflow("parent", "workflow: {name: child}"), &workflow("child", "set: 1"), POLICY, ""].join("---\n");
        let checked = check(&text, "");
        assert!(checked.is_valid(), "{:?}", checked.diagnostics);
        let names: Vec<_> = checked.definitions.iter().map(|definition| definition.metadata.name.clone()).collect();
        assert_eq!(names, ["owned", "child", "parent", "nightly"]);
        assert_eq!(
            checked.plans.iter().map(|(name, steps)| (name.as_str(), steps.len())).collect::<Vec<_>>(),
            [("parent", 1), ("child", 1)]
        );
    }

    #[test]
    fn mistakes_have_their_lines_in_the_whole_text() {
        let one = workflow("one", "set: 1");
        let checked = check(&[one.as_str(), &SCHEDULE.replace("every", "evry"), &one, &POLICY.replace("owner", "onwer")].join("---\n"), "");
        assert_eq!(told(&checked)[..2], [(11, "unknown-field"), (15, "defined-twice")]);
        assert_eq!((checked.mistakes(), checked.diagnostics[2].line, checked.is_valid()), (3, 23, false));
    }

    #[test]
    fn pasted_text_is_read_like_a_file() {
        let clean = format!("{}---\n{SCHEDULE}", workflow("parent", "set: 1"));
        let yaml = |text: String| check(&applying::plain(text), "").definitions.iter().map(Definition::yaml).collect::<Vec<_>>();
        let pasted = format!("\u{feff}{}", clean.replace("---\n", "---\n\u{feff}").replace('\n', "\r\n"));
        assert_eq!((yaml(pasted), yaml(clean.clone()).len()), (yaml(clean.clone()), 2));
        let fenced = check(&format!("```yaml\n{clean}```\n"), "");
        assert!(!fenced.is_valid() && fenced.diagnostics[0].hint.contains("Markdown"), "{:?}", fenced.diagnostics);
        let empty = check("# nothing\n", "");
        assert!(!empty.is_valid() && empty.diagnostics.is_empty(), "{:?}", empty.diagnostics);
    }

    #[test]
    fn the_namespace_of_the_page_acts_like_the_option() {
        let text = [&workflow("parent", "set: 1"), SCHEDULE, POLICY].join("---\n");
        let named = |of_page| check(&text, of_page).definitions.iter().map(|one| one.metadata.namespace.clone()).collect::<Vec<_>>();
        assert_eq!(named("shop"), ["", "shop", "shop"]);
        assert_eq!((named("default"), named("")), (named(""), ["", "", "default"].map(str::to_owned).to_vec()));
        let elsewhere = workflow("one, namespace: bank", "set: 1");
        assert!(check(&elsewhere, "").is_valid());
        assert_eq!(told(&check(&elsewhere, "shop")), [(3, "wrong-value")]);
    }

    #[test]
    fn a_text_that_is_too_large_is_refused_with_the_limit() {
        assert!(check(&"---\n".repeat(101), "").diagnostics[0].message.contains("101 documents"));
        assert!(check(&"#".repeat(TEXT_BYTES_MAX + 1), "").diagnostics[0].message.contains("at most 1048576"));
    }

    #[test]
    fn no_document_is_checked_after_too_many_steps() {
        let text = ["one", "two", "three"].map(|name| workflow(name, "group: {steps: [{id: b, set: 1}]}")).join("---\n");
        assert!(check_within(&text, "", 4).is_valid());
        let checked = check_within(&text, "", 3);
        assert!(!checked.is_valid() && checked.diagnostics[0].message.contains("more than the 3 steps"));
    }
}
