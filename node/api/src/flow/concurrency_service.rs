//! The service for concurrency keys. Lists the keys in use, from this node's replica of group 0.

use quorus_node_request::wire::{SizeLimit, errors, limits, to_proto};
use quorus_node_state::system::{SlotKey, SlotRun};
use quorus_proto::v1::{self, concurrency_service_server::ConcurrencyService};
use tonic::{Request, Response};

use crate::{Api, Reply};

/// Maximum number of holders, and of waiting runs, that are shown of each key.
const SHOWN_MAX: usize = 10;

#[quorus_macros::service]
impl ConcurrencyService for Api {
    async fn list_concurrency(&self, request: Request<v1::ListConcurrencyRequest>) -> Reply<v1::ListConcurrencyResponse> {
        let size_limit = SizeLimit::of(request.metadata())?;
        let v1::ListConcurrencyRequest { mut namespace, workflow, page_size, page_token } = request.into_inner();
        let _permit = self.context.admission.read()?;
        limits::fill_namespace(&mut namespace);
        // A token has the last key. For a caller who may not see keys, it has their number.
        let skipped = page_token.parse::<u32>().unwrap_or(0) as usize;
        let after = match page_token.split_once('\n') {
            Some((workflow, key)) => Some(SlotKey { namespace: namespace.clone(), workflow: workflow.to_owned(), key: key.to_owned() }),
            None if page_token.is_empty() || skipped > 0 => None,
            None => return Err(errors::invalid_field("page_token", "is not one that a list returned")),
        };
        let limit = limits::page_size(page_size);
        let system = &self.context.system;
        let internal = |error: quorus_node_state::store::StoreError| errors::internal(&error);
        let used = system.slot_keys(&namespace, &workflow, after.as_ref(), skipped + limit).map_err(internal)?;
        let is_full = used.len() == skipped + limit;
        let mut keys = Vec::with_capacity(used.len());
        for used in used.into_iter().skip(skipped) {
            let holders = system.slot_holders(&used.key, SHOWN_MAX).map_err(internal)?;
            let waiters = system.slot_waiters(&used.key, SHOWN_MAX).map_err(internal)?;
            keys.push(v1::ConcurrencyKey {
                namespace: used.key.namespace,
                workflow: used.key.workflow,
                key: to_proto::key(&used.key.key),
                limit: used.limit,
                held: used.held,
                waiting: used.waiting,
                holders: holders.into_iter().map(run).collect(),
                waiters: waiters.into_iter().map(run).collect(),
            });
        }
        let is_cut = size_limit.cut(&mut keys) > 0;
        let token = |last: &v1::ConcurrencyKey| {
            if to_proto::hides_data() { (skipped + keys.len()).to_string() } else { format!("{}\n{}", last.workflow, last.key) }
        };
        let next = keys.last().filter(|_| is_full || is_cut).map(token);
        Ok(Response::new(v1::ListConcurrencyResponse { keys, next_page_token: next.unwrap_or_default() }))
    }
}

fn run(run: SlotRun) -> v1::ConcurrencyRun {
    v1::ConcurrencyRun { run_id: run.run_id, run_uid: run.uid.to_string(), since: Some(to_proto::time(run.since)) }
}
