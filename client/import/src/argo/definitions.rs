//! All documents of an import: how they refer to each other, and what their conversions share.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use quorus_language::Diagnostic;
use serde_json::{Value, json};

use super::{
    Refusal, command,
    container::variables::referenced,
    document::{At, CLUSTER_KIND, Document, steps_of},
    inputs::Interface,
    template::Shared,
    text::{UniqueNames, kebab},
};

/// Identifies a template: the position of its document, and its path.
pub(super) type Key = (usize, String);
/// A shared template, or its obstacles.
pub(super) type SharedResult = Rc<Result<Shared, Vec<Diagnostic>>>;

#[derive(Default)]
pub(super) struct Definitions<'d> {
    /// The documents by their kind and their name in Argo.
    by_name: BTreeMap<(&'d str, String), Vec<&'d Document>>,
    /// The name of each document in Quorus. No two workflows of a namespace have the same.
    names: Vec<String>,
    /// The templates whose standard output some step reads.
    with_result: BTreeSet<Key>,
    /// The positions of the documents whose scripts may get a value with syntax of the shell.
    with_syntax: BTreeSet<usize>,
    /// The name of each `$(NAME)` in these values.
    in_values: BTreeSet<String>,
    /// The definitions that have a lock for their whole workflow, by its namespace and name.
    lock_holders: BTreeMap<(&'d str, String), Vec<&'d Document>>,
    /// The templates of libraries that were converted. `None` while one is being converted.
    pub(super) shared: RefCell<BTreeMap<Key, Option<SharedResult>>>,
    /// The workflows that libraries have become, by the positions of their documents.
    pub(super) interfaces: RefCell<BTreeMap<usize, Interface>>,
    pub(super) profiles: RefCell<Registry>,
    /// The mounts in shared templates whose volumes the calling workflows have.
    pub(super) mounts: RefCell<Registry>,
    /// How many templates are being converted, each for a call in the one before.
    pub(super) depth: Cell<usize>,
    /// The image of Quorus.
    pub(super) image: &'d str,
}

/// Gives equal values one name, and different values different names.
#[derive(Default)]
pub(super) struct Registry {
    names: BTreeMap<String, String>,
    /// Each value, and how often it was named.
    values: BTreeMap<String, (Value, usize)>,
    taken: UniqueNames,
}

impl Registry {
    pub(super) fn name(&mut self, wanted: &str, value: &Value) -> String {
        let name = self.names.entry(sorted(value)).or_insert_with(|| self.taken.take(wanted, '-')).clone();
        self.values.entry(name.clone()).or_insert_with(|| (value.clone(), 0)).1 += 1;
        name
    }

    /// Takes back one call of [`Self::name`]. After the last one, another value can get the name.
    pub(super) fn release(&mut self, name: &str) {
        let Some((value, uses)) = self.values.get_mut(name) else { return };
        *uses -= 1;
        if *uses == 0 {
            self.names.remove(&sorted(value));
            self.values.remove(name);
            self.taken.give_back(name);
        }
    }

    /// The value in the spelling that it had first.
    pub(super) fn value(&self, name: &str) -> Value {
        self.values.get(name).map(|(value, _)| value.clone()).unwrap_or_default()
    }
}

fn sorted(value: &Value) -> String {
    let mut sorted = value.clone();
    sorted.sort_all_objects();
    sorted.to_string()
}

impl<'d> Definitions<'d> {
    pub(super) fn new(documents: &'d [Document], image: &'d str) -> Self {
        let mut definitions = Self { names: vec![String::new(); documents.len()], image, ..Self::default() };
        for document in documents {
            definitions.by_name.entry((document.kind(), document.argo_name().to_owned())).or_default().push(document);
        }
        let mut workflows: Vec<&Document> = documents.iter().filter(|document| document.is_workflow()).collect();
        let calls: Vec<(&Document, &Document)> =
            workflows.iter().flat_map(|caller| definitions.libraries_of(caller).into_iter().map(|library| (*caller, library))).collect();
        infer_namespaces(&calls);
        let values = |document: &'d Document| command::with_syntax(document.root().value);
        definitions.in_values = workflows.iter().flat_map(|document| values(document)).flat_map(referenced).map(str::to_owned).collect();
        let with_syntax = workflows.iter().filter(|document| !values(document).is_empty());
        let edges = calls.iter().map(|(caller, library)| (caller.position, library.position));
        definitions.with_syntax = reachable(with_syntax.map(|document| document.position).collect(), &neighbours(edges));
        // Others refer to a WorkflowTemplate by its name, so it keeps that name.
        workflows.sort_by_key(|document| !document.is_library());
        let mut taken = BTreeMap::<&str, UniqueNames>::new();
        for document in workflows {
            let namespace = document.namespace_or_default();
            definitions.names[document.position] = taken.entry(namespace).or_default().take(&kebab(document.argo_name()), '-');
            for lock in document.spec().iter().filter_map(|spec| spec.get("synchronization")).flat_map(|locks| lock_names(&locks)) {
                definitions.lock_holders.entry((namespace, lock)).or_default().push(document);
            }
            let with_result: Vec<Key> = document.templates().iter().flat_map(|template| definitions.results_read_in(template)).collect();
            definitions.with_result.extend(with_result);
        }
        definitions
    }

    /// The libraries among the files that a document refers to.
    fn libraries_of(&self, document: &'d Document) -> Vec<&'d Document> {
        let (mut found, mut open) = (BTreeMap::new(), vec![&document.root().value["spec"]]);
        while let Some(value) = open.pop() {
            for reference in ["templateRef", "workflowTemplateRef"].iter().filter_map(|key| value.get(key)) {
                let library = self.find(library_kind(reference), reference["name"].as_str().unwrap_or_default(), document);
                found.extend(library.map(|library| (library.position, library)));
            }
            open.extend(value.as_object().into_iter().flat_map(|members| members.values()).chain(value.as_array().into_iter().flatten()));
        }
        found.into_values().collect()
    }

    fn results_read_in(&self, template: &At<'d>) -> Vec<Key> {
        let text = template.value.to_string().replace("\\\"", "'");
        let readers = text.match_indices(".outputs.result").map(|(at, _)| text[..at].trim_end_matches("']"));
        let read: BTreeSet<&str> = readers.filter_map(|before| before.rsplit(['.', '\'']).next()).collect();
        let mut found = Vec::new();
        for step in steps_of(template) {
            if read.contains(step.name().as_str()) {
                found.extend(self.target(&step).ok().map(|target| target.key()));
            }
            found.extend(step.get("inline").iter().flat_map(|inline| self.results_read_in(inline)));
        }
        found
    }

    pub(super) fn name(&self, document: &Document) -> &str {
        &self.names[document.position]
    }

    pub(super) fn needs_result(&self, template: &At<'_>) -> bool {
        self.with_result.contains(&template.key())
    }

    /// True if a parameter of the document, or of one that calls it, has a value with syntax of the shell.
    pub(super) fn gets_syntax(&self, document: &Document) -> bool {
        self.with_syntax.contains(&document.position)
    }

    /// The names that a value for the document may have as `$(NAME)`.
    pub(super) fn variables_in_values(&self, document: &Document) -> impl Iterator<Item = &String> {
        self.gets_syntax(document).then_some(&self.in_values).into_iter().flatten()
    }

    /// The document with a kind and a name that `reader` means. One without a namespace may be in any.
    fn find(&self, kind: &'d str, name: &str, reader: &Document) -> Option<&'d Document> {
        let named = self.by_name.get(&(kind, name.to_owned()))?;
        let within = |namespace: Option<&str>| named.iter().find(|document| document.namespace() == namespace);
        let is_clear = kind == CLUSTER_KIND || reader.namespace().is_none() && named.len() == 1;
        within(reader.namespace()).or_else(|| within(None)).or(named.first().filter(|_| is_clear)).copied()
    }

    /// The definition that a `templateRef` or `workflowTemplateRef` names.
    pub(super) fn library(&self, reference: &At<'_>) -> Result<&'d Document, Refusal> {
        let (kind, name) = (library_kind(reference.value), reference.name());
        self.find(kind, &name, reference.document).ok_or_else(|| {
            if self.by_name.contains_key(&(kind, name.clone())) {
                reference.refusal(format!("the {kind} `{name}` is only in other namespaces"), "give both the same `metadata.namespace`")
            } else {
                reference.refusal(format!("the {kind} `{name}` is not among the files"), "name its file, too")
            }
        })
    }

    /// The value that a `configMapKeyRef` names.
    pub(super) fn configured(&self, reference: &At<'_>) -> Result<String, Refusal> {
        let (name, key) = (reference.name(), reference.need("key")?.text());
        let value = self.find("ConfigMap", &name, reference.document).and_then(|map| map.root().get("data")?.get(&key));
        let hint = format!("name a file with it, too, from the same namespace: `kubectl get configmap {name} -o yaml`");
        Ok(value.ok_or_else(|| reference.refusal(format!("no ConfigMap `{name}` among the files has `{key}`"), &hint))?.text())
    }

    /// The name of another definition in the same namespace whose workflow has one of these locks.
    pub(super) fn other_with_lock(&self, locks: &At<'d>) -> Option<&'d str> {
        let namespace = locks.document.namespace_or_default();
        let holders = lock_names(locks).into_iter().filter_map(|lock| self.lock_holders.get(&(namespace, lock))).flatten();
        holders.map(|&other| other.argo_name()).find(|other| *other != locks.document.argo_name())
    }

    /// The template that a step or a hook calls.
    pub(super) fn target(&self, step: &At<'d>) -> Result<At<'d>, Refusal> {
        if let Some(inline) = step.get("inline") {
            return Ok(inline);
        }
        match step.get("templateRef") {
            Some(reference) => self.library(&reference)?.template(&reference.need("template")?),
            None => step.document.template(&step.need("template")?),
        }
    }
}

fn library_kind(reference: &Value) -> &'static str {
    if reference["clusterScope"] == true { CLUSTER_KIND } else { "WorkflowTemplate" }
}

/// What identifies each lock of a `synchronization`, in both of its spellings.
fn lock_names(locks: &At<'_>) -> Vec<String> {
    let all = ["mutex", "mutexes", "semaphore", "semaphores"].iter().flat_map(|list| locks.list(list));
    let name = |lock: &Value| json!([lock["name"], lock["database"], lock["configMapKeyRef"]["name"], lock["configMapKeyRef"]["key"]]);
    all.map(|lock| name(lock.value).to_string()).collect()
}

/// In Argo, a definition and the WorkflowTemplates that it calls are in one namespace. So those without a namespace get that of the others,
/// if these agree.
fn infer_namespaces(calls: &[(&Document, &Document)]) {
    let calls = calls.iter().filter(|(caller, library)| caller.kind() != CLUSTER_KIND && library.kind() != CLUSTER_KIND);
    let pairs: Vec<(&Document, &Document)> = calls.flat_map(|&(caller, library)| [(caller, library), (library, caller)]).collect();
    let documents: BTreeMap<usize, &Document> = pairs.iter().map(|&(one, _)| (one.position, one)).collect();
    let edges = neighbours(pairs.iter().filter(|(one, _)| one.namespace().is_none()).map(|(one, two)| (one.position, two.position)));
    let mut done = BTreeSet::new();
    for &start in edges.keys() {
        if done.contains(&start) {
            continue;
        }
        let group = reachable(vec![start], &edges);
        let named: BTreeSet<&str> = group.iter().filter_map(|position| documents[position].namespace()).collect();
        if let (Some(namespace), 1) = (named.first(), named.len()) {
            for document in group.iter().map(|position| documents[position]).filter(|document| document.namespace().is_none()) {
                document.inferred_namespace.get_or_init(|| (*namespace).to_owned());
            }
        }
        done.extend(group);
    }
}

fn neighbours(edges: impl Iterator<Item = (usize, usize)>) -> BTreeMap<usize, Vec<usize>> {
    let mut all = BTreeMap::<usize, Vec<usize>>::new();
    edges.for_each(|(from, to)| all.entry(from).or_default().push(to));
    all
}

fn reachable(mut open: Vec<usize>, neighbours: &BTreeMap<usize, Vec<usize>>) -> BTreeSet<usize> {
    let mut found = BTreeSet::new();
    while let Some(next) = open.pop() {
        if found.insert(next) {
            open.extend(neighbours.get(&next).into_iter().flatten());
        }
    }
    found
}
