//! Pools, from feature level 21 on: their life, their names, and their jobs among the image jobs.

mod access;
mod awaited;
mod declines;
mod file_names;
mod models;
mod steps;

use crate::registry::rig::Rig;
use crate::story::{check, command};
use atelier_state::limits::{POOLS_MAX, SERVED_QUEUE_JOBS_MAX};
use atelier_state::lists::PhaseKind;
use atelier_state::pools::{Pool, PoolRefusal};
use atelier_state::purge::{self, Excess};
use atelier_state::usage::Consumption;
use atelier_state::{Archive, Command, Digest, JobId, LogIndex, NodeId, Refusal, Reply, State};

/// The image workers 1 to 3, and the workers 4 and 5 of the pool `studio`.
fn studio() -> Rig {
    let mut rig = Rig::at_level(21);
    (4..=5).for_each(|node| rig.run(&format!("join n{node} serves=studio")));
    rig
}

fn refused(why: PoolRefusal) -> Reply {
    Reply::Refused(why.into())
}

fn ask(rig: &mut Rig, line: &str) -> Reply {
    rig.apply(&command(line))
}

fn artifacts(count: usize) -> String {
    format!("artifacts={}", vec!["a"; count].join(","))
}

#[test]
fn level_20_refuses_everything_about_pools() {
    check(
        "raise 20 -> done
         add-pool studio -> refused: Unsupported(20)
         remove-pool studio -> refused: Unsupported(20)
         join n1 serves=studio -> refused: Unsupported(20)
         catalog n1 a -> refused: Unsupported(20)
         workflow j1 -> refused: Unsupported(20)
         list v0 comfy.pool +studio -> refused: Unsupported(20)",
    );
}

#[test]
fn a_pool_outlives_its_workers_and_goes_only_when_it_is_unused() {
    check(
        "raise 21 -> done
         workflow j1 -> refused: Pool(Unknown)
         add-pool studio who=ann -> done
         add-pool studio who=bob -> done
         workflow j1 -> accepted j1 at 5
         remove-pool studio -> refused: Pool(InUse)
         join n1 serves=studio -> done
         assign j1 n1 -> token 8
         remove n1 who=ann -> done
         queue studio -> j1
         join n2 serves=studio -> done
         assign j1 n2 -> token 11
         complete j1 token=11 -> done
         remove-pool studio -> refused: Pool(InUse)
         register n2 -> done
         pools -> studio:comfyui[]
         remove-pool studio who=ann -> done
         remove-pool studio who=bob -> done
         pools -> none
         workflow j1 -> repeat of j1 at 5
         workflow j2 -> refused: Pool(Unknown)
         join n2 serves=studio protocol=openai-images -> done
         pools -> studio:openai-images[]
         trail -> [ raise the feature level to 21] [ann add pool studio with protocol comfyui] [ann remove node 1] [ann remove pool studio]",
    );
}

#[test]
fn a_name_belongs_to_one_pool_or_one_served_model() {
    check(
        "raise 21 -> done
         join n1 serves=studio -> done
         join n2 serves=studio protocol=openai-images -> refused: Pool(Protocol)
         add-pool studio protocol=openai-images -> refused: Pool(Protocol)
         register n2 serves=studio -> refused: Pool(Protocol)
         submit j1 queue=studio -> refused: Pool(Protocol)
         submit j1 queue=studio kind=openai_images/v1 -> refused: Pool(Protocol)
         register n2 serves=chat -> done
         add-pool chat -> refused: Pool(NameTaken)
         join n3 serves=chat -> refused: Pool(NameTaken)
         workflow j1 queue=chat -> refused: Pool(Unknown)
         submit j1 queue=chat -> accepted j1 at 12
         join n2 serves=chat -> refused: Pool(NameTaken)
         cancel j1 -> done
         join n2 serves=chat -> done
         join n3 serves=a/b -> refused: pool: expected letters, digits and .-_, beginning with a letter or a digit, got \"a/b\"
         join n3 -> refused: pool: expected 1 to 64 bytes, got 0
         pools -> chat:comfyui[] studio:comfyui[]",
    );
}

