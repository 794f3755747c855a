//! The documents of Argo, with the position of each value.

use std::{cell::OnceCell, collections::BTreeMap, sync::Arc};

use quorus_language::{
    DEFAULT_NAMESPACE, Diagnostic, SourceMap, Span, TEXT_BYTES_MAX,
    foreign::{self, Finding, Parsed, Source, join},
};
use serde_json::Value;

use super::{Refusal, definitions::Key, obstacles::Obstacles, text::kebab};

pub(super) const CLUSTER_KIND: &str = "ClusterWorkflowTemplate";
/// The most places of comments that a note lists.
const COMMENTS_MAX: usize = 20;

/// One document of a text.
pub(super) struct Document {
    pub(super) source: Arc<Source>,
    /// Its number among all documents of the import.
    pub(super) position: usize,
    /// Set if it is no valid YAML, or too large.
    pub(super) mistake: Option<Refusal>,
    /// Set if it names no namespace, but calls a definition that does, or is called by one.
    pub(super) inferred_namespace: OnceCell<String>,
    pub(super) obstacles: Obstacles,
    value: Value,
    /// The path of `value`. It is not empty for an item of a `List`.
    path: String,
    map: Arc<SourceMap>,
    comments: Vec<Span>,
    /// For the name of each template, its position and how often the templates of this document call it.
    templates: BTreeMap<String, (usize, usize)>,
    /// For the name of each template in Quorus, the first name in Argo that gives it.
    spellings: BTreeMap<String, String>,
}

impl Document {
    /// The documents of a text. A `List`, as `kubectl get` prints it, stands for its items.
    pub(super) fn all(name: &str, text: &str, obstacles: &Obstacles) -> Vec<Self> {
        let source = Arc::new(Source::new(text, name));
        let read = |Parsed { mut value, map, mistake }| {
            let (map, mistake) = (Arc::new(map), mistake.map(Box::new));
            let of = |path, value| {
                let (source, mistake, obstacles, map) = (source.clone(), mistake.clone(), obstacles.clone(), map.clone());
                let (inferred_namespace, comments, templates, spellings) = Default::default();
                Self { source, position: 0, mistake, inferred_namespace, obstacles, value, path, map, comments, templates, spellings }
                    .prepared()
            };
            let is_list = value["kind"].as_str().is_some_and(|kind| kind.ends_with("List"));
            match value.get_mut("items").and_then(Value::as_array_mut).filter(|_| is_list).map(std::mem::take) {
                Some(items) => items.into_iter().enumerate().map(|(index, item)| of(format!("items[{index}]"), item)).collect(),
                None => vec![of(String::new(), value)],
            }
        };
        let mut documents: Vec<Self> = foreign::documents(&source).flat_map(read).collect();
        let mut comments = foreign::comments(&source);
        for position in (0..documents.len()).rev() {
            let start = position.checked_sub(1).map_or(0, |before| documents[before].end(documents[position].span().start));
            documents[position].comments = comments.split_off(comments.partition_point(|comment| comment.start < start));
        }
        documents
    }

    fn prepared(mut self) -> Self {
        let bytes = self.value["spec"].to_string().len();
        if bytes > TEXT_BYTES_MAX && self.is_workflow() {
            let message = format!("its `spec` has {bytes} bytes, and a definition has at most {TEXT_BYTES_MAX}");
            self.mistake = Some(self.root().refusal(message, "split it into several WorkflowTemplates"));
            self.value["spec"].take();
        }
        read_octals(&mut self.value, &self.path, &self.map, &self.source.text);
        let (mut templates, mut spellings) = (BTreeMap::new(), BTreeMap::new());
        for (position, template) in self.templates().iter().enumerate() {
            templates.entry(template.name()).or_insert((position, 0));
            spellings.entry(kebab(&template.name())).or_insert_with(|| template.name());
        }
        for name in self.templates().iter().flat_map(steps_of).filter_map(|step| step.get("template")) {
            templates.entry(name.text()).and_modify(|(_, calls)| *calls += 1);
        }
        Self { templates, spellings, ..self }
    }

    fn span(&self) -> Span {
        self.map.value(&self.path).unwrap_or_default()
    }

    /// Where its comments end: at the `---` before the next document, or else with its last line.
    fn end(&self, next: usize) -> usize {
        let last = self.span().end.saturating_sub(1);
        let gap = self.source.text.as_bytes().get(last..next).unwrap_or_default();
        last + gap.windows(4).position(|bytes| bytes == b"\n---").or_else(|| gap.iter().position(|byte| *byte == b'\n')).unwrap_or(0)
    }

