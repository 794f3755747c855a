//! Plans `group`, `for_each` and `repeat` steps.

use serde_json::Value;

use crate::expr::{Reading, Template};
use crate::plan::expressions::{Compiler, ExpressionPosition};
use crate::plan::reads::Reader;
use crate::plan::types::{PlannedExpression, PlannedForEach, PlannedGroup, PlannedRepeat, PlannedTemplate, Tolerance};
use crate::{ForEachDefinition, GroupDefinition, PlannedParameters, RepeatDefinition, expr::Root};

const PARALLEL: u32 = 10;
const PARALLEL_MAX: u32 = 1_000;
const ITERATIONS_MAX: u32 = 10_000;
const BRANCHES_MAX: usize = 100;

impl Compiler<'_> {
    pub(super) fn group(&mut self, at: &ExpressionPosition, vertex: usize, group: &GroupDefinition, with: Option<&Value>) -> PlannedGroup {
        self.has_steps(at, vertex, "group");
        if group.race {
            self.check_race(at, vertex);
        }
        let parameters = group.used.as_ref().map(|used| {
            let with = self.template(at, ".with", with.unwrap_or(&Value::Object(Default::default())));
            Box::new(PlannedParameters { template: used.name.clone(), with, check: used.check.clone() })
        });
        let reading = if parameters.is_some() { Reading { template: Some(vertex), ..Reading::RUN } } else { at.reading };
        let inside = ExpressionPosition { reader: Reader::Inside(vertex), reading, ..at.clone() };
        let output = group.output.as_ref().map(|output| PlannedTemplate(self.template(&inside, ".group.output", output)));
        PlannedGroup { output, guard: self.flat.vertices[vertex].guard, race: group.race, parameters }
    }

    fn check_race(&mut self, at: &ExpressionPosition, vertex: usize) {
        let flat = self.flat;
        let branches = &flat.vertices[vertex].body;
        if branches.len() > BRANCHES_MAX {
            let message = format!("a race has at most {BRANCHES_MAX} steps, and this one has {}", branches.len());
            self.error(format!("{}.group.race", at.path), "too-many-steps", message, "");
        }
        for branch in
            branches.iter().map(|branch| &flat.vertices[*branch]).filter(|branch| branch.step().is_some_and(|step| !step.needs.is_empty()))
        {
            let hint = "put the steps of one branch into a `group` of their own";
            self.error(format!("{}.needs", branch.path), "field-not-allowed", "all steps of a race begin together", hint);
        }
        let inside = (vertex + 1..flat.vertices.len()).filter(|step| flat.vertices[*step].step().is_some());
        for step in inside.take_while(|step| flat.containers(*step).any(|container| container == vertex)) {
            if flat.vertices[step].step().is_some_and(|step| step.point_of_no_return) {
                let (path, message) =
                    (format!("{}.point_of_no_return", flat.vertices[step].path), "a step in a race may lose, and is undone then");
                self.error(path, "field-not-allowed", message, "put the step after the race");
            }
        }
    }

    pub(super) fn for_each(&mut self, at: &ExpressionPosition, vertex: usize, each: &ForEachDefinition) -> Option<PlannedForEach> {
        let path = format!("{}.for_each", at.path);
        self.has_steps(at, vertex, "for_each");
        for (field, value) in [("max_parallel", each.max_parallel), ("compensate_parallel", each.compensate_parallel)] {
            if value > PARALLEL_MAX {
                self.error(format!("{path}.{field}"), "invalid-parallel", format!("{value} is more than {PARALLEL_MAX}"), "");
            }
        }
        if let Some(percent) = each.max_failures_percent {
            if each.max_failures > 0 {
                let message = "give either `max_failures` or `max_failures_percent`";
                self.error(format!("{path}.max_failures_percent"), "more-than-one", message, "");
            }
            if !(0.0..=100.0).contains(&percent) {
                let message = format!("{percent} is not a percentage");
                self.error(format!("{path}.max_failures_percent"), "invalid-percentage", message, "0 to 100");
            }
        }
        let inside = ExpressionPosition {
            reader: Reader::Inside(vertex),
            reading: Reading { item: Some(vertex), index: Some(vertex), ..at.reading },
            ..at.clone()
        };
        let collect = each.collect.as_ref().map(|collect| PlannedTemplate(self.template(&inside, ".for_each.collect", collect)));
        let of_item = ExpressionPosition { reading: Reading { base: false, steps: false, carried: None, ..inside.reading }, ..inside };
        let item_name = each.item_name.as_ref().map(|name| self.item_name(&of_item, name));
        let Some(items) = &each.items else {
            self.error(format!("{path}.in"), "missing-items", "nothing says what to do it for", "for example in: \"${input.regions}\"");
            return None;
        };
        let known = self.problems.len();
        let template = self.template(at, ".for_each.in", items);
        // An expression with a mistake is left out of its template, which then looks like a text.
        if self.problems[known..].iter().all(|problem| problem.warning)
            && (matches!(&template, Template::Literal(value) if !value.is_array())
                || matches!(&template, Template::Text(_) | Template::Object(_)))
        {
            let what = match items {
                Value::String(_) => "a text",
                Value::Object(_) => "a mapping",
                Value::Null | Value::Bool(_) | Value::Number(_) | Value::Array(_) => "no list",
            };
            let hint = "a list, or a single `${...}` whose value is one";
            self.error(format!("{path}.in"), "not-a-list", format!("`in` must be a list, this is {what}"), hint);
        }
        Some(PlannedForEach {
            items: PlannedTemplate(template),
            item_name,
            max_parallel: if each.max_parallel == 0 { PARALLEL } else { each.max_parallel },
            stagger: each.stagger,
            tolerance: each.max_failures_percent.map_or(Tolerance::Items(each.max_failures), Tolerance::Percent),
            on_item_failure: each.on_item_failure,
            collect,
            compensate_parallel: each.compensate_parallel.max(1),
        })
    }

    fn item_name(&mut self, at: &ExpressionPosition, name: &str) -> PlannedTemplate {
        let known = self.problems.len();
        let template = self.text(at, ".for_each.item_name", name);
        let hint = "the name of an item is made of `item`, `index` and `constants`, for example \"${item.host}\"";
        for problem in self.problems[known..].iter_mut().filter(|problem| problem.code == "unknown-root") {
            problem.hint = Some(hint.to_owned().into());
        }
        if self.problems.len() == known && matches!(template, Template::Literal(_)) {
            self.error(format!("{}.for_each.item_name", at.path), "same-name", "all items would have this name", hint);
        }
        PlannedTemplate(template)
    }

    pub(super) fn repeat(&mut self, at: &ExpressionPosition, vertex: usize, repeat: &RepeatDefinition) -> Option<PlannedRepeat> {
        let path = format!("{}.repeat", at.path);
        self.has_steps(at, vertex, "repeat");
        match repeat.max_iterations {
            0 => {
                let message = "`max_iterations` is missing: nothing is repeated without a bound";
                self.error(format!("{path}.max_iterations"), "missing-iterations", message, "for example max_iterations: 100");
            }
            many if many > ITERATIONS_MAX => {
                let message = format!("{many} iterations are more than {ITERATIONS_MAX}");
                self.error(format!("{path}.max_iterations"), "too-many-iterations", message, "");
            }
            _ => {}
        }
        if repeat.initial.is_some() && repeat.next.is_none() {
            let hint = "add `next`, which computes the value for the next iteration";
            self.error(
                format!("{path}.initial"),
                "missing-field",
                "`initial` is the first value of `carried`, but nothing is carried",
                hint,
            );
        }
        let inside = |carried: Root| {
            let reading =
                Reading { index: Some(vertex), carried: repeat.next.as_ref().map(|_| carried).or(at.reading.carried), ..at.reading };
            ExpressionPosition { reader: Reader::Inside(vertex), reading, ..at.clone() }
        };
        let initial = repeat.initial.as_ref().map(|initial| PlannedTemplate(self.template(at, ".repeat.initial", initial)));
        let next = repeat.next.as_ref().map(|next| PlannedTemplate(self.template(&inside(Root::Carried(vertex)), ".repeat.next", next)));
        let inside = inside(Root::CarriedOut(vertex));
        let output = repeat.output.as_ref().map(|output| PlannedTemplate(self.template(&inside, ".repeat.output", output)));
        if repeat.until.is_empty() {
            let hint = "for example until: \"steps.check.output.done\"";
            self.error(format!("{path}.until"), "missing-condition", "nothing says when it is done", hint);
            return None;
        }
        let until = PlannedExpression(self.expression(&inside, ".repeat.until", &repeat.until)?);
        Some(PlannedRepeat { until, interval: repeat.interval, max_iterations: repeat.max_iterations, output, initial, next })
    }

    fn has_steps(&mut self, at: &ExpressionPosition, vertex: usize, kind: &str) {
        let is_empty = match self.flat.vertices[vertex].kind() {
            Some(crate::Kind::Group(group)) => group.steps.is_empty(),
            Some(crate::Kind::ForEach(each)) => each.steps.is_empty(),
            Some(crate::Kind::Repeat(repeat)) => repeat.steps.is_empty(),
            _ => false,
        };
        if is_empty {
            self.error(format!("{}.{kind}.steps", at.path), "no-steps", format!("a `{kind}` needs at least one step"), "");
        }
    }
}
