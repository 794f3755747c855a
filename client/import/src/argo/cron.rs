//! Converts the times of a `CronWorkflow` to schedules.

use quorus_language::API_VERSION;
use serde_json::json;

use super::{
    Refusal,
    scope::{SCHEDULED_TIME, global_parameter},
    template::Converter,
};

/// The shortest time for which a schedule catches up.
const CATCH_UP_SECONDS_MIN: u64 = 10;

impl Converter<'_, '_> {
    /// Adds a schedule for each pattern. `is_timed` is true if the workflow reads the time of its firing.
    pub(super) fn schedules(&mut self, is_timed: bool) -> Result<(), Refusal> {
        const LEFT_OUT: &str = "successfulJobsHistoryLimit failedJobsHistoryLimit workflowMetadata";
        let cron = self.document.root().need("spec")?;
        cron.only(&format!("workflowSpec schedule schedules timezone concurrencyPolicy startingDeadlineSeconds suspend {LEFT_OUT}"))?;
        self.leave_out(&cron, LEFT_OUT);
        if let Some(suspend) = cron.get("suspend").filter(|_| cron.is_true("suspend")) {
            self.note(&suspend, "no schedule is written, because it is suspended; import it without `suspend` to get one");
            return Ok(());
        }
        let patterns = [cron.list("schedule"), cron.list("schedules")].concat();
        for (position, at) in patterns.iter().enumerate() {
            if patterns[..position].iter().any(|earlier| !are_apart(&earlier.text(), &at.text())) {
                let message = "two patterns may name the same minute, in which Argo starts one run, and two schedules would start two";
                return Err(at.refusal(message, "write patterns with different minutes, hours or days of the week, as numbers"));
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
        let (workflow, mut metadata) = (self.definitions.name(self.document), json!({}));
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
            if is_timed {
                spec["run"]["input"] = json!({global_parameter(SCHEDULED_TIME): "${schedule.local_time}"});
            }
            metadata["name"] = if patterns.len() == 1 { workflow.into() } else { format!("{workflow}-{number}").into() };
            if let Some(namespace) = self.document.namespace() {
                metadata["namespace"] = namespace.into();
            }
            self.result.definitions.push(json!({"api_version": API_VERSION, "kind": "Schedule", "metadata": metadata, "spec": spec}));
        }
        if patterns.is_empty() { Err(cron.refusal("`schedules` is missing", "add it; Argo needs it, too")) } else { Ok(()) }
    }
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