    /// The note that names the lines of its comments. `None` without comments.
    pub(super) fn lost_comments(&self) -> Option<Diagnostic> {
        let place = |span: &Span| Finding::error("not-converted", &self.path, *span, "").place(&self.source);
        let mut ranges: Vec<(u32, u32)> = Vec::new();
        for line in self.comments.iter().map(|comment| place(comment).line) {
            match ranges.last_mut() {
                Some((_, last)) if *last + 1 >= line => *last = line,
                _ => ranges.push((line, line)),
            }
        }
        let range = |&(first, last): &(u32, u32)| if first == last { first.to_string() } else { format!("{first}-{last}") };
        let listed = ranges.iter().take(COMMENTS_MAX).map(range).collect::<Vec<_>>().join(", ");
        let more = if ranges.len() > COMMENTS_MAX { " and later ones" } else { "" };
        let message = format!("the comments in these lines are left out: {listed}{more}");
        Some(as_note(Diagnostic { message, ..place(self.comments.first()?) }))
    }

    pub(super) fn root(&self) -> At<'_> {
        At { document: self, value: &self.value, path: self.path.clone() }
    }

    pub(super) fn kind(&self) -> &str {
        self.value["kind"].as_str().unwrap_or_default()
    }

    pub(super) fn is_workflow(&self) -> bool {
        let is_argo = self.value["apiVersion"].as_str().is_some_and(|version| version.starts_with("argoproj.io/"));
        is_argo && (self.is_library() || matches!(self.kind(), "Workflow" | "CronWorkflow"))
    }

    /// True if other definitions can use its templates.
    pub(super) fn is_library(&self) -> bool {
        matches!(self.kind(), "WorkflowTemplate" | CLUSTER_KIND)
    }

    pub(super) fn argo_name(&self) -> &str {
        ["name", "generateName"].iter().find_map(|field| self.value["metadata"][field].as_str()).unwrap_or_default()
    }

    pub(super) fn namespace(&self) -> Option<&str> {
        self.value["metadata"]["namespace"].as_str().or_else(|| self.inferred_namespace.get().map(String::as_str))
    }

    pub(super) fn namespace_or_default(&self) -> &str {
        self.namespace().unwrap_or(DEFAULT_NAMESPACE)
    }

    /// The specification of its workflow.
    pub(super) fn spec(&self) -> Result<At<'_>, Refusal> {
        let spec = self.root().need("spec")?;
        if self.kind() == "CronWorkflow" { spec.need("workflowSpec") } else { Ok(spec) }
    }

    pub(super) fn templates(&self) -> Vec<At<'_>> {
        self.spec().map(|spec| spec.list("templates")).unwrap_or_default()
    }

    /// True if an earlier template has another name in Argo, and the same one in Quorus.
    pub(super) fn has_earlier_namesake(&self, template: &At<'_>) -> bool {
        self.spellings.get(&kebab(&template.name())).is_some_and(|first| *first != template.name())
    }

    /// The template that has this name.
    pub(super) fn template(&self, name: &At<'_>) -> Result<At<'_>, Refusal> {
        let found = self.templates.get(&name.text()).and_then(|&(position, _)| self.spec().ok()?.get("templates")?.element(position));
        let hint = match name.has_tag() {
            true => "a `use` has a fixed name; write one step with an `if` for each template",
            false => "correct the name",
        };
        found.ok_or_else(|| name.refusal(format!("there is no template `{}`", name.text()), hint))
    }
}

/// Kubernetes reads YAML 1.1, in which `0400` without quotes is an octal number.
fn read_octals(value: &mut Value, path: &str, map: &SourceMap, source: &str) {
    match value {
        Value::Object(members) => members.iter_mut().for_each(|(key, member)| read_octals(member, &join(path, key), map, source)),
        Value::Array(all) => all.iter_mut().enumerate().for_each(|(index, one)| read_octals(one, &format!("{path}[{index}]"), map, source)),
        Value::String(text) if text.starts_with('0') => {
            let is_plain = map.value(path).and_then(|span| source.get(span.range())) == Some(text.as_str());
            if let (true, Ok(number)) = (is_plain, u64::from_str_radix(text, 8)) {
                *value = number.into();
            }
        }
        _ => {}
    }
}

fn as_note(found: Diagnostic) -> Diagnostic {
    Diagnostic { severity: quorus_language::Severity::Warning, code: "note".to_owned(), ..found }
}

/// A value in a document.
#[derive(Clone)]
pub(super) struct At<'d> {
    pub(super) document: &'d Document,
    pub(super) value: &'d Value,
    pub(super) path: String,
}

impl<'d> At<'d> {
    /// The member of a mapping. As in Kubernetes, null is the same as none.
    pub(super) fn get(&self, key: &str) -> Option<Self> {
        Some(Self { document: self.document, value: self.value.get(key).filter(|value| !value.is_null())?, path: join(&self.path, key) })
    }

    pub(super) fn need(&self, key: &str) -> Result<Self, Refusal> {
        self.get(key).ok_or_else(|| self.refusal(format!("`{key}` is missing"), "add it; Argo needs it, too"))
    }

