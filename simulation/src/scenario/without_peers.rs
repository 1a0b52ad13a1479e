//! A plan of whole peers as the core rig takes it, which has workers, a leader and a log in their place.
//!
//! What has no meaning there is left out: settings, watches, checkpoints, wrong clocks, the coming and going of members. A peer
//! that does not take part is a worker that has crashed; one that is not heard loses its beats and sees old views; where the
//! log would be slow, proposals are. A plan does not say who leads, so the first peer does.

use crate::cluster::deeds::TWINS;
use crate::cluster::engine::STEPS;
use crate::cluster::{self, ActKind, DeedKind};
use crate::plan::{Ask, Fault, FaultKind, Plan, Request, Shape, TIME_MS_MAX, Wish};
use crate::world::{Drawing, Nature, Trouble};

/// The peer that leads.
const LEADER: u64 = 1;
/// Until there is another one.
const ELECTION_MS: u64 = 500;
/// The default of a submission.
const ATTEMPTS_MAX: u32 = 3;

pub(super) fn plan(peers: &cluster::Plan) -> Plan {
    let cluster::Shape { seed, peers: workers, lease_ms, step_ms, heal_ms, .. } = peers.shape;
    let jobs = peers.wishes.len() as u64;
    // Every job on one slot, several times over.
    let each_ms = 8_000 + 2 * (lease_ms + u64::from(STEPS) * step_ms);
    let shape = Shape {
        seed,
        workers,
        slots: 1,
        lease_ms,
        step_ms: step_ms.max(1),
        jobs_kept: 10_000,
        heal_ms,
        settle_ms: (60_000 + jobs * each_ms).min(TIME_MS_MAX),
        raise_ms: 0,
        ageing_jobs: 0,
        pause_ms: 0,
        resume_ms: 0,
    };
    let mut requests: Vec<Request> = peers.wishes.iter().flat_map(wished).collect();
    let wished_ms = |job| peers.wishes.iter().find(|wish| wish.job == job).map(|wish| wish.at_ms);
    requests.extend(peers.deeds.iter().filter_map(|deed| done(deed, wished_ms)));
    requests.sort_by_key(|request| request.at_ms);
    let mut faults: Vec<Fault> = peers.faults.iter().flat_map(|it| befallen(it, workers)).collect();
    let transfers = peers.acts.iter().filter(|act| matches!(act.kind, ActKind::Transfer { .. }));
    faults.extend(transfers.map(|act| Fault {
        at_ms: act.at_ms,
        for_ms: ELECTION_MS.min(heal_ms - act.at_ms),
        kind: FaultKind::LeaderChange,
    }));
    faults.retain(|fault| fault.kind.node().is_none_or(|node| node <= workers));
    faults.sort_by_key(|fault| fault.at_ms);
    Plan { shape, requests, faults }
}

fn number(job: u64) -> u32 {
    u32::try_from(job).expect("the numbers of a plan's jobs were checked")
}

/// A job under the idempotency key, and with the picture, of a wish.
fn submission(job: u32, wish: u32) -> Ask {
    Ask::Submit(Wish {
        job,
        key: Some(format!("wish {wish}")),
        priority: 5,
        attempts_max: ATTEMPTS_MAX,
        drawing: Drawing { picture: wish, steps: STEPS.into(), nature: Nature::Fine },
    })
}

fn request(at_ms: u64, client: u64, ask: Ask) -> Request {
    Request { at_ms, client: 1 + number(client), ask }
}

fn wished(wish: &cluster::Wish) -> impl Iterator<Item = Request> + use<> {
    let cluster::Wish { at_ms, client, job, cancel_ms } = *wish;
    let submit = request(at_ms, client, submission(number(job), number(job)));
    let cancel = request(at_ms.saturating_add(cancel_ms), client, Ask::Cancel { job: number(job) });
    [Some(submit), (cancel_ms > 0).then_some(cancel)].into_iter().flatten()
}

fn done(deed: &cluster::Deed, wished_ms: impl Fn(u64) -> Option<u64>) -> Option<Request> {
    let ask = match deed.kind {
        DeedKind::Read { job } => Ask::Read { job: number(job), node: deed.peer.max(1) },
        DeedKind::Again { job } => submission(number(job), number(job)),
        // The first one must come before: else this one would be the job of the key.
        DeedKind::Twin { job } => {
            wished_ms(job).filter(|at_ms| *at_ms < deed.at_ms)?;
            submission(number(TWINS + job), number(job))
        }
        DeedKind::Order { .. }
        | DeedKind::Chat { .. }
        | DeedKind::Flood { .. }
        | DeedKind::Workflow { .. }
        | DeedKind::Regenerate { .. } => return None,
        DeedKind::Watch { .. } | DeedKind::ReadSettings | DeedKind::Set { .. } => return None,
    };
    Some(request(deed.at_ms, deed.client, ask))
}

fn befallen(fault: &cluster::Fault, workers: u64) -> Vec<Fault> {
    use crate::cluster::FaultKind as Of;
    let down = |peer| match peer {
        LEADER => vec![FaultKind::WorkerCrash { node: peer }, FaultKind::LeaderChange],
        _ => vec![FaultKind::WorkerCrash { node: peer }],
    };
    let unheard = |node| {
        let by_ms = fault.for_ms;
        vec![FaultKind::BeatLoss { node }, FaultKind::SlowView { node, by_ms }]
    };
    let kinds = match fault.kind {
        Of::Crash { peer }
        | Of::Kill { peer }
        | Of::Stop { peer }
        | Of::DiskFailure { peer }
        | Of::FullDisk { peer }
        | Of::Unreadable { peer }
        | Of::Damage { peer, .. }
        | Of::OldDisk { peer } => down(peer),
        Of::PowerCut => (1..=workers).flat_map(down).collect(),
        Of::Pause { peer } => vec![FaultKind::WorkerPause { node: peer }],
        Of::Isolate { peer } | Of::Refuse { peer } | Of::OneWay { from: peer, .. } => unheard(peer),
        Of::Split { first, second } => [unheard(first), unheard(second)].concat(),
        Of::Bridge { peer } if peer == LEADER => Vec::new(),
        Of::Bridge { .. } => vec![FaultKind::LeaderChange],
        Of::SlowLinks { by_ms } | Of::SlowDisk { by_ms, .. } => {
            vec![FaultKind::SlowProposals { by_ms }]
        }
        Of::Resets { .. } => vec![FaultKind::AnswerLoss],
        Of::Engine { peer, trouble } => match trouble {
            Trouble::Crash | Trouble::Memory => vec![FaultKind::EngineCrash { node: peer }],
            Trouble::Hang => vec![FaultKind::EngineHang { node: peer }],
            Trouble::Slow => Vec::new(),
        },
        Of::Outage { site, how } => {
            let part = |kind| befallen(&cluster::Fault { kind, ..*fault }, workers);
            return how.parts(site, workers).into_iter().flat_map(part).collect();
        }
        Of::SlowLine { peer, by_ms } => vec![FaultKind::SlowView { node: peer, by_ms }],
        Of::Unlink { .. } | Of::Clone { .. } => Vec::new(),
        Of::Bucket { .. } | Of::LostImage | Of::DamagedFiles { .. } => Vec::new(),
        Of::CheckpointLoss | Of::Skew { .. } | Of::Detach { .. } | Of::FullStore { .. } => {
            Vec::new()
        }
    };
    let (at_ms, for_ms) = (fault.at_ms, fault.for_ms);
    kinds.into_iter().map(|kind| Fault { at_ms, for_ms, kind }).collect()
}
