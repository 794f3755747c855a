//! Converts the protobuf message to the definition that the engine reads.
//!
//! This module reports only mistakes that a text can't contain but a program can send: a template
//! that is not JSON, a duration out of range, an unknown enum value. The planner finds all others.

use prost::Message as _;
use quorus_engine::{Budget, BudgetPer, ConcurrencyDefinition, Definition, ExpectDefinition, OnConflict, OnFailure, OnStepFailure};
use quorus_proto::v1::{self, Workflow};

use crate::templates::{
    expand,
    origins::{Origins, Traced},
};
use crate::workflow::{
    engine::Problem,
    size::{Age, Size},
};

mod asked;
mod kind;
mod step;
mod value;

/// The namespace of a workflow that names none.
pub const DEFAULT_NAMESPACE: &str = "default";

/// Converts a message to a definition, without checking it further.
///
/// # Errors
/// Returns every part of the message that can't be converted.
pub fn compile(workflow: &Workflow) -> Result<Definition, Vec<Problem>> {
    let (definition, problems, origins) = lenient(workflow, Age::Stored).map_err(|excess| vec![excess.told()])?;
    let is_valid = problems.iter().all(|problem| problem.warning);
    if is_valid { Ok(definition) } else { Err(origins.trace(problems).into_iter().map(Traced::told).collect()) }
}

/// The workflow as it is planned: each `use` is a group, and the steps have their defaults.
pub fn expanded(workflow: &Workflow) -> Workflow {
    let mut workflow = workflow.clone();
    workflow.spec.iter_mut().for_each(|spec| drop(expand::resolve(spec, &Size::default(), &mut Vec::new())));
    workflow
}

/// Converts a message and leaves out parts that can't be converted, so that the planner can find
/// further mistakes. Also returns which parts come from `defaults` and from templates.
/// Fails if the workflow grows too large to look for other mistakes.
pub(crate) fn lenient(workflow: &Workflow, age: Age) -> Result<(Definition, Vec<Problem>, Origins), Box<Traced>> {
    let mut compiler = Compiler { size: Size::new(age), ..Compiler::default() };
    let metadata = workflow.metadata.clone().unwrap_or_default();
    let mut spec = workflow.spec.clone().unwrap_or_default();
    compiler.origins = expand::resolve(&mut spec, &compiler.size, &mut compiler.problems);
    compiler.check_size()?;
    // The values that were copied are now counted in their places.
    compiler.size = Size::new(age);
    if age == Age::New {
        compiler.size.add_expressions(&spec.encode_to_vec());
    }
    let definition = Definition {
        namespace: if metadata.namespace.is_empty() { DEFAULT_NAMESPACE.into() } else { metadata.namespace },
        name: metadata.name,
        labels: metadata.labels,
        timeout: compiler.millis("spec.timeout", spec.timeout.as_ref()),
        compensation_timeout: compiler.millis("spec.compensation_timeout", spec.compensation_timeout.as_ref()),
        retention: compiler.millis("spec.retention", spec.retention.as_ref()),
        on_failure: match compiler.choice("spec.on_failure", spec.on_failure) {
            v1::OnFailure::Hold => OnFailure::Hold,
            v1::OnFailure::Unspecified | v1::OnFailure::Compensate => OnFailure::Compensate,
        },
        on_step_failure: match compiler.choice("spec.on_step_failure", spec.on_step_failure) {
            v1::OnStepFailure::Unspecified | v1::OnStepFailure::Cancel => OnStepFailure::Cancel,
            v1::OnStepFailure::Finish => OnStepFailure::Finish,
            v1::OnStepFailure::Continue => OnStepFailure::Continue,
        },
        concurrency: spec.concurrency.as_ref().map(|concurrency| compiler.concurrency(concurrency)),
        budget: spec.budget.as_ref().map(|budget| compiler.budget("spec.budget", budget)),
        expect: spec.expect.as_ref().map(|expect| compiler.expect("spec.expect", expect)),
        input_schema: compiler.json("spec.input_schema", spec.input_schema.as_ref()),
        signals: spec
            .signals
            .iter()
            .map(|(name, schema)| (name.clone(), compiler.json(&format!("spec.signals.{name}"), Some(schema)).unwrap_or_default()))
            .collect(),
        constants: spec
            .constants
            .iter()
            .map(|(name, value)| (name.clone(), compiler.json(&format!("spec.constants.{name}"), Some(value)).unwrap_or_default()))
            .collect(),
        search: spec.search.clone(),
        steps: compiler.steps("spec.steps", &spec.steps),
        finally: compiler.steps("spec.finally", &spec.finally),
        on_attention: compiler.steps("spec.on_attention", &spec.on_attention),
        output: compiler.template("spec.output", spec.output.as_ref()),
    };
    compiler.check_size()?;
    Ok((definition, compiler.problems, compiler.origins))
}

#[derive(Default)]
struct Compiler {
    problems: Vec<Problem>,
    origins: Origins,
    size: Size,
}

impl Compiler {
    fn check_size(&self) -> Result<(), Box<Traced>> {
        self.origins.trace(self.size.excess().cloned().into_iter().collect()).pop().map_or(Ok(()), |excess| Err(excess.into()))
    }

    fn concurrency(&mut self, concurrency: &v1::Concurrency) -> ConcurrencyDefinition {
        ConcurrencyDefinition {
            key: concurrency.key.clone(),
            limit: concurrency.limit,
            on_conflict: match self.choice("spec.concurrency.on_conflict", concurrency.on_conflict) {
                v1::OnConflict::Unspecified | v1::OnConflict::Queue => OnConflict::Queue,
                v1::OnConflict::Reject => OnConflict::Reject,
                v1::OnConflict::Replace => OnConflict::Replace,
            },
            max_wait: self.millis("spec.concurrency.max_wait", concurrency.max_wait.as_ref()),
        }
    }

    fn expect(&mut self, path: &str, expect: &v1::Expect) -> ExpectDefinition {
        ExpectDefinition {
            within: self.millis(&format!("{path}.within"), expect.within.as_ref()),
            done_by: expect.done_by.clone(),
            times_usual: expect.times_usual,
        }
    }

    fn budget(&mut self, path: &str, budget: &v1::Budget) -> Budget {
        Budget {
            unit: budget.unit.clone(),
            limit: budget.limit,
            per: match self.choice(&format!("{path}.per"), budget.per) {
                v1::BudgetPer::Unspecified | v1::BudgetPer::Run => BudgetPer::Run,
                v1::BudgetPer::Hour => BudgetPer::Hour,
                v1::BudgetPer::Day => BudgetPer::Day,
                v1::BudgetPer::Month => BudgetPer::Month,
            },
            fail: matches!(self.choice(&format!("{path}.on_exceeded"), budget.on_exceeded), v1::budget::OnExceeded::Fail),
        }
    }
}