#[test]
fn a_pool_is_no_served_model_and_has_no_reference_model() {
    let mut rig = studio();
    rig.run("register n6 serves=chat");
    rig.run("workflow j1");
    assert_eq!(Vec::from_iter(rig.state.served_queues()), ["chat"]);
    assert_eq!(["chat", "studio"].map(|it| rig.state.reference_model(it)), [Some("small"), None]);
    assert!(rig.state.queue_jobs_max(Some("studio")) > SERVED_QUEUE_JOBS_MAX);
    assert_eq!(rig.placed(&[1, 4, 6]), [(1, 4)]);
}

#[test]
fn pools_are_bounded_and_a_refused_worker_creates_none() {
    let mut rig = studio();
    rig.run("register n9 incarnation=2");
    assert_eq!(ask(&mut rig, "join n9 serves=late"), Reply::Refused(Refusal::StaleIncarnation(2)));
    (1..POOLS_MAX).for_each(|number| rig.run(&format!("add-pool p{number}")));
    for line in ["add-pool late", "join n6 serves=late"] {
        assert_eq!(ask(&mut rig, line), refused(PoolRefusal::Full));
    }
    rig.run("join n6 serves=p1");
}

#[test]
fn only_the_last_catalog_outlives_its_worker() {
    check(
        "raise 21 -> done
         catalog n1 a -> refused: UnknownNode
         register n1 -> done
         catalog n1 a -> refused: Pool(Unknown)
         join n1 serves=studio -> done
         join n2 serves=studio -> done
         catalog n1 a -> done
         catalog n2 b -> done
         join n1 serves=studio incarnation=2 slots=0 -> done
         pools -> studio:comfyui[n1=a n2=b]
         join n1 serves=other incarnation=2 -> done
         remove n2 -> done
         join n3 serves=studio -> done
         pools -> other:comfyui[] studio:comfyui[n2=b]
         catalog n3 c -> done
         pools -> other:comfyui[] studio:comfyui[n3=c]",
    );
}

#[test]
fn the_most_common_catalog_comes_first() {
    let mut rig = studio();
    for line in ["join n6 serves=studio", "catalog n4 a", "catalog n5 b", "catalog n6 b"] {
        rig.run(line);
    }
    let catalogs = rig.state.pool("studio").expect("it has workers").distinct_catalogs();
    assert_eq!(Vec::from_iter(catalogs.iter().map(|digest| digest.0[0])), b"ba");
}

#[test]
fn only_a_workflow_has_up_to_65_artifacts() {
    let mut rig = studio();
    rig.run("join n6 serves=sglang protocol=openai-images");
    for line in ["workflow j1", "submit j2 queue=sglang kind=openai_images/v1", "submit j3"] {
        rig.run(line);
    }
    for (job, node, most) in [(1, 4, 65), (2, 6, 16), (3, 1, 16)] {
        let Reply::Assigned { token } = rig.assign(job, node) else { panic!("job {job} waits") };
        for count in [0, most + 1] {
            let reply =
                ask(&mut rig, &format!("complete j{job} token={token} {}", artifacts(count)));
            let text = format!("artifacts: expected 1 to {most} items, got {count}");
            assert_eq!(reply, Reply::Refused(Refusal::Invalid(text)));
        }
        rig.end(job, "complete", &artifacts(most));
    }
    let parts = |job| (rig.job(job).files().len(), rig.job(job).manifest().is_some());
    assert_eq!([1, 2, 3].map(parts), [(64, true), (16, false), (16, false)]);
    rig.run("forget j1");
    let repeat = format!("complete j1 token=9 {}", artifacts(65));
    assert_eq!(ask(&mut rig, &repeat), Reply::Refused(Refusal::UnknownJob));
}

#[test]
fn below_level_21_too_many_artifacts_get_the_earlier_reply() {
    let mut rig = Rig::at_level(20);
    rig.run("submit j1 queue=chat");
    for (job, count) in [(1, 17), (2, 17), (2, 66)] {
        let reply = ask(&mut rig, &format!("complete j{job} token=1 {}", artifacts(count)));
        let text = format!("artifacts: expected 1 to 16 items, got {count}");
        assert_eq!(reply, Reply::Refused(Refusal::Invalid(text)));
    }
}

