//! `quorus schedules`: manages schedules, which start runs at certain times.

mod backfill;

use clap::{Subcommand, ValueEnum};
use prost_types::Duration;
use quorus_sdk::{Client, v1};
use serde_json::{Value, json};

use super::{firing_results::FiringResults, schedule_view as view};
use crate::{
    base::{
        Failure, Format, Globals,
        args::{duration, key_value, labels},
        client,
        input::InputArgs,
        namespaces::{Listed, Scope},
    },
    definitions::resource,
    output::{escape, render, term, text::firing_reason},
};

const KIND: &str = "Schedule";

/// How long `trigger` waits to learn whether the run was started.
const START_PATIENCE: std::time::Duration = std::time::Duration::from_secs(3);

const APPLY_EXAMPLE: &str = "\
Example of a definition:
  api_version: quorus/v1
  kind: Schedule
  metadata: {name: nightly}
  spec:
    cron: \"0 2 * * *\"          # or every: 15m, or at: 2026-12-24T18:00:00Z
    time_zone: Europe/Berlin
    overlap: skip              # skip, buffer_one, allow, cancel_other, terminate_other
    catch_up_window: 1h
    run: {workflow: report, input: {time: \"${schedule.scheduled_at}\"}}";

const CREATE_EXAMPLES: &str = "\
Examples:
  quorus schedules create nightly --cron '0 2 * * *' --time-zone Europe/Berlin --workflow report
  quorus schedules create poll --every 15m --workflow poll --input 'until=${schedule.scheduled_at}' --overlap buffer_one
  quorus schedules create once --at 2026-12-24T18:00:00Z --workflow greet";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Make or change schedules that files define
    #[command(after_help = APPLY_EXAMPLE)]
    Apply {
        /// File, folder, or - for stdin; may be repeated
        #[arg(long, short, required = true, value_name = "PATH")]
        file: Vec<String>,
        /// Let the cluster check everything, but change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Make or change a schedule without a file
    #[command(after_help = CREATE_EXAMPLES)]
    Create(Box<Create>),
    /// List schedules
    #[command(visible_alias = "ls")]
    List(Scope),
    /// Show a schedule, what comes next and what came last
    #[command(visible_alias = "get")]
    Describe(ScheduleArg),
    /// Fire now, also while the schedule is paused
    Trigger {
        #[command(flatten)]
        schedule: ScheduleArg,
        /// What to do while an earlier run is active [default: the schedule's policy]
        #[arg(long, value_enum, value_name = "POLICY")]
        overlap: Option<Overlap>,
    },
    /// Stop firing; times that pass meanwhile are skipped
    Pause {
        #[command(flatten)]
        schedule: ScheduleArg,
        /// Recorded with the pause
        #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
        reason: String,
    },
    /// Go on firing
    Resume(ScheduleArg),
    /// Fire for each time of a range that is over, as new runs, or stop that
    #[command(after_help = backfill::EXAMPLES)]
    Backfill(backfill::Backfill),
    /// Delete schedules with their firings; their runs continue
    #[command(visible_alias = "rm")]
    Delete {
        /// Names of the schedules
        #[arg(required = true, value_name = "SCHEDULE")]
        names: Vec<String>,
    },
    /// List firings, newest first, also those that were skipped and why
    Firings {
        #[command(flatten)]
        schedule: ScheduleArg,
        /// Only firings with this status; several separated by commas
        #[arg(long, short, value_enum, value_delimiter = ',', value_name = "STATUS")]
        status: Vec<Status>,
        /// At most this many
        #[arg(long, default_value_t = 20, value_name = "NUMBER")]
        limit: usize,
    },
    /// Show when a schedule fires next, in its time zone
    Next {
        /// Name of a schedule
        #[arg(value_name = "SCHEDULE", required_unless_present = "file", conflicts_with = "file")]
        name: Option<String>,
        /// File with a definition, which need not be applied
        #[arg(long, short, value_name = "PATH")]
        file: Option<String>,
        /// How many times
        #[arg(long, short = 'c', default_value_t = 10, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..=1000))]
        count: u32,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct ScheduleArg {
    /// Name of the schedule
    #[arg(value_name = "SCHEDULE")]
    name: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Create {
    /// Name of the schedule
    #[arg(value_name = "SCHEDULE")]
    name: String,
    /// Cron pattern of five fields, or of six with seconds first
    #[arg(long, value_name = "PATTERN", required_unless_present_any = ["every", "at"], conflicts_with_all = ["every", "at"])]
    cron: Option<String>,
    /// Time zone of the cron pattern, for example Europe/Berlin [default: UTC]
    #[arg(long, value_name = "NAME", requires = "cron")]
    time_zone: Option<String>,
    /// A fixed distance, for example 15m
    #[arg(long, value_name = "DURATION", value_parser = duration, conflicts_with = "at")]
    every: Option<std::time::Duration>,
    /// Shifts all times of --every
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "every")]
    offset: Option<std::time::Duration>,
    /// Once, at an RFC 3339 time
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    /// Workflow that a firing starts
    #[arg(long, short, value_name = "NAME")]
    workflow: String,
    /// Its version [default: the latest when it fires]
    #[arg(long, value_name = "NUMBER")]
    workflow_version: Option<u64>,
    #[command(flatten)]
    input: InputArgs,
    /// Label of the runs; may be repeated
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = key_value)]
    label: Vec<(String, String)>,
    /// What a firing does while an earlier run is active [default: skip]
    #[arg(long, value_enum, value_name = "POLICY")]
    overlap: Option<Overlap>,
    /// How late a firing may be [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    catch_up_window: Option<std::time::Duration>,
    /// Delays each firing by up to this long
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    jitter: Option<std::time::Duration>,
    /// Let the cluster check everything, but change nothing
    #[arg(long)]
    dry_run: bool,
}

/// What a firing does if an earlier run has not ended.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Overlap {
    /// The firing is skipped
    Skip,
    /// One firing waits for the end of the run
    #[value(alias = "buffer_one")]
    BufferOne,
    /// The runs go on side by side
    Allow,
    /// The other run is cancelled first
    #[value(alias = "cancel_other")]
    CancelOther,
    /// The other run is terminated first
    #[value(alias = "terminate_other")]
    TerminateOther,
}

