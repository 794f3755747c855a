//! Turns each `use` into a group with the steps of its template.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use quorus_engine::{Problem, TEMPLATE_SEPARATOR, UsedTemplate};
use quorus_proto::v1::{GroupStep, Step, Template, TemplateSpec, UseStep, WorkflowSpec, step::Kind};

use super::{each_step, fields::Parameters, fixed, inner_steps, origins::Origins, parameters, shipped};
use crate::{language::schema, workflow::defaults};

/// Maximum size of all uses together.
const EXPANDED_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Templates may use others up to this depth, as containers may be nested.
const DEPTH_MAX: usize = 16;
/// The code of a use whose template is missing.
pub(crate) const UNKNOWN_TEMPLATE: &str = "unknown-template";

/// A step that has become a group.
#[derive(Debug)]
pub(crate) struct Use {
    /// The key of the template in `spec.templates`.
    pub(crate) template: String,
    /// The id of the group.
    pub(crate) id: String,
    pub(crate) used: UsedTemplate,
}

/// Expands the templates of a workflow, and copies its defaults into the steps. Problems have the paths of the result.
pub(crate) fn resolve(spec: &mut WorkflowSpec, problems: &mut Vec<Problem>) -> Origins {
    let mut templates = std::mem::take(&mut spec.templates);
    templates.values_mut().for_each(shipped::add_later_fields);
    let mut expander =
        Expander { templates: &templates, checks: BTreeMap::new(), within: Vec::new(), bytes: 0, origins: Origins::default(), problems };
    let mut lists = [("spec.steps", &mut spec.steps), ("spec.finally", &mut spec.finally), ("spec.on_attention", &mut spec.on_attention)];
    for (path, steps) in &mut lists {
        expander.steps(path, steps);
    }
    let Expander { mut origins, .. } = expander;
    let used: BTreeSet<&String> = origins.uses.values().map(|found| &found.template).collect();
    for name in templates.keys().filter(|name| !used.contains(name)) {
        let problem = Problem::error(format!("spec.templates.{name}"), "unused-template", format!("no step uses the template `{name}`"));
        problems.push(problem.with_hint("its steps are not checked; use it, or remove it").as_warning());
    }
    if let Some(defaults) = spec.defaults.take() {
        defaults::apply(("spec.defaults", defaults), &mut lists, &mut origins, problems);
    }
    origins
}

struct Expander<'t> {
    templates: &'t BTreeMap<String, TemplateSpec>,
    /// The compiled schemas, by template.
    checks: BTreeMap<&'t str, UsedTemplate>,
    /// The templates that the current step is in.
    within: Vec<&'t str>,
    bytes: usize,
    origins: Origins,
    problems: &'t mut Vec<Problem>,
}

impl<'t> Expander<'t> {
    fn steps(&mut self, path: &str, steps: &mut [Step]) {
        for (index, step) in steps.iter_mut().enumerate() {
            let path = format!("{path}[{index}]");
            if !step.from_parameters.is_empty() {
                let message = "only the steps of a template have parameters";
                self.problems.push(Problem::error(format!("{path}.from_parameters"), "unknown-field", message));
            }
            if let Some(Kind::Use(wanted)) = step.kind.take_if(|kind| matches!(kind, Kind::Use(_))) {
                step.kind = Some(Kind::Group(self.group(&path, step, wanted)));
            } else if let Some((kind, inner)) = inner_steps(step) {
                self.steps(&format!("{path}.{kind}.steps"), inner);
            }
        }
    }

