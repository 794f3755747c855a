//! Checks before a game day whether an experiment is possible on its cluster. On one of `quorusd
//! dev`, faults can act on the processes, but not on links and disks, and a node that ends must be
//! restarted automatically. An experiment about upgrades needs nodes that begin with an older
//! program. A cluster that is named by its addresses can get no faults from this program.

use anyhow::bail;
use quorus_check::{Demand, coverage::OF_OWN_RUNS, is_invariant};
use serde_json::Value;

use super::super::model::{Experiment, Provider};
use crate::fault::{catalogue::Kind, name::FaultName};

/// The faults that end a node's process.
const END_NODES: [FaultName; 5] = [FaultName::Kill, FaultName::Stop, FaultName::Restart, FaultName::KillAll, FaultName::RollingRestart];

/// The fields of a filter that are the same during the whole life of a run.
const STEADY_FIELDS: [&str; 6] = ["workflow", "label", "id", "uid", "parent", "dry_run"];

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

/// Fails if a run could stop matching the filter, for example by failing. The cluster checks the rest of the syntax.
pub(super) fn must_select_steadily(filter: &str) -> anyhow::Result<()> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let ends_condition = |letter: char| {
        is_quoted ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        letter.is_whitespace() && !is_quoted
    };
    for condition in filter.split(ends_condition).filter(|condition| !condition.is_empty()) {
        let field = condition.trim_start_matches('!').split_once(['=', '!', '.']).map(|(field, _)| field);
        if !field.is_some_and(|field| STEADY_FIELDS.contains(&field)) {
            bail!(
                "`{condition}` can't select the runs of a game day; use only fields that don't change during a run: {}. Runs that \
                 ended before the game day are left out anyway",
                STEADY_FIELDS.join(", ")
            );
        }
    }
    Ok(())
}

/// Fails if `expects` has a name that is not counted for own runs. A cluster with a folder has further faults and figures.
pub(super) fn must_be_counted<'a>(expects: impl IntoIterator<Item = &'a String>, has_folder: bool) -> anyhow::Result<()> {
    for text in expects {
        let name = Demand::of(text, true).name;
        let is_known = is_invariant(text) || OF_OWN_RUNS.iter().any(|known| *known == name || known.strip_prefix("faults.") == Some(name));
        if !is_known && (!has_folder || ["runs.", "items."].iter().any(|group| name.starts_with(group))) {
            bail!("`{text}` in `expects` is not counted for your own runs; these are: {}", OF_OWN_RUNS.join(", "));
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

    #[test]
    fn a_filter_has_only_fields_that_do_not_change() {
        for filter in ["", "workflow!=a,b  !label.x id=a-*", r#"label.team="a \" status=b" parent="" dry_run=false"#] {
            assert!(must_select_steadily(filter).is_ok(), "{filter}");
        }
        for filter in ["status=running", r#"id="a" ended>1h"#, "late=false", r#"error="""#, "started>5s", "search.a=b", "id", "workflw=a"] {
            assert!(must_select_steadily(filter).is_err(), "{filter}");
        }
    }

    #[test]
    fn a_name_that_is_not_counted_is_refused() {
        let is_ok = |name: &str| [false, true].map(|has_folder| must_be_counted([&name.to_owned()], has_folder).is_ok());
        assert_eq!(["release.max.pause_ms", "own", "I3"].map(is_ok), [[true; 2]; 3]);
        assert_eq!(["max.runs.repeatd", "kill"].map(is_ok), [[false, false], [false, true]]);
    }
}
