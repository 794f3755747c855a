//! Turns each `use` into a group with the steps of its template.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use quorus_engine::{Problem, STEPS_MAX, StepId, TEMPLATE_SEPARATOR, UsedTemplate};
use quorus_proto::v1::{Compensation, GroupStep, Step, Template, TemplateSpec, UseStep, WorkflowSpec, compensation, step::Kind};

use super::{each_step, fields::Parameters, fixed, inner_steps, origins::Origins, parameters, shipped};
use crate::{
    language::schema,
    workflow::{
        defaults, order,
        size::{Size, values_in},
    },
};

/// Maximum size of all uses together.
const EXPANDED_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Templates may use others up to this depth, as containers may be nested.
const DEPTH_MAX: usize = 16;
/// After this many problems, no more hints are searched.
pub(super) const HINTED_MAX: usize = 100;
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
/// Stops as soon as `size` has an excess, and leaves the workflow incomplete.
pub(crate) fn resolve(spec: &mut WorkflowSpec, size: &Size, problems: &mut Vec<Problem>) -> Origins {
    order::apply(spec);
    let mut templates = std::mem::take(&mut spec.templates);
    templates.values_mut().for_each(shipped::add_later_fields);
    let with_patterns =
        templates.values().filter_map(|one| one.input_schema.as_ref()).filter(|schema| schema.json.contains("pattern")).count();
    let mut expander = Expander {
        templates: &templates,
        checks: BTreeMap::new(),
        within: Vec::new(),
        bytes: 0,
        step_count: 0,
        with_patterns,
        size,
        origins: Origins::default(),
        problems,
    };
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
    if let Some(defaults) = spec.defaults.take().filter(|_| size.excess().is_none()) {
        defaults::apply(("spec.defaults", defaults), &mut lists, &mut origins, problems);
    }
    origins
}

struct Expander<'t> {
    templates: &'t BTreeMap<String, TemplateSpec>,
    /// The compiled schemas, by template.
    checks: BTreeMap<&'t str, parameters::Compiled>,
    /// How many of these schemas share the memory for regular expressions.
    with_patterns: usize,
    /// The templates that the current step is in.
    within: Vec<&'t str>,
    bytes: usize,
    /// The steps that were copied from templates.
    step_count: usize,
    size: &'t Size,
    origins: Origins,
    problems: &'t mut Vec<Problem>,
}

impl<'t> Expander<'t> {
    fn steps(&mut self, path: &str, steps: &mut [Step]) {
        for (index, step) in steps.iter_mut().enumerate() {
            if self.size.excess().is_some() {
                return;
            }
            let path = format!("{path}[{index}]");
            if !step.from_parameters.is_empty() {
                let message = "only the steps of a template have parameters";
                self.problems.push(Problem::error(format!("{path}.from_parameters"), "unknown-field", message));
            }
            if let Some(Kind::Use(wanted)) = step.kind.take_if(|kind| matches!(kind, Kind::Use(_))) {
                step.kind = Some(Kind::Group(self.group(&path, (&step.id, &mut step.with), wanted)));
            } else if let Some((kind, inner)) = inner_steps(step) {
                self.steps(&format!("{path}.{kind}.steps"), inner);
            }
            if let Some(undo) = &mut step.compensate {
                self.compensation(&format!("{path}.compensate"), &step.id, undo);
            }
        }
    }

    fn compensation(&mut self, path: &str, step: &str, undo: &mut Compensation) {
        match undo.kind.take_if(|kind| matches!(kind, compensation::Kind::Use(_) | compensation::Kind::Group(_))) {
            Some(compensation::Kind::Use(wanted)) => {
                let mut group = self.group(path, (StepId::from(step).compensation().as_str(), &mut undo.with), wanted);
                // Nothing undoes a compensation.
                each_step(&mut group.steps, &mut |inner| (inner.compensate, inner.point_of_no_return) = (None, false));
                undo.kind = Some(compensation::Kind::Group(group));
            }
            Some(_) => {
                let problem = Problem::error(path, "field-not-allowed", "a compensation can't be a `group`");
                self.problems.push(problem.with_hint("write its steps as a template in `spec.templates`, and name that in `use`"));
            }
            None => {}
        }
    }

