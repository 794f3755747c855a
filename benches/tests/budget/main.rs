//! Checks what a step costs in records, fsyncs, bytes, messages and allocations. Unlike times,
//! these counts don't depend on how busy the machine is.
//!
//! Three real nodes with the default shards and groups, a worker and a client do real work in a simulation without faults
//! ([`quorus_sim::quiet`]), so the counts are the same each time. `budget.txt` has the
//! accepted counts. The test fails if a count exceeds its budget by more than [`table::margin`]. If
//! a change is worth a higher cost, write new figures, which are reviewed like code:
//!
//! ```sh
//! make budget WRITE=1
//! ```

#![allow(clippy::unwrap_used)]

mod allocations;
mod counters;
mod loads;
mod table;

use quorus_sim::quiet;

/// Any seed would do. With another seed other nodes lead, and the figures differ within
/// the margins.
const SEED: u64 = 1;

#[global_allocator]
static ALLOCATOR: allocations::Counting = allocations::Counting;

#[test]
fn a_step_costs_no_more_than_its_budget() {
    let reader = counters::Reader::install().unwrap();
    let (sender, costs) = std::sync::mpsc::channel();
    quiet::run(SEED, |site| async move { Ok(sender.send(loads::count_all(site, reader).await?)?) }).unwrap();
    let costs = costs.recv().unwrap();
    if std::env::var_os("QUORUS_BUDGET").is_some_and(|what| what == "write") {
        table::write(&costs);
    }
    let (text, over) = table::compare(&costs);
    // Written past the capture of the test harness, so that every log has the table.
    std::io::Write::write_all(&mut std::io::stderr(), text.as_bytes()).unwrap();
    assert!(
        over.is_empty(),
        "over budget: {}\n{text}\nIf that is worth it, say why and write it down: make budget WRITE=1",
        over.join(", ")
    );
}
