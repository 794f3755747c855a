//! Compiles the expressions of a definition, and converts their flaws to problems.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;

use serde_json::Value;

use super::check_names::HINTED_MAX;
use super::flatten::Flat;
use super::reads::{Read, Reader};
use super::{Problem, braces, outputs};
use crate::expr::{
    Constants, Expression, Flaw, Found, Located, ParseCache, Reading, Root, SecretReferences, StepReference, Steps, Template, shared,
};
use crate::{Definition, Kind, TEMPLATE_SEPARATOR};

/// Finds steps by id for the expression compiler. Offers ids for hints only a limited number of
/// times.
struct Ids<'d> {
    definition: &'d Definition,
    flat: &'d Flat<'d>,
    constants: Constants,
    /// The group that uses the template in which the current expression stands.
    template: Cell<Option<usize>>,
    hinted: Cell<usize>,
    /// How many more bytes of expressions may be compiled. `None` after one that did not fit.
    room: Cell<Option<usize>>,
    parse_cache: ParseCache,
    /// For each step that is read, the schema that follows from what it says.
    outputs: Vec<OnceCell<Option<Value>>>,
    allowed_cuts: RefCell<BTreeSet<(Root, &'static str)>>,
}

impl Steps for Ids<'_> {
    fn index(&self, id: &str) -> Option<usize> {
        match self.template.get() {
            _ if id.contains(TEMPLATE_SEPARATOR) => None,
            None => self.flat.by_id.get(id).copied(),
            Some(group) => self.flat.by_id.get(format!("{}{TEMPLATE_SEPARATOR}{id}", self.flat.vertices[group].id).as_str()).copied(),
        }
    }

    fn ids(&self) -> Vec<&str> {
        self.hinted.set(self.hinted.get() + 1);
        let visible = self.flat.by_id.values().filter(|step| self.flat.template_around(**step) == self.template.get());
        if self.hinted.get() > HINTED_MAX { Vec::new() } else { visible.map(|step| self.flat.written_id(*step)).collect() }
    }

    fn schema(&self, reference: &StepReference) -> Option<&Value> {
        let step = self.flat.vertices[reference.index].step()?;
        let declared = match &step.kind {
            Some(Kind::Signal(signal)) => self.definition.signals.get(&signal.name),
            Some(Kind::Approval(approval)) => approval.values.as_ref().map(|values| &values.output_schema),
            _ => None,
        };
        let written = || self.outputs[reference.index].get_or_init(|| outputs::written(step)).as_ref();
        step.output_schema.as_ref().or(declared).or_else(written).or_else(|| outputs::schema(step.kind.as_ref()?))
    }

    fn input_schema(&self) -> Option<&Value> {
        match self.template.get() {
            Some(group) => self.flat.vertices[group].used()?.input_schema.as_ref(),
            None => self.definition.input_schema.as_ref(),
        }
    }

    fn allow_cut(&self, output: Root, flag: &'static str) {
        self.allowed_cuts.borrow_mut().insert((output, flag));
    }

    fn has_room_for(&self, source: &str) -> bool {
        self.room.set(self.room.get().and_then(|room| room.checked_sub(source.len())));
        self.room.get().is_some()
    }

    fn parse_cache(&self) -> Option<&ParseCache> {
        Some(&self.parse_cache)
    }

    fn constants(&self) -> Option<&Constants> {
        self.template.get().is_none().then_some(&self.constants)
    }
}

/// The position of an expression in the definition.
#[derive(Clone)]
pub(super) struct ExpressionPosition {
    /// Path of the step, or of the other element that contains the expression.
    pub(super) path: String,
    /// The step or container that reads, and when it does.
    pub(super) reader: Reader,
    /// The names that the expression may read.
    pub(super) reading: Reading<'static>,
}

impl ExpressionPosition {
    /// The same position, with secrets allowed.
    pub(super) fn with_secrets(&self) -> Self {
        Self { reading: Reading { secrets: true, ..self.reading }, ..self.clone() }
    }
}

/// Compiles expressions. Also collects which steps they read, so that this can be checked once the
/// dependencies are known.
pub(super) struct Compiler<'d> {
    pub(super) definition: &'d Definition,
    pub(super) flat: &'d Flat<'d>,
    pub(super) problems: Vec<Problem>,
    pub(super) reads: Vec<Read>,
    /// The secrets that the current step refers to.
    pub(super) secrets: SecretReferences,
    /// True if the condition of the current compensation checks whether `self.output` exists.
    pub(super) output_guarded: bool,
    ids: Ids<'d>,
}

