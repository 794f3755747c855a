//! The shared templates that are at hand, and their way into workflows.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use quorus_engine::Problem;
use quorus_proto::v1::{Metadata, Step, StepTemplate, TemplateSpec, UseStep, Workflow, WorkflowSpec, compensation, step::Kind};
use sha2::{Digest as _, Sha256};

use super::{
    TEMPLATE_KIND, each_step, fixed,
    shipped::{self, SHIPPED_NAMESPACE},
};
use crate::{
    API_VERSION, DEFAULT_NAMESPACE, Diagnostic, Loaded, Read,
    applying::documents,
    canonical,
    language::schema,
    read_all,
    reader::{read::read_message, typed::check_kind},
    to_json_value,
    workflow::{check::check_traced, load::diagnose_with, size::Age},
};

/// Shared templates by their full names, such as `library/psql`. Those that come with Quorus are always there.
#[derive(Clone, Debug, Default)]
pub struct Library {
    /// The namespace of the definitions that name none. Empty for the default one.
    namespace: String,
    pub(crate) is_partial: bool,
    pub(crate) warns_of_repeats: bool,
    pub(crate) remedy: Option<&'static str>,
    templates: BTreeMap<String, std::sync::Arc<Entry>>,
}

#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) template: StepTemplate,
    /// The text that it was read from.
    pub(crate) read: Option<Read>,
}

impl Entry {
    /// `None` if the document is no template. Of one with mistakes, the parts that can be read.
    pub(super) fn read(document: &str, name: &str) -> Option<Self> {
        let (message, read) = read_message(document, name, &schema::of_kind(TEMPLATE_KIND)?, TEMPLATE_KIND);
        let template: StepTemplate = message?.transcode_to().ok()?;
        (template.kind == TEMPLATE_KIND).then_some(Self { template, read: Some(read) })
    }
}

