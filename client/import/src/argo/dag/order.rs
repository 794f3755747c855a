//! The order of the tasks of a DAG, and which of them the failure of another one leaves out.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use crate::argo::{Refusal, document::At};

/// A set of tasks, by their positions in the order. With a bit for each, one pass over a DAG follows the failures of all tasks together.
#[derive(Clone, Default)]
pub(in crate::argo) struct Positions(Vec<u64>);

impl Positions {
    pub(in crate::argo) fn contains(&self, position: usize) -> bool {
        self.0.get(position / 64).is_some_and(|word| (word >> (position % 64)) & 1 == 1)
    }

    fn insert(&mut self, position: usize) {
        self.0.resize(self.0.len().max(position / 64 + 1), 0);
        self.0[position / 64] |= 1 << (position % 64);
    }

    fn add(&mut self, other: &Self) {
        self.0.resize(self.0.len().max(other.0.len()), 0);
        self.0.iter_mut().zip(&other.0).for_each(|(own, other)| *own |= other);
    }

    fn keep(&mut self, other: &Self) {
        self.0.truncate(other.0.len());
        self.0.iter_mut().zip(&other.0).for_each(|(own, other)| *own &= other);
    }

    fn without(&self, other: &Self) -> Self {
        let mut rest = self.clone();
        rest.0.iter_mut().zip(&other.0).for_each(|(own, other)| *own &= !other);
        rest
    }
}

/// The tasks of a DAG, each after those that it depends on.
pub(super) struct Order<'d> {
    pub(super) tasks: Vec<At<'d>>,
    positions: BTreeMap<String, usize>,
    /// For each task, those that it depends on, directly or through others.
    earlier: Vec<Positions>,
    /// For each task, those after whose failure it surely does not run.
    pub(super) omitted_by: Vec<Rc<Positions>>,
    /// The tasks after whose failure a later one may run.
    pub(super) outlived: Positions,
}

impl<'d> Order<'d> {
    pub(super) fn new(tasks: Vec<At<'d>>) -> Result<Self, Refusal> {
        let tasks = sorted(tasks)?;
        let positions = tasks.iter().enumerate().map(|(position, task)| (task.name(), position)).collect();
        let mut order = Self { tasks, positions, earlier: Vec::new(), omitted_by: Vec::new(), outlived: Positions::default() };
        for source in order.tasks.iter().map(depends).collect::<Vec<_>>() {
            let mut earlier = Positions::default();
            for &position in names(&source).filter_map(|name| order.positions.get(name)) {
                earlier.add(&order.earlier[position]);
                earlier.insert(position);
            }
            let omitted_by = truth(&spaced(&source), |term| order.term(term)).unwrap_or_default().is_false;
            order.outlived.add(&earlier.without(&omitted_by));
            order.earlier.push(earlier);
            order.omitted_by.push(Rc::new(omitted_by));
        }
        Ok(order)
    }

    /// The tasks with these names, and all that they depend on. The error is a name that no task has.
    pub(super) fn up_to<'n>(&self, targets: impl Iterator<Item = &'n str>) -> Result<Vec<At<'d>>, &'n str> {
        let mut needed = Positions::default();
        for name in targets {
            let position = *self.positions.get(name).ok_or(name)?;
            needed.add(&self.earlier[position]);
            needed.insert(position);
        }
        Ok(self.tasks.iter().enumerate().filter(|(position, _)| needed.contains(*position)).map(|(_, task)| task.clone()).collect())
    }

    /// The names of a task and of all that depend on it, directly or through others.
    pub(super) fn with_later(&self, task: usize) -> impl Iterator<Item = &str> {
        self.positions
            .iter()
            .filter(move |(_, other)| **other == task || self.earlier[**other].contains(task))
            .map(|(name, _)| name.as_str())
    }

    fn term(&self, term: &str) -> Truth {
        let (name, end) = term.split_once('.').unwrap_or((term, ""));
        let Some(&position) = self.positions.get(name) else { return Truth::default() };
        let omitted = Truth { is_false: Positions::clone(&self.omitted_by[position]), ..Truth::default() };
        let mut truth = if end == "Omitted" { omitted.negated() } else { omitted };
        match end {
            "" if self.tasks[position].value["continueOn"]["failed"] == true => truth.is_true.insert(position),
            "Failed" | "Errored" => {}
            _ => truth.is_false.insert(position),
        }
        truth
    }
}

