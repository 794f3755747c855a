//! Expressions over documents that the caller provides, without a run: conditions of gates, values
//! in HTTP responses, mappings of events.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;

use super::check::{Flaw, StepReference, Steps};
use super::constants::{Constants, shared};
use super::expression::{Expression, Scope};
use super::path::{Root, Segment};
use super::reading::Reading;
use super::template::Template;
use super::{EvaluationError, Found, Located};
use crate::Timestamp;
use crate::gate::{metric_value, metric_values};
use crate::plan::Problem;

/// A CEL expression over named documents.
#[derive(Debug)]
pub struct Formula(Expression);

impl Formula {
    /// Compiles an expression. `names` are the documents that it may read.
    ///
    /// # Errors
    /// Returns all mistakes in the source. The path of these problems is empty.
    pub fn compile(source: &str, names: &[&str]) -> Result<Self, Vec<Problem>> {
        let named: Vec<_> = names.iter().map(|name| (*name, None)).collect();
        let reading = Reading { named: &named, ..Reading::default() };
        compile(source, &NoSteps(None), &reading).map(Self)
    }

    /// Compiles an expression over one document that has only these members. So a misspelt member is a mistake.
    ///
    /// # Errors
    /// Returns all mistakes in the source. The path of these problems is empty.
    pub fn compile_for(source: &str, name: &str, members: &[&str]) -> Result<Self, Vec<Problem>> {
        let named = [(name, Some(members))];
        compile(source, &NoSteps(None), &Reading { named: &named, ..Reading::default() }).map(Self)
    }

    /// Evaluates to JSON. `documents` are in the order of the names.
    ///
    /// # Errors
    /// Fails if the expression has no value.
    pub fn evaluate(&self, documents: &[Arc<Value>]) -> Result<Value, EvaluationError> {
        self.0.evaluate(&Documents(documents))
    }

    /// Evaluates a condition. `documents` are in the order of the names.
    ///
    /// # Errors
    /// Fails if the expression has no value, or one that is not a bool.
    pub fn holds(&self, documents: &[Arc<Value>]) -> Result<bool, EvaluationError> {
        self.0.evaluate_bool(&Documents(documents))
    }
}

/// A JSON template with `${...}` expressions over named documents.
#[derive(Debug)]
pub struct FormulaTemplate {
    template: Template,
}

impl FormulaTemplate {
    /// Compiles a template. `names` are the documents that it may read.
    ///
    /// # Errors
    /// Returns all mistakes in the template. The paths of these problems are relative to the
    /// template, such as `.a[0]`.
    pub fn compile(template: &Value, names: &[&str]) -> Result<Self, Vec<Problem>> {
        Self::compile_with(names, |reading| Template::compile(template, &NoSteps(None), reading))
    }

    /// Compiles the input of a task that runs a command, as a plan does: values in the shell command become
    /// environment variables.
    ///
    /// # Errors
    /// Returns all mistakes and warnings.
    pub fn compile_command(input: &Value, names: &[&str]) -> Result<Self, Vec<Problem>> {
        Self::compile_with(names, |reading| Template::compile_command(input, &NoSteps(None), reading))
    }

    /// The size of all `${...}` in a template. Nothing is compiled for it.
    pub fn expression_bytes(template: &Value) -> usize {
        super::template::expression_bytes(template)
    }

    fn compile_with(names: &[&str], compile: impl FnOnce(&Reading<'_>) -> (Template, Found)) -> Result<Self, Vec<Problem>> {
        let named: Vec<_> = names.iter().map(|name| (*name, None)).collect();
        let (template, found) = compile(&Reading { named: &named, ..Reading::default() });
        if found.flaws.is_empty() {
            return Ok(Self { template });
        }
        Err(found.flaws.into_iter().map(|Located { path, what }| what.into_problem(path)).collect())
    }

    /// Renders to JSON. `documents` are in the order of the names.
    ///
    /// # Errors
    /// Fails if one of the expressions has no value.
    pub fn render(&self, documents: &[Arc<Value>]) -> Result<Value, EvaluationError> {
        self.template.render(&Documents(documents))
    }
}

/// The condition of a gate. It reads `value` or `values.<name>`.
#[derive(Debug)]
pub struct GateCondition {
    expression: Expression,
    single: bool,
}

impl GateCondition {
    /// Name of the value of a gate that has a single query.
    pub const SINGLE: &str = "value";

    /// Compiles the condition of a gate. Without `queries` it reads `value`, the result of the only
    /// query; otherwise it reads `values.<name>`. It may also read these constants.
    ///
    /// # Errors
    /// Returns all mistakes in the source. The path of these problems is empty.
    pub fn compile(source: &str, queries: Option<&[&str]>, constants: &BTreeMap<String, Value>) -> Result<Self, Vec<Problem>> {
        Self::compile_in_run(source, queries, constants, &BTreeMap::new())
    }

    /// Like [`Self::compile`]. The condition may also read `of_run`, which has parts of roots such as `input`.
    pub(crate) fn compile_in_run(
        source: &str,
        queries: Option<&[&str]>,
        constants: &BTreeMap<String, Value>,
        of_run: &BTreeMap<String, Value>,
    ) -> Result<Self, Vec<Problem>> {
        let mut named = vec![Self::measured(queries)];
        named.extend(of_run.keys().map(|root| (root.as_str(), None)));
        let reading = Reading { named: &named, ..Reading::default() };
        let mut expression = compile(source, &NoSteps(Some(shared(constants))), &reading)?;
        for (position, document) in (1..).zip(of_run.values()) {
            expression.fix(Root::Named(position), &Arc::new(document.clone()));
        }
        Ok(Self { expression, single: queries.is_none() })
    }