impl Library {
    /// A library for definitions whose namespace is this one, unless they name another.
    pub fn new(namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), ..Self::default() }
    }

    /// Takes the use of a template that is missing here only for a warning, because a cluster may have it. Such a plan must not be run.
    #[must_use]
    pub fn partial(self) -> Self {
        Self { is_partial: true, ..self }
    }

    /// Also gives the warnings of the command line, such as of steps that can be executed twice. Nodes don't give them, because some
    /// programs take each warning for an error.
    #[must_use]
    pub fn warning_of_repeats(self) -> Self {
        Self { warns_of_repeats: true, ..self }
    }

    /// Sets the hint for a template that is missing here, and whose name is close to no other.
    #[must_use]
    pub fn with_remedy(self, remedy: &'static str) -> Self {
        Self { remedy: Some(remedy), ..self }
    }

    /// Adds the templates among the documents of a text. Of two with the same name, the first counts.
    pub fn add_text(&mut self, text: &str, name: &str) {
        let candidates = documents(text).into_iter().filter(|document| document.contains(TEMPLATE_KIND));
        candidates.filter_map(|document| Entry::read(&document, name)).for_each(|entry| self.insert(entry));
    }

    /// Adds a template that has no text.
    pub fn add(&mut self, template: StepTemplate) {
        self.insert(Entry { template, read: None });
    }

    fn insert(&mut self, entry: Entry) {
        let name = self.full_name(entry.template.metadata.as_ref());
        self.templates.entry(name).or_insert(entry.into());
    }

    /// The full names of the templates that a text needs and that are missing here, each after the namespace that would use it.
    pub fn missing_in(&self, text: &str) -> BTreeSet<(String, String)> {
        let mut missing = BTreeSet::new();
        for document in documents(text).into_iter().filter(|document| document.contains("use")) {
            let of_template = || Some(self.user_of(&Entry::read(&document, "")?.template));
            let Some(mut workflow) = crate::read(&document, "").workflow.or_else(of_template) else { continue };
            let namespace = self.namespace_of(workflow.metadata.as_ref()).to_owned();
            missing.extend(self.complete(&mut workflow).into_iter().map(|name| (namespace.clone(), name)));
        }
        missing
    }

    /// Gives a workflow a copy of each template that it uses and does not have yet. Returns the full names of those that are missing here.
    pub fn complete(&self, workflow: &mut Workflow) -> BTreeSet<String> {
        let namespace = self.namespace_of(workflow.metadata.as_ref()).to_owned();
        let Some(WorkflowSpec { steps, finally, on_attention, templates, .. }) = &mut workflow.spec else { return BTreeSet::new() };
        let mut wanted = Vec::new();
        for steps in [steps, finally, on_attention].into_iter().chain(templates.values_mut().map(|template| &mut template.steps)) {
            each_use(steps, |used| wanted.push(used.name.clone()));
        }
        let mut missing = BTreeSet::new();
        while let Some(name) = wanted.pop() {
            if name.is_empty() || templates.contains_key(&name) {
                continue;
            }
            let full = qualified(&namespace, &name);
            match self.entry(&full) {
                Some(entry) => {
                    let mut copy = copy_of(&full, &entry.template);
                    each_use(&mut copy.steps, |used| wanted.push(used.name.clone()));
                    templates.insert(name, copy);
                }
                None => missing.extend((!full.starts_with(&qualified(SHIPPED_NAMESPACE, ""))).then_some(full)),
            }
        }
        missing
    }

    /// Like [`fn@crate::load`], with these templates.
    ///
    /// # Errors
    /// Returns all errors and warnings in the order of the text.
    pub fn load(&self, text: &str, name: &str) -> Result<Loaded, Vec<Diagnostic>> {
        diagnose_with(crate::read(text, name), self)
    }

    /// Like [`crate::load_all`], with these templates.
    pub fn load_all(&self, text: &str, name: &str) -> Vec<Result<Loaded, Vec<Diagnostic>>> {
        read_all(text, name).into_iter().map(|read| diagnose_with(read, self)).collect()
    }

    /// The mistakes that a template has with any parameters, and the warnings about it.
    pub fn problems(&self, template: &StepTemplate) -> Vec<Problem> {
        let mut problems = check_kind(&template.api_version, &template.kind, TEMPLATE_KIND);
        if self.namespace_of(template.metadata.as_ref()) == SHIPPED_NAMESPACE {
            let message = format!("`{SHIPPED_NAMESPACE}/` names the templates that come with Quorus");
            problems.push(Problem::error("metadata.namespace", "invalid-namespace", message).with_hint("choose another namespace"));
        }
        let own = format!("spec.templates.{}", self.full_name(template.metadata.as_ref()));
        let mut user = self.user_of(template);
        self.complete(&mut user);
        let written = to_json_value(template);
        // Only a use tells whether a parameter can stand in such a field.
        let is_parameter = |path: &str| {
            let value = written.pointer(&format!("/{}", path.replace(['.', '['], "/").replace(']', "")));
            value.and_then(|value| fixed::parameter(value.as_str()?)).is_some()
        };
        let repeats = if self.warns_of_repeats { crate::workflow::repeats::warnings(&user) } else { Vec::new() };
        for mut traced in check_traced(&user, Age::New, true).1.into_iter().chain(repeats) {
            if traced.unknown.is_some() {
                traced.problem.warning = self.is_partial && traced.may_be_elsewhere();
            }
            let problem = traced.problem;
            match problem.path.strip_prefix(&own).filter(|rest| rest.starts_with('.')).map(|rest| format!("spec{rest}")) {
                path if matches!(problem.code, "too-large" | "too-many-steps") => {
                    problems.push(Problem { path: path.unwrap_or_else(|| "spec.steps".to_owned()), ..problem });
                }
                Some(path) if is_parameter(&path) && problem.code != "not-in-schema" => {}
                Some(path) => problems.push(Problem { path, ..problem }),
                None if problem.code == "template-cycle" => problems.push(Problem { path: "spec.steps".to_owned(), ..problem }),
                None if problem.path.starts_with("metadata") => {
                    problems.push(Problem { message: problem.message.replace("workflow", "template"), ..problem });
                }
                // The stand-in for a use has no parameters, and other templates have their own check.
                None => {}
            }
        }
        problems
    }

    /// A workflow that only uses this template.
    pub fn user_of(&self, template: &StepTemplate) -> Workflow {
        let name = self.full_name(template.metadata.as_ref());
        let step = Step { id: "use".to_owned(), kind: Some(Kind::Use(UseStep { name: name.clone(), defaults: None })), ..Step::default() };
        let spec =
            WorkflowSpec { steps: vec![step], templates: [(name.clone(), copy_of(&name, template))].into(), ..WorkflowSpec::default() };
        Workflow {
            api_version: API_VERSION.to_owned(),
            kind: crate::KIND.to_owned(),
            metadata: template.metadata.clone(),
            spec: Some(spec),
        }
    }

    pub(crate) fn entry(&self, full_name: &str) -> Option<&Entry> {
        shipped::entry(full_name).or_else(|| self.templates.get(full_name).map(|entry| &**entry))
    }

    /// The name with which a use was probably meant to name one of these templates.
    pub(crate) fn meant(&self, workflow: &Workflow, written: &str) -> Option<&str> {
        let own = qualified(self.namespace_of(workflow.metadata.as_ref()), "");
        schema::closest(written, self.templates.keys().map(|name| name.strip_prefix(&own).unwrap_or(name)))
    }

    fn namespace_of<'n>(&'n self, metadata: Option<&'n Metadata>) -> &'n str {
        let named = metadata.map_or("", |metadata| metadata.namespace.as_str());
        [named, &self.namespace].into_iter().find(|namespace| !namespace.is_empty()).unwrap_or(DEFAULT_NAMESPACE)
    }

    fn full_name(&self, metadata: Option<&Metadata>) -> String {
        format!("{}/{}", self.namespace_of(metadata), metadata.map_or("", |metadata| metadata.name.as_str()))
    }
}

