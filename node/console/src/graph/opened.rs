//! Which containers of a run's graph are open. The parameters `open` and `closed` list them.
//!
//! The key of a container is its path in the run. In a child run, the key of the step that started it and `/` come
//! before that.

use std::collections::BTreeSet;

use super::Outline;
use crate::params::Params;

/// In a plan with more steps than this, groups begin closed.
const OPEN_GROUPS_STEPS_MAX: usize = 100;

pub(crate) struct Opened {
    open: BTreeSet<String>,
    closed: BTreeSet<String>,
}

impl Opened {
    /// Also opens the containers around the selected step, and the one that the parameter `scope` names.
    pub(crate) fn new(params: &Params, outline: &Outline<'_>) -> Self {
        let listed = |name| params.get(name).split(',').filter(|key| !key.is_empty()).map(str::to_owned);
        let around = ["step", "scope"].into_iter().flat_map(|name| outline.around(params.get(name))).filter(|path| !path.ends_with(']'));
        let closed: BTreeSet<String> = listed("closed").collect();
        let open = listed("open").chain(listed("scope")).chain(around).filter(|key| !closed.contains(key)).collect();
        Self { open, closed }
    }

    /// True if a loop or a child run is open.
    pub(crate) fn has(&self, key: &str) -> bool {
        self.open.contains(key)
    }

    pub(super) fn has_group(&self, key: &str, outline: &Outline<'_>) -> bool {
        self.has(key) || (!self.closed.contains(key) && outline.count() <= OPEN_GROUPS_STEPS_MAX)
    }

    /// Parameters with which all open containers stay open, whichever step is selected.
    pub(super) fn kept(&self, params: &Params) -> Params {
        let list = |keys: &BTreeSet<String>| keys.iter().map(String::as_str).collect::<Vec<_>>().join(",");
        params.with("scope", "").with("open", &list(&self.open)).with("closed", &list(&self.closed))
    }

    /// Parameters with which one container is open or closed, and all others are as now.
    pub(super) fn with(&self, params: &Params, key: &str, is_open: bool) -> Params {
        let (mut open, mut closed) = (self.open.clone(), self.closed.clone());
        let (from, to) = if is_open { (&mut closed, &mut open) } else { (&mut open, &mut closed) };
        from.remove(key);
        to.insert(key.to_owned());
        Self { open, closed }.kept(params)
    }
}
