//! I27: after the faults, all services work on each living node, without a restart.
//!
//! Each node answers the API and executes an `http` step. While it leads a shard, a notifier and a trigger follow a run of that
//! shard. While it leads group 0, a schedule fires, a trigger polls, and a limit grants a permit.
//!
//! Source: the results of `quorus_workload::services`.

use crate::{
    findings::{Findings, Invariant},
    joined::Joined,
    record::{Checked, ServiceCheck},
    verdict::Counterexample,
};

pub(crate) const INVARIANT: Invariant = Invariant { id: "I27", title: "all services work on each living node", check };

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    for ServiceCheck { node, service, outcome } in &joined.evidence.services.last_check {
        match outcome {
            Checked::Works => findings.look(),
            Checked::Fails(why) => {
                let place = if *node == 0 { String::new() } else { format!(" on node {node}") };
                findings.expect(false, || Counterexample::new("", format!("`{service}` does not work{place}: {why}")));
            }
            Checked::NotActive => findings.excused("the node is drained or leaves"),
            Checked::NoVote => findings.excused("the node has no vote in the group"),
            Checked::NotNear => findings.excused("no shard was led in the node's region"),
            Checked::NotChosen => findings.excused("no drain made the node the leader"),
            Checked::RunsAreStuck => findings.excused("a new leader could hide stuck runs"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Scene, result};

    #[test]
    fn an_excuse_for_one_node_does_not_hide_the_dead_service_of_another() {
        let mut evidence = Scene::new().evidence();
        let outcomes = (1..).zip([Checked::Works, Checked::NoVote, Checked::Fails("no request arrived".to_owned())]);
        evidence.services.last_check = outcomes.map(|(node, outcome)| ServiceCheck { node, service: "poll".to_owned(), outcome }).collect();
        let found = result(&evidence, "I27");
        assert_eq!((found.checked, found.excused_count(), found.violated), (2, 1, 1));
        assert_eq!(found.violations[0].summary, "`poll` does not work on node 3: no request arrived");
    }
}
