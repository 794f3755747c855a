//! Chooses the index through which a filter reads the fewest runs.
//!
//! The keys of one value in the search index have the order of the list. Those of several values, or of a beginning, don't:
//! all of them must be read and sorted. That pays if they are few, or if they are rare in the part of the list that comes next.

use std::ops::ControlFlow;

use super::{
    Extent, RunCursor, position,
    scan::{Scan, Visit},
};
use crate::{
    query::{Condition, Pattern, RunFilter},
    store::{
        StoreError,
        index::{listed::ListIndex, search::Field},
        reader::Reader,
    },
};

/// How many keys are read to judge an index.
const SAMPLE: usize = 128;
/// Runs are common if a sample of the list has at least so many of them.
const COMMON_MIN: usize = SAMPLE / 16;
/// The most keys that are sorted at once.
const SORTED_MAX: usize = 50_000;
/// Each value of a condition needs a seek in each shard. With more of them, reading the list is faster.
const VALUES_MAX: usize = 200;
/// Matches every value.
const ANY: &[Pattern] = &[Pattern::Prefix(String::new())];

/// A condition whose runs the search index has.
pub(super) struct Lookup<'a> {
    condition: &'a Condition,
    field: Field<'a>,
    any: &'a [Pattern],
}

/// The conditions of a filter that the search index can answer.
pub(super) fn of(filter: &RunFilter) -> impl Iterator<Item = Lookup<'_>> {
    filter.conditions.iter().filter_map(|condition| {
        let (field, any) = match condition {
            Condition::RunId { negated: false, any } => (Field::RunId, any),
            // A run without a parent has no key.
            Condition::Parent { negated: false, any } if !any.iter().any(|pattern| pattern.matches("")) => (Field::Parent, any),
            Condition::Label { name, negated: false, any } => (Field::Label(name), any),
            Condition::SearchValue { name, negated: false, any } => (Field::SearchValue(name), any),
            _ => return None,
        };
        (any.len() <= VALUES_MAX).then_some(Lookup { condition, field, any: if any.is_empty() { ANY } else { any } })
    })
}

impl<R: Reader + ?Sized> Scan<'_, R> {
    /// Scans through the best index.
    pub(super) fn run(&self, after: Option<RunCursor>, extent: &mut Extent, visit: impl Visit) -> Result<Option<RunCursor>, StoreError> {
        let mut ordered = Vec::from_iter(Some(ListIndex::of(self.filter)).filter(|source| *source != ListIndex::List));
        let mut unordered = Vec::new();
        for lookup in of(self.filter).filter(|_| self.is_indexed) {
            match lookup.any {
                [Pattern::Exact(value)] => ordered.push(ListIndex::Search(lookup.field, value)),
                _ => unordered.push(lookup),
            }
        }
        let source = self.sparsest(&ordered, after)?;
        let Some(runs) = self.rare_runs(&unordered, source, after)? else { return self.in_order(source, after, extent, visit) };
        let following = |after, count| Ok(runs[runs.partition_point(|run| Some(*run) <= after)..].iter().take(count).copied().collect());
        let next = self.at_positions(after, extent, following, visit)?;
        // The sorted keys count, too, so that other tasks get their turn.
        extent.keys_left = extent.keys_left.saturating_sub(runs.len() / 4);
        Ok(next)
    }

    /// The index whose next keys reach furthest into the list.
    fn sparsest<'s>(&self, sources: &[ListIndex<'s>], after: Option<RunCursor>) -> Result<ListIndex<'s>, StoreError> {
        if let [only] = sources {
            return Ok(*only);
        }
        let mut best = (None, ListIndex::List);
        for source in sources {
            match self.positions(*source, after, SAMPLE)?.get(SAMPLE - 1).copied() {
                None => return Ok(*source),
                reach if reach > best.0 => best = (reach, *source),
                Some(_) => {}
            }
        }
        Ok(best.1)
    }

    /// The positions of all runs of one of the lookups. `None` if it is faster to read `source`.
    fn rare_runs(
        &self,
        lookups: &[Lookup<'_>],
        source: ListIndex<'_>,
        after: Option<RunCursor>,
    ) -> Result<Option<Vec<RunCursor>>, StoreError> {
        for lookup in lookups {
            if let Some(runs) = self.sorted(lookup, SAMPLE)? {
                return Ok(Some(runs));
            }
        }
        for lookup in lookups {
            if !self.is_common(lookup, source, after)? {
                return self.sorted(lookup, SORTED_MAX);
            }
        }
        Ok(None)
    }

    /// True if many of the next runs of `source` meet the condition, or if it has only few more.
    fn is_common(&self, lookup: &Lookup<'_>, source: ListIndex<'_>, after: Option<RunCursor>) -> Result<bool, StoreError> {
        let times = self.filter.conditions.iter().filter(|condition| matches!(condition, Condition::Started(..)));
        let filter =
            &RunFilter { namespace: self.filter.namespace.clone(), conditions: times.chain([lookup.condition]).cloned().collect() };
        let (mut extent, mut found) = (Extent { runs: COMMON_MIN, keys_left: SAMPLE }, 0);
        let next = Scan { filter, ..*self }.in_order(source, after, &mut extent, |_| {
            found += 1;
            Ok(if found < COMMON_MIN { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        Ok(found == COMMON_MIN || next.is_none())
    }

    /// The positions of the lookup's runs within the start times of the filter. `None` if it has more than `max` keys.
    fn sorted(&self, lookup: &Lookup<'_>, max: usize) -> Result<Option<Vec<RunCursor>>, StoreError> {
        let mut runs = Vec::new();
        for pattern in lookup.any {
            let prefix = match pattern {
                Pattern::Exact(value) => ListIndex::Search(lookup.field, value).prefix(self.group, &self.filter.namespace),
                Pattern::Prefix(begin) => lookup.field.prefix(self.group, &self.filter.namespace, begin),
            };
            self.reader.visit(&prefix.range(), |key, _| {
                runs.push(position(key)?);
                Ok(if runs.len() > max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            })?;
            if runs.len() > max {
                return Ok(None);
            }
        }
        let (youngest, oldest) = self.filter.started_between();
        runs.retain(|run| youngest.is_none_or(|time| run.started_at <= time) && oldest.is_none_or(|time| run.started_at >= time));
        runs.sort_unstable();
        runs.dedup();
        Ok(Some(runs))
    }
}
