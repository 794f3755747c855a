//! Watches a run until its end: silently, as a list of events, or as a live view on a terminal.

use std::time::Duration;

use quorus_engine::{PolicyMode, PolicyVerdict};
use quorus_sdk::{
    Client, Error, RunWatch, exit_code,
    v1::{ExplainRunRequest, ExplainRunResponse, PolicyViolation, Run, RunStatus, StepStatus, WatchRunRequest, WatchRunResponse},
};
use tokio::time::sleep;

use super::{
    lifecycle_view,
    progress::{Progress, REDRAW_INTERVAL},
    view,
};
use crate::{
    base::{
        Failure, Format, Globals,
        failure::{INTERRUPTED, hint_line},
    },
    output::{
        escape, render, term,
        text::{between, failure, named, namespace_option, run_status, shell_word, span},
    },
};

/// The watch fails after this time without an answer from any node. It is long, so that a watch
/// survives an upgrade of the cluster or restarts of machines.
pub(super) const PATIENCE: Duration = Duration::from_secs(600);

/// If nothing happens for this time, queued steps may wait for a worker that nobody has started.
const SILENCE: Duration = Duration::from_secs(5);
/// Maximum number of queued steps that are explained.
const EXPLAINED_MAX: usize = 3;

/// What is printed while the run is watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Show {
    Nothing,
    Events,
}

/// Watches a run until its end, and returns the run. `--timeout` limits the whole wait. Ctrl-C ends
/// the watch, but not the run.
pub(crate) async fn follow(
    client: &Client,
    globals: &Globals,
    namespace: &str,
    run_id: &str,
    from: u64,
    show: Show,
) -> Result<Run, Failure> {
    let request = WatchRunRequest { namespace: namespace.to_owned(), run_id: run_id.to_owned(), from_sequence: from, ..Default::default() };
    let explain = ExplainRunRequest { namespace: namespace.to_owned(), run_id: run_id.to_owned(), ..Default::default() };
    let mut watch = client.watch_run(request).patience(PATIENCE);
    let place = namespace_option(if namespace.is_empty() { &client.options().namespace } else { namespace });
    let bounded = async {
        let Some(timeout) = globals.timeout else { return until_end(client, globals, &mut watch, &explain, show).await };
        let Ok(ended) = tokio::time::timeout(timeout, until_end(client, globals, &mut watch, &explain, show)).await else {
            return Err(match watch.outage() {
                Some(error) => error.into(),
                None => {
                    let message = format!("run {run_id} has not ended after {}", span(timeout));
                    Failure::new(exit_code::TIMED_OUT, message).hint(format!("see `quorus runs describe {run_id}{place}`"))
                }
            });
        };
        ended
    };
    tokio::select! {
        result = bounded => {
            let again = format!("wait again with `quorus runs wait {run_id}{place}`");
            result.map_err(|failure| failure.of_wait(&format!("run {run_id}"), &again))
        }
        _ = tokio::signal::ctrl_c() => {
            term::remark(globals, &format!("\ndetached; run {run_id} continues. Watch it again with `quorus runs watch {run_id}{place}`"));
            Err(Failure::silent(INTERRUPTED))
        }
    }
}

async fn until_end(
    client: &Client,
    globals: &Globals,
    watch: &mut RunWatch,
    explain: &ExplainRunRequest,
    show: Show,
) -> Result<Run, Failure> {
    let last = show_events(globals, show, async || watch.next().await, || obstacles(client, explain)).await?;
    Ok(patiently(async || client.try_whole_run(&last).await).await?)
}

/// Repeats a call while no node answers, for as long as a watch would.
async fn patiently<T>(mut call: impl AsyncFnMut() -> Result<T, Error>) -> Result<T, Error> {
    let began = tokio::time::Instant::now();
    loop {
        match call().await {
            Err(Error::Unavailable { .. } | Error::TimedOut { .. }) if began.elapsed() < PATIENCE => sleep(Duration::from_secs(1)).await,
            result => return result,
        }
    }
}

