//! Arranges the rows of a try as a tree, finds its critical path, and chooses the rows that are drawn.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use quorus_engine::{KindName, RoleName, StepId};
use quorus_proto::v1::{PlannedStep, StepStatus};

use super::{
    axis::{length, merged},
    tries::{Row, Try},
};

/// A loop with at most this many items has a row for each.
const ALL_ITEMS: usize = 12;
/// Of a larger loop, this many failed items have a row, and this many of the slowest.
pub(super) const FAILED_ITEMS_MAX: usize = 20;
const SLOW_ITEMS: usize = 3;
/// The largest number of lines that are drawn.
pub(super) const LINES_MAX: usize = 1_000;

/// The steps of a plan by id.
pub(super) type Plan<'p> = HashMap<&'p str, &'p PlannedStep>;

/// The rows of a try with their relations. Rows are named by their index.
pub(super) struct Tree<'t> {
    pub(super) rows: &'t [Row],
    pub(super) end_ms: i64,
    plan: &'t Plan<'t>,
    places: &'t HashMap<String, usize>,
    parents: Vec<Option<usize>>,
    children: Vec<Vec<usize>>,
    roots: Vec<usize>,
    /// The rows that determined how long the try took.
    pub(super) critical: BTreeSet<usize>,
}

/// A line of the timeline.
#[derive(Debug, PartialEq)]
pub(super) struct Line {
    pub(super) row: usize,
    pub(super) depth: usize,
    pub(super) shape: Shape,
    /// Why an item of a large loop has a line, if its state does not say so.
    pub(super) why: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Shape {
    /// The bars of the row itself.
    Own,
    /// An item with the bars of all steps in it.
    Closed,
    /// All items of a loop in one drawing.
    Items,
    /// The calls of a durable function in the lane with this position.
    Calls(usize),
}

impl<'t> Tree<'t> {
    /// Without a plan, groups have no children and there is no critical path.
    pub(super) fn new(one: &'t Try, plan: &'t Plan<'t>, now_ms: i64) -> Self {
        let above = |row: &Row| {
            std::iter::successors(parent(&row.step, plan), |step| parent(step, plan)).find_map(|step| one.places.get(&step).copied())
        };
        let parents: Vec<_> = one.rows.iter().map(above).collect();
        let (mut children, mut roots) = (vec![Vec::new(); parents.len()], Vec::new());
        for (row, parent) in parents.iter().enumerate() {
            parent.map_or(&mut roots, |parent| &mut children[parent]).push(row);
        }
        let position = |row: &usize| StepId::from(one.rows[*row].step.as_str()).as_item().map_or(u32::MAX, |(_, position)| position);
        children.iter_mut().for_each(|children: &mut Vec<usize>| children.sort_by_cached_key(position));
        let (rows, places, end_ms) = (one.rows.as_slice(), &one.places, one.end_ms(now_ms));
        let mut tree = Self { rows, end_ms, plan, places, parents, children, roots, critical: BTreeSet::new() };
        let mut scopes = if plan.is_empty() { Vec::new() } else { vec![None] };
        while let Some(scope) = scopes.pop() {
            let chain = tree.chain(scope);
            scopes.extend(chain.iter().copied().map(Some));
            tree.critical.extend(chain);
        }
        tree
    }

    pub(super) fn period(&self, row: usize) -> (i64, i64) {
        self.rows[row].period(self.end_ms)
    }

    /// The items of a loop. Empty for other steps.
    pub(super) fn items(&self, row: usize) -> Vec<usize> {
        self.children[row].iter().copied().filter(|child| self.is_item(*child)).collect()
    }

    /// A row and all rows in it.
    pub(super) fn with_inner(&self, row: usize) -> Vec<usize> {
        std::iter::once(row).chain(self.children[row].iter().flat_map(|child| self.with_inner(*child))).collect()
    }

    /// True if the line of the critical path follows this row. It enters groups, but not loops.
    pub(super) fn carries_path(&self, row: usize) -> bool {
        let is_group = self.children[row].first().is_some_and(|child| !self.is_item(*child));
        self.critical.contains(&row) && !is_group && !self.rows[row].step.contains('[')
    }

    /// How long steps of the critical path were executed. A loop counts while any of its items is executed.
    pub(super) fn working_ms(&self) -> i64 {
        let counted = |row: &usize| if self.items(*row).is_empty() { vec![*row] } else { self.with_inner(*row) };
        length(&merged(self.critical.iter().flat_map(counted).flat_map(|row| self.rows[row].busy(self.end_ms)).collect(), 0))
    }

    /// The lines to draw, and how many more there are. The item with the step `selected` is open.
    pub(super) fn lines(&self, selected: &str) -> (Vec<Line>, usize) {
        let open: Vec<_> = std::iter::successors(self.places.get(selected).copied(), |row| self.parents[*row]).collect();
        let mut lines = Vec::new();
        self.roots.iter().for_each(|root| self.add_lines(*root, 0, "", &open, &mut lines));
        let all = lines.len();
        if all > LINES_MAX {
            let rank = |line: &Line| {
                (!open.contains(&line.row), self.rows[line.row].status != StepStatus::Failed, !self.critical.contains(&line.row))
            };
            let mut numbered: Vec<_> = lines.into_iter().enumerate().collect();
            numbered.sort_by_key(|(_, line)| rank(line));
            numbered.truncate(LINES_MAX);
            numbered.sort_by_key(|(number, _)| *number);
            lines = numbered.into_iter().map(|(_, line)| line).collect();
        }
        (lines, all.saturating_sub(LINES_MAX))
    }

