//! The loss of power: undoes the unsynced changes that do not survive.

use std::{fs, io};

use quorus_chaos_base::random::Rng;

use super::{Lost, Volume};
use crate::disk::lossy::{keep::Keep, names::NameChange};

impl Volume {
    /// Takes the power away: all operations fail from now on.
    pub fn power_off(&mut self) {
        self.off = true;
        self.off_at = None;
        self.epoch += 1;
    }

    /// Takes the power away if that is ordered for this sync. `thread` gives the name of the caller.
    pub fn before_sync(&mut self, number: u64, thread: impl FnOnce() -> String) {
        let (Some(point), Some(node)) = (&mut self.off_at, self.nodes.get(&number)) else { return };
        if node.name.to_string_lossy().contains(&point.file) && thread().contains(&point.thread) {
            match point.after.checked_sub(1) {
                Some(after) => point.after = after,
                None => self.power_off(),
            }
        }
    }

    /// Gives the power back.
    pub fn power_on(&mut self) {
        self.off = false;
    }

    /// Takes the power away, and undoes all unsynced changes except those that `keep` selects.
    pub fn lose_power(&mut self, keep: Keep, torn: bool, chance: &mut Rng) -> io::Result<Lost> {
        self.power_off();
        let mut lost = Lost::default();
        let dirty: Vec<u64> = self.nodes.iter().filter(|(_, node)| !node.journal.is_clean()).map(|(number, _)| *number).collect();
        for number in dirty {
            let file = self.file(number)?;
            let node = self.node_mut(number)?;
            let changes = node.journal.lose(&file, keep, torn, chance)?;
            let (before, after, gone) = (node.size, file.metadata()?.len(), node.gone);
            node.size = after;
            if !gone {
                self.used = self.used - before + after;
            }
            lost.changes += changes;
            lost.files += u64::from(changes > 0);
        }
        let kept = keep.names(self.names.len(), chance);
        let (kept, undone) = self.names.lose(kept);
        lost.names = undone.len() as u64;
        for change in undone.into_iter().rev() {
            self.take_back(change)?;
        }
        for change in kept {
            self.forget_removed(&change)?;
        }
        Ok(lost)
    }

    fn take_back(&mut self, change: NameChange) -> io::Result<()> {
        match change {
            NameChange::Created { node, .. } => self.forget_tree(node),
            NameChange::Removed { at, node } => self.show(node, at),
            NameChange::Renamed { from, to, node, replaced } => {
                self.move_to(node, from)?;
                match replaced {
                    Some(replaced) => self.show(replaced, to),
                    None => Ok(()),
                }
            }
        }
    }

    /// Removes a file or folder whose creation was lost, with everything in it.
    fn forget_tree(&mut self, number: u64) -> io::Result<()> {
        let children = self.tree.iter().filter(|((parent, _), _)| *parent == number).map(|(_, child)| *child).collect::<Vec<_>>();
        for child in children {
            self.forget_tree(child)?;
        }
        let path = self.path(number)?;
        let Some(node) = self.nodes.remove(&number) else { return Ok(()) };
        self.tree.remove(&(node.parent, node.name));
        if node.folder {
            fs::remove_dir(path)
        } else {
            self.used -= node.size;
            fs::remove_file(path)
        }
    }
}