/// Shows events until `next` returns `None`, and returns the last state of the run. After a silence, shows what `explain`
/// returns. Events don't wait for it.
async fn show_events<F: Future<Output = Vec<String>>>(
    globals: &Globals,
    show: Show,
    mut next: impl AsyncFnMut() -> Result<Option<WatchRunResponse>, Error>,
    explain: impl Fn() -> F,
) -> Result<Run, Failure> {
    let live = show == Show::Events && globals.output == Format::Table && !globals.quiet && term::stderr_is_terminal();
    let mut progress = live.then(Progress::new);
    let mut redraw = tokio::time::interval(REDRAW_INTERVAL);
    let explanation = after_silence(explain());
    tokio::pin!(explanation);
    let mut is_explained = false;
    let mut last = None;
    loop {
        // This future must not be dropped at each redraw. It could never connect to a node that takes longer to answer.
        let received = next();
        tokio::pin!(received);
        let item = loop {
            tokio::select! {
                item = &mut received => break item?,
                lines = &mut explanation, if !is_explained => {
                    is_explained = true;
                    for line in lines {
                        match &progress {
                            Some(progress) => progress.print(&line),
                            None => term::remark(globals, &line),
                        }
                    }
                }
                _ = redraw.tick(), if progress.is_some() => {
                    if let Some(progress) = &mut progress {
                        progress.redraw();
                    }
                }
            }
        };
        let Some(item) = item else { break };
        if !item.events.is_empty() {
            explanation.set(after_silence(explain()));
            is_explained = false;
        }
        match &mut progress {
            Some(progress) => progress.apply(&item),
            None if show == Show::Events => print_events(globals, &item)?,
            None => {
                for event in item.events.iter().filter(|event| !event.step.is_empty() && event.violation.is_some()) {
                    warn_of_policies(globals, &format!("step {}", event.step), event.violation.as_slice());
                }
            }
        }
        last = item.run.or(last);
    }
    last.ok_or_else(|| Failure::error("the watch ended without the run"))
}

/// Prints the violations of policies with `mode: warn`. `subject` is what has violated them.
pub(crate) fn warn_of_policies(globals: &Globals, subject: &str, violations: &[PolicyViolation]) {
    for violation in
        violations.iter().filter(|violation| violation.mode == PolicyMode::Warn && violation.verdict == PolicyVerdict::Violated)
    {
        term::remark(globals, &format!("warning: {subject} {}", quorus_text::violation(violation)));
    }
}

async fn after_silence<T>(explanation: impl Future<Output = T>) -> T {
    sleep(SILENCE).await;
    explanation.await
}

/// Says why nothing happens. Empty if the cluster does not answer.
async fn obstacles(client: &Client, explain: &ExplainRunRequest) -> Vec<String> {
    told(&client.explain_run(explain.clone()).await.unwrap_or_default())
}

/// Says why a run needs a person, or for each queued step which worker it waits for.
fn told(why: &ExplainRunResponse) -> Vec<String> {
    let needs_person = |run: &&Run| run.status() == RunStatus::NeedsAttention;
    if let Some(run) = why.run.as_ref().filter(needs_person) {
        let run = format!("{}{}", shell_word(&run.run_id), namespace_option(&run.namespace));
        let hint = format!(
            "the run waits for a person: `quorus runs retry {run}` in another terminal, or `skip`, `restart`, `compensate` or \
             `terminate`. Ctrl-C ends only this wait"
        );
        return format!("{}{}", lifecycle_view::why(why), hint_line(&hint)).lines().map(str::to_owned).collect();
    }
    let queued = why.waiting.iter().filter(|step| step.status() == StepStatus::Queued).take(EXPLAINED_MAX);
    queued.map(|step| escape::first_line(&format!("step {} waits for {}", named(&step.step, &step.item_name), step.reason))).collect()
}

/// Prints each event as one line, also as JSON, so that a program can process the events one by
/// one.
fn print_events(globals: &Globals, item: &WatchRunResponse) -> Result<(), Failure> {
    let mut text = String::new();
    for event in &item.events {
        match globals.output {
            Format::Table => text.push_str(&format!("{}\n", view::line(event))),
            Format::Json => text.push_str(&format!("{}\n", render::value(event))),
            Format::Yaml => text.push_str(&format!("---\n{}", quorus_language::value_to_yaml(&render::value(event)))),
        }
    }
    if text.is_empty() { Ok(()) } else { term::print(&text) }
}

/// Prints the end of a run. Returns an error unless the run succeeded.
pub(crate) fn conclude(globals: &Globals, run: &Run, show: Show) -> Result<(), Failure> {
    if globals.output == Format::Table {
        if run.status() == RunStatus::Succeeded {
            let took = between(run.started_at.as_ref(), run.ended_at.as_ref()).map(|took| format!(" in {}", span(took)));
            term::remark(globals, &format!("run {} succeeded{}", run.run_id, took.unwrap_or_default()));
            for reason in quorus_views::states::tolerated(run) {
                term::remark(globals, &format!("  {}", escape::first_line(&reason.sentence)));
            }
        }
        if let Some(output) = &run.output {
            match serde_json::from_slice::<serde_json::Value>(&output.data) {
                Ok(value) => term::print(&term::json(&value))?,
                Err(_) => term::print_bytes(&output.data)?,
            }
        }
    } else if show == Show::Nothing {
        term::print_as(globals, || render::value(run), String::new)?;
    }
    if run.status() == RunStatus::Succeeded {
        return Ok(());
    }
    let hint = format!("see `quorus runs describe {}{}`", run.run_id, namespace_option(&run.namespace));
    Err(Failure::new(exit_code::RUN_FAILED, verdict(run)).hint(hint))
}

