//! Kept results, from feature level 12 on.

use crate::story::{check, command};
use atelier_state::{Archive, Job, JobId, LogIndex, Refusal, Reply, State};

/// Ends with a kept job that has succeeded.
const KEPT: &str = "raise 12 -> done
     register n1 -> done
     submit j1 keep -> accepted j1 at 3
     assign j1 n1 -> token 4
     complete j1 token=4 -> done";

fn after_kept(script: &str) -> State {
    check(&format!("{KEPT}\n{script}"))
}

fn archive(state: &State, job: u128) -> Option<Archive> {
    state.job(JobId(job)).map(|job| job.archive)
}

#[test]
fn keeping_waits_for_its_level() {
    let state = check(
        "raise 11 -> done
         submit j1 keep -> refused: Unsupported(11)
         submit j1 -> accepted j1 at 3
         keep j1 -> refused: Unsupported(11)
         set v0 archive.keep.a=true -> refused: Unsupported(11)
         raise 12 -> done
         keep j1 -> done",
    );
    assert_eq!(archive(&state, 1), Some(Archive::Pending));
}

#[test]
fn a_kept_job_is_purged_only_after_it_is_archived_or_released() {
    let waiting = after_kept("forget j1 -> done");
    assert_eq!(Vec::from_iter(waiting.archive_backlog().map(|job| job.id())), [JobId(1)]);
    assert_eq!(State::from_snapshot(waiting.to_snapshot()).as_ref(), Ok(&waiting));
    for step in ["archived", "unkeep"] {
        let state = after_kept(&format!("{step} j1 -> done\nforget j1 -> done"));
        assert_eq!((archive(&state, 1), state.archive_backlog_count()), (None, 0));
    }
    assert_ne!(waiting.digest(), after_kept("archived j1 -> done").digest());
}

#[test]
fn archived_is_final_and_a_job_without_results_is_not_kept() {
    let state = after_kept(
        "archived j1 -> done
         unkeep j1 -> done
         keep j1 -> done
         submit j2 keep -> accepted j2 at 9
         cancel j2 -> done
         keep j2 -> refused: Terminal
         archived j2 -> refused: Terminal
         keep j3 -> refused: UnknownJob",
    );
    assert_eq!(archive(&state, 1), Some(Archive::Archived));
    assert_eq!(archive(&state, 2), Some(Archive::NotKept));
}

#[test]
fn a_full_backlog_refuses_only_new_kept_jobs() {
    let state = after_kept(
        "set v0 archive.backlog_max=1 archive.keep.a=true -> done
         submit j2 keep -> refused: ArchiveFull(1)
         submit j2 tenant=a -> refused: ArchiveFull(1)
         submit j1 keep -> repeat of j1 at 3
         submit j3 -> accepted j3 at 10
         keep j3 -> refused: ArchiveFull(1)
         archived j1 -> done
         submit j2 tenant=a -> accepted j2 at 13",
    );
    assert_eq!(archive(&state, 2), Some(Archive::Pending));
    assert_eq!(archive(&state, 3), Some(Archive::NotKept));
}

#[test]
fn an_image_is_archived_when_every_job_that_has_it_is() {
    let mut state = after_kept("archived j1 -> done");
    let artifacts = state.job(JobId(1)).expect("it is retained").artifacts.clone();
    let digest = artifacts[0].digest;
    assert!(state.is_archived(&digest));
    assert!(!state.is_archived(&atelier_state::Digest([0xee; 32])));

    state = after_kept(
        "archived j1 -> done
         submit j2 -> accepted j2 at 7
         assign j2 n1 -> token 8",
    );
    let (job, token) = (JobId(2), atelier_state::FencingToken(8));
    let complete =
        atelier_state::Complete { job, token, artifacts, warnings: Vec::new(), finished_ms: 1 };
    state.apply(LogIndex(9), &atelier_state::Command::Complete(complete));
    assert!(!state.is_archived(&digest));
}

#[test]
fn no_command_for_a_purged_job_lands_on_a_later_one_with_its_id() {
    let state = after_kept(
        "archived j1 accepted=3 -> refused: Unsupported(12)
         delete j1@3 -> refused: Unsupported(12)
         raise 19 -> done
         unkeep j1 accepted=3 -> done
         forget j1 -> done
         submit j1 -> accepted j1 at 11
         assign j1 n1 -> token 12
         complete j1 token=12 -> done
         delete j1@3 -> refused: UnknownJob
         keep j1 accepted=3 -> refused: UnknownJob
         keep j1 accepted=11 -> done
         unkeep j1 accepted=3 -> refused: UnknownJob
         archived j1 accepted=3 -> refused: UnknownJob",
    );
    assert_eq!(archive(&state, 1), Some(Archive::Pending));
}

#[test]
fn a_job_that_may_be_in_the_archive_is_not_deleted() {
    let delete = |script: &str| {
        let state = after_kept(&format!("raise 19 -> done\n{script}"));
        let mut state = State::from_snapshot(state.to_snapshot()).expect("it is a state");
        let reply = state.apply(LogIndex(99), &command("delete j1@3"));
        (matches!(reply, Reply::Refused(Refusal::Invalid(_))), state.jobs_count())
    };
    for script in ["keep j1 -> done", "archived j1 -> done", "unkeep j1 accepted=3 -> done"] {
        assert_eq!(delete(script), (true, 1), "{script}");
    }
}

#[test]
fn a_deletion_takes_all_or_none_and_a_release_before_the_success_does_not_prevent_it() {
    let state = check(
        "raise 19 -> done
         register n1 -> done
         submit j1 keep -> accepted j1 at 3
         assign j1 n1 -> token 4
         unkeep j1 accepted=3 -> done
         complete j1 token=4 -> done
         delete j1@3 j2@4 -> refused: UnknownJob
         delete j1@3 -> done",
    );
    assert_eq!(state.jobs_count(), 0);
}

#[test]
fn a_release_is_remembered_for_a_tenant_that_keeps_everything_but_only_from_level_19() {
    for (level, can_be_deleted) in [(18, true), (19, false)] {
        let state = check(&format!(
            "raise {level} -> done
             register n1 -> done
             set v0 archive.keep.a=true -> done
             submit j1 tenant=a -> accepted j1 at 4
             assign j1 n1 -> token 5
             complete j1 token=5 -> done
             unkeep j1 -> done"
        ));
        assert_eq!(state.job(JobId(1)).map(Job::can_be_deleted), Some(can_be_deleted));
    }
}