fn qualified(namespace: &str, name: &str) -> String {
    if name.contains('/') { name.to_owned() } else { format!("{namespace}/{name}") }
}

fn each_use(steps: &mut [Step], mut visit: impl FnMut(&mut UseStep)) {
    each_step(steps, &mut |step| {
        if let Some(Kind::Use(used)) = &mut step.kind {
            visit(used);
        }
        if let Some(compensation::Kind::Use(used)) = step.compensate.as_mut().and_then(|undo| undo.kind.as_mut()) {
            visit(used);
        }
    });
}

/// The copy that workflows get of the template with this full name. It names other templates by their full names.
pub fn copy_of(full_name: &str, template: &StepTemplate) -> TemplateSpec {
    let mut copy = TemplateSpec { shared_with: Vec::new(), copied_from: full_name.to_owned(), ..template.spec.clone().unwrap_or_default() };
    let namespace = full_name.split('/').next().unwrap_or_default();
    each_use(&mut copy.steps, |used| used.name = qualified(namespace, &used.name));
    shipped::remove_later_fields(&mut copy);
    copy
}

/// Identifies the content of a copy, whatever the order of its keys: SHA-256 in hex.
pub fn copy_digest(copy: &TemplateSpec) -> String {
    let spec = WorkflowSpec { templates: [(String::new(), copy.clone())].into(), ..WorkflowSpec::default() };
    let (bytes, _) = canonical(&Workflow { spec: Some(spec), ..Workflow::default() });
    data_encoding::HEXLOWER.encode(&Sha256::digest(bytes))
}

/// A template in the form that the cluster stores: equal templates have equal bytes.
pub fn canonical_template(template: &StepTemplate) -> Vec<u8> {
    crate::workflow::canonical::sorted(template).as_ref().unwrap_or(template).encode_to_vec()
}
