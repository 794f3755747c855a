//! `quorus limits` and `quorus breakers`: shows and changes the limits of the whole cluster, and
//! their current use.

use clap::Subcommand;
use quorus_sdk::v1;

use super::queues;
use crate::{
    base::{Failure, Globals, client},
    definitions::resource,
    output::{
        render,
        table::{facts, table},
        term,
        text::{age, amount, budget_use, limit_target, lower, rate, shared_budget, time},
    },
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List limits
    #[command(visible_alias = "ls")]
    List,
    /// Show a limit and its use, by key
    Describe {
        /// Name of the limit
        name: String,
    },
    /// Show what each namespace uses, and the quotas
    Usage,
    /// Make or change limits
    Apply {
        /// File or folder with documents of `kind: Limit`, or - for stdin; may be repeated
        #[arg(long, short, required = true, value_name = "PATH")]
        file: Vec<String>,
    },
    /// Delete limits; steps that name them are no longer limited
    #[command(visible_alias = "rm")]
    Delete {
        /// Names of the limits
        #[arg(required = true)]
        names: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum BreakerCommand {
    /// List breakers
    #[command(visible_alias = "ls")]
    List,
    /// Close breakers by hand
    Reset {
        /// Name of the limit
        name: String,
        /// Only the breaker of this key
        #[arg(long, default_value = "", hide_default_value = true, value_name = "VALUE")]
        key: String,
    },
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    match command {
        Command::List => {
            let answer = client::connect(globals)?.list_limits(v1::ListLimitsRequest::default()).await?;
            term::remark_if_empty(globals, &answer.limits, "no limits; see `quorus limits apply -f FILE`");
            queues::missing(&answer.missing_nodes);
            term::print_as(globals, || render::value(&answer), || list(&answer))
        }
        Command::Describe { name } => {
            let answer = client::connect(globals)?.list_limits(v1::ListLimitsRequest { name, usage: false }).await?;
            let status = answer.limits.into_iter().next().unwrap_or_default();
            term::print_as(globals, || render::value(&status), || describe(&status))
        }
        Command::Usage => {
            let answer = client::connect(globals)?.list_limits(v1::ListLimitsRequest { usage: true, ..Default::default() }).await?;
            term::remark_if_empty(globals, &answer.namespaces, "no namespace uses anything");
            queues::missing(&answer.missing_nodes);
            term::print_as(globals, || render::value(&answer), || namespaces(&answer))
        }
        Command::Apply { file } => resource::apply_all::<v1::Limit>(globals, &file).await,
        Command::Delete { names } => resource::delete_all::<v1::Limit>(globals, names, "deleted").await,
    }
}

pub(crate) async fn run_breakers(command: BreakerCommand, globals: &Globals) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    match command {
        BreakerCommand::List => {
            let mut answer = client.list_limits(v1::ListLimitsRequest::default()).await?;
            answer.limits.retain(|status| spec(status).breaker.is_some());
            let rows: Vec<_> =
                answer.limits.iter().flat_map(|status| status.uses.iter().map(|used| breaker_row(&name(status), used))).collect();
            term::remark_if_empty(globals, &rows, "no breaker has seen an attempt lately");
            let header = ["LIMIT", "KEY", "STATE", "FAILURES", "OUTCOMES", "PROBES FROM"];
            term::print_as(globals, || render::value(&answer), || table(header, rows))
        }
        BreakerCommand::Reset { name, key } => {
            let answer = client.reset_breaker(v1::ResetBreakerRequest { name: name.clone(), key, principal: None }).await?;
            let done = if answer.reset == 0 { "was closed before".to_owned() } else { format!("closed ({})", answer.reset) };
            term::remark(globals, &format!("breaker {name} {done}"));
            Ok(())
        }
    }
}

fn name(status: &v1::LimitStatus) -> String {
    status.limit.as_ref().and_then(|limit| limit.metadata.as_ref()).map(|metadata| metadata.name.clone()).unwrap_or_default()
}

fn spec(status: &v1::LimitStatus) -> v1::LimitSpec {
    status.limit.as_ref().and_then(|limit| limit.spec.clone()).unwrap_or_default()
}

fn breaker(state: v1::BreakerState) -> String {
    match state {
        v1::BreakerState::Unspecified => "-".to_owned(),
        state => lower(state.as_str_name(), "BREAKER_STATE_"),
    }
}

/// The limits, and below them the namespaces with their quota if there is one.
fn list(answer: &v1::ListLimitsResponse) -> String {
    let header = ["LIMIT", "TARGET", "RATE", "CONCURRENCY", "IN USE", "WAITING", "BREAKER", "BUDGET"];
    let limits = table(header, answer.limits.iter().map(row));
    let quota = answer.open_runs_quota.to_string();
    let uses = answer.namespaces.iter().map(|used| [used.namespace.clone(), used.open_runs.to_string(), quota.clone()]);
    let namespaces = table(["NAMESPACE", "OPEN RUNS", "QUOTA"], uses);
    let gap = if limits.is_empty() || namespaces.is_empty() { "" } else { "\n" };
    format!("{limits}{gap}{namespaces}")
}

/// What each namespace uses, with the quotas.
fn namespaces(answer: &v1::ListLimitsResponse) -> String {
    let of = |used: String, quota: Option<String>| quota.map_or_else(|| used.clone(), |quota| format!("{used} of {quota}"));
    let count = |used: u64, quota: u64| of(used.to_string(), (quota > 0).then(|| quota.to_string()));
    let mib = |bytes: u64| format!("{:.1}", bytes as f64 / f64::from(1 << 20));
    let row = |used: &v1::NamespaceUse| {
        [
            used.namespace.clone(),
            count(used.open_runs, answer.open_runs_quota),
            used.running_tasks.to_string(),
            used.waiting_tasks.to_string(),
            of(mib(used.stored_bytes), (answer.stored_bytes_quota > 0).then(|| mib(answer.stored_bytes_quota))),
            count(used.definitions, answer.definitions_quota),
        ]
    };
    table(["NAMESPACE", "OPEN RUNS", "RUNNING TASKS", "WAITING TASKS", "STORED MIB", "DEFINITIONS"], answer.namespaces.iter().map(row))
}

fn row(status: &v1::LimitStatus) -> [String; 8] {
    let spec = spec(status);
    let sum = |of: fn(&v1::LimitUse) -> u32| status.uses.iter().map(|used| u64::from(of(used))).sum::<u64>().to_string();
    let or_dash = |text: String| if text.is_empty() { "-".to_owned() } else { text };
    [
        name(status),
        limit_target(&spec),
        or_dash(spec.rate.as_ref().map(rate).unwrap_or_default()),
        or_dash(quorus_text::concurrency(&spec)),
        sum(|used| used.in_use),
        sum(|used| used.waiting),
        breaker(quorus_text::breaker(status)),
        or_dash(budget_use(status)),
    ]
}

fn breaker_row(limit: &str, used: &v1::LimitUse) -> [String; 6] {
    let from = used.opens_until.as_ref().map_or_else(|| "-".to_owned(), |until| time(Some(until)));
    [limit.to_owned(), used.key.clone(), breaker(used.breaker()), used.failures.to_string(), used.outcomes.to_string(), from]
}

fn adapted_row(used: &v1::LimitUse) -> [String; 3] {
    let lowered = used.lowered_at.as_ref().map(|at| format!("{} ago: {}", age(Some(at)), used.lowered_because));
    [used.key.clone(), used.concurrency.to_string(), lowered.unwrap_or_else(|| "-".to_owned())]
}

fn describe(status: &v1::LimitStatus) -> String {
    let spec = spec(status);
    let by = status.changed_by.as_ref().map_or("", |by| by.subject.as_str());
    let mut text = facts([
        ("Limit", name(status)),
        ("Target", limit_target(&spec)),
        ("Namespaces", spec.namespaces.join(", ")),
        ("Key", spec.key.clone()),
        ("Rate", spec.rate.as_ref().map_or_else(|| "-".to_owned(), rate)),
        ("Concurrency", if spec.concurrency == 0 { "-".to_owned() } else { quorus_text::concurrency(&spec) }),
        ("Budget", spec.budget.as_ref().map(shared_budget).unwrap_or_default()),
        ("Changed", format!("by {by}, {} ago", age(status.changed_at.as_ref()))),
    ]);
    if !status.uses.is_empty() {
        text.push('\n');
        let rows = status.uses.iter().map(|used| {
            [
                used.key.clone(),
                used.in_use.to_string(),
                used.waiting.to_string(),
                if spec.rate.is_some() { used.tokens.to_string() } else { "-".to_owned() },
                breaker(used.breaker()),
                if spec.budget.is_some() { amount(used.used) } else { "-".to_owned() },
            ]
        });
        text.push_str(&table(["KEY", "IN USE", "WAITING", "TOKENS", "BREAKER", "USED"], rows));
        if spec.min_concurrency > 0 {
            text.push('\n');
            text.push_str(&table(["KEY", "CONCURRENCY", "LAST LOWERED"], status.uses.iter().map(adapted_row)));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_is_listed_below_the_limits() {
        let used = v1::NamespaceUse { namespace: "shop".into(), open_runs: 7, ..Default::default() };
        let mut answer = v1::ListLimitsResponse { namespaces: vec![used], open_runs_quota: 9, ..Default::default() };
        let namespaces = "NAMESPACE  OPEN RUNS  QUOTA\nshop       7          9\n";
        assert_eq!(list(&answer), namespaces);
        answer.limits.push(v1::LimitStatus::default());
        assert!(list(&answer).ends_with(&format!("\n\n{namespaces}")));
    }
}
