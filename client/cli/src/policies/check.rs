//! `quorus policies check`: says what policies would deny in past runs, in stored workflows, and in files of workflows.
//!
//! The client judges, with the values that the API shows to its caller. If nodes judged, conditions could be used to
//! guess hidden values.

use indicatif::ProgressBar;
use quorus_engine::{Policy, PolicyPoint, PolicySubject};
use quorus_language::Severity;
use quorus_sdk::{Client, exit_code, v1};

use super::{
    files::{self, timestamp},
    findings::{Findings, Place},
    past::{Past, plan_of, principal},
};
use crate::{
    base::{Failure, Format, Globals, client},
    definitions::{definition::Resource, source},
    output::{
        term,
        text::{now, plural},
    },
    runs::select::{Pages, Select},
};

pub(super) const EXAMPLES: &str = "\
Examples:
  quorus policies check -f pinned.yaml --since 7d           # before the policy is applied
  quorus policies check pinned-images                       # a policy of the cluster, before it is enforced
  quorus policies check -f policies/ --against workflows/   # in CI; needs no cluster

Each policy is judged as if it were enforced, and without overrides. Unless options select runs, those of the last 7 days
are judged. The exit code is 1 if a policy with `mode: enforce` would deny something.";

/// The runs that are judged unless options select others.
const RUNS_DEFAULT: &str = "started>=7d";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Names of policies of the cluster [default: all]
    #[arg(value_name = "POLICY", conflicts_with = "file", value_parser = super::not_empty)]
    names: Vec<String>,
    /// File or folder with policies, in place of those of the cluster; may be repeated
    #[arg(long, short, value_name = "PATH")]
    file: Vec<String>,
    /// File or folder with workflows, in place of the workflows and runs of the cluster; may be repeated
    #[arg(long, value_name = "PATH")]
    against: Vec<String>,
    /// At most this many runs [default: all]
    #[arg(long, value_name = "NUMBER", conflicts_with = "against")]
    limit: Option<usize>,
    #[command(flatten)]
    select: Select,
}

impl Args {
    pub(super) fn reads_only_files(&self) -> bool {
        !self.file.is_empty() && !self.against.is_empty()
    }
}

pub(super) async fn run(args: &Args, globals: &Globals) -> Result<(), Failure> {
    if !args.against.is_empty() && !args.select.is_empty() {
        return Err(Failure::usage("--against judges files, so no option may select runs"));
    }
    // Nodes can't read encrypted values, so the policies must not read them here, either.
    let connect = || client::connect(&Globals { encryption: None, ..globals.clone() });
    let policies = if args.file.is_empty() {
        of_cluster(&connect()?, &args.names).await?
    } else {
        files::read(&args.file).map_err(|mistakes| files::show(&mistakes))?
    };
    tell_ended_exceptions(&policies, globals);
    let mut findings = Findings::new(&policies);
    let within = if args.against.is_empty() {
        let client = connect()?;
        stored_workflows(&client, &args.select.workflow, &mut findings).await?;
        let runs = past_runs(&client, args, globals, &mut findings).await?;
        format!("{runs} in namespace {}", client.options().namespace)
    } else {
        workflow_files(&args.against, globals, &mut findings)?;
        for policy in policies.iter().map(Policy::definition).filter(|policy| policy.at != PolicyPoint::Apply) {
            findings.skip("a policy at `start` or `step` needs runs; `quorus test` makes them without a cluster", &policy.name);
        }
        String::new()
    };
    term::print_as(globals, || findings.value(), || findings.text())?;
    if globals.output == Format::Table {
        term::remark(globals, &format!("\njudged {}{within}", findings.judged()));
    }
    if findings.is_empty() {
        let remedy = "Choose another namespace with -n or a longer time with --since, or judge files of workflows with --against";
        term::remark(globals, &format!("warning: there was nothing to judge, so the zeros say nothing about the policies. {remedy}"));
    } else if !findings.untried().is_empty() {
        let names = findings.untried().join(", ");
        term::remark(globals, &format!("warning: no verdict of {names}: nothing that was judged meets the `at` and the `match`"));
    }
    if findings.is_denied() { Err(Failure::silent(exit_code::ERROR)) } else { Ok(()) }
}

