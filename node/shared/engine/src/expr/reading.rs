//! Which names an expression may read. This depends on its position in the definition.

use super::path::Root;

/// The members of `run` that are always available.
pub(crate) const RUN_FIELDS: &[&str] = &["depth", "dry_run", "id", "labels", "namespace", "started_at", "uid", "workflow"];

/// The members of `self` in a compensation.
pub(crate) const SELF_FIELDS: &[&str] = &["checkpoint", "item", "output", "state", "with"];

const IN_A_WORKFLOW: &str = "only in a workflow, and not in the `value` of a gate's `http` query";

/// All roots of the language. The text says where a root that is not available everywhere can be
/// used.
const ROOTS: &[(&str, &str)] = &[
    ("carried", "only inside of a `repeat` that has `next`"),
    ("constants", "only in a workflow, and neither in a template nor in the `value` of a gate's `http` query"),
    ("error", "only in the `if` of a rule of `errors`; elsewhere, read `steps.<id>.error` or `run.error`"),
    ("index", "only inside of `for_each` and `repeat`"),
    ("input", IN_A_WORKFLOW),
    ("item", "only inside of `for_each`"),
    ("now", IN_A_WORKFLOW),
    ("response", "only in the `value` of a gate's `http` query"),
    ("run", IN_A_WORKFLOW),
    ("secrets", "only in `with` of a task, in headers, in the addresses of `emit`, and in all of `http`"),
    ("self", "only in `compensate`"),
    ("signal", "only in the `match` of a `signal` step"),
    ("steps", "only in a workflow, and neither in `concurrency.key` nor in the `value` of a gate's `http` query"),
    ("value", "only in the conditions of a gate with one query"),
    ("values", "only in the conditions of a gate with `queries`"),
];

/// The names that an expression may read.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Reading<'a> {
    /// Whether `input`, `run` and `now` are available.
    pub(crate) base: bool,
    /// Whether `steps` is available.
    pub(crate) steps: bool,
    /// Index of the `for_each` whose item is available as `item`.
    pub(crate) item: Option<usize>,
    /// Index of the container whose item number is available as `index`.
    pub(crate) index: Option<usize>,
    /// The root that is available as `carried`.
    pub(crate) carried: Option<Root>,
    /// Index of the group that uses the template in which the expression stands.
    pub(crate) template: Option<usize>,
    /// Whether `signal` is available.
    pub(crate) signal: bool,
    /// The available members of `self`. If empty, `self` is not available.
    pub(crate) this: &'static [&'static str],
    /// Whether `run.status` and `run.error` are available.
    pub(crate) run_end: bool,
    /// Whether `${secrets.<name>}` is available. It must stand alone between the braces.
    pub(crate) secrets: bool,
    /// Names of the documents that the caller provides, each with its members if they are known.
    pub(crate) named: &'a [(&'a str, Option<&'a [&'a str]>)],
}

impl Reading<'_> {
    /// The names that every expression of a run may read.
    pub(crate) const RUN: Self = Self {
        base: true,
        steps: true,
        item: None,
        index: None,
        carried: None,
        template: None,
        signal: false,
        this: &[],
        run_end: false,
        secrets: false,
        named: &[],
    };

    /// Position of a document that the caller provides.
    pub(super) fn document(&self, name: &str) -> Option<usize> {
        self.named.iter().position(|(known, _)| *known == name)
    }

    pub(super) fn offers(&self, name: &str) -> bool {
        match name {
            _ if self.document(name).is_some() => true,
            "input" | "run" | "now" => self.base,
            "steps" => self.steps,
            "item" => self.item.is_some(),
            "index" => self.index.is_some(),
            "carried" => self.carried.is_some(),
            "signal" => self.signal,
            "self" => !self.this.is_empty(),
            _ => false,
        }
    }

    /// The names of all available roots, sorted.
    pub(super) fn roots(&self) -> Vec<&str> {
        let known = ROOTS.iter().map(|(name, _)| *name).filter(|name| self.offers(name));
        let others = self.named.iter().map(|(name, _)| *name).filter(|name| ROOTS.iter().all(|(known, _)| known != name));
        let secrets = self.secrets.then_some("secrets");
        let mut roots: Vec<&str> = known.chain(others).chain(secrets).collect();
        roots.sort_unstable();
        roots
    }

    /// Where in a definition this root is available. `None` if no root has this name.
    pub(super) fn elsewhere(name: &str) -> Option<&'static str> {
        ROOTS.iter().find(|(known, _)| *known == name).map(|(_, place)| *place)
    }

    /// The available members of `run`.
    pub(super) fn run_fields(&self) -> impl Iterator<Item = &'static str> {
        RUN_FIELDS.iter().copied().chain(["error", "status"].into_iter().filter(|_| self.run_end))
    }

    /// The root of this name, if the name alone is enough to find it. `steps` and `run` also need a
    /// member.
    pub(super) fn simple(&self, name: &str) -> Option<Root> {
        if let Some(document) = self.document(name) {
            return Some(Root::Named(document));
        }
        match name {
            "input" => Some(self.template.map_or(Root::Input, Root::Parameters)),
            "carried" => self.carried,
            "item" => self.item.map(Root::Item),
            "index" => self.index.map(Root::Index),
            "signal" => Some(Root::Signal),
            "self" => Some(Root::This),
            _ => None,
        }
    }
}
