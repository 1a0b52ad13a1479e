//! The order, the totals and the cost of pages.

use super::*;
use crate::jobs::filter::VISITED;
use crate::jobs::searches::Searches;
use atelier_state::auth::{ApiKey, Role};
use atelier_state::{
    ArtifactRef, Assign, Cancel, Command, Complete, Digest, Fail, NodeId, RaiseFeatures,
    RegisterNode, Reply, Submit,
};
use std::time::Duration;

const LIMIT: usize = 10;

pub(crate) fn list_jobs(
    state: &State,
    identity: &Identity,
    request: &wire::ListJobsRequest,
    filter: &JobFilter,
) -> Result<wire::ListJobsReply, Invalid> {
    let find = |search: &Search| Searches::default().find(state, search, Duration::ZERO);
    super::list_jobs(state, identity, request, filter, find)
}

fn apply(state: &mut State, command: &Command) -> Reply {
    let reply = state.apply(LogIndex(state.applied().0 + 1), command);
    assert!(!matches!(reply, Reply::Refused(_)), "{reply:?} to {command:?}");
    reply
}

/// Jobs of three tenants and two nodes. Their ids, arrivals and ends are in different orders.
fn mixed(level: u32) -> State {
    let mut state = State::new();
    apply(&mut state, &Command::RaiseFeatures(RaiseFeatures { level }));
    for node in [NodeId(1), NodeId(2)] {
        let (address, class, model) = (format!("http://n{node}:1"), "cpu".into(), "toy".into());
        let (incarnation, slots, witness, serves) = (1, 1, false, None);
        let register =
            RegisterNode { node, address, incarnation, slots, class, model, witness, serves };
        apply(&mut state, &Command::RegisterNode(register));
    }
    let id = |number: u128| JobId(number * 7 % 601);
    for number in 1..=600 {
        let tenant = ["ada", "bob", "eve"][number as usize % 3].into();
        let submit = Submit::new(id(number), "k", Default::default());
        apply(&mut state, &Command::Submit(Submit { tenant, keep: number % 2 == 0, ..submit }));
    }
    for number in (101..=600).rev() {
        let (job, finished_ms) = (id(number), 1);
        if number % 5 == 0 {
            let cancel = Cancel { job, reason: String::new(), finished_ms };
            apply(&mut state, &Command::Cancel(cancel));
            continue;
        }
        let node = NodeId(1 + u64::from(number % 7 < 3));
        let assigned = apply(&mut state, &Command::Assign(Assign { job, node, incarnation: 1 }));
        let Reply::Assigned { token } = assigned else { panic!("{assigned:?}") };
        let (digest, media_type) = (Digest([1; 32]), "image/png".to_owned());
        let artifacts = vec![ArtifactRef { digest, bytes: 1, media_type, holders: vec![node] }];
        let (error, warnings) = ("broken".to_owned(), Vec::new());
        let end = match number % 5 {
            1 => Command::Fail(Fail { job, token, error, permanent: true, finished_ms }),
            _ => Command::Complete(Complete { job, token, artifacts, warnings, finished_ms }),
        };
        apply(&mut state, &end);
    }
    state
}

fn tenant_key(tenant: &str) -> Identity {
    let (name, tenant, hash) = ("key".to_owned(), tenant.to_owned(), Digest([1; 32]));
    let role = Role::Generate;
    Identity::Key(ApiKey { id: 1, name, role, tenant, created_ms: 1, expires_ms: 0, hash }.into())
}

/// Reads every page and compares the jobs with a walk over the state. Returns the jobs visited.
fn list_all(
    state: &State,
    identity: &Identity,
    phases: &[wire::Phase],
    filter: &JobFilter,
) -> usize {
    let is_listed = |job: &&Job| {
        (phases.is_empty() || phases.contains(&crate::convert::phase(&job.phase)))
            && identity.sees(&job.submit.tenant)
            && filter.matches(job)
    };
    let mut expected: Vec<&Job> = state.jobs().map(|(_, job)| job).filter(is_listed).collect();
    let by_end = !phases.is_empty() && !phases.contains(&wire::Phase::Queued);
    expected.sort_by_key(|job| Reverse(if by_end { job.finished.0 } else { job.sequence }));
    let expected: Vec<String> = expected.iter().map(|job| job.id().to_string()).collect();

    let phases = phases.iter().map(|phase| i32::from(*phase)).collect();
    let mut request = wire::ListJobsRequest { phases, limit: LIMIT as u32, ..Default::default() };
    let mut listed = Vec::new();
    VISITED.set(0);
    loop {
        let before = VISITED.get();
        let page = list_jobs(state, identity, &request, filter).expect("valid");
        assert_eq!(page.total, expected.len() as u64);
        assert!(!filter.is_indexed() || VISITED.get() - before <= LIMIT + 1, "{request:?}");
        listed.extend(page.jobs.into_iter().map(|job| job.job_id));
        if page.next.is_empty() {
            break;
        }
        request.after = page.next;
    }
    assert_eq!(listed, expected);
    VISITED.get()
}

