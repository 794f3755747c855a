//! The file with the budget, and the table that compares it with the counted costs.

use std::{collections::BTreeMap, fmt::Write as _, fs, path::Path};

use crate::{
    counters::{Counts, NAMES},
    loads::Cost,
};

const HEAD: &str = "\
# What a step costs, written by `make budget WRITE=1`: load and unit, counter, figure.
# Sums over three nodes; allocations are those of nodes, worker and client together.
";

fn path() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/budget/budget.txt"))
}

/// Each figure with its load and its counter.
fn rows(costs: &[Cost]) -> impl Iterator<Item = (&'static str, &'static str, f64)> {
    costs.iter().flat_map(|cost| NAMES.iter().zip(cost.counts.0).map(|(name, figure)| (cost.load, *name, figure)))
}

/// Writes the counted costs as the new budget.
pub(crate) fn write(costs: &[Cost]) {
    let mut text = HEAD.to_owned();
    for (load, name, figure) in rows(costs) {
        writeln!(text, "{load:<12} {name:<16} {figure:>12.3}").unwrap();
    }
    fs::write(path(), text).unwrap();
}

/// How far a count may exceed its budget, as a fraction of the budget.
///
/// The same code always gives the same counts. But every change of the code changes the random
/// draws after it: which node leads which shard, and, under concurrent load, which changes share a
/// record and an fsync. The margins are a little wider than the differences between seeds.
pub(crate) fn margin(load: &str, counter: &str) -> f64 {
    let is_shared = matches!(counter, "records" | "fsyncs" | "raft-messages" | "peer-packets");
    match load {
        "chain step" => 0.08,
        "crowd step" | "fanout item" if is_shared => 1.0,
        _ => 0.15,
    }
}

/// Compares the counted costs with the budget. Returns the table, and the rows that exceed their
/// budget or have none.
pub(crate) fn compare(costs: &[Cost]) -> (String, Vec<String>) {
    let budgets = budgets();
    let mut text = format!("\n{:<12} {:<16} {:>12} {:>12}\n", "per", "counter", "figure", "budget");
    let mut over = Vec::new();
    for (load, name, figure) in rows(costs) {
        let row = format!("{load} {name}");
        let Some(budget) = budgets.get(&row) else {
            writeln!(text, "{load:<12} {name:<16} {figure:>12.3}         none").unwrap();
            over.push(row);
            continue;
        };
        let margin = margin(load, name);
        // The figures in the file have three decimal places.
        let remark = if figure > budget * (1.0 + margin) + 0.001 {
            over.push(row);
            "  OVER"
        } else if figure < budget * (1.0 - margin) - 0.001 {
            "  less: write it down, so that it stays so"
        } else {
            ""
        };
        writeln!(text, "{load:<12} {name:<16} {figure:>12.3} {budget:>12.3}{remark}").unwrap();
    }
    (text, over)
}

/// The figures of the budget file, by load and counter.
fn budgets() -> BTreeMap<String, f64> {
    fs::read_to_string(path()).unwrap_or_default().lines().filter_map(budget).collect()
}

/// Parses a line of the budget file: two words for the load, the counter, the figure. None for a
/// comment.
fn budget(line: &str) -> Option<(String, f64)> {
    let (row, figure) = line.rsplit_once(' ')?;
    let row = row.split_whitespace().collect::<Vec<_>>().join(" ");
    (!row.starts_with('#')).then_some((row, figure.parse().ok()?))
}

#[test]
fn one_more_fsync_is_over_the_budget_of_every_load() {
    const LOADS: [&str; 5] = ["idle second", "chain step", "crowd step", "fanout item", "payload step"];
    let budgets = budgets();
    let judged = |more_fsyncs: f64| {
        let figure = |load, name| budgets[&format!("{load} {name}")] + if name == "fsyncs" { more_fsyncs } else { 0.0 };
        compare(&LOADS.map(|load| Cost { load, counts: Counts(NAMES.map(|name| figure(load, name))) })).1
    };
    assert_eq!(judged(0.0), [""; 0]);
    assert_eq!(judged(1.0), LOADS.map(|load| format!("{load} fsyncs")));
}