async fn of_cluster(client: &Client, names: &[String]) -> Result<Vec<Policy>, Failure> {
    let mut names = if names.is_empty() { vec![String::new()] } else { names.to_vec() };
    names.sort();
    names.dedup();
    let mut policies = Vec::new();
    for name in names {
        let answer = client.list_policies(v1::ListPoliciesRequest { name }).await?;
        if answer.left_out > 0 {
            return Err(Failure::error("the policies of the cluster don't fit into one answer").hint("name the policies, or use -f"));
        }
        policies.extend(answer.policies.iter().filter_map(|status| status.policy.as_ref()).map(quorus_language::stored_policy));
    }
    if policies.is_empty() {
        return Err(Failure::error("the cluster has no policies").hint("name a file with policies: `quorus policies check -f FILE`"));
    }
    Ok(policies)
}

fn tell_ended_exceptions(policies: &[Policy], globals: &Globals) {
    let now = timestamp(Some(&now()));
    for policy in policies.iter().map(Policy::definition) {
        for exception in policy.except.iter().filter(|exception| exception.until <= now) {
            term::remark(globals, &format!("an exception of policy {} has ended, and does not count: {}", policy.name, exception.reason));
        }
    }
}

/// Judges workflows as `quorus apply` would send them.
fn workflow_files(paths: &[String], globals: &Globals, findings: &mut Findings) -> Result<(), Failure> {
    let checked = source::check(&source::read_all(paths)?, Severity::Warning, globals);
    checked.report()?;
    let caller = principal(Some(globals.principal()));
    let mut has_workflow = false;
    for mut resource in checked.resources {
        resource.adopt_namespace(globals)?;
        let Resource::Workflow { source, loaded } = resource else { continue };
        // The plan of the file does not have the namespace of `-n`.
        let plan = plan_of(&v1::WorkflowVersion { workflow: Some(loaded.workflow.clone()), ..Default::default() })?;
        let workflow = quorus_language::applied_workflow(&loaded.workflow, &plan);
        let place = Place { workflow: &plan.name, step: "", example: &source, has_hidden_values: false };
        findings.judge(&PolicySubject::Apply { workflow: &workflow, caller: &caller }, timestamp(Some(&now())), place);
        has_workflow = true;
    }
    if has_workflow { Ok(()) } else { Err(Failure::error(format!("there is no workflow in `{}`", paths.join("`, `")))) }
}

/// Judges the latest version of each workflow, or of those with these names.
async fn stored_workflows(client: &Client, names: &[String], findings: &mut Findings) -> Result<(), Failure> {
    if !findings.has(PolicyPoint::Apply) {
        return Ok(());
    }
    let mut request = v1::ListWorkflowsRequest::default();
    loop {
        let page = client.list_workflows(request.clone()).await?;
        for mut stored in page.workflows {
            let name = stored.workflow.as_ref().and_then(|workflow| workflow.metadata.as_ref()).map(|metadata| metadata.name.clone());
            let name = name.unwrap_or_default();
            if !names.is_empty() && !names.contains(&name) {
                continue;
            }
            if stored.left_out_bytes > 0 {
                stored = client
                    .get_workflow(v1::GetWorkflowRequest { name: name.clone(), version: stored.version, ..Default::default() })
                    .await?;
            }
            let plan = plan_of(&stored)?;
            let workflow = quorus_language::applied_workflow(&stored.workflow.unwrap_or_default(), &plan);
            let (caller, version) = (principal(stored.applied_by), format!("version {}", stored.version));
            let place = Place { workflow: &name, step: "", example: &version, has_hidden_values: false };
            findings.judge(&PolicySubject::Apply { workflow: &workflow, caller: &caller }, timestamp(stored.applied_at.as_ref()), place);
        }
        if page.next_page_token.is_empty() {
            return Ok(());
        }
        request.page_token = page.next_page_token;
    }
}

/// Judges the selected runs. Returns the words that say how many these are.
async fn past_runs(client: &Client, args: &Args, globals: &Globals, findings: &mut Findings) -> Result<String, Failure> {
    if !findings.has(PolicyPoint::Start) && !findings.has(PolicyPoint::Step) {
        return Ok(String::new());
    }
    let (filter, period) = if args.select.is_empty() { (RUNS_DEFAULT.to_owned(), " of the last 7 days") } else { (args.select.text(), "") };
    let bar = if globals.quiet { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
    let mut pages = Pages::new(filter, args.limit.unwrap_or(usize::MAX));
    let mut past = Past::new(client);
    let mut count = 0;
    while let Some(page) = pages.next(client).await? {
        for run in &page {
            past.judge(run, findings).await?;
            count += 1;
            bar.set_message(plural(count, "run"));
        }
    }
    bar.finish_and_clear();
    if pages.more() {
        term::note("there are more runs than --limit; they were not judged\n");
    }
    Ok(format!(" from {}{period}", plural(count, "run")))
}