/// The state of a firing.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Status {
    Starting,
    Waiting,
    Started,
    Skipped,
    Failed,
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    match command {
        Command::Apply { file, dry_run } => apply(globals, &file, dry_run).await,
        Command::Create(create) => self::create(globals, *create).await,
        Command::List(scope) => list(globals, scope).await,
        Command::Describe(ScheduleArg { name }) => {
            let client = client::connect(globals)?;
            let state = client.get_schedule(v1::GetScheduleRequest { name, ..Default::default() }).await?;
            warn(globals, &state);
            let results = FiringResults::read(&client, state.recent.iter().map(|firing| (&state, firing)).collect()).await;
            term::print_as(globals, || render::value(&state), || view::schedule(&results, &state))
        }
        Command::Trigger { schedule, overlap } => trigger(globals, schedule.name, overlap).await,
        Command::Pause { schedule, reason } => {
            let request = v1::PauseScheduleRequest { name: schedule.name.clone(), reason, ..Default::default() };
            let state = client::connect(globals)?.pause_schedule(request).await?;
            term::print_as(globals, || render::value(&state), || format!("schedule {} paused\n", schedule.name))
        }
        Command::Resume(ScheduleArg { name }) => {
            let request = v1::ResumeScheduleRequest { name: name.clone(), ..Default::default() };
            let state = client::connect(globals)?.resume_schedule(request).await?;
            term::print_as(globals, || render::value(&state), || format!("schedule {name} continues, next {}\n", view::next(&state)))
        }
        Command::Backfill(args) => backfill::run(globals, args).await,
        Command::Delete { names } => resource::delete_all::<v1::Schedule>(globals, names, "deleted").await,
        Command::Firings { schedule, status, limit } => firings(globals, schedule.name, &status, limit).await,
        Command::Next { name, file, count } => next(globals, name, file, count).await,
    }
}

async fn apply(globals: &Globals, files: &[String], dry_run: bool) -> Result<(), Failure> {
    let defined = resource::read_in_namespace::<v1::Schedule>(globals, files)?;
    let client = client::connect(globals)?;
    let mut answers = Vec::new();
    for one in &defined {
        let request = v1::ApplyScheduleRequest { schedule: Some(one.message.clone()), dry_run, ..Default::default() };
        let answer = client.apply_schedule(request).await.map_err(|error| one.refused(error))?;
        one.warn(globals, &answer.warnings);
        answers.push(print_applied(globals, &answer, dry_run)?);
    }
    resource::print_answers(globals, answers)
}