    /// The elements of a list. Any other value is its only element.
    pub(super) fn elements(&self) -> Vec<Self> {
        let Some(elements) = self.value.as_array() else { return vec![self.clone()] };
        (0..elements.len()).filter_map(|index| self.element(index)).collect()
    }

    fn element(&self, index: usize) -> Option<Self> {
        Some(Self { document: self.document, value: self.value.get(index)?, path: format!("{}[{index}]", self.path) })
    }

    /// The elements of the list at a path such as `inputs.parameters`.
    pub(super) fn list(&self, path: &str) -> Vec<Self> {
        path.split('.').try_fold(self.clone(), |at, key| at.get(key)).map(|list| list.elements()).unwrap_or_default()
    }

    /// A text as it is, and any other value as JSON.
    pub(super) fn text(&self) -> String {
        self.value.as_str().map_or_else(|| self.value.to_string(), str::to_owned)
    }

    pub(super) fn name(&self) -> String {
        self.get("name").map(|name| name.text()).unwrap_or_default()
    }

    pub(super) fn is_true(&self, key: &str) -> bool {
        self.value[key] == true
    }

    /// True if this text has `{{`. For a parameter, that is its value.
    pub(super) fn has_tag(&self) -> bool {
        [self.value, &self.value["value"], &self.value["default"]].iter().any(|text| text.as_str().is_some_and(|text| text.contains("{{")))
    }

    /// Identifies this template.
    pub(super) fn key(&self) -> Key {
        (self.document.position, self.path.clone())
    }

    /// How often the templates of its document call this one.
    pub(super) fn calls(&self) -> usize {
        self.document.templates.get(&self.name()).map_or(0, |(_, calls)| *calls)
    }

    /// Refuses a mapping that has other fields than these, which are separated by spaces. Each of them is an obstacle.
    pub(super) fn only(&self, known: &str) -> Result<(), Refusal> {
        let members = self.value.as_object().ok_or_else(|| self.refusal("this must be a mapping", "Argo needs that, too"))?;
        let others = members.keys().filter(|key| known.split_whitespace().all(|known| known != *key));
        let mut refusals = others.filter_map(|key| Some(self.get(key)?.refusal(format!("`{key}` can't be converted"), remedy(key))));
        let first = refusals.next();
        refusals.for_each(|refusal| self.document.obstacles.add(refusal));
        first.map_or(Ok(()), Err)
    }

    /// Like [`Self::only`], but the conversion goes on.
    pub(super) fn allow(&self, known: &str) {
        self.pass(self.only(known));
    }

    /// Adds an obstacle here. The conversion goes on.
    pub(super) fn refuse(&self, message: impl Into<String>, hint: &str) {
        self.document.obstacles.add(self.refusal(message, hint));
    }

    /// The value of a result. A refusal becomes an obstacle, and the conversion goes on with a default.
    pub(super) fn pass<T: Default>(&self, result: Result<T, Refusal>) -> T {
        result.map_err(|refusal| self.document.obstacles.add(refusal)).unwrap_or_default()
    }

    pub(super) fn refusal(&self, message: impl Into<String>, hint: &str) -> Refusal {
        let text = &self.document.source.text;
        let span = self.document.map.key(&self.path).or_else(|| self.document.map.find(text, &self.path, None)).unwrap_or_default();
        Box::new(Finding::error("not-converted", &self.path, span, message).hint(hint).place(&self.document.source))
    }

    pub(super) fn note(&self, message: impl Into<String>) -> Diagnostic {
        as_note(*self.refusal(message, ""))
    }
}

/// What to write in place of a field that is not converted.
fn remedy(field: &str) -> &'static str {
    match field {
        "daemon" => "run the service as a sidecar in the profile of the steps that need it, or as a Deployment",
        "memoize" => "Quorus has no cache of steps; let the command look for its earlier result",
        "http" => "send the file in the command, or in an `http` step",
        "git" | "sshPrivateKeySecret" => "fetch the files in a step before, with the template `quorus/git-checkout`",
        "zip" => "use `tar` or `none`, or let the command pack and unpack the file",
        "gcs" | "oss" | "azure" | "hdfs" | "artifactory" => {
            "only files between steps and in S3 are converted; let the command read or write the storage, or use an `http` step with `auth`"
        }
        "plugin" | "executorPlugins" | "data" => "write a worker for it, or a template",
        "hooks" | "expression" => "use `finally`, a step with `run_on`, or a Notifier",
        "stopStrategy" | "when" => "give the first step an `if`, or the schedule a `not_after`",
        "database" => "take the size from a ConfigMap; a `Limit` holds for all workers, in any cluster of Kubernetes",
        _ => "remove it if the result does not depend on it, and add what Quorus has for it by hand",
    }
}

/// The steps or tasks of a template.
pub(super) fn steps_of<'d>(template: &At<'d>) -> Vec<At<'d>> {
    template.list("steps").iter().flat_map(At::elements).chain(template.list("dag.tasks")).collect()
}
