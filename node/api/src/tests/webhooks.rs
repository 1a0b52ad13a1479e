//! Which webhooks are accepted, and when the leader attempts them.

use super::models::context;
use super::tenants::keyed;
use super::*;
use crate::webhooks::{Event, Rejection, Sender};
use atelier_auth::Identity;
use atelier_ports::testing::{ScriptedClock, StillClock};
use atelier_state::auth::{AuthChange, Role};
use atelier_state::webhooks::Failure;
use atelier_state::{CancelCause, ChangeAuth, Fail, features};
use std::sync::Mutex;
use tokio::time::{Instant, timeout};

/// Responds as the last segment of the URL says, and records the URL and second of each attempt.
struct Receiver(Instant, Mutex<Vec<(Arc<str>, u64)>>);

impl Sender for Receiver {
    fn send(&self, event: Event) -> BoxFuture<'_, Result<(), Rejection>> {
        self.1.lock().expect("a lock").push((event.url.clone(), self.0.elapsed().as_secs()));
        Box::pin(async move {
            match event.url.rsplit('/').next().expect("a path") {
                "ok" => Ok(()),
                "panic" => panic!("injected"),
                "hang" => std::future::pending().await,
                "busy" => {
                    Err(Rejection { failure: Failure::Status(429), retry_after: Duration::MAX })
                }
                status => Err(Failure::Status(status.parse().expect("a status")).into()),
            }
        })
    }
}

/// Runs the loop as a new leader, and returns the seconds of the attempts to URLs with an ending.
async fn deliver_for(world: &World, seconds: u64) -> impl Fn(&str) -> Vec<u64> + use<> {
    let receiver = Receiver(Instant::now(), Mutex::default());
    let ended =
        timeout(Duration::from_secs(seconds), world.gateway.webhooks.deliver_webhooks(&receiver));
    ended.await.expect_err("the loop continues");
    let attempts = receiver.1.into_inner().expect("a lock");
    move |end| attempts.iter().filter(|it| it.0.ends_with(end)).map(|it| it.1).collect()
}

async fn allow(world: &World, urls: &[&str]) -> Result<wire::SettingsReply, Status> {
    let (key, items) =
        ("webhooks.allow".to_owned(), urls.iter().map(ToString::to_string).collect());
    let lists = vec![wire::ListSetting { key, items, ..Default::default() }];
    let request = wire::SetSettingsRequest { lists, ..Default::default() };
    world.gateway.settings.change_settings(&context(), request).await
}

async fn allowing(urls: &[&str]) -> World {
    let mut world = world();
    world.gateway.reconfigure(|parts| parts.clock = ScriptedClock::running(StillClock.wall_ms()));
    world.log.apply(&[Command::RaiseFeatures(RaiseFeatures { level: features::WEBHOOKS })]);
    let key = keyed(Role::Generate, "ada").principal.identity.key().map(|key| (**key).clone());
    let (change, author) = (AuthChange::Create(key.expect("a key")), Author::default());
    world.log.apply(&[Command::ChangeAuth(ChangeAuth { change, author }.into())]);
    allow(&world, urls).await.expect("allowed");
    world
}

fn hooked(url: &str) -> wire::SubmitRequest {
    wire::SubmitRequest { webhook: url.to_owned(), ..cat() }
}

async fn finish(world: &World, tenant: &str, url: &str) -> String {
    let caller = keyed(Role::Generate, tenant);
    let job =
        world.gateway.submissions.submit_job(&caller, hooked(url)).await.expect("accepted").job_id;
    world.gateway.jobs.cancel(&caller, &job, CancelCause::Requested).await.expect("cancelled");
    job
}

async fn shown(world: &World, job: &str) -> [String; 2] {
    let job = world.gateway.jobs.read_job(&context(), job).await.expect("found");
    [job.webhook_state, job.webhook_error]
}

#[tokio::test(start_paused = true)]
async fn a_delivery_that_panics_is_retried_and_stops_no_other() {
    let world = allowing(&["http://app.test"]).await;
    finish(&world, "ada", "http://app.test/panic").await;
    finish(&world, "ada", "http://app.test/ok").await;

    let attempts = deliver_for(&world, 600).await;
    assert_eq!(attempts("ok").len(), 1);
    assert!((2..20).contains(&attempts("panic").len()), "with a backoff");
}

