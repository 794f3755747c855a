//! Runs have the name of a customer in their id, a label and two search values. The driver searches by each of them, which
//! uses the index, and by a word, which scans the list.

use std::sync::Arc;

use parking_lot::Mutex;
use quorus_chaos_base::random::Rng;
use quorus_check::record::{Evidence, Shape, stored::Listing};
use quorus_sdk::v1;
use serde_json::json;

use super::retention;
use crate::{
    activities::{Activity, Caller, Driver, shape, start_request, step, workflow},
    scene::Scene,
    story::{self, Story},
    world::World,
};

const NAME: &str = "searched";
const SPEC: &str = "search: {customer: '${input.customer}', served: '${steps.serve.output[\"in\"].customer}'}, \
    steps: [{id: serve, task: {type: work}, with: '${input}'}]";
const CUSTOMERS: [&str; 2] = ["acme-north", "acme-south"];
/// What all names begin with.
const ALL: &str = "acme-";
const LATE_FIELD: &str = "search.served=";
const FIELDS: [&str; 5] = ["search.customer=", LATE_FIELD, "label.customer=", "id=", ""];

#[derive(Default)]
struct Search(Mutex<Vec<Listing>>);

pub(crate) fn new(_: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(Search::default())
}

impl Search {
    /// Reads all pages of a search, and records them unless one fails.
    async fn search(&self, caller: &Caller, field: &str, dice: &mut Rng) {
        let customers = if dice.percent(40) { ALL } else { dice.one_of(&CUSTOMERS) };
        let is_prefix = field == "id=" || (customers == ALL && !field.is_empty());
        let filter = format!("{field}{customers}{}", if is_prefix { "*" } else { "" });
        let (complete_us, mut uids, max_staleness) = (story::now_us(), Vec::new(), Some(prost_types::Duration::default()));
        let mut request = v1::ListRunsRequest { filter: filter.clone(), page_size: 3, max_staleness, ..Default::default() };
        loop {
            let Ok(page) = caller.client.list_runs(request.clone()).await else { return caller.story.count("search.failed", 1) };
            uids.extend(page.runs.into_iter().map(|run| run.run_uid));
            if page.next_page_token.is_empty() {
                break;
            }
            request.page_token = page.next_page_token;
        }
        caller.story.count("search.found", uids.len());
        let (customers, needs_success) = (customers.to_owned(), field == LATE_FIELD);
        self.0.lock().push(Listing { filter, customers, needs_success, complete_us, ended_us: story::now_us(), uids });
    }
}

impl Activity for Search {
    fn definitions(&self) -> Vec<String> {
        vec![workflow(NAME, SPEC)]
    }

    fn shapes(&self) -> Vec<Shape> {
        vec![shape(NAME, vec![step("serve", "task", &[])], "RUN_STATUS_SUCCEEDED")]
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            let (mut dice, mut number, mut last) = (caller.dice(), 0, None);
            while caller.pause(10_000).await {
                number += 1;
                let customer = *dice.one_of(&CUSTOMERS);
                let run_id = format!("{customer}-{number}");
                let mut request = start_request(NAME, &run_id, &json!({"customer": customer, "ms": dice.between(0, 2_000)}));
                request.labels.insert("customer".to_owned(), customer.to_owned());
                caller.start_with(request).await;
                self.search(&caller, FIELDS[dice.index(FIELDS.len())], &mut dice).await;
                // This read shows whether the run before has its late value.
                if let Some(before) = last.replace(run_id)
                    && caller.get(&before).await.done().is_some()
                    && dice.percent(30)
                {
                    retention::purge(&caller, &before).await;
                }
            }
            for field in FIELDS {
                self.search(&caller, field, &mut dice).await;
            }
            Ok(())
        })
    }

    fn add_to(&self, _: &World, evidence: &mut Evidence) -> anyhow::Result<()> {
        evidence.stored.lists.clone_from(&self.0.lock());
        Ok(())
    }
}