    fn group(&mut self, path: &str, step: &mut Step, wanted: UseStep) -> GroupStep {
        let local = |id: &str| format!("{}{TEMPLATE_SEPARATOR}{id}", step.id);
        let (name, template) = match self.find(path, &wanted.name) {
            Ok(found) => found,
            Err(problem) => {
                self.problems.extend(problem);
                // With a step in place of the template, the planner finds the other mistakes of the workflow.
                let stand_in = Step { id: local("unknown"), kind: Some(Kind::Set(Template { json: "null".into() })), ..Step::default() };
                step.with = None;
                self.origins
                    .uses
                    .insert(path.to_owned(), Use { template: wanted.name, id: step.id.clone(), used: UsedTemplate::default() });
                return GroupStep { steps: vec![stand_in], ..GroupStep::default() };
            }
        };
        let mut group = GroupStep { steps: template.steps.clone(), output: template.output.clone(), ..GroupStep::default() };
        each_step(&mut group.steps, &mut |inner| {
            inner.id = local(&inner.id);
            inner.needs.iter_mut().for_each(|need| need.step = local(&need.step));
        });
        let used = self.checks.entry(name).or_insert_with(|| parameters::compile(name, template, self.problems)).clone();
        let known = parameters::check((path, name), &mut step.with, used.input_schema.as_ref(), self.problems);
        let given = step.with.as_ref().and_then(|with| serde_json::from_str(&with.json).ok()).unwrap_or_default();
        let schema = used.input_schema.as_ref().unwrap_or(&serde_json::Value::Null);
        Parameters { known: &known, given, schema, templates: self.templates }.set_fields(
            &format!("{path}.group.steps"),
            &mut group.steps,
            self.problems,
        );
        fixed::put_in(&format!("{path}.group"), &mut group, &known, &mut self.bytes, self.problems);
        self.origins.uses.insert(path.to_owned(), Use { template: name.to_owned(), id: step.id.clone(), used });

        let inner = format!("{path}.group.steps");
        self.within.push(name);
        self.steps(&inner, &mut group.steps);
        self.within.pop();
        if let Some(defaults) = wanted.defaults {
            defaults::apply(
                (&format!("{path}.use.defaults"), defaults),
                &mut [(&inner, &mut group.steps)],
                &mut self.origins,
                self.problems,
            );
        }
        group
    }

    /// The template of a use. The error is `None` if it has been reported before.
    fn find(&mut self, path: &str, name: &str) -> Result<(&'t str, &'t TemplateSpec), Option<Problem>> {
        let error = |code, message: String| Problem::error(format!("{path}.use.name"), code, message);
        let Some((name, template)) = self.templates.get_key_value(name) else { return Err(Some(self.unknown(path, name))) };
        if let Some(first) = self.within.iter().position(|outer| outer == name) {
            let message = format!("templates use each other: {} -> {name}", self.within[first..].join(" -> "));
            return Err(Some(error("template-cycle", message).with_hint("for a recursion, start a child run with a `workflow` step")));
        }
        if self.within.len() == DEPTH_MAX {
            return Err(Some(error("too-deep", format!("templates are nested more than {DEPTH_MAX} deep"))));
        }
        self.bytes += template.encoded_len();
        if self.bytes <= EXPANDED_BYTES_MAX {
            return Ok((name, template));
        }
        let is_first = self.problems.iter().all(|known| known.code != "too-large");
        let problem = error("too-large", "the steps of all uses of templates have more than 16 MiB".to_owned());
        Err(is_first.then(|| problem.with_hint("use the template once, in a `for_each`")))
    }

    fn unknown(&self, path: &str, name: &str) -> Problem {
        let path = format!("{path}.use.name");
        if name.is_empty() {
            return Problem::error(path, "missing-field", "the name of the template is missing")
                .with_hint("for example `use: quorus/slack`");
        }
        let shipped: Vec<String> = shipped::names().collect();
        let known = self.templates.keys().chain(&shipped).map(String::as_str);
        let meant = shipped.iter().map(String::as_str).find(|full| full.split_once('/').is_some_and(|(_, short)| short == name));
        let hint = match meant.or_else(|| schema::closest(name, known)) {
            Some(meant) => format!("did you mean `{meant}`?"),
            None => "define it in `spec.templates`, or as a `Template`; `quorus templates list` shows those that you may use".to_owned(),
        };
        Problem::error(path, UNKNOWN_TEMPLATE, format!("there is no template `{name}`")).with_hint(hint)
    }
}