async fn create(globals: &Globals, args: Create) -> Result<(), Failure> {
    use v1::schedule_spec::When;
    let (input, client) = (args.input.read()?, client::connect(globals)?);
    let input = input.json_for(&client, globals, &args.workflow, args.workflow_version.unwrap_or_default()).await?;
    let input = input.map(|json| v1::Template { json });
    let when = match (args.cron, args.every, args.at) {
        (Some(cron), _, _) => When::Cron(cron),
        (_, Some(every), _) => When::Every(wire(every)),
        (_, _, at) => When::At(at.unwrap_or_default()),
    };
    let spec = v1::ScheduleSpec {
        when: Some(when),
        offset: args.offset.map(wire),
        time_zone: args.time_zone.unwrap_or_default(),
        jitter: args.jitter.map(wire),
        overlap: policy(args.overlap).into(),
        catch_up_window: args.catch_up_window.map(wire),
        run: Some(v1::RunTemplate {
            workflow: args.workflow,
            workflow_version: args.workflow_version.unwrap_or_default(),
            input,
            labels: labels(args.label),
        }),
        ..Default::default()
    };
    let schedule = v1::Schedule {
        api_version: quorus_language::API_VERSION.to_owned(),
        kind: KIND.to_owned(),
        metadata: Some(v1::Metadata { name: args.name, ..Default::default() }),
        spec: Some(spec),
    };
    let request = v1::ApplyScheduleRequest { schedule: Some(schedule), dry_run: args.dry_run, ..Default::default() };
    let answer = client.apply_schedule(request).await?;
    for warning in &answer.warnings {
        term::remark(globals, &format!("warning: {}", warning.message));
    }
    let value = print_applied(globals, &answer, args.dry_run)?;
    resource::print_answers(globals, vec![value])
}

/// Prints that a schedule was applied, and returns the answer as JSON.
fn print_applied(globals: &Globals, answer: &v1::ApplyScheduleResponse, dry_run: bool) -> Result<Value, Failure> {
    let state = answer.schedule.clone().unwrap_or_default();
    let what = resource::effect(answer.changed, dry_run);
    if globals.output == Format::Table && !globals.quiet {
        term::print(&format!("schedule {} {what}, next {}\n", view::name(&state), view::next(&state)))?;
    }
    Ok(render::value(answer))
}

async fn list(globals: &Globals, scope: Scope) -> Result<(), Failure> {
    let page = async |client: &Client, namespace, page_token| {
        let page = client.list_schedules(v1::ListSchedulesRequest { namespace, page_token, ..Default::default() }).await?;
        Ok((page.schedules, page.next_page_token))
    };
    let Listed { entries: schedules, namespaces, .. } = resource::list_all::<v1::Schedule, _>(globals, scope, "create", page).await?;
    schedules.iter().for_each(|state| warn(globals, state));
    let last = schedules.iter().filter_map(|state| Some((state, state.recent.first()?))).collect();
    let results = FiringResults::read(&client::connect(globals)?, last).await;
    let one = |state: &v1::ScheduleState| {
        let mut value = render::value(state);
        if let Some(status) = state.recent.first().and_then(|firing| results.status(state, firing)) {
            value["last_run_status"] = status.into();
        }
        value
    };
    let value = || json!({"schedules": schedules.iter().map(one).collect::<Vec<_>>()});
    term::print_as(globals, value, || scope.table(view::schedules(&results, &schedules), &namespaces))
}

fn warn(globals: &Globals, state: &v1::ScheduleState) {
    resource::warn_of::<v1::Schedule>(globals, &view::name(state), &state.warnings);
}

async fn trigger(globals: &Globals, name: String, overlap: Option<Overlap>) -> Result<(), Failure> {
    let request = v1::TriggerScheduleRequest { name: name.clone(), overlap: policy(overlap).into(), ..Default::default() };
    let client = client::connect(globals)?;
    let firing = client.trigger_schedule(request).await?;
    term::print_as(globals, || render::value(&firing), || format!("schedule {name} fires, run {}\n", firing.run_id))?;
    if let Ok(Some(firing)) = tokio::time::timeout(START_PATIENCE, decided(&client, &name, &firing.run_id)).await
        && matches!(firing.status(), v1::FiringStatus::Failed | v1::FiringStatus::Skipped)
    {
        term::remark(globals, &escape::first_line(&format!("warning: the run was not started: {}", firing_reason(&firing))));
    }
    Ok(())
}