impl<'d> Compiler<'d> {
    pub(super) fn new(definition: &'d Definition, flat: &'d Flat<'d>, problems: Vec<Problem>, room: usize) -> Self {
        let ids = Ids {
            definition,
            flat,
            constants: shared(&definition.constants),
            template: Cell::new(None),
            hinted: Cell::new(0),
            room: Cell::new(Some(room)),
            parse_cache: ParseCache::default(),
            outputs: vec![OnceCell::new(); flat.vertices.len()],
            allowed_cuts: RefCell::default(),
        };
        Self { definition, flat, problems, reads: Vec::new(), secrets: SecretReferences::default(), output_guarded: false, ids }
    }

    /// True if expressions were left out for lack of room.
    pub(super) fn is_full(&self) -> bool {
        self.ids.room.get().is_none()
    }

    fn ids_at(&self, at: &ExpressionPosition) -> &Ids<'d> {
        self.ids.template.set(at.reading.template);
        &self.ids
    }

    /// The outputs whose cut the compiled expressions allow, each with the flag that they read.
    pub(super) fn allowed_cuts(&self) -> BTreeSet<(Root, &'static str)> {
        self.ids.allowed_cuts.take()
    }

    /// Compiles a CEL expression. `below` is its path relative to `at`, such as `.if`.
    pub(super) fn expression(&mut self, at: &ExpressionPosition, below: &str, source: &str) -> Option<Expression> {
        self.expression_over(at, below, source, &[])
    }

    /// Like [`Self::expression`], for one that may also read these documents.
    pub(super) fn expression_over(
        &mut self,
        at: &ExpressionPosition,
        below: &str,
        source: &str,
        named: &[(&str, Option<&[&str]>)],
    ) -> Option<Expression> {
        let path = format!("{}{below}", at.path);
        match Expression::compile(source, self.ids_at(at), &Reading { named, ..at.reading }) {
            Ok((expression, noted)) => {
                self.reads.extend(noted.references.into_iter().map(|what| Read { reader: at.reader, what, path: path.clone() }));
                self.problems.extend(noted.warnings.into_iter().map(|flaw| flaw.into_problem(path.clone())));
                if let Some(offset) = noted.unguarded_output {
                    self.unguarded(path, offset);
                }
                self.output_guarded |= noted.output_guarded;
                Some(expression)
            }
            Err(flaws) => {
                self.problems.extend(flaws.into_iter().map(|flaw: Flaw| flaw.into_problem(path.clone())));
                None
            }
        }
    }

    /// Compiles a template. `below` is its path relative to `at`, such as `.with`.
    pub(super) fn template(&mut self, at: &ExpressionPosition, below: &str, value: &Value) -> Template {
        let compiled = Template::compile(value, self.ids_at(at), &at.reading);
        self.noted(at, below, value, compiled)
    }

    /// Compiles a template whose paths were checked and noted as parts of other expressions.
    pub(super) fn checked_template(&self, at: &ExpressionPosition, value: &Value) -> Template {
        Template::compile(value, self.ids_at(at), &at.reading).0
    }

    /// Compiles the input of a task that runs a command. `below` is its path relative to `at`.
    pub(super) fn command(&mut self, at: &ExpressionPosition, below: &str, value: &Value) -> Template {
        let compiled = Template::compile_command(value, self.ids_at(at), &at.reading);
        self.noted(at, below, value, compiled)
    }

    fn noted(&mut self, at: &ExpressionPosition, below: &str, value: &Value, (template, found): (Template, Found)) -> Template {
        let path = format!("{}{below}", at.path);
        braces::check(&path, value, &mut self.problems);
        let problems = found.flaws.into_iter().map(|Located { path: inner, what }| what.into_problem(format!("{path}{inner}")));
        self.problems.extend(problems);
        let reads = found.references.into_iter();
        self.reads.extend(reads.map(|Located { path: inner, what }| Read { reader: at.reader, what, path: format!("{path}{inner}") }));
        for Located { path: inner, what } in found.unguarded_outputs {
            self.unguarded(format!("{path}{inner}"), what);
        }
        self.secrets.extend(found.secrets);
        template
    }

    /// Compiles a text that may contain expressions. `below` is its path relative to `at`.
    pub(super) fn text(&mut self, at: &ExpressionPosition, below: &str, text: &str) -> Template {
        self.template(at, below, &Value::String(text.to_owned()))
    }

    fn unguarded(&mut self, path: String, offset: Option<usize>) {
        if self.output_guarded {
            return;
        }
        let message = "`self.output` is null unless the step succeeded, and a compensation runs also when that is in doubt";
        let hint = "read the old state in an earlier step, and use that step's output here. Or guard it: \
                    `has(self.output.x) ? self.output.x : null`. An `if` of the compensation also does, but leaves a failed step's effects";
        self.problems.push(Problem::error(path, "unguarded-output", message).at(offset).with_hint(hint));
    }

    pub(super) fn error(&mut self, path: String, code: &'static str, message: impl Into<String>, hint: &str) {
        let problem = Problem::error(path, code, message);
        self.problems.push(if hint.is_empty() { problem } else { problem.with_hint(hint) });
    }
}
