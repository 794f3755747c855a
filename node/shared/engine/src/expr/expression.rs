//! A compiled CEL expression.

use std::{borrow::Cow, cell::RefCell, collections::BTreeMap, sync::Arc};

use cel::common::ast::{Expr, IdedExpr, SourceInfo};
use cel::common::types::{CelBool, CelDouble, CelInt, CelNull, CelTimestamp, CelUInt};
use cel::common::value::Val;
use cel::{Context, ExecutionError};
use serde_json::Value;

use super::check::{Binding, Checker, Flaw, StepReference, Steps};
use super::convert::{Unrepresentable, measured_to_cel, to_cel, to_json};
use super::duration::to_chrono;
use super::encrypted::{ENCRYPTED_MARKER, mentions};
use super::env::{ENV, MEASURED, is_without_result};
use super::error::{EvaluationError, NOT_IN_DRY_RUN, describe};
use super::meter::{self, Meter};
use super::path::Root;
use super::reading::Reading;
use super::{cost, incomplete};
use crate::{Payload, SECRET_MARKER, Timestamp};

/// Maximum length of an expression's source.
const SOURCE_BYTES_MAX: usize = 4096;

/// The data that an expression can read, and the limit for its cost.
pub(crate) trait Scope {
    /// The document of this root. The error says why there is none.
    fn document(&self, root: Root) -> Result<Arc<Value>, String>;
    /// Time of the current decision.
    fn now(&self) -> Timestamp;
    /// When the run started.
    fn started_at(&self) -> Timestamp;
    /// Adds the estimated cost of an evaluation, in rounds (see `cost`). The error says that the
    /// limit is exceeded.
    fn spend(&self, rounds: f64) -> Result<(), String>;
    /// True if this is the output of a command, and no expression of the workflow reads this flag of it.
    fn refuses_cut(&self, _output: Root, _flag: &'static str) -> bool {
        false
    }
}

/// What the compiler found out about an expression.
#[derive(Debug)]
pub(crate) struct Noted {
    /// The steps that the expression reads.
    pub(crate) references: Vec<StepReference>,
    /// Problems that don't prevent the evaluation.
    pub(crate) warnings: Vec<Flaw>,
    /// Position of the first access to `self.output`, if the expression does not check whether that
    /// exists.
    pub(crate) unguarded_output: Option<Option<usize>>,
    /// True if the expression checks whether `self.output` exists.
    pub(crate) output_guarded: bool,
}

/// A compiled expression. It never changes.
#[derive(Debug)]
pub(crate) struct Expression {
    source: String,
    node: IdedExpr,
    bindings: Vec<Binding>,
    /// True if the expression calls an extension of CEL. Then it is metered.
    calls_extension: bool,
}

impl Expression {
    /// Parses and checks an expression. Also returns what the plan needs to know about it.
    pub(crate) fn compile(source: &str, steps: &dyn Steps, reading: &Reading<'_>) -> Result<(Self, Noted), Vec<Flaw>> {
        crate::stop_point();
        if source.len() > SOURCE_BYTES_MAX {
            let message = format!("the expression has {} bytes, more than {SOURCE_BYTES_MAX}", source.len());
            return Err(vec![Flaw { offset: None, code: "expression-too-long", message, hint: None, warning: false }]);
        }
        if source.trim().is_empty() {
            return Err(vec![Flaw {
                offset: Some(0),
                code: "bad-expression",
                message: "the expression is empty".to_owned(),
                hint: None,
                warning: false,
            }]);
        }
        if !steps.has_room_for(source) {
            return Err(Vec::new());
        }
        let (node, info) = steps.parse_cache().map_or_else(|| parse(source), |cache| cache.get(source))?;
        let offset_of = |id| offset(source, &info, id);
        let mut checker = Checker {
            steps,
            reading,
            offset_of: &offset_of,
            bindings: vec![],
            flaws: vec![],
            references: vec![],
            output_reads: vec![],
            output_guarded: false,
            variables: vec![],
            calls_extension: false,
            part: None,
        };
        let mut node = checker.rewrite(node, 0);
        let Checker { bindings, mut flaws, references, output_reads, output_guarded, calls_extension, .. } = checker;
        super::hints::explain_dashes(source, &mut flaws);
        flaws.extend(super::hints::dashed_run(source));
        if calls_extension {
            meter::instrument(&mut node);
        } else if let Err(reason) = cost::check(&node, Vec::new()) {
            // The documents are not known yet and count as empty, so this finds only expressions
            // that are always too expensive.
            flaws.push(Flaw { offset: None, code: "too-costly", message: reason, hint: None, warning: false });
        }
        if flaws.iter().any(|flaw| !flaw.warning) {
            return Err(flaws);
        }
        incomplete::allowed_by(source, &bindings).for_each(|(output, flag)| steps.allow_cut(output, flag));
        let unguarded_output = (!output_guarded).then(|| output_reads.first().copied()).flatten();
        Ok((
            Self { source: source.to_owned(), node, bindings, calls_extension },
            Noted { references, warnings: flaws, unguarded_output, output_guarded },
        ))
    }