    fn add_lines(&self, row: usize, depth: usize, why: &'static str, open: &[usize], lines: &mut Vec<Line>) {
        if self.is_item(row) && !open.contains(&row) {
            return lines.push(Line { row, depth, shape: Shape::Closed, why });
        }
        lines.push(Line { row, depth, shape: Shape::Own, why });
        lines.extend((0..self.rows[row].calls.lanes.len()).map(|lane| Line { row, depth: depth + 1, shape: Shape::Calls(lane), why: "" }));
        let children = &self.children[row];
        let mut shown: BTreeMap<_, _> = children.iter().map(|child| (*child, "")).collect();
        if self.items(row).len() > ALL_ITEMS {
            lines.push(Line { row, depth: depth + 1, shape: Shape::Items, why: "" });
            let mut slowest = children.clone();
            slowest.sort_by_cached_key(|item| self.period(*item).0 - self.period(*item).1);
            let open_failures = children.iter().filter(|item| self.rows[**item].has_failed());
            let failed = open_failures.chain(children.iter().filter(|item| self.rows[**item].repaired.is_some())).take(FAILED_ITEMS_MAX);
            shown.retain(|item, _| open.contains(item));
            shown.extend(slowest.iter().take(SLOW_ITEMS).map(|item| (*item, "slow")));
            shown.extend(children.iter().filter(|item| self.critical.contains(item)).map(|item| (*item, "last")));
            shown.extend(failed.map(|item| (*item, "")));
        }
        for (child, why) in children.iter().filter_map(|child| shown.get_key_value(child)) {
            self.add_lines(*child, depth + 1, why, open, lines);
        }
    }

    fn is_item(&self, row: usize) -> bool {
        self.rows[row].step.ends_with(']')
    }

    /// The critical path in a container, or in the run itself: the step that ended last, the step for which that one
    /// waited longest, and so on. In a loop, it is the item that ended last.
    fn chain(&self, scope: Option<usize>) -> Vec<usize> {
        let all = scope.map_or(&self.roots, |scope| &self.children[scope]);
        let status = |row: usize| self.rows[row].status;
        let has_failed = all.iter().any(|row| status(*row) == StepStatus::Failed);
        // A step that was stopped because another one failed, and a guard, only end because others do.
        let is_cause = |row: &usize| {
            let is_guard = self.planned(*row).is_some_and(|step| step.role == RoleName::Guard);
            !(self.rows[*row].step.is_empty() || is_guard || (has_failed && status(*row) == StepStatus::Cancelled))
        };
        let end = |row: &usize| (self.period(*row).1, self.rows[*row].end_sequence, *row);
        let mut by_end: Vec<_> = all.iter().copied().filter(is_cause).collect();
        by_end.sort_by_key(end);
        let before = |row: &usize| {
            let earlier = &by_end[..by_end.partition_point(|other| end(other) < end(row))];
            let step = self.planned(*row).filter(|_| !self.is_item(*row))?;
            // Compensations and the steps of `finally` wait for all others, without naming them.
            if step.needs.is_empty() && step.role != RoleName::Body {
                return earlier.iter().rfind(|other| self.period(**other).1 <= self.period(*row).0).copied();
            }
            let item = StepId::from(self.rows[*row].step.as_str()).within().map(|item| format!("{item}.")).unwrap_or_default();
            let needs = step.needs.iter().filter_map(|need| self.places.get(&format!("{item}{need}")).copied());
            needs.filter(|need| end(need) < end(row)).max_by_key(end)
        };
        let last = by_end.iter().rfind(|row| status(**row) != StepStatus::Skipped).copied();
        std::iter::successors(last, before).filter(|row| status(*row) != StepStatus::Skipped).collect()
    }

    fn planned(&self, row: usize) -> Option<&PlannedStep> {
        self.plan.get(StepId::from(self.rows[row].step.as_str()).planned()).copied()
    }
}

/// The path of the group, item or loop that a step is in. A compensation is beside the step that it undoes.
fn parent(step: &str, plan: &Plan<'_>) -> Option<String> {
    let step = StepId::from(step);
    let step = step.undoes().unwrap_or(step);
    if let Some((container, _)) = step.as_item() {
        return Some(container.to_string());
    }
    let group = plan.get(step.planned()).and_then(|step| plan.get(step.parent.as_str())).filter(|parent| parent.kind == KindName::Group);
    match (group, step.within()) {
        (Some(group), Some(item)) => Some(format!("{item}.{}", group.step)),
        (Some(group), None) => Some(group.step.clone()),
        (None, item) => item.map(|item| item.to_string()),
    }
}
