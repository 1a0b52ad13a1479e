//! What callers with keys of different tenants can see and do.

use super::*;
use atelier_auth::Identity;
use atelier_state::CancelCause;
use atelier_state::auth::{ApiKey, Role};
use atelier_state::cluster::ClusterChange;
use atelier_state::space::Space;
use futures_util::stream;

/// Returns the context of a caller whose key is named after its role.
pub(super) fn keyed(role: Role, tenant: &str) -> RequestContext {
    let (name, tenant, hash) = (role.code().to_owned(), tenant.to_owned(), Digest([1; 32]));
    let key = ApiKey { id: 1, name, role, tenant, created_ms: 1, expires_ms: 0, hash };
    RequestContext::new(Principal { identity: Identity::Key(key.into()), ..Principal::default() })
}

fn tenants() -> (RequestContext, RequestContext) {
    (keyed(Role::Generate, "ada"), keyed(Role::Generate, "bob"))
}

async fn submit(world: &World, context: &RequestContext) -> String {
    world.gateway.submissions.submit_job(context, cat()).await.expect("accepted").job_id
}

#[tokio::test(start_paused = true)]
async fn a_generate_key_overrides_the_tenant_and_other_keys_give_a_default() {
    let world = world();
    for (role, of_key, named, expected) in [
        (Role::Generate, "ada", "bob", "ada"),
        (Role::Operate, "ada", "bob", "bob"),
        (Role::Operate, "ada", "", "ada"),
        (Role::Admin, "", "", "default"),
    ] {
        let context = keyed(role, of_key);
        let jobs = vec![wire::SubmitRequest { tenant: named.to_owned(), ..cat() }];
        world.gateway.submissions.submit_job(&context, jobs[0].clone()).await.expect("accepted");
        let batch = wire::SubmitBatchRequest { jobs };
        world.gateway.submissions.submit_batch(&context, batch).await.expect("accepted");
        let newest = wire::ListJobsRequest { limit: 2, ..Default::default() };
        let listed =
            world.gateway.jobs.read_jobs(&models::context(), newest).await.expect("listed");
        let tenants: Vec<_> = listed.into_inner().jobs.into_iter().map(|job| job.tenant).collect();
        assert_eq!(tenants, [expected; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn lists_are_filtered_before_paging() {
    let (world, (ada, bob)) = (world(), tenants());
    let mut own = Vec::new();
    for context in [&ada, &bob, &ada, &bob, &bob] {
        let job = submit(&world, context).await;
        let job =
            world.gateway.jobs.cancel(context, &job, CancelCause::Requested).await.expect("own");
        own.extend((job.tenant == "ada").then_some(job.job_id));
    }
    for phases in [Vec::new(), vec![wire::Phase::Cancelled.into()]] {
        let mut request = wire::ListJobsRequest {
            phases,
            limit: 1,
            after: String::new(),
            served_model: String::new(),
            pool: String::new(),
        };
        let viewed = world.gateway.jobs.read_jobs(&keyed(Role::View, ""), request.clone()).await;
        assert_eq!(viewed.expect("listed").into_inner(), wire::ListJobsReply::default());
        for expected in own.iter().rev() {
            let page = world.gateway.jobs.read_jobs(&ada, request.clone()).await;
            let page = page.expect("listed").into_inner();
            assert_eq!((&page.jobs[0].job_id, page.total), (expected, 2));
            request.after = page.next;
        }
        assert_eq!(request.after, "");
    }
}

#[tokio::test(start_paused = true)]
async fn awaiting_another_tenants_job_reports_it_as_unknown() {
    let (world, (ada, bob)) = (world(), tenants());
    let job = submit(&world, &ada).await;
    world.gateway.jobs.cancel(&ada, &job, CancelCause::Requested).await.expect("own");
    for (context, expected) in [(ada, (1, 0)), (bob, (0, 1))] {
        let request = wire::AwaitRequest { job_ids: vec![job.clone()], after_index: 0 };
        let replies =
            world.gateway.jobs.await_jobs(&context, stream::iter([Ok(request)]).boxed()).await;
        let reply = replies.expect("open").next().await.expect("a reply").expect("no error");
        assert_eq!((reply.jobs.len(), reply.unknown.len()), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn queue_statistics_name_only_a_confined_callers_tenant() {
    let (world, (ada, bob)) = (world(), tenants());
    world.log.apply(&[models::raise()]);
    submit(&world, &ada).await;
    submit(&world, &bob).await;
    for (context, expected) in [(bob, vec!["bob"]), (keyed(Role::View, ""), vec!["ada", "bob"])] {
        let stats = world.gateway.jobs.read_queue(&context).await.expect("read");
        assert_eq!(stats.tenants.iter().map(|it| &it.tenant).collect::<Vec<_>>(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_streamed_upload_can_be_downloaded_by_its_tenant_only() {
    let (world, (ada, bob)) = (world(), tenants());
    let data = atelier_imaging::to_png(&image::RgbImage::new(64, 64));
    let chunks = stream::iter([Ok(wire::ArtifactChunk { data })]);
    let digest = world.gateway.inputs.put_artifact(&ada, chunks).await.expect("stored").digest;
    let (operator, viewer) = (keyed(Role::Operate, ""), keyed(Role::View, "ada"));
    let hidden = Some(Code::NotFound);
    for (context, expected) in [(ada, None), (operator, None), (bob, hidden), (viewer, hidden)] {
        let downloaded = world.gateway.results.get_artifact(&context, &digest).await;
        assert_eq!(downloaded.err().map(|status| status.code()), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_confined_caller_counts_only_its_own_jobs() {
    let (world, (ada, bob)) = (world(), tenants());
    world.register(1);
    let running = submit(&world, &ada).await;
    world.assign(running.parse().expect("an id"), 1);
    let mut jobs = Vec::new();
    for context in [&ada, &ada, &bob, &ada, &bob] {
        jobs.push(submit(&world, context).await);
    }
    let (gateway, operator) = (&world.gateway, keyed(Role::Operate, ""));
    for (context, expected) in [(&bob, (2, 0, 0, 1)), (&operator, (5, 1, 1, 3))] {
        let status = gateway.members.read_status(context).await.expect("read");
        let members = gateway
            .members
            .list_members(context, crate::members::Roster::All)
            .await
            .expect("listed")
            .members;
        assert_eq!(members[0].leases, status.members[0].leases);
        let position = gateway.jobs.read_job(context, &jobs[2]).await.expect("visible").position;
        assert_eq!((status.queued, status.leased, members[0].leases, position), expected);
    }
    let page =
        gateway.jobs.read_jobs(&bob, wire::ListJobsRequest::default()).await.expect("listed");
    assert_eq!(Vec::from_iter(page.into_inner().jobs.iter().map(|job| job.position)), [2, 1]);
    let request = wire::WatchRequest { job_id: jobs[4].clone(), ..Default::default() };
    let mut events =
        gateway.jobs.watch_job(&bob, &request, WatchUntil::Leaving).await.expect("own");
    let event = events.next().await.expect("an event").expect("no error");
    assert_eq!(event.job.expect("a job").position, 2);
}

#[tokio::test(start_paused = true)]
async fn when_the_disks_are_nearly_full_the_tenant_that_has_most_is_refused_first() {
    let (world, (ada, bob)) = (world(), tenants());
    world.log.apply(&[Command::RaiseFeatures(RaiseFeatures { level: 26 })]);
    world.register(1);
    let job = submit(&world, &ada).await.parse().expect("an id");
    let (digest, media_type) = (Digest([7; 32]), "image/png".to_owned());
    let image = ArtifactRef { digest, bytes: 4_000, media_type, holders: vec![NodeId(1)] };
    let (token, artifacts) = (world.assign(job, 1), vec![image]);
    let complete = Complete { job, token, artifacts, finished_ms: 1, warnings: Vec::new() };
    world.log.apply(&[Command::Complete(complete)]);

    for (free_bytes, expected) in [(2_000, [true, true]), (500, [false, true]), (0, [false, false])]
    {
        let space = Space::new(Some(free_bytes), None);
        world.log.apply(&[Command::ChangeCluster(ClusterChange::ReportSpace(NodeId(1), space))]);

        for (tenant, is_admitted) in [&ada, &bob].into_iter().zip(expected) {
            let refusal = world.gateway.submissions.submit_job(tenant, cat()).await.err();
            let expected = (!is_admitted).then_some(Code::ResourceExhausted);
            assert_eq!(refusal.map(|it| it.code()), expected, "{free_bytes} bytes are free");
        }
    }
}
