//! Builds the workflow of a run that repeats a single item of a `for_each`.
//!
//! It has the steps that the item reads, which are recorded as ended when the run starts, and the
//! `for_each` with that one item. It contains no values of a run, so all items of a container share
//! one definition.

use std::collections::BTreeMap;

use quorus_engine::TEMPLATE_SEPARATOR;
use quorus_proto::v1::{Concurrency, FailStep, ForEachStep, Need, OnConflict, RunOn, Step, Template, Workflow, WorkflowSpec, step::Kind};
use quorus_proto::v1::{GroupStep, JsonValue, TemplateSpec, UseStep, compensation};

use crate::output::render;
use crate::templates::{expand, inner_steps, origins::Origins};

/// Id of the step whose output is the list with the item. It is made longer if the workflow already
/// has a step with this id.
const LIST: &str = "redriven";

/// The workflow that repeats an item, and the steps whose outputs it needs.
#[derive(Clone, Debug, PartialEq)]
pub struct ItemWorkflow {
    /// The workflow that the new run executes.
    pub workflow: Workflow,
    /// Id of the step whose output is the list with the item as its only element.
    pub list: String,
    /// Ids of the other steps that must be recorded as ended, because the item may read them.
    pub reads: Vec<String>,
    /// What the ids of these steps begin with in the first run. If it is not empty, the container is in a template, whose parameters are
    /// the input of the new run.
    pub prefix: String,
}

/// Builds the workflow that repeats an item of a container. `None` if the workflow's steps have no
/// such `for_each`. `key` is the concurrency key of the first run.
pub fn item_workflow(workflow: &Workflow, container: &str, key: &str) -> Option<ItemWorkflow> {
    let mut spec = workflow.spec.clone()?;
    super::order::apply(&mut spec);
    let Some((group, container)) = container.rsplit_once(TEMPLATE_SEPARATOR) else {
        return alone(&Workflow { spec: Some(spec), ..workflow.clone() }, container);
    };
    let origins = expand::resolve(&mut spec, &super::size::Size::default(), &mut Vec::new());
    let mut templates = BTreeMap::new();
    unexpand("spec.steps", &mut spec.steps, 0, &origins, &mut templates);
    // The steps of the template take the place of the workflow's, and don't have its input.
    let concurrency = spec.concurrency.map(|concurrency| Concurrency { key: key.replace("${", "$${"), ..concurrency });
    let spec =
        WorkflowSpec { steps: templates.remove(group)?.steps, templates, concurrency, input_schema: None, search: BTreeMap::new(), ..spec };
    let alone = alone(&Workflow { spec: Some(spec), ..workflow.clone() }, container)?;
    Some(ItemWorkflow { prefix: format!("{group}{TEMPLATE_SEPARATOR}"), ..alone })
}

/// Gives each expanded use a template of its own, named like the group. Its steps keep their defaults and known parameters.
/// `prefix` is the length of what the ids in `steps` begin with.
fn unexpand(path: &str, steps: &mut [Step], prefix: usize, origins: &Origins, templates: &mut BTreeMap<String, TemplateSpec>) {
    for (index, step) in steps.iter_mut().enumerate() {
        let path = format!("{path}[{index}]");
        let used = origins.uses.get(&path);
        if let Some((kind, inner)) = inner_steps(step) {
            unexpand(&format!("{path}.{kind}.steps"), inner, used.map_or(prefix, |used| used.id.len() + 1), origins, templates);
        }
        if let (Some(found), Some(Kind::Group(group))) = (used, step.kind.take_if(|_| used.is_some())) {
            step.kind = Some(Kind::Use(as_template(found, group, templates)));
        }
        let path = format!("{path}.compensate");
        if let Some((found, undo)) = origins.uses.get(&path).zip(step.compensate.as_mut())
            && let Some(compensation::Kind::Group(mut group)) = undo.kind.take()
        {
            unexpand(&format!("{path}.group.steps"), &mut group.steps, found.id.len() + 1, origins, templates);
            undo.kind = Some(compensation::Kind::Use(as_template(found, group, templates)));
        }
        std::iter::once(&mut step.id).chain(step.needs.iter_mut().map(|need| &mut need.step)).for_each(|id| drop(id.drain(..prefix)));
    }
}

fn as_template(found: &expand::Use, group: GroupStep, templates: &mut BTreeMap<String, TemplateSpec>) -> UseStep {
    let input_schema = found.used.input_schema.as_ref().map(|schema| JsonValue { json: schema.to_string() });
    templates.insert(found.id.clone(), TemplateSpec { input_schema, steps: group.steps, output: group.output, ..TemplateSpec::default() });
    UseStep { name: found.id.clone(), defaults: None }
}

