//! Records each end of a node with its cause, and each panic, for the invariant I28.
//!
//! In a simulation, the unplanned end of a background task is a panic, too ([`quorus_tasks::Tasks::for_simulation`]).

use parking_lot::Mutex;
use quorus_check::record::ends::{End, EndCause, Ends};
use quorus_node_state::system::NodeState;
use tokio_util::sync::CancellationToken;

use super::{HAS_LEFT, IS_OLD, World, chance, net, node::IN_ORDER};

/// The first panic, and whether it was one of the product. Global, like the hook that writes it.
static FIRST_PANIC: Mutex<Option<(End, bool)>> = Mutex::new(None);

/// Notes the first panic of this process, even if it is caught. Later ones may be its results.
pub(crate) fn watch_panics() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let file = panic.location().map_or("", |location| location.file());
        let is_of_product = !file.starts_with("chaos/") && !file.contains("turmoil");
        FIRST_PANIC.lock().get_or_insert_with(|| (end("a task", &panic.to_string().replace('\n', " "), None), is_of_product));
        print(panic);
    }));
}

/// The first panic, if it was one of a node, a worker or a client library.
pub(crate) fn panic_of_product() -> Option<End> {
    FIRST_PANIC.lock().clone().filter(|(_, is_of_product)| *is_of_product).map(|(end, _)| end)
}

fn end(who: &str, how: &str, cause: Option<EndCause>) -> End {
    End { who: who.to_owned(), at_us: chance::elapsed().as_micros() as u64, how: how.to_owned(), cause }
}

impl World {
    /// Records that the node on a machine has ended. What the node says is a cause only if the simulation knows it to be true.
    pub(super) fn record_end(&mut self, number: u64, why: &str) -> anyhow::Result<()> {
        let (machine, host) = (&self.machines[&number], net::host(number));
        let leaves = self.record()?.is_some_and(|cluster| match machine.node() {
            Some(node) => cluster.has_removed(node) || cluster.state_of(node) == Some(NodeState::Removing),
            // It may have been removed before it stored its number.
            None => why.contains(HAS_LEFT),
        });
        let causes = [
            (EndCause::Asked, why == IN_ORDER && self.stops.lock().get(&number).is_some_and(CancellationToken::is_cancelled)),
            (EndCause::Disk, self.failed_disks.contains(&host)),
            (EndCause::Removed, leaves && (why == IN_ORDER || why.contains(HAS_LEFT))),
            (EndCause::Refused, machine.has_old_copy() && why.contains(IS_OLD)),
        ];
        self.ends.push(end(&host, why, causes.into_iter().find(|(_, holds)| *holds).map(|(cause, _)| cause)));
        Ok(())
    }

    /// All ends so far.
    pub(crate) fn ends(&self) -> Ends {
        Ends {
            watched: self.scene.machines().map(net::host).collect(),
            seen: self.ends.iter().cloned().chain(panic_of_product()).collect(),
        }
    }
}