    fn group(&mut self, path: &str, (id, with): (&str, &mut Option<Template>), wanted: UseStep) -> GroupStep {
        let local = |inner: &str| format!("{id}{TEMPLATE_SEPARATOR}{inner}");
        let (name, template) = match self.find(path, &wanted.name) {
            Ok(found) => found,
            Err(problem) => {
                self.problems.push(problem);
                // With a step in place of the template, the planner finds the other mistakes of the workflow.
                let stand_in = Step { id: local("unknown"), kind: Some(Kind::Set(Template { json: "null".into() })), ..Step::default() };
                *with = None;
                self.origins.uses.insert(path.to_owned(), Use { template: wanted.name, id: id.to_owned(), used: UsedTemplate::default() });
                return GroupStep { steps: vec![stand_in], ..GroupStep::default() };
            }
        };
        let mut group = GroupStep { steps: template.steps.clone(), output: template.output.clone(), ..GroupStep::default() };
        each_step(&mut group.steps, &mut |inner| {
            self.step_count += 1;
            if self.size.add_values(path, inner.needs.len()) && self.size.add_copied(path, (1 + inner.needs.len()) * id.len()) {
                inner.id = local(&inner.id);
                inner.needs.iter_mut().for_each(|need| need.step = local(&need.step));
            }
        });
        self.bytes += template.encoded_len();
        if !self.has_room(path) {
            return group;
        }
        let used = UsedTemplate { name: name.to_owned(), ..self.give_parameters(path, (name, template), with, &mut group) };
        shipped::let_reads_repeat(template, &mut group.steps);
        self.origins.uses.insert(path.to_owned(), Use { template: name.to_owned(), id: id.to_owned(), used });

        let inner = format!("{path}.group.steps");
        self.within.push(name);
        self.steps(&inner, &mut group.steps);
        self.within.pop();
        if let Some(defaults) = wanted.defaults.filter(|_| self.size.excess().is_none()) {
            let copied = defaults::apply(
                (&format!("{path}.use.defaults"), defaults),
                &mut [(&inner, &mut group.steps)],
                &mut self.origins,
                self.problems,
            );
            self.size.add_copied(path, copied);
        }
        group
    }

    fn has_room(&self, path: &str) -> bool {
        let (code, message) = if self.step_count > STEPS_MAX {
            ("too-many-steps", format!("the uses of templates have more than {STEPS_MAX} steps"))
        } else if self.bytes > EXPANDED_BYTES_MAX {
            ("too-large", "the steps of all uses of templates have more than 16 MiB".to_owned())
        } else {
            return self.size.excess().is_none();
        };
        self.size.refuse(Problem::error(format!("{path}.use.name"), code, message).with_hint("use the template once, in a `for_each`"));
        false
    }

    /// Checks the `with` of a use, and puts its known values into the steps.
    fn give_parameters(
        &mut self,
        path: &str,
        (name, template): (&'t str, &TemplateSpec),
        with: &mut Option<Template>,
        group: &mut GroupStep,
    ) -> UsedTemplate {
        let (size, templates, reported) = (self.size, self.templates, self.problems.len());
        // Each use has a copy of the schema.
        let texts = template.input_schema.iter().map(|schema| &schema.json).chain(with.iter().map(|with| &with.json));
        if !size.add_values(path, texts.map(|json| values_in(json)).sum()) {
            return UsedTemplate::default();
        }
        let compiled =
            self.checks.entry(name).or_insert_with(|| parameters::compile(name, template, (size.age, self.with_patterns), self.problems));
        let (known, given) = parameters::check((path, name), with, compiled, self.problems);
        let schema = compiled.used.input_schema.as_ref().unwrap_or(&serde_json::Value::Null);
        self.problems.extend(shipped::run_in_image(path, (template, schema), &given, &mut group.steps).err());
        Parameters { known: &known, given, schema, templates, size }.set_fields(
            &format!("{path}.group.steps"),
            &mut group.steps,
            self.problems,
        );
        fixed::put_in(&format!("{path}.group"), group, &known, (&mut self.bytes, size), self.problems);
        // Each use repeats the mistakes of its template.
        size.add_copied(path, self.problems[reported..].iter().map(|problem| problem.to_string().len()).sum());
        compiled.used.clone()
    }

    /// The template of a use.
    fn find(&self, path: &str, name: &str) -> Result<(&'t str, &'t TemplateSpec), Problem> {
        let error = |code, message: String| Problem::error(format!("{path}.use.name"), code, message);
        let Some((name, template)) = self.templates.get_key_value(name) else { return Err(self.unknown(path, name)) };
        if let Some(first) = self.within.iter().position(|outer| outer == name) {
            let message = format!("templates use each other: {} -> {name}", self.within[first..].join(" -> "));
            return Err(error("template-cycle", message).with_hint("for a recursion, start a child run with a `workflow` step"));
        }
        if self.within.len() == DEPTH_MAX {
            return Err(error("too-deep", format!("templates are nested more than {DEPTH_MAX} deep")));
        }
        Ok((name, template))
    }

    /// The problem of an unknown template has a hint only if it has a successor, or if another name is close.
    fn unknown(&self, path: &str, name: &str) -> Problem {
        let path = format!("{path}.use.name");
        if name.is_empty() {
            return Problem::error(path, "missing-field", "the name of the template is missing")
                .with_hint("for example `use: quorus/slack`");
        }
        if let Some(removed) = shipped::removed(name) {
            return Problem::error(path, UNKNOWN_TEMPLATE, format!("`quorus/sql` has replaced the template `{name}`"))
                .with_hint(removed.change);
        }
        let shipped: Vec<String> = shipped::names().collect();
        let known = self.templates.keys().chain(&shipped).map(String::as_str).take_while(|_| self.problems.len() < HINTED_MAX);
        let meant = shipped.iter().map(String::as_str).find(|full| full.split_once('/').is_some_and(|(_, short)| short == name));
        let hint = meant.or_else(|| schema::closest(name, known)).map(|meant| format!("did you mean `{meant}`?").into());
        Problem { hint, ..Problem::error(path, UNKNOWN_TEMPLATE, format!("there is no template `{name}`")) }
    }
}
