//! Command-line tests that need no other program.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a failure here is the test's")]

use std::collections::BTreeSet;

use assert_cmd::Command;
use cresset_test_support::ports;

fn testnet(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_cresset-testnet"));
    command.args(arguments).env_remove("CRESSET_SOFTTOKEN").env_remove("CRESSET_BIN");
    command
}

fn stdout(arguments: &[&str]) -> String {
    String::from_utf8(testnet(arguments).assert().success().get_output().stdout.clone()).unwrap()
}

fn failure(arguments: &[&str], code: i32) -> String {
    String::from_utf8(testnet(arguments).assert().code(code).get_output().stderr.clone()).unwrap()
}

#[test]
fn a_simulation_is_the_same_for_the_same_seed() {
    let run = |seed| stdout(&["simulate", "--hubs", "5", "--seed", seed]);
    let first = run("7");
    assert!(first.contains("every hub ended with every log"), "{first}");
    assert_eq!(first, run("7"));
    assert_ne!(first, run("8"));
}

#[test]
fn many_seeds_are_counted() {
    let total = stdout(&["simulate", "--hubs", "4", "--seed", "1", "--seeds", "5", "--json"]);
    let total: serde_json::Value = serde_json::from_str(&total).unwrap();
    assert_eq!((&total["seeds"], &total["first_seed"]), (&5.into(), &1.into()));
}

/// A skipped start-up check is detected, and the error says how to reproduce it.
#[test]
fn a_broken_invariant_names_its_seed() {
    let message = failure(&["simulate", "--hubs", "5", "--seeds", "100", "--sabotage", "gate"], 1);
    assert!(message.contains("hint: cresset-testnet simulate --hubs 5 --seed"), "{message}");
}

#[test]
fn a_simulation_of_one_hub_is_refused() {
    assert!(failure(&["simulate", "--hubs", "1"], 1).contains("at least 2 hubs"));
}

#[test]
fn a_network_that_is_not_there_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("nowhere");
    let message = failure(&["down", "--dir", path.to_str().unwrap()], 1);
    assert!(message.contains("no test network in") && message.contains("nowhere"), "{message}");
}

#[test]
fn missing_programs_are_named_with_what_to_do() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("net");
    let mut command = testnet(&["up", "--dir", path.to_str().unwrap()]);
    let output = command.env("CRESSET_BIN", directory.path()).assert().code(1).get_output().stderr.clone();
    let message = String::from_utf8(output).unwrap();
    assert!(message.contains("`cresset` is not in") && message.contains("hint: make build"), "{message}");
    assert!(!path.exists());
}

/// None of the ports is bound, so only the shared counter keeps the callers apart.
#[test]
fn concurrent_processes_and_threads_get_different_ports() {
    const CALLERS: usize = 8;
    const EACH: usize = 25;
    let in_process = || -> Vec<u16> {
        stdout(&["ports", &EACH.to_string()]).split_whitespace().map(|port| port.parse().unwrap()).collect()
    };
    let in_thread = || ports::reserve_free_ports::<EACH>().unwrap().to_vec();
    let taken: BTreeSet<u16> = std::thread::scope(|scope| {
        let callers: Vec<_> = (0..CALLERS).flat_map(|_| [scope.spawn(in_process), scope.spawn(in_thread)]).collect();
        callers.into_iter().flat_map(|caller| caller.join().unwrap()).collect()
    });
    assert_eq!(taken.len(), 2 * CALLERS * EACH);
    assert!(taken.iter().all(|port| ports::RANGE.contains(port)), "{taken:?}");
}

#[test]
fn only_kills_know_three_hubs() {
    assert!(failure(&["torture", "powercut", "--hubs", "3"], 1).contains("only `torture kill`"));
    assert!(failure(&["torture", "kill", "--hubs", "2"], 1).contains("only `torture kill`"));
}

#[test]
fn wrong_usage_ends_with_2() {
    failure(&["scenario", "no-such-story"], 2);
    failure(&[], 2);
    failure(&["ports", "0"], 2);
    assert!(failure(&["up", "--account", "soc"], 2).contains("a name and options"));
    assert!(failure(&["up", "--account", "../soc --kind person"], 2).contains("key file"));
}
