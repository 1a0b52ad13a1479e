//! The names of uploads, from feature level 26 on.

use crate::registry::rig::Rig;
use atelier_state::file_names::{NameFile, TENANT_NAMES_MAX};
use atelier_state::pools::PoolChange;
use atelier_state::{Command, LogIndex, Refusal, Reply, State};

/// Each file has 10 bytes, and a tenant may have 25.
fn order(tenant: &str, name: &str, input: &str, replaces: &str) -> Command {
    let mut order = NameFile::new(tenant.into(), name.into(), input.into(), 10);
    (order.replaces, order.tenant_bytes_max) = (replaces.into(), 25);
    Command::pools(PoolChange::NameFile(order))
}

fn names(state: &State, tenant: &str) -> String {
    let names = state.file_names(tenant).into_iter().flatten();
    Vec::from_iter(names.map(|(name, file)| format!("{name}={}", file.input))).join(" ")
}

#[test]
fn level_25_has_no_names() {
    let reply = Rig::at_level(25).apply(&order("shop", "logo", "a", ""));
    assert!(matches!(reply, Reply::Refused(Refusal::Unsupported(_))), "{reply:?}");
}

#[test]
fn a_late_repeat_undoes_no_newer_upload_and_tenants_share_no_name() {
    let mut rig = Rig::at_level(26);
    for (input, replaces) in [("a", ""), ("b", "a"), ("c", "b"), ("b", "a"), ("a", "")] {
        assert_eq!(rig.apply(&order("shop", "logo", input, replaces)), Reply::Done);
    }
    rig.apply(&order("other", "logo", "d", "c"));

    assert_eq!([names(&rig.state, "shop"), names(&rig.state, "other")], ["logo=c", "logo=d"]);
    assert_eq!(State::from_snapshot(rig.state.to_snapshot()).as_ref(), Ok(&rig.state));
}

#[test]
fn the_least_recently_used_name_expires_and_stays_known() {
    let mut rig = Rig::at_level(26);
    for (name, input) in [("logo", "a"), ("one", "b"), ("logo", "a"), ("two", "c")] {
        rig.apply(&order("shop", name, input, ""));
    }
    assert_eq!(names(&rig.state, "shop"), "logo=a one= two=c");
}

#[test]
fn a_tenant_with_too_many_names_loses_only_its_own() {
    let mut rig = Rig::at_level(26);
    rig.apply(&order("shop", "logo", "a", ""));
    let mut state = rig.state.clone();
    for number in 0..=TENANT_NAMES_MAX {
        state.apply(LogIndex(100 + number as u64), &order("greedy", &number.to_string(), "b", ""));
    }

    let greedy = state.file_names("greedy").expect("it has names");
    assert!(greedy.len() == TENANT_NAMES_MAX && !greedy.contains_key("0"));
    assert_eq!(names(&state, "shop"), "logo=a");
}

#[test]
fn a_name_records_that_its_earlier_file_was_never_used() {
    let mut rig = Rig::at_level(27);
    let mut replaced_unused = Vec::new();
    // The use of `a` arrives late, and says nothing about `b`.
    for (input, replaces, used) in
        [("a", "", "a"), ("b", "a", "a"), ("c", "b", "c"), ("d", "c", "")]
    {
        rig.apply(&order("shop", "logo", input, replaces));
        let used = NameFile::new("shop".into(), "logo".into(), used.into(), 10);
        rig.apply(&Command::pools(PoolChange::UseName(used)));
        replaced_unused.push(rig.state.named_file("shop", "logo").expect("named").replaced_unused);
    }

    assert_eq!(replaced_unused, [false, false, true, false]);
    assert_eq!(State::from_snapshot(rig.state.to_snapshot()).as_ref(), Ok(&rig.state));
}