#[tokio::test(start_paused = true)]
async fn only_urls_under_an_allowed_one_are_accepted() {
    let world = allowing(&["HTTPS://App.test:443/hooks", "http://other.test"]).await;
    let accepted =
        "https://app.test/hooks https://APP.test:443/hooks/é?to=a%2Fb http://other.test?a";
    for url in accepted.split(' ') {
        world.gateway.submissions.submit_job(&context(), hooked(url)).await.expect(url);
    }
    let refused = "http://app.test/hooks https://app.test:444/hooks https://app.test/hooksmith
        http://other.test.evil.test/ http://other.test:81/ http://other.test@evil.test/
        http://user:secret@other.test/ https://app.test/hooks/../a https://app.test/hooks/%2E%2e/a
        https://app.test/hooks/..%2Fa https://app.test/hooks/..;/a https://app.test/hooks\\..\\a
        http://other.test/#a other.test/a file:///a";
    let long = format!("http://other.test/{}", "é".repeat(100));
    for url in refused.split_whitespace().chain([&*long, "http://other.test/a\r\nb"]) {
        let status =
            world.gateway.submissions.submit_job(&context(), hooked(url)).await.expect_err(url);
        assert_eq!(status.code(), Code::InvalidArgument, "{url}");
        assert!(status.message().starts_with("webhook: "), "{status}");
    }
    for entry in ["*", "app.test", "https://*.app.test", "https://app.test/?a=1"] {
        assert_eq!(allow(&world, &[entry]).await.expect_err(entry).code(), Code::InvalidArgument);
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_about_webhooks_reaches_the_log_during_an_upgrade() {
    let world = world();
    let before = world.log.apply(&[Command::RaiseFeatures(RaiseFeatures { level: 24 })]).log_index;
    let job =
        world.gateway.submissions.submit_job(&context(), hooked("http://a/ok")).await.map(drop);
    for refused in [job, allow(&world, &["http://a"]).await.map(drop)] {
        assert!(refused.expect_err("too early").message().contains("level 25"));
    }
    assert_eq!(world.gateway.replica.view().applied, before);
}

#[tokio::test(start_paused = true)]
async fn a_batch_and_a_retry_have_their_webhooks() {
    let world = allowing(&["http://a"]).await;
    let batch = wire::SubmitBatchRequest { jobs: vec![hooked("http://a/ok"), hooked("http://b/")] };
    world.gateway.submissions.submit_batch(&context(), batch).await.expect("outcomes");
    let jobs = Vec::from_iter(world.gateway.replica.view().state.jobs().map(|(id, _)| *id));
    let [job] = jobs[..] else { panic!("{jobs:?}") };
    world.register(1);
    let (token, error) = (world.assign(job, 1), "it failed".to_owned());
    world.log.apply(&[Command::Fail(Fail { job, token, error, permanent: true, finished_ms: 1 })]);
    let again = world
        .gateway
        .submissions
        .retry(&context(), &job.to_string())
        .await
        .expect("accepted")
        .job_id;
    assert_eq!(deliver_for(&world, 60).await("ok"), [0]);
    assert_eq!(shown(&world, &again).await, ["waiting", ""]);
    let state = world.gateway.replica.view().state;
    let key_for = |caller: RequestContext| {
        let failed = state.job(job).expect("retained");
        crate::webhooks::inherited(&state, failed, &caller.principal.identity)
            .expect("a webhook")
            .key
    };
    assert_eq!(
        [keyed(Role::Generate, "default"), keyed(Role::Admin, "")].map(key_for),
        [Some(1), None]
    );
}

#[tokio::test(start_paused = true)]
async fn retries_back_off_for_a_day_and_a_repeated_failure_is_logged_once() {
    let world = allowing(&["http://a"]).await;
    let down = finish(&world, "ada", "http://a/503").await;
    let gone = finish(&world, "ada", "http://a/410").await;
    finish(&world, "ada", "http://a/busy").await;
    let before = world.gateway.replica.view().applied.0;
    let attempts = deliver_for(&world, 30 * 3_600).await;
    for (pair, failures) in attempts("503").windows(2).zip(0..) {
        let wait = (5_u64 << failures).min(3_600);
        assert!((wait..=wait + wait / 4 + 1).contains(&(pair[1] - pair[0])), "{pair:?}");
    }
    assert!(attempts("503").last().is_some_and(|last| (24..26).contains(&(last / 3_600))));
    assert!((3_600..=4_500).contains(&attempts("busy")[1]));
    assert_eq!(attempts("410"), [0]);
    assert_eq!(shown(&world, &down).await, ["failed", "http_503"]);
    assert_eq!(shown(&world, &gone).await, ["failed", "http_410"]);
    assert!(world.gateway.replica.view().applied.0 - before <= 5);
}

#[tokio::test(start_paused = true)]
async fn slow_receivers_delay_no_other_host_and_no_other_tenant() {
    let hosts = Vec::from_iter((0..20).map(|host| format!("http://h{host}")));
    let world = allowing(&Vec::from_iter(hosts.iter().map(String::as_str))).await;
    for host in hosts[2..].iter().cycle().take(90) {
        finish(&world, "greedy", &format!("{host}/many/hang")).await;
        finish(&world, "ada", "http://h0/hang").await;
    }
    let later = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        finish(&world, "ada", "http://h1/ok").await;
        finish(&world, "bob", "http://h0/ok").await;
    };
    let (attempts, ()) = tokio::join!(deliver_for(&world, 16), later);
    assert_eq!(attempts("ok"), [2, 2]);
    assert_eq!(attempts("h0/hang"), [[0; 4], [15; 4]].concat());
    assert_eq!(attempts("many/hang"), [[0; 16], [15; 16]].concat());
}

#[tokio::test(start_paused = true)]
async fn a_removed_destination_is_a_finding_and_is_called_once_it_is_allowed_again() {
    let world = allowing(&["http://a"]).await;
    let job = finish(&world, "ada", "http://a/ok").await;
    allow(&world, &[]).await.expect("changed");
    assert!(deliver_for(&world, 600).await("").is_empty());
    assert_eq!(shown(&world, &job).await, ["pending", "not_allowed"]);
    let now_ms = world.gateway.clock().wall_ms();
    let finding = diagnostics::webhooks::check(&world.gateway.replica.view().state, now_ms);
    let finding = format!("{finding:?}");
    assert!(finding.contains("http://a failed: not_allowed") && finding.contains("repair"));
    allow(&world, &["http://a"]).await.expect("changed");
    assert_eq!(deliver_for(&world, 600).await(""), [0]);
    assert_eq!(shown(&world, &job).await, ["delivered", ""]);
}

#[tokio::test(start_paused = true)]
async fn only_its_tenant_or_an_admin_reads_a_secret_or_redelivers() {
    let world = allowing(&["http://a"]).await;
    let job = finish(&world, "ada", "http://a/ok").await;
    assert_eq!(deliver_for(&world, 1).await(""), [0]);
    let [ada, bob] = ["ada", "bob"].map(|tenant| keyed(Role::Generate, tenant));
    assert_eq!(
        world.gateway.webhooks.redeliver(&bob, &job).await.expect_err("hidden").code(),
        Code::NotFound
    );
    assert!(deliver_for(&world, 1).await("").is_empty());
    world.gateway.webhooks.redeliver(&ada, &job).await.expect("requested");
    assert_eq!(deliver_for(&world, 1).await(""), [0]);

    let own = world.gateway.webhooks.webhook_secret(&ada, "").await.expect("its own");
    assert_eq!(world.gateway.webhooks.webhook_secret(&context(), "ada").await.ok(), Some(own));
    let identity = Identity::Anonymous(Some(Role::Generate));
    let anonymous = RequestContext::new(Principal { identity, ..Principal::default() });
    for (caller, tenant) in [(bob, "ada"), (keyed(Role::Operate, ""), "ada"), (anonymous, "")] {
        world.gateway.webhooks.webhook_secret(&caller, tenant).await.expect_err("denied");
    }
}
