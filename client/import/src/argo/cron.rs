//! Converts the times of a `CronWorkflow` to schedules.

use quorus_language::API_VERSION;
use serde_json::{Map, Value, json};

use super::{
    Refusal,
    inputs::Interface,
    scope::{SCHEDULED_TIME, Scope, Unit, global_parameter},
    settings::Settings,
    template::{Converter, member_of},
    text::{Piece, Text, embedded},
    workflow,
};

/// The time of a firing, in the expressions of a schedule.
const FIRING: &str = "schedule.local_time";
/// The shortest time for which a schedule catches up.
const CATCH_UP_SECONDS_MIN: u64 = 10;
/// Each pattern is compared with each other one.
const PATTERNS_MAX: usize = 100;

impl<'d> Converter<'_, 'd> {
    /// The workflow and the input for a `CronWorkflow` that only starts a WorkflowTemplate with its own arguments. It needs no workflow of
    /// its own, which would not share the lock of that template.
    pub(super) fn start_of_template(&mut self, settings: &Settings<'d>) -> Option<(String, Map<String, Value>)> {
        let [own, template] = settings.specs.as_slice() else { return None };
        let interface = self.definitions.interfaces.borrow().get(&template.document.position)?.clone();
        let changes_nothing = |(key, value): (&String, &Value)| match key.as_str() {
            "workflowTemplateRef" => true,
            "arguments" => value.as_object().is_some_and(|lists| lists.keys().all(|list| list == "parameters")),
            _ => template.value[key] == *value || workflow::LEFT_OUT.split(' ').any(|left_out| left_out == key),
        };
        let is_near = template.document.namespace_or_default() == self.document.namespace_or_default();
        if self.document.kind() != "CronWorkflow" || !is_near || !own.value.as_object()?.iter().all(changes_nothing) {
            return None;
        }
        let (mut unit, mut input, mut unread) = (Unit::of_workflow(false), timed_input(&interface), Vec::new());
        unit.set(SCHEDULED_TIME, Text::computed(FIRING));
        for parameter in own.list("arguments.parameters") {
            let value = own.document.obstacles.collect(|| self.default_of(&parameter, &Scope::new(&unit))).ok()??;
            let member = member_of(&format!("parameters.{}", parameter.name()));
            if value.0.iter().any(|piece| matches!(piece, Piece::Computed(expression) if expression != FIRING)) {
                return None;
            } else if interface.properties.contains_key(&member) {
                input.insert(member, value.written());
            } else {
                unread.push(parameter);
            }
        }
        if interface.required.iter().any(|member| !input.contains_key(member)) || (interface.is_listed && !unread.is_empty()) {
            return None;
        }
        unread.iter().for_each(|at| self.note(at, format!("the argument `{}` is left out: no step reads it", at.name())));
        Some((self.definitions.name(template.document).to_owned(), input))
    }

    /// Adds the schedules for the workflow of this definition.
    pub(super) fn own_schedules(&mut self, interface: &Interface) -> Result<(), Refusal> {
        self.schedules(json!({}), self.definitions.name(self.document), timed_input(interface))
    }

    /// Adds a schedule for each pattern.
    pub(super) fn schedules(&mut self, mut metadata: Value, workflow: &str, input: Map<String, Value>) -> Result<(), Refusal> {
        const LEFT_OUT: &str = "successfulJobsHistoryLimit failedJobsHistoryLimit workflowMetadata podGC ttlStrategy";
        let cron = self.document.root().need("spec")?;
        cron.allow(&format!("workflowSpec schedule schedules timezone concurrencyPolicy startingDeadlineSeconds suspend {LEFT_OUT}"));
        self.leave_out(&cron, LEFT_OUT);
        if let Some(suspend) = cron.get("suspend").filter(|_| cron.is_true("suspend")) {
            self.note(&suspend, "no schedule is written, because it is suspended; import it without `suspend` to get one");
            return Ok(());
        }
        let patterns = [cron.list("schedule"), cron.list("schedules")].concat();
        if patterns.len() > PATTERNS_MAX {
            return Err(cron.refusal(format!("at most {PATTERNS_MAX} patterns are converted"), "join them with lists such as `0,30`"));
        }
        for (position, at) in patterns.iter().enumerate() {
            if patterns[..position].iter().any(|earlier| !are_apart(&earlier.text(), &at.text())) {
                let message = "two patterns may name the same minute, in which Argo starts one run, and two schedules would start two";
                at.refuse(message, "write patterns with different minutes, hours or days of the week, as numbers");
            }
        }
        let overlap = match cron.get("concurrencyPolicy").map(|policy| (policy.text(), policy)) {
            None => "allow",
            Some((policy, _)) if policy == "Allow" || policy.is_empty() => "allow",
            Some((_, at)) if patterns.len() > 1 => {
                return Err(at.refusal(
                    "`overlap` is for one schedule, and there are several",
                    "give the workflow a `concurrency` in place of the policy",
                ));
            }
            Some((policy, _)) if policy == "Forbid" => "skip",
            Some((policy, _)) if policy == "Replace" => "terminate_other",
            Some((_, at)) => return Err(at.refusal("this is no policy", "one of: Allow, Forbid, Replace")),
        };
        let name = self.definitions.name(self.document);
        let seconds = cron.get("startingDeadlineSeconds").and_then(|seconds| seconds.value.as_u64()).unwrap_or(0).max(CATCH_UP_SECONDS_MIN);
        for (number, at) in (1..).zip(&patterns) {
            let pattern = at.text().replace('?', "*");
            if pattern.contains('=') || (!pattern.starts_with('@') && pattern.split_whitespace().count() != 5) {
                return Err(at.refusal("this pattern can't be converted", "write five fields, and the time zone in `timezone`"));
            }
            let mut spec = pattern.strip_prefix("@every ").map_or_else(|| json!({"cron": pattern}), |every| json!({"every": every}));
            if let Some(zone) = cron.get("timezone").filter(|_| spec.get("cron").is_some()) {
                spec["time_zone"] = zone.text().into();
            }
            (spec["overlap"], spec["catch_up_window"], spec["run"]) =
                (json!(overlap), json!(format!("{seconds}s")), json!({"workflow": workflow}));
            if !input.is_empty() {
                spec["run"]["input"] = input.clone().into();
            }
            metadata["name"] = if patterns.len() == 1 { name.into() } else { format!("{name}-{number}").into() };
            if let Some(namespace) = self.document.namespace() {
                metadata["namespace"] = namespace.into();
            }
            self.result.definitions.push(json!({"api_version": API_VERSION, "kind": "Schedule", "metadata": metadata, "spec": spec}));
        }
        if patterns.is_empty() { Err(cron.refusal("`schedules` is missing", "add it; Argo needs it, too")) } else { Ok(()) }
    }
}

