//! The metrics of the slots that the workers of this node use and offer, by queue.

use std::collections::BTreeMap;

use metrics::Gauge;
use quorus_node_base::observe::names;

/// The gauges of the queues that workers serve. They are kept, so that an update allocates nothing.
#[derive(Default)]
pub(super) struct SlotGauges {
    queues: BTreeMap<String, Queue>,
}

struct Queue {
    used: Gauge,
    offered: Gauge,
    /// Used and offered slots in the current update. `None` if no worker of the queue was counted.
    sums: Option<(f64, f64)>,
}

impl SlotGauges {
    /// Sets the gauges. `slots` has a queue, used and offered slots for each queue of each worker. The gauges of a queue
    /// whose last worker has left become 0.
    pub(super) fn update<'a>(&mut self, slots: impl Iterator<Item = (&'a str, u32, u32)>) {
        for (name, used, offered) in slots {
            if !self.queues.contains_key(name) {
                let used = metrics::gauge!(names::SLOTS_USED, "queue" => name.to_owned());
                let offered = metrics::gauge!(names::SLOTS_OFFERED, "queue" => name.to_owned());
                self.queues.insert(name.to_owned(), Queue { used, offered, sums: None });
            }
            let Some(queue) = self.queues.get_mut(name) else { continue };
            let sums = queue.sums.get_or_insert_default();
            *sums = (sums.0 + f64::from(used), sums.1 + f64::from(offered));
        }
        self.queues.retain(|_, queue| {
            let (used, offered) = queue.sums.unwrap_or_default();
            queue.used.set(used);
            queue.offered.set(offered);
            queue.sums.take().is_some()
        });
    }
}