/// Keeps the written order as far as the dependencies allow.
fn sorted(tasks: Vec<At<'_>>) -> Result<Vec<At<'_>>, Refusal> {
    let (mut waiting, mut readers, mut known) = (Vec::new(), BTreeMap::<String, Vec<usize>>::new(), BTreeSet::new());
    for (position, task) in tasks.iter().enumerate() {
        if !known.insert(task.name()) {
            return Err(task.refusal("another task has the same name", "rename one of them"));
        }
        let after: BTreeSet<String> = names(&depends(task)).map(str::to_owned).collect();
        waiting.push(after.len());
        after.into_iter().for_each(|name| readers.entry(name).or_default().push(position));
    }
    let mut ready: BTreeSet<usize> = (0..tasks.len()).filter(|position| waiting[*position] == 0).collect();
    let mut ordered = Vec::new();
    while let Some(next) = ready.pop_first() {
        for reader in readers.remove(&tasks[next].name()).unwrap_or_default() {
            waiting[reader] -= 1;
            ready.extend((waiting[reader] == 0).then_some(reader));
        }
        ordered.push(tasks[next].clone());
    }
    match waiting.iter().position(|count| *count > 0) {
        Some(stuck) => {
            Err(tasks[stuck].refusal("the task depends on itself, or on a task that does not exist", "correct its dependencies"))
        }
        None => Ok(ordered),
    }
}

/// The tasks after whose failure a part of a `depends` is surely true, and those after whose failure it is surely false.
#[derive(Default)]
struct Truth {
    is_true: Positions,
    is_false: Positions,
}

impl Truth {
    fn negated(self) -> Self {
        Self { is_true: self.is_false, is_false: self.is_true }
    }

    fn and(one: Option<Self>, two: Self) -> Self {
        let Some(mut both) = one else { return two };
        both.is_true.keep(&two.is_true);
        both.is_false.add(&two.is_false);
        both
    }
}

/// What has been read between a pair of brackets.
#[derive(Default)]
struct Level {
    /// That none of the alternatives before the last `||` holds.
    none: Option<Truth>,
    /// That all terms after it hold.
    all: Option<Truth>,
    is_negated: bool,
}

impl Level {
    fn value(self) -> Option<Truth> {
        Some(Truth::and(self.none, self.all?.negated()).negated())
    }
}

/// `None` if the `depends` is empty or has a mistake.
fn truth(spaced: &str, term: impl Fn(&str) -> Truth) -> Option<Truth> {
    let (mut level, mut outer) = (Level::default(), Vec::new());
    for token in spaced.split_whitespace() {
        match token {
            "&&" => {}
            "||" => level = Level { none: Some(level.value()?.negated()), ..Level::default() },
            "!" => level.is_negated = !level.is_negated,
            "(" => outer.push(std::mem::take(&mut level)),
            _ => {
                let value = if token == ")" { std::mem::replace(&mut level, outer.pop()?).value()? } else { term(token) };
                let value = if std::mem::take(&mut level.is_negated) { value.negated() } else { value };
                level.all = Some(Truth::and(level.all.take(), value));
            }
        }
    }
    level.value()
}

/// The `depends` of a task, or its `dependencies` in that form.
pub(super) fn depends(task: &At<'_>) -> String {
    task.get("depends")
        .map_or_else(|| task.list("dependencies").iter().map(At::text).collect::<Vec<_>>().join(" && "), |depends| depends.text())
}

/// A `depends` with a space around each operator.
pub(super) fn spaced(source: &str) -> String {
    let spaced =
        ["&&", "||", "!", "(", ")"].iter().fold(source.to_owned(), |text, operator| text.replace(operator, &format!(" {operator} ")));
    spaced.split_whitespace().collect::<Vec<_>>().join(" ")
}

pub(super) fn names(source: &str) -> impl Iterator<Item = &str> {
    source
        .split(|c: char| c.is_whitespace() || "&|!()".contains(c))
        .filter_map(|term| term.split('.').next().filter(|name| !name.is_empty()))
}
