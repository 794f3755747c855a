//! `sequential` becomes `needs` before a workflow is planned. So the engine knows only dependencies, and the stored definition stays
//! as it was written. Without `sequential`, lists whose order is probably meant get a warning.

use std::collections::BTreeSet;

use quorus_engine::Problem;
use quorus_proto::v1::{Accept, Need, RunOn, Step, Workflow, WorkflowSpec, step::Kind};

use crate::templates::{inner_steps, origins::Traced};

/// Gives the steps of a workflow and of its templates their `needs`, and removes `sequential`.
pub(crate) fn apply(spec: &mut WorkflowSpec) {
    let is_sequential = spec.sequential.take() == Some(true);
    list(&mut spec.steps, is_sequential, chain);
    for steps in [&mut spec.finally, &mut spec.on_attention] {
        list(steps, is_sequential, chain_always);
    }
    for template in spec.templates.values_mut() {
        list(&mut template.steps, template.sequential.take() == Some(true), chain);
    }
}

fn list(steps: &mut [Step], is_sequential: bool, order: fn(&mut [Step])) {
    if is_sequential {
        order(steps);
    }
    for step in steps {
        let (own, is_race) =
            if let Some(Kind::Group(group)) = &mut step.kind { (group.sequential.take(), group.race) } else { (None, false) };
        if let Some((_, inner)) = inner_steps(step) {
            list(inner, own.unwrap_or(is_sequential), if is_race { |_| {} } else { chain });
        }
    }
}

/// A step that only runs after some ends of others is often skipped. The steps after it wait for it, and are not skipped with it.
fn chain(steps: &mut [Step]) {
    let (mut last_usual, mut conditional): (Option<String>, Vec<String>) = (None, Vec::new());
    for step in steps {
        let is_usual = matches!(step.run_on(), RunOn::Unspecified | RunOn::Success) && step.needs.iter().all(|need| need.accept.is_empty());
        // Further needs would make it run after other failures than the named ones.
        if step.run_on() != RunOn::Failure || step.needs.is_empty() {
            let awaited = if is_usual { &conditional[..] } else { &conditional[conditional.len().saturating_sub(1)..] };
            let any_end = [Accept::Succeeded, Accept::Failed, Accept::Skipped].map(i32::from);
            let needs = last_usual.iter().map(|id| (id, Vec::new())).chain(awaited.iter().map(|id| (id, any_end.to_vec())));
            let written: BTreeSet<String> = step.needs.iter().map(|need| need.step.clone()).chain([step.id.clone()]).collect();
            step.needs.extend(needs.filter(|(id, _)| !written.contains(*id)).map(|(id, accept)| Need { step: id.clone(), accept }));
        }
        if is_usual {
            (last_usual, conditional) = (Some(step.id.clone()), Vec::new());
        } else {
            conditional.push(step.id.clone());
        }
    }
}

/// In `finally` and `on_attention`, a cleanup that fails must not keep the alert after it from being sent.
fn chain_always(steps: &mut [Step]) {
    let mut previous: Option<String> = None;
    for step in steps {
        if let Some(before) = previous.replace(step.id.clone()).filter(|before| step.needs.is_empty() && *before != step.id) {
            step.needs.push(Need { step: before, accept: Vec::new() });
            if step.run_on() == RunOn::Unspecified {
                step.set_run_on(RunOn::Always);
            }
        }
    }
}

/// Warns of steps that run at the same time, although the author probably expects their order.
pub(crate) fn warnings(workflow: &Workflow) -> Vec<Traced> {
    let mut spec = workflow.spec.clone().unwrap_or_default();
    let mut problems = Vec::new();
    warn(("spec.steps", "`spec`"), &mut spec.steps, (spec.sequential, false), &mut problems);
    for (name, template) in spec.templates.iter_mut().filter(|(_, template)| template.copied_from.is_empty()) {
        warn((&format!("spec.templates.{name}.steps"), "the template"), &mut template.steps, (template.sequential, false), &mut problems);
    }
    problems.into_iter().map(|problem| Traced { problem: problem.as_warning(), within: None, unknown: None, is_misspelt: false }).collect()
}

/// `owner` names where `sequential` can be written. `is_awaited` is true for the steps of a group that another step needs.
fn warn((path, owner): (&str, &str), steps: &mut [Step], (sequential, is_awaited): (Option<bool>, bool), problems: &mut Vec<Problem>) {
    let needed: BTreeSet<String> = steps.iter().flat_map(|step| &step.needs).map(|need| need.step.clone()).collect();
    let acting: Vec<(usize, &Step)> = steps.iter().enumerate().filter(|(_, step)| may_act(step)).collect();
    let is_unneeded = |(_, step): &(usize, &Step)| matches!(step.kind, Some(Kind::Approval(_))) && !needed.contains(&step.id);
    let approval = steps.iter().enumerate().find(is_unneeded).filter(|_| sequential != Some(true) && !is_awaited);
    let later =
        |at: usize, ask: &Step| acting.iter().find(|(index, step)| *index > at && ask.needs.iter().all(|need| need.step != step.id));
    if let Some((index, ask, (_, later))) = approval.and_then(|(index, ask)| Some((index, ask, later(index, ask)?))) {
        let message = format!("no step needs the approval `{}`, so `{}` runs while it waits", ask.id, later.id);
        let hint = format!("give `{}` `needs: [{}]`, or write `sequential: true` in {owner}", later.id, ask.id);
        problems.push(Problem::error(format!("{path}[{index}]"), "unneeded-approval", message).with_hint(hint));
    } else if let [(_, first), (index, second), ..] = acting[..]
        && sequential.is_none()
        && needed.is_empty()
    {
        let message = format!("`{}` does not wait for `{}`: steps without `needs` all begin at once", second.id, first.id);
        let hint = format!("write `sequential: true` in {owner} to run them in their order, or `sequential: false` if this is meant");
        problems.push(Problem::error(format!("{path}[{index}]"), "unordered-steps", message).with_hint(hint));
    }
    for (index, step) in steps.iter_mut().enumerate() {
        let is_needed = sequential == Some(true) || needed.contains(&step.id);
        let inside = match &step.kind {
            // The branches of a race begin together. Each counts like a list of its own.
            Some(Kind::Group(group)) if group.race => None,
            Some(Kind::Group(group)) => Some((group.sequential.or(sequential), is_needed)),
            _ => Some((sequential, false)),
        };
        let Some((kind, inner)) = inner_steps(step) else { continue };
        let path = format!("{path}[{index}].{kind}.steps");
        match inside {
            Some(inside) => warn((&path, owner), inner, inside, problems),
            None => inner.iter_mut().enumerate().for_each(|(index, branch)| {
                let own = if let Some(Kind::Group(group)) = &branch.kind { group.sequential } else { None };
                if let Some((kind, steps)) = inner_steps(branch) {
                    warn((&format!("{path}[{index}].{kind}.steps"), owner), steps, (own.or(sequential), false), problems);
                }
            }),
        }
    }
}

/// False for steps that certainly change nothing.
pub(super) fn may_act(step: &Step) -> bool {
    match &step.kind {
        _ if step.read_only => false,
        Some(Kind::Http(http)) => {
            !matches!(http.method.to_uppercase().as_str(), "" | "GET" | "HEAD") || http.body.is_some() || http.form.is_some()
        }
        Some(Kind::Task(_) | Kind::Emit(_) | Kind::Workflow(_) | Kind::Use(_) | Kind::Group(_) | Kind::ForEach(_) | Kind::Repeat(_)) => {
            true
        }
        _ => false,
    }
}