    /// The source of the expression.
    pub(crate) fn source(&self) -> &str {
        &self.source
    }

    #[cfg(test)]
    pub(crate) fn calls_extension(&self) -> bool {
        self.calls_extension
    }

    /// The paths that the expression reads. With each: whether it only asks if the path exists.
    pub(super) fn paths(&self) -> impl Iterator<Item = (&super::path::Path, bool)> {
        self.bindings.iter().map(|binding| (&binding.path, binding.presence))
    }

    /// Gives a document its value for all evaluations by [`Self::judge`].
    pub(super) fn fix(&mut self, root: Root, document: &Arc<Value>) {
        for binding in self.bindings.iter_mut().filter(|binding| binding.path.root == root) {
            binding.constant = Some(document.clone());
        }
    }

    /// True if both expressions have the same source, and the constants that they read have the same values.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        self.source == other.source && self.constants().eq(other.constants())
    }

    fn constants(&self) -> impl Iterator<Item = Option<&Value>> {
        self.bindings.iter().filter_map(|binding| Some(binding.path.find(binding.constant.as_deref()?)))
    }

    /// Evaluates to JSON. For an expression that is only a path, the JSON value is copied
    /// unchanged.
    pub(crate) fn evaluate(&self, scope: &dyn Scope) -> Result<Value, EvaluationError> {
        self.with_value(scope, |value| value.into_owned())
    }

    /// Evaluates to JSON, and passes the value to `read`. The value of a path is not copied.
    pub(super) fn with_value<T>(&self, scope: &dyn Scope, read: impl FnOnce(Cow<'_, Value>) -> T) -> Result<T, EvaluationError> {
        if let (Expr::Ident(name), [binding]) = (&self.node.expr, self.bindings.as_slice())
            && *name == binding.name
            && !binding.presence
        {
            let document = document(binding, scope).map_err(|reason| self.error(reason))?;
            incomplete::check(binding, &document, scope).map_err(|reason| self.error(reason))?;
            return binding.path.find(&document).map(Cow::Borrowed).map(read).ok_or_else(|| self.error(binding.path.explain(&document)));
        }
        let value = self.run(scope, |value| {
            let mut budget = Payload::BYTES_MAX;
            to_json(value, &mut budget).map_err(|problem| match problem {
                Unrepresentable::TooLarge => EvaluationError::TooLarge,
                Unrepresentable::Kind(kind) if kind == "bytes" => {
                    self.error("the value is not JSON (bytes); `string(...)` makes a text of it")
                }
                Unrepresentable::Kind(kind) => self.error(format!("the value is not JSON ({kind})")),
            })
        })?;
        Ok(read(Cow::Owned(value)))
    }

    /// Evaluates a condition. A value that is not a bool is an error, never false.
    pub(crate) fn evaluate_bool(&self, scope: &dyn Scope) -> Result<bool, EvaluationError> {
        self.run(scope, |value| self.condition(value))
    }

    /// Evaluates a condition on measured numbers in the form of [`crate::metric_values`]. `None` if
    /// the result depends on a value that is not a number, whether measured or computed (0/0). As
    /// in all of CEL, one side of `||` or `&&` may decide alone.
    pub(crate) fn judge(&self, measured: &Value) -> Result<Option<bool>, EvaluationError> {
        let mut sizes = Vec::with_capacity(self.bindings.len());
        let mut context = Context::with_env(MEASURED.clone());
        for binding in &self.bindings {
            if let Some(constant) = &binding.constant {
                let value = binding.path.find(constant);
                sizes.push((binding.name.clone(), value.map(cost::measure).unwrap_or_default()));
                if let Some(value) = if binding.presence { Some(is_present(value)) } else { value.map(to_cel) } {
                    context.add_variable_as_val(binding.name.clone(), value);
                }
                continue;
            }
            let value = binding.path.find(measured).ok_or_else(|| self.error(binding.path.explain(measured)))?;
            sizes.push((binding.name.clone(), cost::measure(value)));
            match measured_to_cel(value) {
                number if binding.presence => context.add_variable_as_val(binding.name.clone(), Box::new(CelBool::from(number.is_some()))),
                Some(number) => context.add_variable_as_val(binding.name.clone(), number),
                // The variable stays unbound. That is an error only if the evaluation needs it.
                None => {}
            }
        }
        self.estimate(sizes).map_err(|reason| self.error(reason))?;
        let meter = self.calls_extension.then(|| Meter::install(&mut context));
        let result = cel::Value::resolve_val(&self.node, &context);
        meter.map_or(Ok(()), |meter| meter.check()).map_err(|reason| self.error(reason))?;
        match result {
            Ok(value) => self.condition(value.as_ref()).map(Some),
            Err(ExecutionError::UndeclaredReference(name))
                if self.bindings.iter().any(|binding| binding.name == **name && binding.constant.is_none()) =>
            {
                Ok(None)
            }
            Err(error) if is_without_result(&error) => Ok(None),
            Err(error) => Err(self.error(describe(&error))),
        }
    }

    /// Evaluates to a number, which may be infinite or NaN. `None` if the value is null.
    pub(crate) fn evaluate_number(&self, scope: &dyn Scope) -> Result<Option<f64>, EvaluationError> {
        let read = |value: &dyn Val| {
            if value.downcast_ref::<CelNull>().is_some() {
                return Ok(None);
            }
            let double = value.downcast_ref::<CelDouble>().map(|double| *double.inner());
            let int = || value.downcast_ref::<CelInt>().map(|int| *int.inner() as f64);
            let uint = || value.downcast_ref::<CelUInt>().map(|uint| *uint.inner() as f64);
            let number = double.or_else(int).or_else(uint);
            number.map(Some).ok_or_else(|| self.error("the value must be a number or null"))
        };
        self.run_or(scope, read, |error| match error {
            ExecutionError::DivisionByZero(_) | ExecutionError::RemainderByZero(_) => Some(Some(f64::NAN)),
            _ => None,
        })
    }

    /// The cost that is known before the evaluation, in rounds.
    fn estimate(&self, sizes: Vec<(String, cost::Size)>) -> Result<f64, String> {
        if self.calls_extension { cost::check_reading(sizes) } else { cost::check(&self.node, sizes) }
    }

    /// Refuses a value with the marker of a secret or an encrypted value anywhere in a text. An extension could cut or encode the
    /// marker, and the result would be wrong without an error.
    fn check_markers(&self, binding: &Binding, value: &Value) -> Result<(), EvaluationError> {
        let markers = [(SECRET_MARKER, "a reference to a secret"), (ENCRYPTED_MARKER, "an encrypted value")];
        match markers.iter().find(|(marker, _)| mentions(value, marker)) {
            Some((_, what)) => Err(self.error(format!("`{}` contains {what}, which functions can't compute with", binding.path))),
            None => Ok(()),
        }
    }

    fn condition(&self, value: &dyn Val) -> Result<bool, EvaluationError> {
        match value.downcast_ref::<CelBool>() {
            Some(value) => Ok(*value.inner()),
            None => Err(self.error(format!("a condition must be true or false, this is {}", value.get_type().name()))),
        }
    }

    fn run<T>(&self, scope: &dyn Scope, read: impl FnOnce(&dyn Val) -> Result<T, EvaluationError>) -> Result<T, EvaluationError> {
        self.run_or(scope, read, |_| None)
    }

    /// Evaluates the expression. `instead` may provide a result for some errors.
    fn run_or<T>(
        &self,
        scope: &dyn Scope,
        read: impl FnOnce(&dyn Val) -> Result<T, EvaluationError>,
        instead: impl FnOnce(&ExecutionError) -> Option<T>,
    ) -> Result<T, EvaluationError> {
        let mut documents = Vec::with_capacity(self.bindings.len());
        // These variables stay unbound. That is an error only if the evaluation needs them.
        let mut unknown: Vec<&str> = Vec::new();
        for binding in &self.bindings {
            documents.push(match document(binding, scope) {
                Err(reason) if reason == NOT_IN_DRY_RUN => {
                    unknown.push(&binding.name);
                    Arc::default()
                }
                found => found.map_err(|reason| self.error(reason))?,
            });
        }
        let mut sizes = Vec::with_capacity(self.bindings.len());
        let mut context = Context::with_env(ENV.clone());
        for (binding, document) in self.bindings.iter().zip(&documents) {
            incomplete::check(binding, document, scope).map_err(|reason| self.error(reason))?;
            let value = binding.path.find(document);
            let part = binding.part.as_ref().filter(|_| value.is_some_and(Value::is_object));
            let part = part.map(|(keys, presence)| {
                (super::path::Path { segments: [&binding.path.segments[..], keys].concat(), ..binding.path.clone() }, *presence)
            });
            let (path, presence) = part.as_ref().map_or((&binding.path, binding.presence), |(path, presence)| (path, *presence));
            if path.meets_encrypted(document, presence) {
                let reason =
                    format!("`{path}` is encrypted, or has encrypted parts; an expression can only pass such a value on, as `${{{path}}}`");
                return Err(self.error(reason));
            }
            if let Some(value) = (self.calls_extension && !presence).then(|| path.find(document)).flatten() {
                self.check_markers(binding, value)?;
            }
            sizes.push((binding.name.clone(), value.map(cost::measure).unwrap_or_default()));
        }
        self.estimate(sizes).and_then(|rounds| scope.spend(rounds)).map_err(|reason| self.error(reason))?;
        for (binding, document) in self.bindings.iter().zip(&documents) {
            if let Some(value) = bind(binding, document, scope).filter(|_| !unknown.contains(&binding.name.as_str())) {
                context.add_variable_as_val(binding.name.clone(), value);
            }
        }
        let meter = self.calls_extension.then(|| Meter::install(&mut context));
        let result = cel::Value::resolve_val(&self.node, &context);
        if let Some(meter) = meter {
            let spent = scope.spend(meter.rounds());
            meter.check().and(spent).map_err(|reason| self.error(reason))?;
        }
        match result {
            Ok(value) => read(value.as_ref()),
            Err(ExecutionError::UndeclaredReference(name)) if unknown.contains(&name.as_str()) => Err(self.error(NOT_IN_DRY_RUN)),
            Err(error) => instead(&error).ok_or_else(|| self.error(self.explain(&error, &documents))),
        }
    }

    /// Describes an error. An unbound variable is described by its missing path.
    fn explain(&self, error: &ExecutionError, documents: &[Arc<Value>]) -> String {
        if let ExecutionError::UndeclaredReference(name) = error
            && let Some((binding, document)) = self.bindings.iter().zip(documents).find(|(binding, _)| binding.name == **name)
        {
            return binding.path.explain(document);
        }
        describe(error)
    }

    fn error(&self, reason: impl Into<String>) -> EvaluationError {
        EvaluationError::new(&self.source, reason)
    }
}

