//! Runs simulations of whole clusters through `quorus-chaos sim`.

use std::{path::Path, process::Command};

/// Runs `quorus-chaos sim`; returns its standard output and its exit code.
fn sim(arguments: &[&str]) -> (String, Option<i32>) {
    let output = Command::new(env!("CARGO_BIN_EXE_quorus-chaos")).arg("sim").args(arguments).output().unwrap();
    (String::from_utf8(output.stdout).unwrap(), output.status.code())
}

fn log(results: &Path, seed: u64) -> String {
    std::fs::read_to_string(results.join(format!("seed-{seed}/events.log"))).unwrap()
}

#[test]
#[ignore = "slow"]
fn a_seed_gives_the_same_run_to_the_last_byte_and_another_seed_another_one() {
    let folder = tempfile::tempdir().unwrap();
    let run = |seed: &str, name: &str| {
        let results = folder.path().join(name);
        let told = sim(&["--seed", seed, "--minutes", "0.5", "--no-shrink", "--results", results.to_str().unwrap()]);
        (told, log(&results, seed.parse().unwrap()))
    };
    let (first, second) = (run("2", "a"), run("2", "b"));
    let differs = first.1.lines().zip(second.1.lines()).find(|(first, second)| first != second);
    assert_eq!(differs, None);
    assert_eq!(first, second);
    assert!(first.1.contains("fault 1 ") && first.1.contains("healing begins"), "{}", first.0.0);
    assert_ne!(first.1, run("3", "c").1);
}

#[test]
#[ignore = "slow"]
fn seeds_are_told_in_order_and_hold() {
    let (told, code) = sim(&["--seed", "11", "--seeds", "3", "--minutes", "0.7", "--jobs", "2", "--features", "", "--no-shrink"]);
    assert_eq!(code, Some(0), "{told}");
    let seeds: Vec<&str> = told.lines().take(3).map(|line| line.split(':').next().unwrap()).collect();
    assert_eq!(seeds, ["seed 11", "seed 12", "seed 13"], "{told}");
    assert!(told.lines().last().unwrap().starts_with("3 seeds valid, 0 violated [], 0 unknown []"), "{told}");
    // Only random workflows have approvals, so this proves that they were run.
    let seen = told.lines().find_map(|line| line.strip_prefix("seen: ")).unwrap();
    let approvals = seen.split(", ").find_map(|count| count.strip_prefix("approvals "));
    assert!(approvals.is_some_and(|count| count != "0"), "{seen}");
}

#[test]
#[ignore = "slow"]
fn a_new_format_of_stored_data_becomes_active_under_faults() {
    let (told, code) = sim(&["--seed", "29", "--minutes", "0.7", "--features", "", "--no-shrink"]);
    assert_eq!(code, Some(0), "{told}");
    assert!(told.contains("formats.activated 1"), "{told}");
}

#[test]
#[ignore = "slow"]
fn a_node_joins_under_faults_and_all_runs_end_while_a_minority_stays_broken() {
    let folder = tempfile::tempdir().unwrap();
    let results = folder.path().to_str().unwrap();
    let (told, code) = sim(&["--seed", "10", "--minutes", "1", "--features", "members,minority", "--no-shrink", "--results", results]);
    assert_eq!(code, Some(0), "{told}");
    let line = told.lines().find(|line| line.starts_with("seed 10: ")).unwrap();
    let faults = line.split("; faults: ").nth(1).unwrap();
    assert!(faults.split(", ").any(|count| count.starts_with("join ")), "{told}");
    let log = log(folder.path(), 10);
    let (before, after) = log.split_once("last check: ends").unwrap();
    let installed = |what: &str| before.lines().find(|line| line.contains(" Installed ") && line.contains(what)).unwrap();
    let (_, fault) = installed("StaysBroken").split_once(" Installed ").unwrap().0.split_once("fault ").unwrap();
    assert!(before.contains("everything has ended") && after.contains(&format!("fault {fault} Healed")), "{after}");
    assert!(installed("Kill(Leader(0))").contains("led [0"), "the fault has hit the leader of group 0");
}

#[test]
#[ignore = "slow"]
fn a_cluster_in_regions_survives_their_faults_and_changes_of_addresses() {
    let (told, code) = sim(&["--seed", "3", "--minutes", "0.8", "--features", "regions,addresses", "--no-shrink"]);
    assert_eq!(code, Some(0), "{told}");
    let faults = told.lines().next().unwrap().split("; faults: ").nth(1).unwrap();
    assert!(faults.contains("region-") && faults.contains("address"), "{told}");
    assert!(told.contains("with.addresses 1") && told.contains("with.regions 1"), "{told}");
}

#[test]
#[ignore = "slow"]
fn a_secure_cluster_is_backed_up_and_restored_under_faults_and_gives_the_same_log_again() {
    let run = || sim(&["--seed", "2", "--minutes", "0.5", "--features", "backup,secure", "--no-shrink"]);
    let (told, code) = run();
    assert_eq!(code, Some(0), "{told}");
    assert!(told.contains("storage-") && told.contains("backup.restores ") && !told.contains("backup.restores 0"), "{told}");
    assert!(told.contains("secure.new_issuers 1") && !told.contains("secure.refusals 0"), "{told}");
    assert_eq!(run().0, told, "the line of a seed has the digest of its log");
}

#[test]
#[ignore = "slow"]
fn steps_are_denied_under_faults_and_have_no_attempt() {
    let (told, code) = sim(&["--seed", "21", "--minutes", "0.6", "--features", "policies,secure", "--no-shrink"]);
    assert_eq!(code, Some(0), "{told}");
    assert!(told.contains("policies.denials ") && !told.contains("policies.denials 0"), "{told}");
}

#[test]
#[ignore = "slow"]
fn a_disk_that_lies_about_its_syncs_is_caught_when_all_power_fails() {
    let (told, code) = sim(&["--seed", "110", "--minutes", "0.5", "--features", "", "--lying-disks", "--no-shrink"]);
    assert!(told.contains("power-loss-all"), "{told}");
    assert!(told.contains("violated: I1: "), "{told}");
    assert_eq!(code, Some(1), "{told}");
}

#[test]
fn what_makes_no_sense_is_refused_with_a_reason() {
    for arguments in [&["--minutes", "0"][..], &["--minutes", "NaN"], &["--here", "--faults", "1,x"], &["--features", "x"]] {
        assert_eq!(sim(arguments), (String::new(), Some(2)), "{arguments:?}");
    }
}
