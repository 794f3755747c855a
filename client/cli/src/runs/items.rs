//! `quorus runs items`: lists the items of a step, with their results.

use quorus_sdk::v1;
use quorus_views::states::{Rollback, Settled};
use serde_json::json;

use super::describe::{redrive, step_state};
use crate::{
    base::{Failure, Format, Globals, client},
    output::{
        render, table, term,
        text::{between, failure, named, payload, plural, span},
    },
};

/// Size of a page. Nodes return no larger ones.
const PAGE: u32 = 1000;
/// Longest value that is shown, in characters.
const VALUE_MAX: usize = 80;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Id of the run
    #[arg(value_name = "RUN")]
    run: String,
    /// The step, for example `regions`, or `regions[2].hosts` of one that is in an item itself
    #[arg(value_name = "STEP")]
    step: String,
    /// Only items in one of these states; `failed` leaves out those that were redriven or discarded
    #[arg(long, value_name = "STATE", value_delimiter = ',')]
    status: Vec<State>,
    /// At most this many [default: 100; with -o json all]
    #[arg(long, value_name = "NUMBER")]
    limit: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum State {
    Succeeded,
    Failed,
    Redriven,
    Discarded,
    Cancelled,
    Running,
}

impl State {
    fn of(item: &v1::StepState) -> Self {
        match (item.status(), Settled::of(item)) {
            (v1::StepStatus::Succeeded | v1::StepStatus::Skipped, _) => Self::Succeeded,
            (v1::StepStatus::Failed, Some(Settled::Redriven)) => Self::Redriven,
            (v1::StepStatus::Failed, Some(Settled::Discarded)) => Self::Discarded,
            (v1::StepStatus::Failed, _) => Self::Failed,
            (v1::StepStatus::Cancelled, _) => Self::Cancelled,
            _ => Self::Running,
        }
    }
}

pub(crate) async fn run(args: Args, globals: &Globals) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    let limit = args.limit.unwrap_or(if globals.output == Format::Table { 100 } else { usize::MAX });
    let mut request = v1::ListItemsRequest { run_id: args.run, step: args.step, ..Default::default() };
    let mut items = Vec::new();
    let mut more = true;
    while more && items.len() < limit {
        request.page_size = if args.status.is_empty() { u32::try_from(limit - items.len()).unwrap_or(PAGE).min(PAGE) } else { PAGE };
        let page = client.list_items(request.clone()).await?;
        items.extend(page.items.into_iter().filter(|item| args.status.is_empty() || args.status.contains(&State::of(item))));
        more = !page.next_page_token.is_empty() || items.len() > limit;
        items.truncate(limit);
        request.page_token = page.next_page_token;
    }
    if globals.output == Format::Table {
        if items.is_empty() {
            term::remark(globals, if args.status.is_empty() { "no item has begun" } else { "no item is in that state" });
        } else if more {
            term::remark(globals, &format!("the first {} are shown; see --limit", plural(items.len(), "item")));
        }
    }
    let value = || json!({"items": items.iter().map(render::value).collect::<Vec<_>>()});
    term::print_as(globals, value, || table::table(["ITEM", "STATUS", "DURATION", "RESULT"], items.iter().map(row)))
}

fn row(item: &v1::StepState) -> [String; 4] {
    let duration = between(item.started_at.or(item.ready_at).as_ref(), item.ended_at.as_ref()).map(span).unwrap_or_default();
    let result = match &item.output {
        Some(output) => payload(output, VALUE_MAX),
        None => [redrive(item), failure(item.failure.as_ref())].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("; "),
    };
    [named(&item.step, &item.item_name), step_state(item, Rollback::None), duration, result]
}