    /// The name and the members of the document with the measured values.
    pub(crate) fn measured<'a>(queries: Option<&'a [&'a str]>) -> (&'a str, Option<&'a [&'a str]>) {
        (if queries.is_some() { "values" } else { Self::SINGLE }, queries)
    }

    /// Adds what a condition reads of its run to `template`, whose value is then the `of_run` of [`Self::compile_in_run`].
    /// The error is a root that a condition can't read.
    pub(crate) fn carry(condition: &Expression, template: &mut Value) -> Result<(), &'static str> {
        for (path, presence) in condition.paths() {
            match path.root {
                Root::Named(_) | Root::Constant => continue,
                Root::Input | Root::Parameters(_) | Root::Output(_) | Root::Status(_) | Root::Error(_) => {}
                Root::Item(_) | Root::Index(_) | Root::Carried(_) | Root::CarriedOut(_) => {}
                Root::DetailedError(_) => return Err("error.details"),
                Root::Now => return Err("now"),
                Root::Run | Root::RunStatus | Root::RunError => return Err("run"),
                Root::This => return Err("self"),
                Root::Signal => return Err("signal"),
            }
            // A path that may be missing can't be evaluated, so its whole document is carried. A list is carried whole, too.
            let keys = path.segments.iter().map_while(|segment| match segment {
                Segment::Key(key) if !presence => Some(key.as_str()),
                Segment::Key(_) | Segment::Index(_) => None,
            });
            let keys: Vec<&str> = path.root_text.split('.').chain(keys).collect();
            let below: String = keys[1..].iter().map(|key| Segment::Key((*key).to_owned()).to_string()).collect();
            // A text on the way is an expression for a larger part, which has this one.
            if let Some(place) = keys.iter().try_fold(&mut *template, |at, key| if at.is_string() { None } else { Some(&mut at[*key]) }) {
                *place = format!("${{{}{below}}}", keys[0]).into();
            }
        }
        Ok(())
    }

    /// The source of the condition.
    pub fn source(&self) -> &str {
        self.expression.source()
    }

    /// Whether the condition holds for these values, which are given by query name. `None` if the
    /// result depends on a value that is not a number, because comparing such a value has no
    /// meaning.
    ///
    /// # Errors
    /// Fails if the condition can't be evaluated for any values.
    pub fn holds(&self, values: &BTreeMap<String, f64>) -> Result<Option<bool>, EvaluationError> {
        let document = match self.single {
            true => metric_value(values.get(Self::SINGLE).copied().unwrap_or(f64::NAN)),
            false => metric_values(values),
        };
        self.expression.judge(&document)
    }
}

/// An expression that extracts a number from an HTTP response. It reads `response`, which has
/// `status`, `headers` and `body`.
#[derive(Debug)]
pub struct ResponseValue(Expression);

impl ResponseValue {
    /// Compiles the expression.
    ///
    /// # Errors
    /// Returns all mistakes in the source. The path of these problems is empty.
    pub fn compile(source: &str) -> Result<Self, Vec<Problem>> {
        let named: [(&str, Option<&[&str]>); 1] = [("response", Some(&["body", "headers", "status"]))];
        let reading = Reading { named: &named, ..Reading::default() };
        compile(source, &NoSteps(None), &reading).map(Self)
    }

    /// Extracts the number, which may be infinite or NaN (0/0). `None` if the value is null.
    ///
    /// # Errors
    /// Fails if the expression has no value, or one that is not a number.
    pub fn of(&self, response: &Arc<Value>) -> Result<Option<f64>, EvaluationError> {
        self.0.evaluate_number(&Documents(std::slice::from_ref(response)))
    }
}

fn compile(source: &str, steps: &NoSteps, reading: &Reading<'_>) -> Result<Expression, Vec<Problem>> {
    match Expression::compile(source, steps, reading) {
        Ok((expression, _)) => Ok(expression),
        Err(flaws) => Err(flaws.into_iter().map(|flaw| flaw.into_problem(String::new())).collect()),
    }
}

impl Flaw {
    /// Converts the flaw to a problem of the text at `path`.
    pub(crate) fn into_problem(self, path: String) -> Problem {
        Problem { path, offset: self.offset, code: self.code, message: self.message, hint: self.hint, warning: self.warning }
    }
}

/// Stands for the steps where there is no run. It has the constants that may be read, if any may.
pub(super) struct NoSteps(pub(super) Option<Constants>);

impl Steps for NoSteps {
    fn index(&self, _id: &str) -> Option<usize> {
        None
    }

    fn ids(&self) -> Vec<&str> {
        Vec::new()
    }

    fn schema(&self, _reference: &StepReference) -> Option<&Value> {
        None
    }

    fn input_schema(&self) -> Option<&Value> {
        None
    }

    fn constants(&self) -> Option<&Constants> {
        self.0.as_ref()
    }
}

struct Documents<'a>(&'a [Arc<Value>]);

impl Scope for Documents<'_> {
    fn document(&self, root: Root) -> Result<Arc<Value>, String> {
        match root {
            Root::Named(position) => self.0.get(position).cloned().ok_or_else(|| "it is not at hand".to_owned()),
            _ => Err("it is not at hand".to_owned()),
        }
    }

    // The compiler offers only the documents, so no expression can read these times.
    fn now(&self) -> Timestamp {
        Timestamp::default()
    }

    fn started_at(&self) -> Timestamp {
        Timestamp::default()
    }

    /// A single expression is limited by its own cost check.
    fn spend(&self, _rounds: f64) -> Result<(), String> {
        crate::stop_point();
        Ok(())
    }
}