/// The document in which the path of a variable starts.
fn document(binding: &Binding, scope: &dyn Scope) -> Result<Arc<Value>, String> {
    binding.constant.clone().map_or_else(|| scope.document(binding.path.root), Ok)
}

/// The result of `has`.
fn is_present<'v>(value: Option<&Value>) -> Box<dyn Val + 'v> {
    Box::new(CelBool::from(value.is_some_and(|value| !value.is_null())))
}

fn bind<'v>(binding: &Binding, document: &'v Value, scope: &dyn Scope) -> Option<Box<dyn Val + 'v>> {
    let value = binding.path.find(document);
    if binding.presence {
        return Some(is_present(value));
    }
    // Documents contain times as text. Expressions need them as timestamps.
    let is_started_at = binding.path.root == Root::Run && binding.name == "run.started_at";
    if binding.path.root == Root::Now || is_started_at {
        let time = if is_started_at { scope.started_at() } else { scope.now() };
        return Some(Box::new(CelTimestamp::from(to_chrono(time).fixed_offset())));
    }
    value.map(to_cel)
}

type Parsed = Result<(IdedExpr, Arc<SourceInfo>), Vec<Flaw>>;

/// Keeps the syntax trees of sources that templates, defaults or aliases repeat. Parsing costs far more than copying.
#[derive(Default)]
pub(crate) struct ParseCache(RefCell<BTreeMap<String, Option<Parsed>>>);