#[test]
fn a_workflow_is_retried_kept_and_archived_as_an_image_job_is() {
    let mut rig = studio();
    rig.run("workflow j1 keep retry=j9");
    rig.attempt(1, 4, "fail", "");
    assert!(rig.job(1).is_delayed());
    rig.run("release j1");
    rig.attempt(1, 5, "complete", "artifacts=a,m");
    rig.run("forget j1");
    assert!(rig.job(1).awaits_archiving(), "it is not purged before it is archived");
    rig.run("archived j1");
    assert_eq!(rig.job(1).archive, Archive::Archived);
    assert_eq!(rig.state.artifact_digests().count(), 2);
    rig.run("set v0 archive.keep.default=true");
    rig.run("workflow j2");
    assert_eq!(rig.job(2).archive, Archive::Pending);
}

#[test]
fn workflows_share_the_retention_of_image_jobs() {
    let mut rig = studio();
    for line in ["workflow j1", "submit j2", "submit j3 queue=chat", "cancel j3"] {
        rig.run(line);
    }
    rig.attempt(1, 4, "complete", "");
    rig.attempt(2, 1, "complete", "");
    let slice = |excess| purge::slice(&rig.state, excess, rig.state.applied());
    assert_eq!(slice(Excess::Jobs(9)), [1, 2].map(JobId));
    assert_eq!(slice(Excess::Requests(9)), [JobId(3)]);
    assert_eq!(rig.state.ended_bytes(), rig.job(1).bytes() + rig.job(2).bytes());
}

#[test]
fn usage_counts_files_and_the_pool_keeps_its_own_mean_time() {
    let mut rig = studio();
    let mut means = Vec::new();
    for (job, engine_us) in [(1, 800), (2, 1_600), (3, 0)] {
        rig.run(&format!("workflow j{job}"));
        let Reply::Assigned { token } = rig.assign(job, 4) else { panic!("job {job} waits") };
        let complete = command(&format!("complete j{job} token={token} artifacts=a,b,m"));
        let metered = Command::Metered(Consumption::new(5, engine_us, 0), Box::new(complete));
        assert_eq!([(); 2].map(|()| rig.apply(&metered)), [Reply::Done, Reply::Done]);
        means.push(rig.state.pool("studio").expect("it has workers").engine_us_mean);
    }
    assert_eq!(means, [800, 900, 900]);
    let usage = rig.state.usage();
    let totals = usage.days[&0_u64]["default"];
    assert_eq!((totals.jobs, totals.images, totals.consumed.engine_us), (3, 6, 2_400));
    assert_eq!(usage.speed, Default::default(), "that is the built-in engine's");
}

#[test]
fn a_pools_jobs_are_listed_with_the_image_jobs_and_for_their_pool() {
    let mut rig = studio();
    for line in [
        "add-pool other",
        "list v0 pools.tenants.studio +*",
        "workflow j1",
        "submit j2",
        "workflow j3 tenant=acme",
        "workflow j4 queue=other",
        "submit j5 queue=chat",
        "cancel j3",
        "cancel j2",
        "cancel j1",
    ] {
        rig.run(line);
    }
    let (state, all) = (&rig.state, || PhaseKind::ALL.into());
    for (selection, accepted, finished) in [
        (state.select(None, None, all()), vec![4, 3, 2, 1], vec![1, 2, 3]),
        (state.select(None, Some("default"), all()), vec![4, 2, 1], vec![1, 2]),
        (state.select_pool("studio", None, all()), vec![3, 1], vec![1, 3]),
        (state.select_pool("studio", Some("acme"), all()), vec![3], vec![3]),
        (state.select(Some("studio"), None, all()), vec![], vec![]),
    ] {
        let found = selection.accepted_before(u64::MAX).map(|job| job.id().0);
        assert_eq!((selection.count(), Vec::from_iter(found)), (accepted.len(), accepted));
        let found = selection.finished_before((LogIndex(u64::MAX), JobId(0)));
        assert_eq!(Vec::from_iter(found.map(|job| job.id().0)), finished);
    }
}

#[test]
fn the_digest_covers_a_pools_catalogs_and_time() {
    let rig = studio();
    let changes: [fn(&mut Pool); 2] = [
        |pool| pool.engine_us_mean += 1,
        |pool| pool.catalogs.extend([(NodeId(4), Digest([1; 32]))]),
    ];
    for change in changes {
        let mut snapshot = rig.state.to_snapshot();
        snapshot.pools.values_mut().for_each(change);
        let changed = State::from_snapshot(snapshot).expect("the change is sound");
        assert_ne!(changed.digest(), rig.state.digest());
    }
}