/// Describes how a run ended, for example ``run r1 failed: step `a`: ExitCode: exit code 1``.
fn verdict(run: &Run) -> String {
    let status = run_status(run.status());
    let what = match run.status() {
        RunStatus::Failed => status,
        _ => format!("was {status}"),
    };
    // Other steps may have failed, too, with failures that were handled.
    let cause = run.failure.as_ref().and_then(|failure| quorus_engine::failed_step(&failure.message));
    let failed = cause.and_then(|(id, _)| run.steps.iter().find(|step| step.step == id.as_str() && step.status() == StepStatus::Failed));
    let why = match (failed, failure(run.failure.as_ref())) {
        (Some(step), _) => format!(": step `{}`: {}", named(&step.step, &step.item_name), failure(step.failure.as_ref())),
        (None, why) if why.is_empty() => why,
        (None, why) => format!(": {why}"),
    };
    escape::continued(&format!("run {} {what}{why}", run.run_id), "  | ")
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::Cli;

    #[test]
    fn a_suggested_command_names_the_namespace_of_the_run() {
        let globals = Cli::parse_from(["quorus", "version"]).globals;
        let (run_id, namespace) = ("r1".to_owned(), "shop".to_owned());
        let run = Run { run_id, namespace, status: RunStatus::Failed.into(), ..Run::default() };
        let failure = conclude(&globals, &run, Show::Events).unwrap_err();
        assert!(failure.text().ends_with("see `quorus runs describe r1 -n shop`"), "{}", failure.text());
    }

    #[test]
    fn the_verdict_names_the_step_that_made_the_run_fail() {
        use quorus_sdk::v1;
        let failure = |kind: &str, message: &str| Some(v1::Failure { r#type: kind.into(), message: message.into(), ..Default::default() });
        let step = |id: &str, failure| v1::StepState { step: id.into(), status: StepStatus::Failed.into(), failure, ..Default::default() };
        let steps = vec![step("optional", failure("Harmless", "ignore me")), step("real", failure("Real", "the cause"))];
        let ended = |status: RunStatus, failure| {
            verdict(&Run { run_id: "r".into(), status: status.into(), failure, steps: steps.clone(), ..Run::default() })
        };
        assert_eq!(ended(RunStatus::Failed, failure("Real", "step real failed: the cause")), "run r failed: step `real`: Real: the cause");
        assert_eq!(ended(RunStatus::Failed, failure("QuorusRunTimeout", "too long")), "run r failed: QuorusRunTimeout: too long");
        assert_eq!(ended(RunStatus::Cancelled, None), "run r was cancelled");
    }

    #[test]
    fn a_wait_says_what_a_run_that_needs_attention_waits_for() {
        let run = Run { run_id: "r".into(), namespace: "shop".into(), status: RunStatus::NeedsAttention.into(), ..Run::default() };
        let told = told(&ExplainRunResponse { run: Some(run), run_reasons: vec!["failed with X".into()], ..Default::default() }).join("\n");
        assert!(told.contains("failed with X") && told.contains("`quorus runs retry r -n shop`"), "{told}");
    }

    #[tokio::test(start_paused = true)]
    async fn events_do_not_wait_for_an_explanation() {
        let globals = Cli::parse_from(["quorus", "version"]).globals;
        let mut statuses = [RunStatus::Running, RunStatus::Succeeded].into_iter();
        let next = async || {
            sleep(2 * SILENCE).await;
            let run = |status: RunStatus| Run { status: status.into(), ..Run::default() };
            Ok::<_, Error>(statuses.next().map(|status| WatchRunResponse { run: Some(run(status)), ..WatchRunResponse::default() }))
        };
        let shown = show_events(&globals, Show::Nothing, next, std::future::pending);
        let ended = tokio::time::timeout(PATIENCE, shown).await.expect("the end of the run").unwrap();
        assert_eq!(ended.status(), RunStatus::Succeeded);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_answer_is_not_lost_if_something_is_shown_meanwhile() {
        let globals = Cli::parse_from(["quorus", "version"]).globals;
        let mut calls = 0;
        let next = async || {
            calls += 1;
            let is_first = calls == 1;
            sleep(2 * SILENCE).await;
            Ok::<_, Error>(is_first.then(|| WatchRunResponse { run: Some(Run::default()), ..WatchRunResponse::default() }))
        };
        show_events(&globals, Show::Nothing, next, || std::future::ready(Vec::new())).await.unwrap();
    }
}
