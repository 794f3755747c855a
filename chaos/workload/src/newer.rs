//! Rewrites drawn steps so that they use templates and races.

use quorus_chaos_base::random::Rng;

use super::model::{Kind, Need, Retry, Step, Undo, Work};

/// Turns some groups into uses of templates, and some steps into races that only they can win.
pub(crate) fn rewrite(steps: &mut [Step], rng: &mut Rng) {
    for step in steps {
        if let Some(inside) = inside(&mut step.kind) {
            rewrite(inside, rng);
        }
        match &mut step.kind {
            Kind::Group(steps) if !reads_item(steps) && rng.chance(0.6) => {
                rename(steps, &format!("{}-", step.id));
                step.kind = Kind::Use(std::mem::take(steps));
            }
            Kind::Task(_) | Kind::Child { .. } | Kind::Group(_) if rng.chance(0.15) => race(step, rng),
            _ => {}
        }
    }
}

fn inside(kind: &mut Kind) -> Option<&mut Vec<Step>> {
    match kind {
        Kind::Group(steps) | Kind::Use(steps) | Kind::Race(steps) | Kind::ForEach { steps, .. } | Kind::Repeat { steps, .. } => Some(steps),
        _ => None,
    }
}

/// True if a step reads the item of a loop around these steps. A template can't.
fn reads_item(steps: &[Step]) -> bool {
    steps.iter().any(|step| match &step.kind {
        Kind::Task(work) => work.by_item || step.undo.as_ref().is_some_and(|undo| undo.work.by_item),
        Kind::ForEach { .. } => false,
        other => other.inside().is_some_and(|(steps, _)| reads_item(steps)),
    })
}

fn rename(steps: &mut [Step], prefix: &str) {
    for step in steps {
        step.id.insert_str(0, prefix);
        step.needs.iter_mut().for_each(|need| need.step.insert_str(0, prefix));
        if let Some(inside) = inside(&mut step.kind) {
            rename(inside, prefix);
        }
    }
}

/// Moves the work of a step into a branch. The other branch has a task with a compensation, and fails after it.
fn race(step: &mut Step, rng: &mut Rng) {
    let named = |suffix: &str| format!("{}_{suffix}", step.id);
    let work = Work { ms: rng.between(0, 200), ..Work::default() };
    let tries = Step { undo: Some(Undo { work: work.clone(), retry: Retry::DEFAULT }), ..Step::plain(named("tries"), Kind::Task(work)) };
    let needs = vec![Need { step: tries.id.clone(), accept: Vec::new() }];
    let gives_up = Step { needs, ..Step::plain(named("gives_up"), Kind::Silence { timeout_ms: rng.between(10, 400) }) };
    let drops_out = |step| Step { continue_on_error: true, ..step };
    let loser = drops_out(Step::plain(named("loses"), Kind::Group(vec![tries, gives_up])));
    let winner = Step { retry: step.retry.take(), undo: step.undo.take(), ..Step::plain(named("wins"), step.kind.clone()) };
    step.kind = Kind::Race(vec![drops_out(winner), loser]);
}
