//! Estimates what it takes to apply a JSON Schema to a value, because the validator can't be interrupted.
//!
//! A round is one part of the schema for one part of the value. All branches count.

use std::{collections::BTreeSet, ptr};

use serde_json::Value;

use super::schema_graph::Graph;

/// Maximum cost of deciding whether a value fits.
pub(super) const ROUNDS_MAX: usize = 10_000_000;
/// Further rounds for each part of the value. So a long list is not refused for its length.
const ROUNDS_PER_VALUE: usize = 200;
/// Maximum cost of listing violations. The validator has all of them in memory before it returns the first.
const LISTING_ROUNDS_MAX: usize = 500_000;
/// The validator follows parts by recursion.
const DEPTH_MAX: usize = 1_000;
const BYTES_PER_ROUND: usize = 256;
/// Each name in `required` can be a violation, and a violation of `enum` has a copy of it.
const LISTED_BYTES_PER_VIOLATION: usize = 16;
const KEYS_PER_ROUND: usize = 8;

/// `scale` is applied to the number of rounds.
pub(super) fn can_decide(graph: &Graph, value: &Value, scale: fn(usize) -> usize) -> bool {
    let mut walk = Walk::new(graph, false);
    walk.rounds_left = scale(ROUNDS_MAX + rounds_of(value) * ROUNDS_PER_VALUE);
    walk.decided_max = scale(ROUNDS_MAX);
    walk.visit(0, value, 0).is_some()
}

pub(super) fn can_list(graph: &Graph, value: &Value) -> bool {
    Walk::new(graph, true).visit(0, value, 0).is_some()
}

struct Walk<'g> {
    graph: &'g Graph,
    is_listing: bool,
    rounds_left: usize,
    /// For each part, the innermost value that it is being applied to.
    open: Vec<Option<*const Value>>,
    /// The validator remembers what a recursion has decided about a list or a mapping.
    decided: BTreeSet<(usize, *const Value)>,
    decided_max: usize,
}

impl<'g> Walk<'g> {
    fn new(graph: &'g Graph, is_listing: bool) -> Self {
        let rounds_left = if is_listing { LISTING_ROUNDS_MAX } else { ROUNDS_MAX };
        Self { graph, is_listing, rounds_left, open: vec![None; graph.parts.len()], decided: BTreeSet::new(), decided_max: ROUNDS_MAX }
    }

    fn spend(&mut self, rounds: usize) -> Option<()> {
        self.rounds_left = self.rounds_left.checked_sub(rounds)?;
        Some(())
    }

    /// `None` if a limit is exceeded.
    fn visit(&mut self, index: usize, value: &Value, depth: usize) -> Option<()> {
        let (graph, address, outer) = (self.graph, ptr::from_ref(value), self.open[index]);
        let part = &graph.parts[index];
        self.spend(1 + part.listed_bytes / if self.is_listing { LISTED_BYTES_PER_VIOLATION } else { BYTES_PER_ROUND })?;
        let is_remembered = outer.is_some() && !self.is_listing && (value.is_array() || value.is_object());
        if outer == Some(address) || (is_remembered && !self.decided.insert((index, address))) {
            return Some(());
        }
        if depth == DEPTH_MAX || self.decided.len() > self.decided_max {
            return None;
        }
        if part.reads_all || (self.is_listing && graph.has_branches) {
            self.spend(rounds_of(value))?;
        }
        self.open[index] = Some(address);
        for inner in &part.included {
            self.visit(*inner, value, depth + 1)?;
        }
        match value {
            Value::Object(members) => {
                self.spend((members.len() + part.by_key.len()) / KEYS_PER_ROUND)?;
                for (key, member) in members {
                    for inner in part.by_key.get(key).into_iter().chain(&part.for_all) {
                        let before = self.rounds_left;
                        self.visit(*inner, member, depth + 1)?;
                        // The path of each violation repeats the key.
                        let copies = if self.is_listing { before - self.rounds_left } else { 1 };
                        self.spend(copies * (key.len() / BYTES_PER_ROUND))?;
                    }
                }
            }
            Value::Array(elements) => {
                for (inner, element) in part.by_position.iter().zip(elements) {
                    self.visit(*inner, element, depth + 1)?;
                }
                for inner in &part.for_all {
                    for element in elements {
                        self.visit(*inner, element, depth + 1)?;
                    }
                }
            }
            _ => {}
        }
        self.open[index] = outer;
        Some(())
    }
}

/// The cost of reading or copying a whole value.
fn rounds_of(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len() / BYTES_PER_ROUND,
        Value::Array(elements) => elements.iter().map(|element| 1 + rounds_of(element)).sum(),
        Value::Object(members) => members.iter().map(|(key, member)| 1 + key.len() / BYTES_PER_ROUND + rounds_of(member)).sum(),
        _ => 0,
    }
}
