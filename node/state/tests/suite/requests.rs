//! A command with a request id is applied once.

use crate::story::{apply_audited, command};
use atelier_state::requests::RequestId;
use atelier_state::{Command, LogIndex, RaiseFeatures, Refusal, Reply, State};

fn at_level(level: u32) -> State {
    let mut state = State::new();
    apply(&mut state, &Command::RaiseFeatures(RaiseFeatures { level }));
    state
}

fn apply(state: &mut State, command: &Command) -> Reply {
    apply_audited(state, LogIndex(state.applied().0 + 1), command)
}

fn identified(since: u64, command: Command) -> Command {
    Command::Identified(RequestId::new(LogIndex(since), 7), Box::new(command))
}

#[test]
fn a_copy_gets_the_first_reply_and_another_request_is_applied() {
    let mut state = at_level(27);
    apply(&mut state, &command("submit j1"));
    let cancel = |since| identified(since, command("cancel j1"));

    assert_eq!(apply(&mut state, &cancel(1)), Reply::Done);
    let mut restored = State::from_snapshot(state.to_snapshot()).expect("it is a state");

    assert_eq!(apply(&mut restored, &cancel(1)), Reply::Done);
    assert_eq!(apply(&mut restored, &cancel(2)), Reply::Refused(Refusal::Terminal));
}

#[test]
fn a_refused_command_can_succeed_later() {
    let mut state = at_level(27);
    let cancel = identified(1, command("cancel j1"));

    assert_eq!(apply(&mut state, &cancel), Reply::Refused(Refusal::UnknownJob));
    apply(&mut state, &command("submit j1"));

    assert_eq!(apply(&mut state, &cancel), Reply::Done);
}

#[test]
fn a_repeated_submission_is_applied_again() {
    let mut state = at_level(27);
    apply(&mut state, &command("submit j1"));

    let reply = apply(&mut state, &identified(1, command("submit j1")));

    assert!(matches!(reply, Reply::Submitted { duplicate: true, .. }), "{reply:?}");
    assert_eq!(state.reply_to(RequestId::new(LogIndex(1), 7)), None);
}

#[test]
fn the_oldest_replies_are_dropped() {
    let mut state = at_level(27);
    for since in 0..5_000 {
        state.apply(LogIndex(2 + since), &identified(since, Command::Mark));
    }

    let is_kept = |since| state.reply_to(RequestId::new(LogIndex(since), 7)).is_some();
    assert_eq!([903, 904, 4_999].map(is_kept), [false, true, true]);
}

#[test]
fn an_id_needs_level_27_and_is_outermost() {
    let once = identified(1, Command::Mark);

    assert_eq!(apply(&mut at_level(26), &once), Reply::Refused(Refusal::Unsupported(26)));
    let nested = apply(&mut at_level(27), &identified(2, once));
    assert!(matches!(nested, Reply::Refused(Refusal::Invalid(_))), "{nested:?}");
}
