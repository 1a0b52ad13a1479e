//! A missing prerequisite fails in CI, and is listed elsewhere.

use std::process::Command;
use std::{env, fs};

const NAME: &str = "a_missing_prerequisite_fails_in_ci_and_is_listed_elsewhere";

#[test]
fn a_missing_prerequisite_fails_in_ci_and_is_listed_elsewhere() {
    if env::var_os("SKIP_NOW").is_some() {
        return atelier_testing::skip("nginx is missing", "apt-get install nginx");
    }
    // A copy in a build directory of its own, so that this run's list stays empty.
    let build = format!("{}/skip-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let copy = format!("{build}/out/skip");
    fs::create_dir_all(format!("{build}/out")).expect("created");
    fs::write(format!("{build}/.cargo-lock"), "").expect("written");
    fs::hard_link(env::current_exe().expect("a path"), &copy).expect("linked");
    let passes = |ci| {
        let mut test = Command::new(&copy);
        let output = test.args(["--exact", NAME]).envs([("SKIP_NOW", "1"), ("CI", ci)]).output();
        output.expect("the test runs").status.success()
    };
    assert!(!passes("true"));
    assert!(passes("false"));
    let list = fs::read_to_string(format!("{build}/skipped.txt")).expect("a list");
    assert!(list.ends_with(": nginx is missing; apt-get install nginx\n"), "{list}");
    assert_eq!(list.lines().count(), 1);
    fs::remove_dir_all(build).expect("removed");
}
