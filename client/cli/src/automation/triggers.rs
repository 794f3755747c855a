//! `quorus triggers`: manages triggers, which start runs for events.

use std::io::Read;

use clap::Subcommand;
use quorus_sdk::{Client, v1};
use quorus_text::{plural, trigger_source};
use serde_json::json;

use crate::{
    base::{
        Failure, Format, Globals,
        args::{json_text, key_value},
        client,
        namespaces::{Listed, Scope},
    },
    definitions::resource,
    output::{
        render, table, term,
        text::{age, cut, lower, owner, time, trigger_auth, trigger_format, trigger_start},
    },
};

const APPLY_EXAMPLE: &str = "\
Example of a definition:
  api_version: quorus/v1
  kind: Trigger
  metadata: {name: alerts}
  spec:
    format: alertmanager               # json, cloud_events, alertmanager
    auth: {bearer: {env: HOOK_TOKEN}}  # or signature: [{env: HOOK_SECRET}], or unsigned: true
    filter: event.alert.status == 'firing'
    start:
      workflow: incident
      run_id: \"incident-${event.alert.fingerprint}\"
      input: {alert: \"${event.alert.labels.alertname}\"}
Events are posted to http://NODE:8401/hooks/default/alerts

In place of `format` and `auth`:
  after: {workflows: [extract]}                # the end of each successful run is an event
  poll: {workflow: new-objects, every: 30s}    # the workflow fetches events; needs `event_id`";

const TEST_EXAMPLES: &str = "\
Examples:
  quorus triggers test alerts --event @alert.json
  quorus triggers test -f trigger.yaml --event '{\"ref\": \"main\"}' --header 'x-github-event=push'
  quorus triggers test pushes -e @form.txt -H content-type=application/x-www-form-urlencoded";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Make or change triggers that files define
    #[command(after_help = APPLY_EXAMPLE)]
    Apply {
        /// File, folder, or - for stdin; may be repeated
        #[arg(long, short, required = true, value_name = "PATH")]
        file: Vec<String>,
        /// Let the cluster check everything, but change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// List triggers
    #[command(visible_alias = "ls")]
    List(Scope),
    /// Show a trigger
    #[command(visible_alias = "get")]
    Describe {
        /// Name of the trigger
        #[arg(value_name = "TRIGGER")]
        name: String,
    },
    /// Take no events until the trigger is resumed; senders can repeat them later, and ends of runs wait
    Pause {
        /// Name of the trigger
        #[arg(value_name = "TRIGGER")]
        name: String,
        /// Recorded with the pause
        #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
        reason: String,
    },
    /// Take events again
    Resume {
        /// Name of the trigger
        #[arg(value_name = "TRIGGER")]
        name: String,
    },
    /// Delete triggers; their runs continue
    #[command(visible_alias = "rm")]
    Delete {
        /// Names of the triggers
        #[arg(required = true, value_name = "TRIGGER")]
        names: Vec<String>,
    },
    /// Show what an event would start or signal, without doing it
    #[command(after_help = TEST_EXAMPLES)]
    Test {
        /// Name of a trigger
        #[arg(value_name = "TRIGGER", required_unless_present = "file", conflicts_with = "file")]
        name: Option<String>,
        /// File with a definition, which need not be applied
        #[arg(long, short, value_name = "PATH")]
        file: Option<String>,
        /// What would be posted, the end of a run, or the output of a poll: JSON, @FILE, or - for stdin
        #[arg(long, short, value_name = "JSON")]
        event: String,
        /// With this header; may be repeated
        #[arg(long, short = 'H', value_name = "NAME=VALUE", value_parser = key_value)]
        header: Vec<(String, String)>,
    },
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    match command {
        Command::Apply { file, dry_run } => apply(globals, &file, dry_run).await,
        Command::List(scope) => list(globals, scope).await,
        Command::Describe { name } => {
            let state = client::connect(globals)?.get_trigger(v1::GetTriggerRequest { name, ..Default::default() }).await?;
            warn(globals, &state);
            term::print_as(globals, || render::value(&state), || describe(&state))
        }
        Command::Pause { name, reason } => {
            let request = v1::PauseTriggerRequest { name: name.clone(), reason, ..Default::default() };
            let state = client::connect(globals)?.pause_trigger(request).await?;
            term::print_as(globals, || render::value(&state), || format!("trigger {name} paused\n"))
        }
        Command::Resume { name } => {
            let request = v1::ResumeTriggerRequest { name: name.clone(), ..Default::default() };
            let state = client::connect(globals)?.resume_trigger(request).await?;
            term::print_as(globals, || render::value(&state), || format!("trigger {name} takes events again\n"))
        }
        Command::Delete { names } => resource::delete_all::<v1::Trigger>(globals, names, "deleted").await,
        Command::Test { name, file, event, header } => test(globals, name, file, &event, header).await,
    }
}

async fn apply(globals: &Globals, files: &[String], dry_run: bool) -> Result<(), Failure> {
    let defined = resource::read_in_namespace::<v1::Trigger>(globals, files)?;
    let client = client::connect(globals)?;
    let mut answers = Vec::new();
    for one in &defined {
        let request = v1::ApplyTriggerRequest { trigger: Some(one.message.clone()), dry_run, ..Default::default() };
        let answer = client.apply_trigger(request).await.map_err(|error| one.refused(error))?;
        one.warn(globals, &answer.warnings);
        if globals.output == Format::Table && !globals.quiet {
            let state = answer.trigger.clone().unwrap_or_default();
            let what = resource::effect(answer.changed, dry_run);
            let events = trigger_source(&spec(&state)).unwrap_or_else(|| format!("takes POST {}", state.path));
            term::print(&format!("trigger {} {what}, {events}\n", name(&state)))?;
        }
        answers.push(render::value(&answer));
    }
    resource::print_answers(globals, answers)
}

async fn list(globals: &Globals, scope: Scope) -> Result<(), Failure> {
    let page = async |client: &Client, namespace, page_token| {
        let page = client.list_triggers(v1::ListTriggersRequest { namespace, page_token, ..Default::default() }).await?;
        Ok((page.triggers, page.next_page_token))
    };
    let Listed { entries: triggers, namespaces, .. } = resource::list_all::<v1::Trigger, _>(globals, scope, "apply", page).await?;
    triggers.iter().for_each(|state| warn(globals, state));
    let value = || json!({"triggers": triggers.iter().map(render::value).collect::<Vec<_>>()});
    let row = |state: &v1::TriggerState| {
        let spec = spec(state);
        let state_of = if state.pause.is_some() {
            "paused"
        } else if state.failure.is_some() {
            "failing"
        } else {
            "open"
        };
        let workflow = trigger_start(&spec).workflow;
        [
            name(state),
            trigger_format(&spec),
            trigger_auth(&spec).to_owned(),
            workflow,
            state_of.to_owned(),
            state.path.clone(),
            age(state.applied_at.as_ref()),
        ]
    };
    term::print_as(globals, value, || {
        scope.table(table::table(["NAME", "FORMAT", "AUTH", "WORKFLOW", "STATE", "PATH", "AGE"], triggers.iter().map(row)), &namespaces)
    })
}

fn warn(globals: &Globals, state: &v1::TriggerState) {
    resource::warn_of::<v1::Trigger>(globals, &name(state), &state.warnings);
}

fn describe(state: &v1::TriggerState) -> String {
    let spec = spec(state);
    let start = trigger_start(&spec);
    let (signal, poll) = (spec.signal.clone().unwrap_or_default(), state.poll.clone().unwrap_or_default());
    let metadata = state.trigger.clone().and_then(|trigger| trigger.metadata).unwrap_or_default();
    let who = |principal: &Option<v1::Principal>| principal.as_ref().map(|who| who.subject.clone()).unwrap_or_default();
    let pause =
        state.pause.as_ref().map(|pause| format!("since {} by {} {}", time(pause.since.as_ref()), who(&pause.principal), pause.reason));
    let per = if spec.per() == v1::AlertUnit::Unspecified { String::new() } else { lower(spec.per().as_str_name(), "ALERT_UNIT_") };
    table::facts([
        ("Trigger", name(state)),
        ("Namespace", metadata.namespace),
        ("Description", metadata.description),
        ("Takes", if state.path.is_empty() { String::new() } else { format!("POST {} on every node's HTTP port", state.path) }),
        ("Events", trigger_source(&spec).unwrap_or_default()),
        (
            "Last poll",
            poll.polled_at
                .map(|at| format!("{}, {}, run {}", time(Some(&at)), plural(poll.events as usize, "event"), poll.run_id))
                .unwrap_or_default(),
        ),
        ("Cursor", cut(&poll.cursor, 200)),
        (
            "Fails",
            state
                .failure
                .as_ref()
                .map(|failure| format!("since {}: {}", time(failure.since.as_ref()), failure.message))
                .unwrap_or_default(),
        ),
        ("Format", trigger_format(&spec)),
        ("One run per", per),
        ("Auth", trigger_auth(&spec).to_owned()),
        ("Filter", spec.filter.clone()),
        ("Event id", spec.event_id.clone()),
        ("Signals", if spec.signal.is_some() { format!("{} of run {}", signal.name, signal.run_id) } else { String::new() }),
        ("Payload", signal.payload.map(|payload| cut(&payload.json, 200)).unwrap_or_default()),
        ("Workflow", start.workflow),
        ("Run id", start.run_id),
        ("Input", start.input.map(|input| cut(&input.json, 200)).unwrap_or_default()),
        ("Paused", pause.unwrap_or_default().trim_end().to_owned()),
        ("Created", format!("{} by {}", time(state.created_at.as_ref()), who(&state.created_by))),
        ("Applied", format!("{} by {}", time(state.applied_at.as_ref()), who(&state.applied_by))),
        ("Owner", state.trigger.as_ref().and_then(|trigger| trigger.metadata.clone()).unwrap_or_default().owner),
        ("Starts runs as", owner(state.applied_by.as_ref())),
    ])
}

async fn test(
    globals: &Globals,
    name: Option<String>,
    file: Option<String>,
    event: &str,
    header: Vec<(String, String)>,
) -> Result<(), Failure> {
    let body = body(event, &header)?.into();
    let defined = file.map(|file| resource::read_one::<v1::Trigger>(&file)).transpose()?;
    let request = v1::TestTriggerRequest {
        name: name.unwrap_or_default(),
        trigger: defined.as_ref().map(|defined| defined.message.clone()),
        body,
        headers: header.into_iter().collect(),
        ..Default::default()
    };
    let tested = client::connect(globals)?.test_trigger(request).await;
    let answer = match (tested, &defined) {
        (Ok(answer), _) => answer,
        (Err(error), Some(defined)) => return Err(defined.refused(error)),
        (Err(error), None) => return Err(error.into()),
    };
    if answer.events.is_empty() {
        term::remark(globals, "there is no event in it");
    }
    let failed = answer.events.iter().any(|event| !event.error.is_empty());
    term::print_as(globals, || render::value(&answer), || answer.events.iter().map(mapped_event_text).collect())?;
    if failed { Err(Failure::silent(quorus_sdk::exit_code::ERROR)) } else { Ok(()) }
}

/// The body of the event. JSON is checked here, so that a mistake can be shown at its place. If a
/// header names another type, the body is sent unchanged.
fn body(event: &str, headers: &[(String, String)]) -> Result<Vec<u8>, Failure> {
    let content_type = headers.iter().find(|(name, _)| name.eq_ignore_ascii_case("content-type")).map(|(_, value)| value.trim());
    if content_type.is_none_or(|kind| kind.to_lowercase().ends_with("json")) {
        return Ok(json_text("--event", event)?.into_bytes());
    }
    let mut bytes = Vec::new();
    let read = match event.strip_prefix('@') {
        Some(path) => std::fs::read(path).map(|read| bytes = read),
        None if event == "-" => std::io::stdin().read_to_end(&mut bytes).map(drop),
        None => return Ok(event.into()),
    };
    read.map_err(|error| Failure::usage(format!("can't read `{}`: {error}", event.trim_start_matches('@'))))?;
    Ok(bytes)
}

fn mapped_event_text(event: &v1::MappedEvent) -> String {
    if let Some(signal) = &event.signal {
        let payload = signal.payload.as_ref().map(|payload| crate::output::text::payload(payload, 400)).unwrap_or_default();
        let (starts, input) = event.start.as_ref().map_or_else(Default::default, |start| {
            let input = start.input.as_ref().map(|input| crate::output::text::payload(input, 400)).unwrap_or_default();
            (format!("{}, if no run with this id is active", start.workflow), input)
        });
        return table::facts([
            ("Event", event.event_id.clone()),
            ("Signals", signal.name.clone()),
            ("Run id", signal.run_id.clone()),
            ("Payload", payload),
            ("Starts", starts),
            ("Input", input),
        ]) + "\n";
    }
    let Some(start) = event.start.as_ref() else {
        let what = if event.error.is_empty() { "ignored by the filter".to_owned() } else { format!("error: {}", event.error) };
        return table::facts([("Event", event.event_id.clone()), ("Starts", what)]) + "\n";
    };
    let labels: Vec<_> = start.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let input = start.input.as_ref().map(|input| crate::output::text::payload(input, 400)).unwrap_or_default();
    table::facts([
        ("Event", event.event_id.clone()),
        ("Starts", start.workflow.clone()),
        ("Run id", start.run_id.clone()),
        ("Input", input),
        ("Labels", labels.join(", ")),
    ]) + "\n"
}

fn name(state: &v1::TriggerState) -> String {
    state.trigger.as_ref().and_then(|trigger| trigger.metadata.as_ref()).map(|metadata| metadata.name.clone()).unwrap_or_default()
}

fn spec(state: &v1::TriggerState) -> v1::TriggerSpec {
    state.trigger.clone().and_then(|trigger| trigger.spec).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_json_has_to_be_json() {
        let read = |event: &str, kind: Option<&str>| {
            let headers = kind.map(|kind| ("Content-Type".to_owned(), kind.to_owned()));
            body(event, &headers.into_iter().collect::<Vec<_>>())
        };
        assert_eq!(read("payload=x", None).unwrap_err().code(), 2);
        assert_eq!(read("payload=x", Some("application/cloudevents+json")).unwrap_err().code(), 2);
        assert_eq!(read("payload=x", Some("application/x-www-form-urlencoded")).unwrap(), b"payload=x");
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("event");
        std::fs::write(&path, b"\"\xfc\"").unwrap();
        let event = format!("@{}", path.display());
        assert_eq!(read(&event, Some("application/json; charset=iso-8859-1")).unwrap(), b"\"\xfc\"");
        assert!(read("@nowhere", Some("text/plain")).unwrap_err().message().contains("`nowhere`"));
    }
}
