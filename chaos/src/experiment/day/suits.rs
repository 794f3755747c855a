//! Checks before a game day whether an experiment is possible on its cluster. On one of `quorusd
//! dev`, faults can act on the processes, but not on links and disks, and a node that ends must be
//! restarted automatically. An experiment about upgrades needs nodes that begin with an older
//! program. A cluster that is named by its addresses can get no faults from this program.

use anyhow::bail;
use serde_json::Value;

use super::super::model::{Experiment, Provider};
use crate::fault::{catalogue::Kind, name::FaultName};

/// The faults that end a node's process.
const END_NODES: [FaultName; 5] = [FaultName::Kill, FaultName::Stop, FaultName::Restart, FaultName::KillAll, FaultName::RollingRestart];

/// Fails with a hint if the experiment is not possible. `comes_back` is true if nodes of the
/// cluster are restarted automatically.
pub(super) fn must_suit_dev(experiment: &Experiment, comes_back: bool) -> anyhow::Result<()> {
    for kind in experiment.method.iter().filter_map(|activity| fault_of(&activity.provider)) {
        if !kind.needs.contains(&"dev") {
            bail!(
                "`{}` does not work on a cluster of `quorusd dev`; leave --target out, and the game day starts its own cluster",
                kind.name
            );
        }
        if END_NODES.contains(&kind.name) && !comes_back {
            bail!("`{}` ends nodes, and this cluster does not start them again; start it with: quorusd dev --restart", kind.name);
        }
    }
    Ok(())
}

/// Fails with a hint if the experiment replaces the programs of nodes, and all nodes of the private
/// stage begin with the same one.
pub(super) fn must_have_programs(experiment: &Experiment) -> anyhow::Result<()> {
    let upgrades = experiment.method.iter().filter_map(|activity| fault_of(&activity.provider)).any(|kind| kind.needs == ["programs"]);
    if upgrades && experiment.game_day.stage.programs.is_empty() {
        bail!(
            "this experiment needs nodes that begin with an older program; build one with scripts/released.sh, and add: --programs \
             1=PATH/quorusd,2=PATH/quorusd,3=PATH/quorusd"
        );
    }
    Ok(())
}

/// Fails with a hint if the experiment lets this program cause faults, which needs a cluster with a folder.
pub(super) fn must_suit_addresses(experiment: &Experiment) -> anyhow::Result<()> {
    for activity in experiment.method.iter().chain(&experiment.rollbacks) {
        if let Provider::Process { path, arguments } = &activity.provider
            && path == "quorus-chaos"
            && let Some(verb @ ("fault" | "nemesis" | "heal")) =
                arguments[0].as_str().or_else(|| arguments.as_str()?.split_whitespace().next())
        {
            bail!(
                "`{}` calls `quorus-chaos {verb}`, which can't act on a cluster that is named by its addresses; cause the fault with an \
                 action of your own, and mark it with `fault:`, as the experiment pod-delete does",
                activity.name
            );
        }
    }
    Ok(())
}

/// The fault that an activity injects; None if it does something else.
fn fault_of(provider: &Provider) -> Option<&'static Kind> {
    let Provider::Process { arguments: Value::Array(arguments), .. } = provider else { return None };
    match arguments.as_slice() {
        [Value::String(verb), Value::String(kind), ..] if verb == "fault" => Kind::of(kind).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiment::{library, read::read};

    fn suits(name: &str, comes_back: bool) -> Result<(), String> {
        let (experiment, _) = read(&library::find(name).unwrap().text);
        must_suit_dev(&experiment.unwrap(), comes_back).map_err(|error| error.to_string())
    }

    #[test]
    fn what_a_dev_cluster_can_not_stand_is_refused_before_anything_begins() {
        assert_eq!(suits("leader-kill", true), Ok(()));
        assert_eq!(suits("paused-leader", false), Ok(()));
        assert!(suits("leader-kill", false).unwrap_err().contains("quorusd dev --restart"));
        assert!(suits("leader-isolated", true).unwrap_err().contains("leave --target out"));
    }

    #[test]
    fn only_own_actions_cause_faults_at_addresses() {
        let suits = |name: &str| must_suit_addresses(&read(&library::find(name).unwrap().text).0.unwrap());
        assert!(suits("leader-kill").unwrap_err().to_string().contains("mark it with `fault:`"));
        assert!(suits("pod-delete").is_ok());
    }

    #[test]
    fn an_upgrade_begins_with_an_older_program() {
        let read_one = |name: &str| read(&library::find(name).unwrap().text).0.unwrap();
        assert!(must_have_programs(&read_one("rolling-restart")).is_ok());
        let mut upgrade = read_one("rolling-upgrade");
        assert!(must_have_programs(&upgrade).unwrap_err().to_string().contains("--programs"));
        upgrade.game_day.stage.programs.insert(1, "quorusd".into());
        assert!(must_have_programs(&upgrade).is_ok());
    }
}