/// The time of the firing, if the workflow reads it.
fn timed_input(interface: &Interface) -> Map<String, Value> {
    let member = Some(global_parameter(SCHEDULED_TIME)).filter(|member| interface.properties.contains_key(member));
    member.map(|member| (member, embedded(FIRING).into())).into_iter().collect()
}

/// True if two patterns surely never name the same minute.
fn are_apart(one: &str, two: &str) -> bool {
    let (one, two): (Vec<&str>, Vec<&str>) = (one.split_whitespace().collect(), two.split_whitespace().collect());
    let numbers = |field: Option<&&str>| {
        let range = |part: &str| {
            part.split_once('-').or(Some((part, part))).and_then(|(first, last)| Some(first.parse::<u8>().ok()?..=last.parse().ok()?))
        };
        field?.split(',').map(range).collect::<Option<Vec<_>>>().map(|ranges| ranges.into_iter().flatten().collect::<Vec<_>>())
    };
    let differ = |position: usize| {
        numbers(one.get(position)).zip(numbers(two.get(position))).is_some_and(|(one, two)| one.iter().all(|number| !two.contains(number)))
    };
    // A pattern with both kinds of days fires on each of them.
    let has_every_date = |fields: &[&str]| fields.get(2).is_some_and(|date| ["*", "?"].contains(date));
    differ(0) || differ(1) || differ(3) || (differ(4) && has_every_date(&one) && has_every_date(&two))
}