#[test]
fn a_page_visits_its_own_jobs_and_a_filtered_list_is_linear() {
    use wire::Phase::{Cancelled, Failed, Queued, Succeeded};
    let state = mixed(features::CAUSES);
    let selections: [&[wire::Phase]; 4] =
        [&[], &[Queued, Failed], &[Succeeded], &[Succeeded, Failed, Cancelled]];
    for identity in [Identity::Node, tenant_key("ada"), tenant_key("nobody")] {
        for phases in selections {
            for (tenant, node) in
                [(None, None), (Some("bob"), None), (None, Some(2)), (Some("ada"), Some(1))]
            {
                let filter = JobFilter::new(tenant, node, None);
                let visited = list_all(&state, &identity, phases, &filter);
                assert!(visited <= 3 * state.jobs_count(), "{visited} for {phases:?} {filter:?}");
            }
        }
    }
}

#[test]
fn a_cursor_has_no_total_while_older_nodes_may_read_it() {
    let (state, filter) = (mixed(features::CAUSES - 1), JobFilter::new(None, Some(2), None));
    let request = wire::ListJobsRequest { limit: 1, ..Default::default() };
    let page = list_jobs(&state, &Identity::Node, &request, &filter).expect("valid");
    assert!(page.next.parse::<u64>().is_ok(), "{}", page.next);
    list_all(&state, &Identity::Node, &[], &filter);
}

#[test]
fn a_repeated_search_is_exact_and_visits_only_the_changed_jobs() {
    let (mut state, searches) = (mixed(features::RECORDED_FACTS), Searches::default());
    let request = wire::ListJobsRequest { limit: LIMIT as u32, ..Default::default() };
    let filters = [2, 9].map(|node| JobFilter::new(None, Some(node), None));
    let repeat = |state: &State, filter| {
        let find = |search: &Search| searches.find(state, search, Duration::ZERO);
        super::list_jobs(state, &Identity::Node, &request, filter, find).expect("valid")
    };
    filters.iter().for_each(|filter| drop(repeat(&state, filter)));

    let queued = Vec::from_iter(state.queued().map(|(id, _)| *id));
    let finished = Vec::from_iter(state.failed().map(|(id, job)| (*id, job.accepted)));
    for (job, deleted) in queued.into_iter().zip(finished) {
        let assign = Assign { job, node: NodeId(2), incarnation: 1 };
        let Reply::Assigned { token } = apply(&mut state, &Command::Assign(assign)) else {
            panic!()
        };
        let fail = Fail { job, token, error: "broken".into(), permanent: true, finished_ms: 1 };
        apply(&mut state, &Command::Fail(fail));
        apply(&mut state, &Command::Delete(vec![deleted]));

        for filter in &filters {
            let expected = list_jobs(&state, &Identity::Node, &request, filter).expect("valid");
            VISITED.set(0);
            assert_eq!(repeat(&state, filter), expected);
            assert!(VISITED.get() <= 3, "{} jobs were visited", VISITED.get());
        }
    }
}

#[test]
fn a_list_without_a_count_stops_at_the_end_of_its_page() {
    let (state, filter) = (mixed(features::CAUSES), JobFilter::new(None, Some(2), None));
    let phases = vec![wire::Phase::Succeeded.into()];
    let request = wire::ListJobsRequest { phases, limit: LIMIT as u32, ..Default::default() };
    let counted = list_jobs(&state, &Identity::Node, &request, &filter).expect("valid");

    VISITED.set(0);
    let page = list_jobs(&state, &Identity::Node, &request, &filter.clone().without_count())
        .expect("valid");

    assert_eq!(page.jobs, counted.jobs);
    assert!(!page.next.is_empty() && VISITED.get() < 4 * LIMIT, "{}", VISITED.get());
    let request = wire::ListJobsRequest { after: page.next, ..request };
    let second = list_jobs(&state, &Identity::Node, &request, &filter).expect("valid");
    assert_eq!(second.total, counted.total);
}
