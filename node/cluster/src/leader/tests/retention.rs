//! Whose jobs are purged when tenants share the retention limits.

use super::*;
use atelier_state::cluster::ClusterChange;
use atelier_state::command::{Cancel, Fail, RaiseFeatures, SetSettings};
use atelier_state::limits::{FEATURES, SERVED_ENDED_MAX, SERVED_KEPT_MAX};
use atelier_state::webhooks::{Delivery, SetDelivery, Target};
use atelier_state::{Author, SettingChange, SettingValue, audit};

/// A world with a janitor, and without the other deciders.
struct Shared {
    world: World,
    janitor: Janitor,
    jobs: u128,
}

impl Shared {
    fn retaining(jobs: u64) -> Shared {
        let mut world = World::new();
        let value = Some(SettingValue::Number(jobs));
        let changes = vec![SettingChange { key: "retention.jobs".to_owned(), value }];
        let set = SetSettings { expected_version: 0, changes, author: Author::default() };
        let raise = Command::RaiseFeatures(RaiseFeatures { level: FEATURES });
        world.apply(&[raise, register(1, 1, 1), Command::SetSettings(set)]);
        assert_eq!(world.state.settings().retention_jobs() as u64, jobs);
        Shared { world, janitor: Janitor::default(), jobs: 0 }
    }

    fn finish(&mut self, tenant: &str, phase: &Phase, count: usize) {
        self.finish_like(&Submit { tenant: tenant.into(), ..submit(1) }, phase, count);
    }

    fn finish_like(&mut self, like: &Submit, phase: &Phase, count: usize) {
        for _ in 0..count {
            self.jobs += 1;
            let (job, world) = (JobId(self.jobs), &mut self.world);
            let finished_ms = world.at().wall_ms;
            world.apply(&[Command::Submit(Submit { job, ..like.clone() })]);
            if *phase == Phase::Cancelled {
                world.apply(&[Command::Cancel(Cancel { job, reason: String::new(), finished_ms })]);
                continue;
            }
            let node = NodeId(1 + u64::from(like.queue.is_some()));
            let replies = world.apply(&[Command::Assign(Assign { job, node, incarnation: 1 })]);
            let [Reply::Assigned { token }] = replies[..] else { panic!("{replies:?}") };
            if *phase == Phase::Succeeded {
                world.complete(job);
            } else {
                let fail =
                    Fail { job, token, error: "broken".into(), permanent: true, finished_ms };
                world.apply(&[Command::Fail(fail)]);
            }
        }
    }

    /// Lets the janitor decide once a second.
    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            let world = &mut self.world;
            let view = View { state: world.state.clone(), applied: world.state.applied() };
            if let Some(command) = self.janitor.decide(world.at(), &view) {
                assert_eq!(world.apply(&[command]), [Reply::Done]);
            }
            world.now += Duration::from_secs(1);
        }
    }

    /// Counts a tenant's succeeded, failed and cancelled jobs.
    fn left(&self, tenant: &str) -> [usize; 3] {
        let state = &self.world.state;
        audit::check(state).expect("the indexes are right");
        assert!(State::from_snapshot(state.to_snapshot()).is_ok_and(|loaded| loaded == *state));
        [Phase::Succeeded, Phase::Failed, Phase::Cancelled].map(|phase| {
            let own = state.jobs().filter(|(_, job)| &*job.submit.tenant == tenant);
            own.filter(|(_, job)| job.phase == phase).count()
        })
    }
}

#[test]
fn cancelled_jobs_go_first_and_then_those_of_the_tenant_with_the_most() {
    let mut shared = Shared::retaining(20);
    shared.finish("studio", &Phase::Succeeded, 17);
    shared.finish("studio", &Phase::Cancelled, 1);
    shared.finish("shop", &Phase::Cancelled, 40);
    shared.run(70);
    assert_eq!((shared.left("studio"), shared.left("shop")), ([17, 0, 1], [0, 0, 2]));
    shared.finish("shop", &Phase::Succeeded, 600);
    shared.run(70);
    assert_eq!((shared.left("studio"), shared.left("shop")), ([10, 0, 0], [10, 0, 0]));
    assert!(shared.world.state.job(JobId(8)).is_some(), "the newest ten stay");
}

#[test]
fn young_jobs_wait_and_no_other_job_takes_their_place() {
    for (flood, left) in [(Phase::Cancelled, [0, 0, 12]), (Phase::Succeeded, [12, 0, 0])] {
        let mut shared = Shared::retaining(20);
        shared.finish("studio", &Phase::Succeeded, 8);
        shared.run(70);
        shared.finish("shop", &flood, 40);
        shared.run(59);
        assert_eq!(shared.world.state.terminal_count(), 48);
        shared.run(11);
        assert_eq!((shared.left("studio"), shared.left("shop")), ([8, 0, 0], left));
    }
}

#[test]
fn a_trickle_of_cancelled_jobs_does_not_stop_retention() {
    let mut shared = Shared::retaining(20);
    shared.finish("studio", &Phase::Succeeded, 50);
    for _ in 0..10 {
        shared.finish("shop", &Phase::Cancelled, 1);
        shared.run(10);
    }
    assert_eq!(shared.left("studio"), [20, 0, 0]);
}

