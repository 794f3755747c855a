//! Converts exit handlers, and the hooks that wait for a status of their step or workflow.

use serde_json::{Value, json};

use super::{Refusal, document::At, graph::in_reading_order, loops::is_loop, scope::Scope, template::Converter};

const OF_HOOK: &str = "template templateRef arguments";

/// When a hook runs.
#[derive(Clone, Copy, PartialEq)]
enum Moment {
    Start,
    Success,
    Failure,
    End,
}

impl<'d> Converter<'_, 'd> {
    /// The steps for the hooks of the step with this id. One without `needs` begins together with it: see [`begin_together`].
    pub(super) fn hooks_of_step(&mut self, step: &At<'d>, id: &str, scope: &Scope<'_>) -> Result<Vec<Value>, Refusal> {
        let (name, exit) = (step.name(), step.get("hooks").and_then(|hooks| hooks.get("exit")));
        if let Some(at) = step.get("hooks").or_else(|| step.get("onExit")).filter(|at| is_loop(step) && *at.value != json!({})) {
            return Err(at.refusal("a hook or an exit handler of a loop can't be converted", "move it into a template"));
        }
        let subjects = ["steps", "tasks"].map(|list| format!("{list}.{name}.status"));
        let mut hooks = self.hooks(step.get("hooks"), &subjects, &format!("{name}-"), scope);
        let handler = match (exit, step.get("onExit")) {
            (Some(hook), _) => Some((self.exit_hook(&hook)?, hook)),
            (None, Some(name)) => Some((step.document.template(&name)?, name)),
            (None, None) => None,
        };
        if let Some((template, caller)) = handler {
            hooks.push((Moment::End, self.call(&template, &caller, scope, &format!("{name}-exit"))?.steps.remove(0)));
        }
        let placed = |(moment, mut hook): (Moment, Value)| {
            let condition = match moment {
                Moment::Start => return hook,
                Moment::Success => "== 'succeeded'",
                Moment::Failure => "== 'failed'",
                Moment::End => "in ['succeeded', 'failed']",
            };
            (hook["needs"], hook["run_on"], hook["if"]) = (json!([id]), json!("always"), json!(format!("steps.{id}.status {condition}")));
            hook
        };
        Ok(hooks.into_iter().map(placed).collect())
    }

    /// The steps for the hooks of a workflow, without its exit handler: those for its `steps`, and those for its `finally`.
    pub(super) fn hooks_of_workflow(&mut self, hooks: Option<At<'d>>, scope: &Scope<'_>) -> (Vec<Value>, Vec<Value>) {
        let (mut first, mut last) = (Vec::new(), Vec::new());
        for (moment, mut hook) in self.hooks(hooks, &["workflow.status".to_owned()], "", scope) {
            match moment {
                Moment::Success => hook["if"] = "run.status == 'succeeded'".into(),
                Moment::Failure => hook["if"] = "run.status != 'succeeded'".into(),
                Moment::Start | Moment::End => {}
            }
            if moment == Moment::Start { &mut first } else { &mut last }.push(in_reading_order(hook));
        }
        (first, last)
    }

    /// The template of the hook `exit`.
    pub(super) fn exit_hook(&self, hook: &At<'d>) -> Result<At<'d>, Refusal> {
        hook.allow(OF_HOOK);
        self.definitions.target(hook)
    }

    /// The steps for all hooks except `exit`. `subjects` are the spellings of the status that they may wait for.
    fn hooks(&mut self, hooks: Option<At<'d>>, subjects: &[String], prefix: &str, scope: &Scope<'_>) -> Vec<(Moment, Value)> {
        let Some(hooks) = hooks else { return Vec::new() };
        let Some(all) = hooks.value.as_object() else {
            hooks.allow("");
            return Vec::new();
        };
        let mut steps = Vec::new();
        for (name, hook) in all.keys().filter(|name| *name != "exit").filter_map(|name| Some((name, hooks.get(name)?))) {
            hook.allow(&format!("{OF_HOOK} expression"));
            let moment = hook.pass(hook.need("expression").and_then(|condition| moment(&condition, subjects)).map(Some));
            let body = self.definitions.target(&hook).and_then(|template| self.call(&template, &hook, scope, &format!("{prefix}{name}")));
            let Some((moment, mut step)) = moment.zip(hook.pass(body).steps.pop()) else { continue };
            if moment == Moment::Start {
                self.note(&hook, "this hook begins together with what it watches, and does not wait until a pod runs");
            }
            // In Argo, the failure of a hook changes no other status.
            step["continue_on_error"] = true.into();
            steps.push((moment, step));
        }
        steps
    }
}

/// Gives the hooks after a step that begin together with it the conditions of that step.
pub(super) fn begin_together(steps: &mut [Value]) {
    let [first, hooks @ ..] = steps else { return };
    for hook in hooks.iter_mut().filter(|hook| hook.get("needs").is_none()) {
        for (key, value) in ["needs", "run_on", "if"].into_iter().filter_map(|key| Some((key, first.get(key)?))) {
            hook[key] = value.clone();
        }
    }
}

/// Reads a condition such as `workflow.status == "Failed" || workflow.status == "Error"`.
fn moment(condition: &At<'_>, subjects: &[String]) -> Result<Moment, Refusal> {
    let source = condition.text().replace('\'', "\"").replace(" or ", "||").replace("[\"", ".").replace("\"]", "");
    let source: String = source.split_whitespace().collect();
    let phase = |comparison: &str| {
        let (subject, phase) = comparison.split_once("==")?;
        let phase = phase.strip_prefix('"')?.strip_suffix('"')?;
        let known = ["Running", "Succeeded", "Failed", "Error"].into_iter().find(|known| *known == phase);
        known.filter(|_| subjects.iter().any(|own| own == subject))
    };
    let phases: Vec<&str> = source.split("||").map(phase).collect::<Option<_>>().unwrap_or_default();
    match ["Running", "Succeeded", "Failed", "Error"].map(|phase| phases.contains(&phase)) {
        [true, ..] => Ok(Moment::Start),
        [_, true, true, _] => Ok(Moment::End),
        [_, true, false, false] => Ok(Moment::Success),
        [_, false, true, _] => Ok(Moment::Failure),
        [.., true] => Err(condition.refusal("Quorus does not tell errors from failures", "ask for `Failed`, too")),
        _ => {
            let message = "a hook can only wait until its own step or workflow is `Running`, `Succeeded` or `Failed`";
            Err(condition.refusal(message, "use `finally`, a step with `run_on`, or a Notifier"))
        }
    }
}
