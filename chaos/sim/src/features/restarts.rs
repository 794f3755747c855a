//! Ends the restartable tasks of a node in turn, during the faults.

use std::{collections::BTreeMap, time::Duration};

use quorus_node_base::tasks::{Restartable, restartable_names};
use quorus_tasks::{PlannedEnd, Tasks};

use crate::{story::Story, world::chance};

/// Shorter than the first pause before a restart, so that a task ends once in each round.
const PLANNED_FOR: Duration = Duration::from_millis(50);
const PAUSE: Duration = Duration::from_millis(1_400);

/// A round takes more than a minute, so the pauses before restarts don't grow. Each start of a node begins with another kind.
pub(crate) async fn run(tasks: Tasks, host: String, story: Story) {
    story.until(|told| told.faults_began.is_some()).await;
    let names = restartable_names();
    let first = (chance::unique() % names.len() as u128) as usize;
    for name in names.iter().cycle().skip(first).take_while(|_| !story.look(|told| told.is_healed)) {
        // Its attempts end with it. No invariant makes an exception for the other tasks.
        if *name == <&str>::from(Restartable::BuiltinWorker) {
            story.incident("task-ends", &host);
        }
        tasks.plan_ends(BTreeMap::from([((*name).to_owned(), PlannedEnd::Return)]));
        tokio::time::sleep(PLANNED_FOR).await;
        tasks.plan_ends(BTreeMap::new());
        tokio::time::sleep(PAUSE).await;
    }
}
