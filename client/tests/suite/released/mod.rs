//! Runs a program that was written against the released library, to keep its API compatible.
//!
//! Only this file may change with the test support. `calls`, `enums` and `structs` are frozen.

mod calls;
mod enums;
mod structs;

use super::support::cluster;

#[tokio::test]
async fn a_program_for_the_released_library_runs() {
    let (_world, peers) = cluster(3);
    calls::run(&peers[0].address).await;
}

#[test]
fn the_program_has_no_rest_pattern_and_no_wildcard_arm() {
    for source in [include_str!("calls.rs"), include_str!("enums.rs"), include_str!("structs.rs")] {
        assert!(!source.contains("..") && !source.contains("_ =>"));
    }
}