impl ParseCache {
    fn get(&self, source: &str) -> Parsed {
        let mut seen = self.0.borrow_mut();
        if let Some(kept) = seen.get_mut(source) {
            return kept.get_or_insert_with(|| parse(source)).clone();
        }
        // Most sources occur once. Keeping their trees would double the memory of a check.
        seen.insert(source.to_owned(), None);
        parse(source)
    }
}

fn parse(source: &str) -> Parsed {
    match ENV.parser().parse_with_source_info(source) {
        Ok((node, info)) => Ok((node, Arc::new(info))),
        // Only the first syntax error is reported, because most later ones follow from it.
        Err(errors) => Err(errors.errors.iter().take(1).map(|error| parse_flaw(source, error)).collect()),
    }
}

fn parse_flaw(source: &str, error: &cel::ParseError) -> Flaw {
    let (line, column) = error.pos;
    let start: usize = source
        .split_inclusive('\n')
        .take(usize::try_from(line).unwrap_or(1).saturating_sub(1))
        .map(str::len)
        .sum::<usize>()
        .min(source.len());
    let column = usize::try_from(column).unwrap_or(1).saturating_sub(1);
    let offset = source[start..].char_indices().nth(column).map_or(source.len(), |(at, _)| start + at);
    let hint = super::hints::of_syntax(source, offset);
    // The parser's message ends with a list of all tokens that could follow, which is dropped.
    let message = error.msg.split(" expecting ").next().unwrap_or_default();
    let message = message.trim_start_matches("Syntax error: ").replace("mismatched input '<EOF>'", "it ends too early");
    let message = message.replace("token recognition error at:", "it can't be read from").replace('\n', "\\n");
    Flaw {
        offset: Some(offset),
        code: "bad-expression",
        message: format!("not an expression: {message}"),
        hint: hint.map(Into::into),
        warning: false,
    }
}

/// Byte offset of a node in the source.
pub(super) fn offset(source: &str, info: &SourceInfo, id: u64) -> Option<usize> {
    let (start, _) = info.offset_for(id)?;
    Some(start as usize).filter(|start| source.is_char_boundary(*start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_source_is_parsed_at_most_twice() {
        let cache = ParseCache::default();
        let [first, second, other, third] = ["[1, 2]", "[1, 2]", "[3]", "[1, 2]"].map(|source| cache.get(source).unwrap());
        assert!(Arc::ptr_eq(&second.1, &third.1));
        assert_eq!(first.0, third.0);
        assert_ne!(first.0, other.0);
        for _ in 0..3 {
            assert_eq!(cache.get("1 +").unwrap_err()[0].code, "bad-expression");
        }
    }
}
