//! Converts the retries and the time limits of a template.

use serde_json::{Map, Value, json};

use super::{
    Refusal,
    document::At,
    expression,
    scope::{Scope, Unit},
    template::{Converter, duration, fixed, has_pod, is_single, number},
    text::Text,
};

/// The most attempts that a step can have.
const ATTEMPTS_MAX: u64 = 1_000;

impl Converter<'_, '_> {
    /// The fields of a step for the retries and the time limits of its template.
    pub(super) fn time_limits(&mut self, template: &At<'_>, scope: &Scope<'_>) -> Result<Map<String, Value>, Refusal> {
        let mut fields = Map::new();
        let (is_pod, strategy) = (has_pod(template), template.get("retryStrategy").filter(|_| template.get("suspend").is_none()));
        let mut of_attempt = Vec::from_iter(template.get("activeDeadlineSeconds").filter(|_| is_pod));
        match template.get("timeout").filter(|_| is_single(template)) {
            // In Argo, the `timeout` of a pod applies to each attempt.
            Some(timeout) if is_pod && strategy.is_some() => of_attempt.push(timeout),
            Some(timeout) => drop(fields.insert("timeout".to_owned(), duration(&scope.text(&timeout)?))),
            None => {
                drop(template.get("timeout").inspect(|at| self.note(at, "`timeout` is left out: Argo does not apply it to steps and DAGs")))
            }
        }
        if let Some(at) = template.get("activeDeadlineSeconds").filter(|_| !is_pod) {
            self.note(&at, "`activeDeadlineSeconds` is left out: Argo applies it only to pods");
        }
        let times = of_attempt.iter().map(|at| Ok(duration(&Text::literal(fixed(scope, at)?)))).collect::<Result<Vec<_>, Refusal>>()?;
        let length = |time: &Value| quorus_language::parse_duration(time.as_str()?).ok().map(|time| (time.seconds, time.nanos));
        fields.extend(times.into_iter().min_by_key(length).map(|time| ("attempt_timeout".to_owned(), time)));
        let Some(strategy) = strategy else { return Ok(fields) };
        strategy.allow("limit retryPolicy backoff affinity expression");
        match strategy.get("expression").filter(|condition| !["", "true"].contains(&condition.text().trim())) {
            None => {}
            Some(never) if never.text().trim() == "false" => {
                fields.insert("retry".to_owned(), json!({"max_attempts": 1}));
                return Ok(fields);
            }
            Some(condition) if is_pod && template.get("resource").is_none() => {
                self.note(&condition, "the condition becomes a rule in `errors`; after a timeout, the step is retried without it");
                fields.insert("errors".to_owned(), json!([condition.pass(error_rule(&condition))]));
            }
            Some(at) => {
                at.refuse("only the retry of a container can have a condition", "list the types of failures that end it in `non_retryable`")
            }
        }
        self.leave_out(&strategy, "affinity");
        let attempts =
            strategy.get("limit").map(|limit| number(scope, &limit)).transpose()?.map_or(u64::MAX, |limit| limit.saturating_add(1));
        if attempts > ATTEMPTS_MAX {
            self.note(&strategy, format!("a step has at most {ATTEMPTS_MAX} attempts"));
        }
        let mut retry = json!({"max_attempts": attempts.min(ATTEMPTS_MAX), "backoff_coefficient": 1});
        if let Some(backoff) = strategy.get("backoff") {
            backoff.only("duration factor cap maxDuration")?;
            let time = |key| backoff.get(key).map(|at| fixed(scope, &at).map(|text| duration(&Text::literal(text)))).transpose();
            retry["backoff_coefficient"] =
                backoff.get("factor").map(|factor| number(scope, &factor)).transpose()?.unwrap_or(1).max(1).into();
            retry["initial_interval"] = time("duration")?.unwrap_or_else(|| "1s".into());
            retry["max_interval"] = time("cap")?.unwrap_or_else(|| "24h".into());
            retry["jitter"] = "none".into();
            if let Some(most) = time("maxDuration")?
                && fields.insert("timeout".to_owned(), most).is_some()
            {
                return Err(backoff.refusal("a step has one `timeout`, and this template has `maxDuration`, too", "remove one of them"));
            }
        }
        if strategy.get("retryPolicy").is_some_and(|policy| matches!(policy.text().as_str(), "OnError" | "OnTransientError")) {
            let of_objects = ["ObjectFailed", "ObjectMissing"].into_iter().filter(|_| template.get("resource").is_some());
            retry["non_retryable"] = ["ExitCode", "OutOfMemory"].into_iter().chain(of_objects).collect();
        }
        fields.insert("retry".to_owned(), retry);
        Ok(fields)
    }
}

/// The rule in `errors` for the `expression` of a strategy.
fn error_rule(condition: &At<'_>) -> Result<Value, Refusal> {
    const HINT: &str = "write a rule in `errors` of the step; only `lastRetry.exitCode` and `lastRetry.status` are converted";
    let unit = Unit::of_workflow(false);
    let mut scope = Scope::new(&unit);
    for (variable, value) in [
        ("lastRetry.exitCode", "(has(error.details.exit_code) ? text(error.details.exit_code) : '-1')"),
        ("lastRetry.status", "(error.type in ['ExitCode', 'OutOfMemory'] ? 'Failed' : 'Error')"),
    ] {
        scope.values.insert(variable.to_owned(), Text::computed(value));
    }
    let retried = expression::value(&condition.text(), &scope, condition)
        .map_err(|refusal| Box::new(quorus_language::Diagnostic { hint: HINT.to_owned(), ..*refusal }))?;
    Ok(json!({"if": format!("!{retried}"), "retryable": false}))
}
