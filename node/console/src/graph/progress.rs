//! A run with all that its graph shows.

use std::{collections::BTreeMap, ops::Deref};

use maud::Html;
use quorus_proto::v1::{self, StepState};
use quorus_views::states::States;

use super::{Look, Outline};

/// The states of a run's steps, and the contents of its open boxes.
pub(crate) struct Progress<'r> {
    states: States<'r>,
    /// What was read for the open loops and child runs, by the path of the step.
    pub(crate) contents: BTreeMap<&'r str, Content>,
}

/// What an open loop or child run shows.
pub(crate) enum Content {
    /// The first items of a loop.
    Items(Vec<StepState>),
    /// The boxes of a child run.
    Boxes(Html),
    /// The reason why it could not be read.
    Missing(String),
}

impl<'r> Progress<'r> {
    /// `unlisted` has items, and steps in them, that the run may not list.
    pub(crate) fn new(run: &'r v1::Run, outline: &'r Outline<'r>, unlisted: &'r [StepState]) -> Self {
        Self { states: States::new(run, outline, unlisted), contents: BTreeMap::new() }
    }

    pub(super) fn look(&self, state: &StepState) -> Look {
        Look::of(state, self.rollback(state))
    }
}

impl<'r> Deref for Progress<'r> {
    type Target = States<'r>;

    fn deref(&self) -> &States<'r> {
        &self.states
    }
}