#[test]
fn a_tenants_images_and_dead_letters_do_not_displace_each_other() {
    for (few, many, left) in [
        (Phase::Failed, Phase::Succeeded, [16, 4, 0]),
        (Phase::Succeeded, Phase::Failed, [4, 16, 0]),
    ] {
        let mut shared = Shared::retaining(20);
        shared.finish("studio", &few, 4);
        shared.finish("studio", &many, 100);
        shared.run(70);
        assert_eq!(shared.left("studio"), left);
    }
}

#[test]
fn jobs_that_await_archiving_are_in_no_share() {
    let mut shared = Shared::retaining(20);
    let kept = Submit { tenant: "studio".into(), keep: true, ..submit(1) };
    shared.finish_like(&kept, &Phase::Succeeded, 50);
    shared.finish("studio", &Phase::Succeeded, 5);
    shared.finish("shop", &Phase::Succeeded, 30);
    shared.run(70);
    assert_eq!((shared.left("studio"), shared.left("shop")), ([55, 0, 0], [15, 0, 0]));
}

#[test]
fn the_byte_limit_takes_from_the_tenant_with_the_most_bytes() {
    let mut shared = Shared::retaining(1_000);
    shared.finish("studio", &Phase::Succeeded, 20);
    let large = Submit { tenant: "shop".into(), parameters: vec![0; 16_000].into(), ..submit(1) };
    shared.finish_like(&large, &Phase::Succeeded, 2);
    shared.janitor = Janitor::keeping_bytes(shared.world.state.ended_bytes());
    shared.finish_like(&large, &Phase::Succeeded, 8);
    shared.finish("studio", &Phase::Cancelled, 3);
    shared.run(2);
    assert_eq!((shared.left("studio"), shared.left("shop")), ([20, 0, 0], [2, 0, 0]));
}

#[test]
fn a_flood_of_requests_displaces_only_its_own_tenants() {
    let mut shared = Shared::retaining(20);
    let Command::RegisterNode(node) = register(2, 1, 1) else { unreachable!("it registers") };
    shared
        .world
        .apply(&[Command::RegisterNode(RegisterNode { serves: Some("chat".into()), ..node })]);
    let request =
        |tenant: &str| Submit { tenant: tenant.into(), queue: Some("chat".into()), ..submit(1) };
    shared.finish_like(&request("studio"), &Phase::Failed, 30);
    shared.finish_like(&request("shop"), &Phase::Failed, SERVED_KEPT_MAX);
    shared.finish_like(&request("shop"), &Phase::Cancelled, 6);
    shared.run(70);
    assert_eq!(shared.left("shop"), [0, SERVED_KEPT_MAX - 250, 0]);
    shared.finish_like(&request("shop"), &Phase::Cancelled, SERVED_KEPT_MAX + 300);
    shared.run(2);
    assert_eq!(shared.world.state.served_ended_count(), SERVED_ENDED_MAX + 80 - 256);
    assert_eq!(shared.left("studio"), [0, 30, 0]);
}

#[test]
fn a_job_stays_until_a_minute_after_its_webhook_is_delivered() {
    for (key, limit) in [("retention.jobs", 0), ("retention.age_s", 60)] {
        let (mut shared, job) = (Shared::retaining(20), JobId(1));
        let world = &mut shared.world;
        let allow = world.state.settings().list_changes("webhooks.allow", &["http://a/"]);
        let mut changes = allow.expect("a URL");
        changes.push(SettingChange { key: key.into(), value: Some(SettingValue::Number(limit)) });
        let set = SetSettings { expected_version: 1, changes, author: Author::default() };
        world.apply(&[
            Command::SetSettings(set),
            Command::WithWebhook(Target::new("http://a/", None), Command::Submit(submit(1)).into()),
            Command::Cancel(Cancel { job, reason: String::new(), finished_ms: 1 }),
        ]);
        shared.run(200);
        let round = shared.world.state.webhook(job).expect("it is retained").round;
        let delivered = SetDelivery::new(job, round, Delivery::Delivered, 0);
        shared.world.apply(&[Command::SetDelivery(delivered)]);
        shared.run(59);
        assert_eq!(shared.world.state.jobs_count(), 1, "{key}");
        shared.run(11);
        assert_eq!(shared.world.state.jobs_count(), 0, "{key}");
    }
}

#[test]
fn the_age_limit_purges_nothing_for_a_day_after_a_restore() {
    const HOUR: Duration = Duration::from_secs(60 * 60);
    let mut shared = Shared::retaining(20);
    shared.finish("studio", &Phase::Succeeded, 5);
    shared.world.now += 30 * 24 * HOUR;
    let restore = ClusterChange::Restore(shared.world.at().wall_ms);
    shared.world.apply(&[Command::ChangeCluster(restore)]);

    for (hours, left) in [(0, 5), (23, 5), (1, 0)] {
        shared.world.now += hours * HOUR;
        shared.run(70);
        assert_eq!(shared.left("studio"), [left, 0, 0], "after {hours} more hours");
    }
}
