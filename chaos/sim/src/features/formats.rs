//! Lets some seeds begin with the format of the release before, and activate the newest one under faults.
//!
//! While a file exists, nodes don't say that they read the newest format (`node/base/src/crash_point.rs`). After the file is
//! removed, that format becomes active as soon as the leader of group 0 has heard of every node that it reads it.
//! Optimised builds of the nodes ignore the file, and begin with the newest format.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::Context as _;
use quorus_chaos_base::random::Rng;
use quorus_node_state::{formats::Format, system::SystemStore};

use super::Feature;
use crate::{scene::Scene, world::World};

/// The environment variable with the path of the file.
pub(crate) const VARIABLE: &str = "QUORUS_HIDE_NEWEST_FORMAT";

/// How long after the first faults the nodes of a seed hide which formats they read. None if they
/// never do.
pub(crate) fn hidden_for(scene: &Scene) -> Option<Duration> {
    let mut dice = Rng::for_purpose(scene.seed, "formats");
    let percent = dice.between(15, 40) as u32;
    // The progress beside a sick node is judged in the first seconds.
    (dice.percent(35) && !scene.features.has(Feature::Sick)).then(|| scene.turmoil * percent / 100)
}

/// The file that makes the nodes of this process hide which formats they read.
pub(crate) struct HiddenFormats {
    file: Option<PathBuf>,
    /// The active format when the file was removed.
    before: Option<Format>,
}

impl HiddenFormats {
    /// Creates the file if the seed wants it. Without the environment variable, nothing is hidden.
    pub(crate) fn begin(wanted: bool) -> anyhow::Result<Self> {
        let file = std::env::var_os(VARIABLE).map(PathBuf::from).filter(|_| wanted);
        if let Some(file) = &file {
            fs::write(file, "").with_context(|| format!("creating {}", file.display()))?;
        }
        Ok(Self { file, before: None })
    }

    /// Removes the file. Does nothing if there is none.
    pub(crate) fn end(&mut self, world: &World) -> anyhow::Result<()> {
        if let Some(file) = self.file.take() {
            let active = active(world)?;
            world.story.note(format_args!("nodes say which formats they read; {active} is active"));
            self.before = Some(active);
            fs::remove_file(&file).with_context(|| format!("removing {}", file.display()))?;
        }
        Ok(())
    }

    /// True if a newer format has become active since the file was removed. None if there was no
    /// file.
    pub(crate) fn activated(&self, world: &World) -> anyhow::Result<Option<bool>> {
        let Some(before) = self.before else { return Ok(None) };
        Ok(Some(active(world)? > before))
    }
}

/// The newest format that is active on a node.
fn active(world: &World) -> anyhow::Result<Format> {
    let mut newest = Format::default();
    for machine in world.machines.values() {
        newest = newest.max(SystemStore::open(machine.disk())?.format());
    }
    Ok(newest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_seeds_begin_with_the_format_before_and_leave_it_under_faults() {
        let turmoil = Duration::from_secs(100);
        let hidden: Vec<Duration> = (1..=40).filter_map(|seed| Scene::draw(seed, turmoil).formats_hidden_for).collect();
        assert!((5..20).contains(&hidden.len()), "{hidden:?}");
        assert!(hidden.iter().all(|hidden| (15..=40).contains(&hidden.as_secs())), "{hidden:?}");
    }
}
