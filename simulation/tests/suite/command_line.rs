//! What the command line answers to mistakes, and to a reader who has seen enough.

use atelier_simulation::cluster::Plan;
use atelier_simulation::scenario::{Scenario, World};
use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};

fn simulation(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_atelier-simulation"));
    command.args(arguments).env("RUST_BACKTRACE", "1");
    command
}

/// Ends with 2, and says one line of why.
fn refused(arguments: &[&str], says: &str) {
    let output = simulation(arguments).output().expect("it runs");
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{arguments:?}: {error}");
    assert!(error.contains(says), "{arguments:?}: `{error}` says `{says}`");
    assert_eq!(error.trim_end().lines().count(), 1, "{arguments:?}: {error}");
}

#[test]
fn a_plan_that_cannot_be_is_refused_with_what_was_expected() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let path = folder.path().join("a plan.json");
    let path = path.to_str().expect("it is text");
    let plan = Scenario::of(World::Cluster, 1).write();
    let late = plan.replacen("\"at_ms\":", "\"at_ms\":99", 1);
    let forever = plan.replace("\"heal_ms\":300000", "\"heal_ms\":300000000000");
    let grown = |field: &str| plan.replacen(field, &format!("{field}999999999"), 1);
    let two = plan.replace("\"peers\":3", "\"peers\":2").replace("\"peers\":5", "\"peers\":2");
    for (spoilt, says) in [
        (two, "peers is 2; expected 1, or 3 and more"),
        (grown("\"snapshot_entries\":"), "expected 1 to 1000000000"),
        (grown("\"value\":"), "expected 2 to 100"),
        (plan.replace("\"acts\"", "\"actz\""), "unknown field `actz`"),
        (plan.replacen("\"fault\":", "\"by\":1, \"fault\":", 1), "unknown field `by`"),
        (late, "expected 0 to 300000"),
        (forever, "heal_ms is 300000000000; expected 1 to 86400000"),
    ] {
        assert_ne!(spoilt, plan);
        std::fs::write(path, spoilt).expect("a plan is written");
        refused(&["reproduce", "--rig", "cluster", "--plan", path], says);
    }
}

#[test]
fn what_is_neither_a_seed_nor_a_file_is_told() {
    refused(&["reproduce", "seven"], "expected a seed, from 0 to 18446744073709551615");
    refused(&["reproduce", "99999999999999999999"], "expected a seed");
}

#[test]
fn a_plan_is_played_in_the_world_that_it_was_made_for() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let path = folder.path().join("plan.json");
    std::fs::write(&path, Scenario::Cluster(Plan::brief(7)).write()).expect("a plan is written");
    let path = path.to_str().expect("it is text");
    let output = simulation(&["replay", path, "--until", "3"]).output().expect("it runs");
    let told = String::from_utf8_lossy(&output.stdout);
    let first = told.lines().next().unwrap_or_default();
    assert!(first.starts_with("seed 7; again: ") && first.contains("--rig cluster"), "{told}");
    let last = told.lines().last().unwrap_or_default();
    assert!(last.starts_with("seed 7: no violation up to step 3 of "), "{told}");
    refused(&["reproduce", "7", "--log", "info"], "the core rig has no peers");
    refused(&["reproduce", path, "--log", "info=?"], "--log: expected such as info");
}

#[test]
fn a_bug_is_not_said_to_be_planted_where_it_cannot_be() {
    let arguments = ["reproduce", "1", "--rig", "process", "--bug", "lost-wakeup"];
    refused(&arguments, "which has no lost-wakeup; take --rig cluster");
}

#[test]
fn the_verdict_is_told_also_where_the_rest_cannot_be_written() {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let path = file.path().to_str().expect("it is text");
    let output = simulation(&["reproduce", "7", "--out", path]).output().expect("it runs");
    let told = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(2));
    assert!(told.ends_with("seed 7: no violation\n"), "{told}");
}

#[test]
fn a_reader_who_has_seen_enough_ends_it_quietly() {
    let mut child = simulation(&["reproduce", "7"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it runs");
    let mut first = String::new();
    let read = child.stdout.take().map(|out| BufReader::new(out).read_line(&mut first));
    assert!(matches!(read, Some(Ok(_))) && first.starts_with("seed 7"), "{first}");
    let mut error = String::new();
    child.stderr.take().expect("it is piped").read_to_string(&mut error).expect("text");
    assert_eq!((child.wait().expect("it ends").code(), error.as_str()), (Some(141), ""));
}