fn alone(workflow: &Workflow, container: &str) -> Option<ItemWorkflow> {
    let spec = workflow.spec.as_ref()?;
    let mut all = Vec::new();
    flatten(&spec.steps, &mut all);
    let original = *all.iter().find(|step| step.id == container)?;
    let Some(Kind::ForEach(each)) = &original.kind else { return None };
    let mut inside = Vec::new();
    flatten(&each.steps, &mut inside);
    // The steps in the item may get expressions from the defaults.
    let text = format!("{} {}", render::value(each), spec.defaults.as_ref().map(render::value).unwrap_or_default());
    let is_read = |step: &&&Step| step.id != container && !inside.iter().any(|inner| inner.id == step.id) && mentions(&text, &step.id);
    let reads: Vec<String> = all.iter().filter(is_read).map(|step| step.id.clone()).collect();
    let mut list = LIST.to_owned();
    while all.iter().any(|step| step.id == list) {
        list.push('_');
    }

    let ended = reads.iter().chain([&list]);
    let mut steps: Vec<Step> = ended.clone().map(|id| ended_before(id)).collect();
    steps.push(Step {
        id: original.id.clone(),
        needs: ended.map(|id| Need { step: id.clone(), accept: Vec::new() }).collect(),
        run_on: RunOn::Always.into(),
        description: original.description.clone(),
        labels: original.labels.clone(),
        kind: Some(Kind::ForEach(ForEachStep {
            r#in: Some(Template { json: format!("\"${{steps.{list}.output}}\"") }),
            steps: each.steps.clone(),
            collect: each.collect.clone(),
            item_name: each.item_name.clone(),
            ..ForEachStep::default()
        })),
        ..Step::default()
    });
    // The new run must wait for a slot, and never replace another run or fail because of one.
    let in_line = |concurrency: &Concurrency| Concurrency { on_conflict: OnConflict::Queue.into(), max_wait: None, ..concurrency.clone() };
    let spec = WorkflowSpec {
        steps,
        concurrency: spec.concurrency.as_ref().map(in_line),
        output: Some(Template { json: format!("\"${{steps.{container}.output}}\"") }),
        finally: Vec::new(),
        on_attention: Vec::new(),
        on_failure: 0,
        search: spec.search.clone().into_iter().filter(|(_, value)| !mentions(value, "steps")).collect(),
        ..spec.clone()
    };
    Some(ItemWorkflow { workflow: Workflow { spec: Some(spec), ..workflow.clone() }, list, reads, prefix: String::new() })
}

/// A placeholder for a step that has ended when the run starts. If somebody restarts the run from
/// it, it fails with an explanation.
fn ended_before(id: &str) -> Step {
    let message = "it ended in the run that this one does an item of, and can only be done again there".to_owned();
    Step { id: id.to_owned(), kind: Some(Kind::Fail(FailStep { r#type: "EndedBefore".to_owned(), message })), ..Step::default() }
}

fn flatten<'s>(steps: &'s [Step], all: &mut Vec<&'s Step>) {
    for step in steps {
        all.push(step);
        match &step.kind {
            Some(Kind::Group(group)) => flatten(&group.steps, all),
            Some(Kind::ForEach(each)) => flatten(&each.steps, all),
            Some(Kind::Repeat(repeat)) => flatten(&repeat.steps, all),
            _ => {}
        }
    }
}

/// True if the id occurs in the text as a whole word. This may find steps that are not read, but
/// never misses one.
fn mentions(text: &str, id: &str) -> bool {
    let is_part = |character: char| character.is_ascii_alphanumeric() || character == '_';
    text.match_indices(id).any(|(at, _)| !text[..at].ends_with(is_part) && !text[at + id.len()..].starts_with(is_part))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{check, read};

    const SCAN: &str = r#"
api_version: quorus/v1
kind: Workflow
metadata: {name: scan}
spec:
  steps:
    - {id: rules, task: {type: rules.read}}
    - {id: unrelated, task: {type: other}}
    - id: regions
      needs: [rules, unrelated]
      for_each:
        in: "${input.regions}"
        steps:
          - {id: token, task: {type: token.get}, with: {region: "${item}"}}
          - id: hosts
            needs: [token]
            for_each:
              in: "${steps.token.output.hosts}"
              max_failures: 100
              steps:
                - id: scan
                  task: {type: host.scan}
                  with: {host: "${item}", number: "${index}", rules: "${steps.rules.output}", token: "${steps.token.output.token}"}
                  compensate: {task: {type: host.clean}, with: {host: "${self.item}"}}
                - {id: report, needs: [scan], task: {type: report}, with: "${steps.scan.output}"}
    - {id: summary, needs: [regions], set: "${steps.regions.output}"}
  finally:
    - {id: goodbye, task: {type: notify}}
"#;

    #[test]
    fn an_item_is_a_workflow_with_what_it_reads() {
        let scan = read(SCAN, "scan.yaml").workflow.unwrap();
        let item = item_workflow(&scan, "hosts", "").unwrap();
        assert_eq!((item.list.as_str(), item.reads.as_slice()), ("redriven", ["rules".to_owned(), "token".to_owned()].as_slice()));
        let (plan, problems) = check(&item.workflow);
        let plan = plan.unwrap_or_else(|| panic!("{problems:?}"));
        let ids: Vec<_> = plan.body.iter().map(|&index| plan.steps[index].id.as_str()).collect();
        assert_eq!(ids, ["rules", "token", "redriven", "hosts"]);
        assert!(plan.finally.is_empty());
        assert_eq!(item_workflow(&scan, "rules", ""), None);
        assert_eq!(item_workflow(&scan, "goodbye", ""), None);
    }

    #[test]
    fn a_name_that_is_taken_is_made_longer() {
        let scan = read(&SCAN.replace("unrelated", "redriven"), "scan.yaml").workflow.unwrap();
        let item = item_workflow(&scan, "hosts", "").unwrap();
        assert_eq!(item.list, "redriven_");
        assert!(check(&item.workflow).0.is_some());
    }
}