/// Waits until the firing of a run no longer waits or starts it. `None` if the firings can't be read.
///
/// The id of the run names the firing, because the answer of `TriggerSchedule` has no number yet.
async fn decided(client: &Client, name: &str, run_id: &str) -> Option<v1::Firing> {
    loop {
        let page = client.list_firings(v1::ListFiringsRequest { name: name.to_owned(), ..Default::default() }).await.ok()?;
        match page.firings.into_iter().find(|firing| firing.run_id == run_id) {
            Some(firing) if !matches!(firing.status(), v1::FiringStatus::Waiting | v1::FiringStatus::Starting) => return Some(firing),
            _ => tokio::time::sleep(START_PATIENCE / 30).await,
        }
    }
}

async fn firings(globals: &Globals, name: String, status: &[Status], limit: usize) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    let statuses = status.iter().map(|status| firing_status(*status).into()).collect();
    let state = client.get_schedule(v1::GetScheduleRequest { name: name.clone(), ..Default::default() }).await?;
    let mut firings =
        read_firings(&client, v1::ListFiringsRequest { name, statuses, ..Default::default() }, limit.saturating_add(1)).await?;
    if firings.len() > limit {
        firings.truncate(limit);
        term::remark(globals, &format!("only the latest {limit} are shown; --limit shows more"));
    }
    let results = FiringResults::read(&client, firings.iter().map(|firing| (&state, firing)).collect()).await;
    let value = || json!({"firings": firings.iter().map(render::value).collect::<Vec<_>>()});
    term::print_as(globals, value, || view::firings(&results, &state, &firings))
}

async fn read_firings(client: &Client, mut request: v1::ListFiringsRequest, limit: usize) -> Result<Vec<v1::Firing>, Failure> {
    let mut firings = Vec::new();
    while firings.len() < limit {
        request.page_size = u32::try_from(limit - firings.len()).unwrap_or(u32::MAX).min(1000);
        let page = client.list_firings(request.clone()).await?;
        firings.extend(page.firings);
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    Ok(firings)
}

async fn next(globals: &Globals, name: Option<String>, file: Option<String>, count: u32) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    let state = match (name, file) {
        (_, Some(file)) => {
            let defined = resource::read_one::<v1::Schedule>(&file)?;
            let request =
                v1::ApplyScheduleRequest { schedule: Some(defined.message.clone()), dry_run: true, next: count, ..Default::default() };
            client.apply_schedule(request).await.map_err(|error| defined.refused(error))?.schedule.unwrap_or_default()
        }
        (name, None) => {
            let name = name.unwrap_or_default();
            client.get_schedule(v1::GetScheduleRequest { name, next: count, ..Default::default() }).await?
        }
    };
    if state.pause.is_some() {
        term::remark(globals, "the schedule is paused: it does not fire until `quorus schedules resume`");
    }
    let value = || json!({"next": state.next.iter().map(render::value).collect::<Vec<_>>()});
    term::print_as(globals, value, || view::times(&state.next))
}

fn policy(overlap: Option<Overlap>) -> v1::OverlapPolicy {
    match overlap {
        None => v1::OverlapPolicy::Unspecified,
        Some(Overlap::Skip) => v1::OverlapPolicy::Skip,
        Some(Overlap::BufferOne) => v1::OverlapPolicy::BufferOne,
        Some(Overlap::Allow) => v1::OverlapPolicy::Allow,
        Some(Overlap::CancelOther) => v1::OverlapPolicy::CancelOther,
        Some(Overlap::TerminateOther) => v1::OverlapPolicy::TerminateOther,
    }
}

fn firing_status(status: Status) -> v1::FiringStatus {
    match status {
        Status::Starting => v1::FiringStatus::Starting,
        Status::Waiting => v1::FiringStatus::Waiting,
        Status::Started => v1::FiringStatus::Started,
        Status::Skipped => v1::FiringStatus::Skipped,
        Status::Failed => v1::FiringStatus::Failed,
    }
}

fn wire(duration: std::time::Duration) -> Duration {
    Duration { seconds: i64::try_from(duration.as_secs()).unwrap_or(i64::MAX), nanos: i32::try_from(duration.subsec_nanos()).unwrap_or(0) }
}
