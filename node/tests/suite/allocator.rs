//! The allocator's settings do not depend on `.cargo/config.toml`, which `cargo install --git` ignores.

use std::process::Command;

use crate::support::today;

#[test]
fn the_program_itself_carries_the_allocator_settings() {
    let expected = include_str!("../../../.cargo/config.toml")
        .lines()
        .find_map(|line| line.strip_prefix("JEMALLOC_SYS_WITH_MALLOC_CONF = "))
        .unwrap();
    // With this option, jemalloc prints each source of its options.
    let mut command = Command::new(today());
    let output = command.arg("--version").env("_RJEM_MALLOC_CONF", "confirm_conf:true").output();
    let report = String::from_utf8(output.unwrap().stderr).unwrap();
    assert!(report.contains(&format!("global variable malloc_conf): {expected}")), "{report}");
}
