//! The same seed in two processes gives the same run, and no run asks the system for time or chance.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

struct Hashes {
    lines: Vec<String>,
    entropy: u64,
    clocks: u64,
    threads: u64,
}

/// Compiles the library that counts what is asked of the system.
fn witness(folder: &Path) -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/sameness/witness.c");
    let library = folder.join("witness.so");
    let built = Command::new("cc")
        .args(["-shared", "-fPIC", "-O1", "-o"])
        .args([&library, &source])
        .arg("-ldl")
        .status()
        .expect("cc runs: it links this test too");
    assert!(built.success());
    library
}

/// Runs seeds in a process of their own, under the eyes of the witness; where it hurries, clocks run faster, and two
/// seeds run at a time.
fn hashes(folder: &Path, rig: &str, (from, seeds): (u64, u64), hurries: bool) -> Hashes {
    let told = folder.join(format!("{rig}-{from}-{hurries}"));
    let mut command = Command::new(env!("CARGO_BIN_EXE_atelier-simulation"));
    if hurries {
        command.env("HURRY", "yes");
    }
    let output = command
        .args(["hash", "--rig", rig, "--from", &from.to_string()])
        .args(["--seeds", &seeds.to_string(), "--jobs", if hurries { "2" } else { "1" }])
        .env("LD_PRELOAD", folder.join("witness.so"))
        .env("WITNESS", &told)
        // The allocator looks at a clock when it gives memory back.
        .env("MIMALLOC_PURGE_DELAY", "-1")
        .output()
        .expect("the simulation runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).expect("it prints text");
    let told = std::fs::read_to_string(told).expect("the witness has told something");
    let numbers: Vec<u64> =
        told.split_whitespace().map(|text| text.parse().expect("a number")).collect();
    let [entropy, clocks, threads] = numbers[..] else { panic!("expected three numbers: {told}") };
    Hashes { lines: text.lines().map(str::to_owned).collect(), entropy, clocks, threads }
}

/// Runs the same seeds in two processes whose clocks disagree; what one and what many worlds ask for.
fn check(rig: &str) -> (Hashes, Hashes) {
    let folder = tempfile::tempdir().expect("a temporary directory");
    witness(folder.path());
    let seeds = atelier_testing::rounds(2, 20);
    let first = hashes(folder.path(), rig, (1, seeds), false);
    let second = hashes(folder.path(), rig, (1, seeds), true);
    let last = hashes(folder.path(), rig, (seeds, 1), false);
    assert_eq!(first.lines, second.lines, "the same seeds, another run");
    assert_eq!(first.lines.len() as u64, seeds);
    assert_eq!(last.lines.last(), first.lines.last(), "it depends on what ran before");
    let distinct: BTreeSet<_> = first.lines.iter().collect();
    assert_eq!(distinct.len() as u64, seeds, "every seed has a run of its own");
    for (count, it) in [(1, &last), (seeds, &first), (seeds, &second)] {
        let Hashes { entropy, clocks, .. } = it;
        println!("{rig}, {count} worlds: {entropy} of entropy, {clocks} of clocks");
    }
    assert_eq!(last.entropy, first.entropy, "{rig}: worlds ask the system for chance");
    // What another thread does follows from no seed, and shows in one run of many.
    assert_eq!(last.threads, first.threads, "{rig}: worlds start threads");
    (last, first)
}

#[test]
fn a_seed_of_the_core_rig_is_the_same_run_in_another_process() {
    let (one, many) = check("core");
    // What a process asks once is the allocator's.
    assert_eq!(one.clocks, many.clocks, "the core rig looks at a real clock");
}

#[test]
fn a_seed_of_the_cluster_rig_is_the_same_run_in_another_process() {
    let (one, many) = check("cluster");
    // Each process draws the keys of its hash maps.
    assert!(one.clocks > 0 && one.entropy > 0, "the witness sees what is asked for");
    assert_eq!(one.clocks, many.clocks, "the cluster rig looks at a real clock");
}

#[test]
fn a_seed_of_the_wire_rig_is_the_same_run_in_another_process() {
    let (one, many) = check("wire");
    assert_eq!(one.clocks, many.clocks, "the wire rig looks at a real clock");
}
