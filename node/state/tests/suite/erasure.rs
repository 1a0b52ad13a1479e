//! Erasures, from feature level 26 on.

use crate::story::{apply_audited, check, command};
use atelier_state::erasure::{ErasureStep, Scope};
use atelier_state::file_names::NameFile;
use atelier_state::pools::PoolChange;
use atelier_state::{Author, Command, Digest, JobId, LogIndex, NodeId, Refusal, Reply, State};

/// Each of two tenants has a kept job that awaits archiving, and `shop` a queued one.
fn state() -> State {
    check(
        "raise 26 -> done
         register n1 -> done
         submit j1 keep tenant=shop -> accepted j1 at 3
         assign j1 n1 -> token 4
         complete j1 token=4 -> done
         submit j2 keep tenant=other -> accepted j2 at 6
         assign j2 n1 -> token 7
         complete j2 token=7 -> done
         submit j3 tenant=shop -> accepted j3 at 9",
    )
}

fn apply(state: &mut State, command: &Command) -> Reply {
    apply_audited(state, LogIndex(state.applied().0 + 1), command)
}

fn step(state: &mut State, scope: &Scope, step: ErasureStep) {
    assert_eq!(apply(state, &Command::erase(scope, step)), Reply::Done);
}

fn begin(state: &mut State, job: Option<u128>) -> Scope {
    let scope = Scope::new("shop", job.map(JobId));
    step(state, &scope, ErasureStep::Begin(0, Author::default()));
    scope
}

fn is_deleted(state: &mut State, job: u128) -> bool {
    let accepted = state.job(JobId(job)).expect("it exists").accepted;
    apply(state, &Command::Delete(vec![(JobId(job), accepted)])) == Reply::Done
}

#[test]
fn level_25_erases_nothing() {
    let begin = Command::erase(&Scope::new("shop", None), ErasureStep::Begin(0, Author::default()));
    let reply = apply(&mut check("raise 25 -> done"), &begin);
    assert_eq!(reply, Reply::Refused(Refusal::Unsupported(25)));
}

#[test]
fn only_a_covered_job_is_deleted_although_it_is_kept() {
    let mut state = state();
    begin(&mut state, Some(3));
    assert!(!is_deleted(&mut state, 1), "another job of the tenant");

    begin(&mut state, None);
    assert!(!is_deleted(&mut state, 2), "another tenant's job");
    assert!(!is_deleted(&mut state, 3), "an unfinished job");
    assert!(is_deleted(&mut state, 1));
    assert_eq!(state.star_usage(None).jobs, 1);
    assert_eq!(state.trail().next_back().expect("it is audited").act, "erase tenant \"shop\"");
    assert_eq!(State::from_snapshot(state.to_snapshot()).as_ref(), Ok(&state));
}

#[test]
fn a_later_job_is_not_covered() {
    let mut state = state();
    let scope = begin(&mut state, None);
    apply(&mut state, &command("submit j4 tenant=shop"));

    let covered = state.jobs_in(&scope).filter(|job| state.is_erased(job));
    assert_eq!(Vec::from_iter(covered.map(|job| job.id().0)), [3, 1]);
}

#[test]
fn a_tenant_loses_its_file_names_and_their_files_are_listed() {
    let (mut state, digest) = (state(), Digest([7; 32]));
    for tenant in ["shop", "other"] {
        let name = NameFile::new(tenant.into(), "input/a.png".into(), format!("{digest}-a.png"), 1);
        apply(&mut state, &Command::pools(PoolChange::NameFile(name)));
    }
    begin(&mut state, Some(1));
    assert!(state.file_names("shop").is_some());

    let scope = begin(&mut state, None);
    assert!(state.file_names("shop").is_none() && state.file_names("other").is_some());
    assert!(state.cluster().erasures[&scope].files.contains(&digest));
}

#[test]
fn a_report_from_before_a_change_neither_counts_nor_finishes() {
    let mut state = state();
    let scope = begin(&mut state, None);
    let first = state.applied();
    step(&mut state, &scope, ErasureStep::Cleared(NodeId(1), first));
    assert_eq!(state.cluster().erasures[&scope].cleared.len(), 1);

    step(&mut state, &scope, ErasureStep::AddFiles(vec![Digest([1; 32])]));
    let second = state.applied();
    step(&mut state, &scope, ErasureStep::Cleared(NodeId(2), first));
    step(&mut state, &scope, ErasureStep::Finish(first));
    assert!(state.cluster().erasures[&scope].cleared.is_empty());

    step(&mut state, &scope, ErasureStep::AddFiles(vec![Digest([1; 32])]));
    step(&mut state, &scope, ErasureStep::Finish(second));
    assert!(state.cluster().erasures.is_empty());
}

#[test]
fn a_job_lists_its_files_although_a_tenant_has_used_up_the_limit() {
    let mut state = check("raise 27 -> done");
    let file = |number: u32| Digest(*blake3::hash(&number.to_be_bytes()).as_bytes());
    let (tenant, job) = (begin(&mut state, None), begin(&mut state, Some(1)));
    for first in (0..=262_144).step_by(1_024) {
        let files = ErasureStep::AddFiles((first..first + 1_024).map(file).collect());
        state.apply(LogIndex(state.applied().0 + 1), &Command::erase(&tenant, files));
    }

    step(&mut state, &job, ErasureStep::AddFiles(vec![file(u32::MAX)]));

    let listed = [tenant, job].map(|scope| state.cluster().erasures[&scope].files.len());
    assert_eq!(listed, [262_144, 1]);
}
