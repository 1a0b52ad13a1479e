//! `atelier doctor`: diagnoses a cluster and suggests remedies.
//!
//! Two accounts are put side by side: what each peer finds out about itself and its way to the
//! others, and what is seen from here: round trips, clocks, versions, models, the arithmetic.

mod access;
pub(crate) mod args;
mod bundle;
mod check;
mod clocks;
mod copies;
mod fleet;
mod layout;
mod models;
mod quorum;
mod regions;

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use atelier_client::{
    Answer, Client, Error, Examination, FindingLevel, Member, Models, NodeId, RegionsStatus,
    Status, Survey,
};
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::cli::address::same;
use crate::cli::connection::context::{Context, PATIENCE_ASK};
use crate::cli::connection::explain::{denied, where_to_look};
use crate::cli::connection::reader::furthest;
use crate::cli::failure::{Exit, Failure, reason};
use crate::cli::member::lookup::permanent;
use crate::cli::model;
use crate::cli::output::json::cluster::{CheckView, DoctorView};
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::{dash, named};
use crate::cli::queue::pause;
use crate::cli::quorum::zone_warning;
use crate::cli::region;
use args::DoctorArgs;
use bundle::{Bundle, records};
use check::{Visit, check};
use clocks::Clocks;
use quorum::Electorate;

/// A peer examines itself within this: it writes to its disk and dials every other one.
const PATIENCE_EXAMINE: Duration = Duration::from_secs(15);
/// A round trip above this is no machine of the same region.
const ROUND_TRIP_WARN: Duration = Duration::from_millis(200);

pub(crate) async fn run(context: &Context, args: DoctorArgs) -> Result<Exit, Failure> {
    // Before the peers are examined, which takes its time.
    let bundle = args.bundle.as_deref().map(Bundle::begin).transpose()?;
    let survey = context.any_client(PATIENCE_ASK)?.survey().await;
    let Some((address, _)) = furthest(&survey) else {
        // Exit code 1 would mean warnings.
        if let Some(denied) = denied(&survey) {
            return Err(Failure { exit: Exit::Usage, ..denied });
        }
        let why = survey.answers.iter().filter_map(|one| one.status.as_ref().err());
        return Err(Failure::new(Exit::Usage, "no node responds, so there is nothing to diagnose")
            .why(why.map(ToString::to_string).collect::<Vec<_>>())
            .hints(where_to_look(context, &survey).await));
    };
    let client = context.client_of(address, PATIENCE_ASK)?;
    access::require_view(&client).await?;
    // Right after the survey, so that both show the same moment of a rollout.
    let (registry, regions, scaling) = tokio::join!(
        model::details(context, &survey),
        region::details(context, &survey),
        fleet::scaling(&client, &survey),
    );
    let members = permanent(&survey.members);
    let mut places: Vec<(NodeId, &str)> =
        members.iter().map(|member| (member.node, member.address.as_str())).collect();
    if places.is_empty() {
        // No member is known yet, so those who answer are looked at.
        let here = survey
            .answers
            .iter()
            .filter_map(|one| Some((one.status.as_ref().ok()?.node, one.address.as_str())));
        places = here.collect();
    }
    let visits = places.into_iter().map(|(node, address)| visit(context, node, address));
    let visits = join_all(visits).await;
    // After the visits, whose round trips and disk timings it would distort.
    let copies = copies::diagnose(context, &survey).await;
    let paused = paused(context, &client, &survey).await;
    // Without a leader it is not known which workers are alive.
    let scaling = scaling.filter(|_| survey.leader().is_some());
    let fleet = scaling.and_then(|scaling| fleet::summary(&survey.members, &scaling));
    let of_queue = paused.into_iter().chain(fleet).chain(copies).collect();
    let mut checks = judge(&survey, registry.as_ref(), regions.as_ref(), of_queue, &visits);
    let of_nodes = checks.iter().position(|check| check.node.is_some()).unwrap_or(checks.len());
    checks.splice(of_nodes..of_nodes, access::diagnose(context, &client, &survey, now_ms()).await);
    let level = checks.iter().map(|check| check.level).max_by_key(|word| severity(word));
    let view = DoctorView { level: level.unwrap_or(FindingLevel::Ok.word()), checks };
    let exit = match severity(view.level) {
        0 => Exit::Ok,
        1 => Exit::Failed,
        _ => Exit::Usage,
    };
    // The findings first: a bundle that cannot be written costs none of them.
    if context.output.is_json() {
        context.output.document(&Document::from(Body::Doctor(view.clone())))?;
    } else {
        print(context, &view)?;
    }
    if let Some(bundle) = bundle {
        bundle.write(&view, &survey, records(&client).await)?;
    }
    Ok(exit)
}

/// Says that no job is given out, since when and by whom.
async fn paused(context: &Context, client: &Client, survey: &Survey) -> Option<CheckView> {
    let newest = survey.statuses().max_by_key(|status| (status.term, status.applied_index))?;
    if !newest.paused {
        return None;
    }
    // Whoever answers will do, and no answer only costs these words.
    let history = client.settings_history().await.unwrap_or_default();
    let since = pause::paused_by(&history).map(|author| pause::authored(context.output, author));
    let found = match since {
        Some(since) => format!("paused {since}"),
        None => "paused; the change is no longer in the settings history".to_owned(),
    };
    let fix = "no jobs are assigned until you run `atelier queue resume`";
    Some(check(None, "queue", FindingLevel::Warn, found, fix))
}

async fn visit(context: &Context, node: NodeId, address: &str) -> Visit {
    let start = Instant::now();
    let mut visit = Visit {
        node,
        round_trip: Duration::ZERO,
        skew_ms: 0,
        examined: Err("not contacted".to_owned()),
    };
    let client = match context.client_of(address, PATIENCE_EXAMINE) {
        Ok(client) => client,
        Err(failure) => {
            visit.examined = Err(reason(&failure));
            return visit;
        }
    };
    // The first call connects; the second one shows the way there and back. Neither waits for a leader.
    if let Err(error) = client.settings().await {
        visit.examined = Err(reason(&Failure::from(error)));
        return visit;
    }
    let connected = Instant::now();
    let again = client.settings().await;
    visit.round_trip = if again.is_ok() { connected.elapsed() } else { start.elapsed() };
    match client.examine().await {
        Ok(examination) => {
            // What it took to answer a small question, half of it on the way back.
            let returned_ms = now_ms().saturating_sub(half_ms(visit.round_trip));
            visit.skew_ms = i64::try_from(examination.wall_ms).unwrap_or(i64::MAX)
                - i64::try_from(returned_ms).unwrap_or(i64::MAX);
            visit.examined = Ok(examination);
        }
        Err(error) => visit.examined = Err(reason(&Failure::from(error))),
    }
    visit
}

fn half_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis() / 2).unwrap_or(u64::MAX)
}

fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

/// Everything that was found, the cluster first.
fn judge(
    survey: &Survey,
    registry: Option<&Models>,
    regions: Option<&RegionsStatus>,
    of_queue: Vec<CheckView>,
    visits: &[Visit],
) -> Vec<CheckView> {
    let (staying, permanent) = (fleet::staying(&survey.members), permanent(&survey.members));
    let electorate = Electorate::of(survey, visits);
    let mut checks = vec![electorate.quorum(survey)];
    checks.extend(of_the_cluster(survey, registry));
    checks.extend(layout::survival(&survey.members));
    if let Some(regions) = regions {
        let at = regions::Circumstances {
            has_leader: survey.leader().is_some(),
            is_rolling_out: registry.is_some_and(|it| it.rollout_in_progress().is_some()),
            has_fleet: permanent.len() < survey.members.len(),
            now_ms: now_ms(),
        };
        checks.extend(regions::of_the_cluster(regions, at));
    }
    checks.extend(of_silent_endpoints(survey));
    checks.extend(of_queue);
    checks.extend(drained(&staying));
    checks.extend(models::served(&staying));
    checks.extend(unbacked(visits));
    // Where a member was replaced at its address, the old one's is answered by the new one.
    let is_itself = |visit: &&Visit| visit.examined.as_ref().is_ok_and(|it| it.node == visit.node);
    let examined = visits.iter().filter(is_itself);
    let clocks = Clocks::of(examined.map(|visit| visit.skew_ms));
    checks.extend(clocks.here());
    for visit in visits {
        of_a_peer(visit, &survey.members, &clocks, &mut checks);
    }
    checks.extend(regions.iter().flat_map(|it| regions::of_the_workers(it, &permanent)));
    checks.extend(regions::unlabelled(&permanent));
    electorate.correct(&mut checks);
    checks
}

/// Says that there are no backups, where no peer tells of any; one that does not answer may make them.
fn unbacked(visits: &[Visit]) -> Option<CheckView> {
    let mut examined = visits.iter().filter_map(|visit| visit.examined.as_ref().ok()).peekable();
    examined.peek()?;
    let tells = |of: &Examination| of.findings.iter().any(|finding| finding.check == "backup");
    if examined.any(tells) {
        return None;
    }
    let unreachable = visits.iter().filter(|visit| visit.examined.is_err());
    let unreachable: Vec<NodeId> = unreachable.map(|visit| visit.node).collect();
    let (level, found) = match unreachable.as_slice() {
        [] => (FindingLevel::Ok, "not configured on any node".to_owned()),
        nodes => {
            let found =
                format!("not configured on the reachable nodes; cannot check {}", named(nodes));
            (FindingLevel::Warn, found)
        }
    };
    let fix = "to enable backups, set `storage.url` or `backup.directory` on a node and restart it";
    Some(check(None, "backup", level, found, fix))
}

/// Says that nobody takes a job, where all who could are drained.
fn drained(members: &[Member]) -> Option<CheckView> {
    let mut workers =
        members.iter().filter(|it| it.slots > 0 && it.served_model().is_none()).peekable();
    workers.peek()?;
    workers.all(|member| member.draining).then(|| {
        let found = "all workers are drained".to_owned();
        let fix = "no jobs are assigned until you run `atelier member resume ID`";
        check(None, "workers", FindingLevel::Warn, found, fix)
    })
}

/// Endpoints that do not answer and are no member's: those are visited.
fn of_silent_endpoints(survey: &Survey) -> Vec<CheckView> {
    let is_member =
        |address: &str| survey.members.iter().any(|member| same(&member.address, address));
    let silent = |one: &Answer| {
        let why = one.status.as_ref().err().filter(|_| !is_member(&one.address))?;
        let found = match why {
            Error::Unavailable { tried, .. } if !tried.is_empty() => {
                tried.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
            }
            error => format!("{}: {error}", one.address),
        };
        // Whoever was replaced is still named by those who ask.
        Some(match survey.leader() {
            Some(_) => {
                let fix = "this is not a member's address: remove it from --endpoints, or start \
                     the node there";
                check(None, "answers", FindingLevel::Warn, found, fix)
            }
            None => {
                let fix = "check that the node is running and that its gRPC port is reachable \
                     from this machine";
                check(None, "answers", FindingLevel::Fail, found, fix)
            }
        })
    };
    survey.answers.iter().filter_map(silent).collect()
}

fn of_the_cluster(survey: &Survey, registry: Option<&Models>) -> Vec<CheckView> {
    let check = |check: &str, level: FindingLevel, found: String, fix: &str| {
        self::check(None, check, level, found, fix)
    };
    let mut checks = vec![match survey.leader() {
        Some(leader) => {
            check("leader", FindingLevel::Ok, format!("node {leader} is the leader"), "")
        }
        None => check(
            "leader",
            FindingLevel::Fail,
            "no leader with a quorum".to_owned(),
            "see `quorum` above; an election normally takes about a second",
        ),
    }];
    if let Some(found) = zone_warning(&survey.members) {
        checks.push(check(
            "zones",
            FindingLevel::Warn,
            found,
            "spread the voters across more zones",
        ));
    }
    let statuses: Vec<&Status> = survey.statuses().collect();
    let versions: BTreeSet<_> = statuses.iter().map(|one| one.version.as_str()).collect();
    let several = "finish the upgrade: restart the remaining nodes with the newest version";
    checks.push(agreement("version", &versions, several));
    checks.push(models::compare(&fleet::staying(&survey.members), registry));
    if survey.consistent() == Some(false) {
        let found = "nodes have different states at the same log index".to_owned();
        let fix = "keep all data directories; `atelier cluster verify` shows which node differs";
        checks.push(check("state", FindingLevel::Fail, found, fix));
    }
    checks
}

fn agreement(name: &str, values: &BTreeSet<&str>, fix: &str) -> CheckView {
    let all = values.iter().copied().collect::<Vec<_>>().join(", ");
    match values.len() {
        0 => check(None, name, FindingLevel::Ok, "none loaded".to_owned(), ""),
        1 => check(None, name, FindingLevel::Ok, format!("{all} on all nodes"), ""),
        count => {
            check(None, name, FindingLevel::Warn, format!("{count} different ones: {all}"), fix)
        }
    }
}

fn of_a_peer(visit: &Visit, members: &[Member], clocks: &Clocks, checks: &mut Vec<CheckView>) {
    let node = Some(visit.node);
    let examination = match &visit.examined {
        Ok(examination) => examination,
        Err(why) => {
            let fix = "check that the node is running and that its gRPC port is reachable from \
                 this machine";
            checks.push(check(node, "answers", FindingLevel::Fail, why.clone(), fix));
            return;
        }
    };
    if examination.node != visit.node {
        let (asked, answers) = (visit.node, examination.node);
        let found = format!("a different node, {answers}, responds at its address");
        let place = |node| members.iter().find(|it| it.node == node).map(|it| &it.address);
        // Whoever lost its directory comes back as another one, at its old address.
        let has_come = place(answers).is_some() && place(answers) == place(asked);
        let replace = format!("`atelier member replace {asked} --by {answers}`");
        let (level, fix) = match has_come {
            true => (FindingLevel::Warn, replace.as_str()),
            false => (FindingLevel::Fail, "correct `listen.advertise` on both nodes"),
        };
        checks.push(check(node, "answers", level, found, fix));
        return;
    }
    checks.push(round_trip(visit));
    checks.push(clocks.of_a_peer(visit.node, visit.skew_ms));
    for finding in &examination.findings {
        let (level, found) = (finding.level, finding.found.clone());
        checks.push(check(node, &finding.check, level, found, &finding.fix));
    }
}

/// The way to a peer and back.
fn round_trip(visit: &Visit) -> CheckView {
    let found = format!("{:.1} ms from here", visit.round_trip.as_secs_f64() * 1e3);
    let (level, fix) = match visit.round_trip <= ROUND_TRIP_WARN {
        true => (FindingLevel::Ok, ""),
        false => (
            FindingLevel::Warn,
            "the node is distant or overloaded; `raft.heartbeat_ms` must exceed the round trip \
             between nodes",
        ),
    };
    check(Some(visit.node), "round trip", level, found, fix)
}

/// 0 for ok, 1 for a warning, 2 for a failure; also the exit codes.
fn severity(word: &str) -> u8 {
    match word {
        "ok" => 0,
        "warn" => 1,
        _ => 2,
    }
}

fn print(context: &Context, view: &DoctorView) -> Result<(), Failure> {
    let row = |check: &CheckView| {
        let fix = dash(check.fix.as_ref());
        let place = check.node.map_or_else(|| "cluster".to_owned(), |node| format!("node {node}"));
        vec![check.level.to_owned(), place, check.check.clone(), check.found.clone(), fix]
    };
    let rows: Vec<_> = view.checks.iter().map(row).collect();
    context.output.table(&["level", "scope", "check", "finding", "remedy"], &rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::fixtures::member;
    use atelier_client::Finding;

    fn visit(examined: Result<Examination, String>, skew_ms: i64) -> Visit {
        Visit { node: 2, round_trip: Duration::from_millis(3), skew_ms, examined }
    }

    fn examination(findings: Vec<Finding>) -> Examination {
        Examination { node: 2, findings, wall_ms: 0 }
    }

    fn told(visit: &Visit) -> Vec<(String, &'static str)> {
        let mut checks = Vec::new();
        of_a_peer(visit, &[], &Clocks::of(std::iter::empty()), &mut checks);
        checks.into_iter().map(|check| (check.check, check.level)).collect()
    }

    #[test]
    fn a_peer_is_judged_by_its_own_findings_and_by_what_is_seen_from_here() {
        let slow = Finding {
            check: "fsync".to_owned(),
            level: FindingLevel::Warn,
            found: "80 ms".to_owned(),
            fix: "a faster disk".to_owned(),
        };
        let pair = |check: &str, level| (check.to_owned(), level);
        assert_eq!(
            told(&visit(Ok(examination(vec![slow])), -1_500)),
            [pair("round trip", "ok"), pair("clock", "warn"), pair("fsync", "warn")]
        );
        assert_eq!(told(&visit(Err("refused".to_owned()), 0)), [pair("answers", "fail")]);
        let far = Visit { round_trip: Duration::from_millis(500), ..visit(Err(String::new()), 0) };
        assert_eq!(round_trip(&far).level, "warn");
        let other = Examination { node: 3, ..examination(Vec::new()) };
        assert_eq!(told(&visit(Ok(other), 0)), [pair("answers", "fail")]);
    }

    #[test]
    fn a_cluster_whose_workers_are_all_drained_has_a_warning() {
        let worker = |node, draining| Member { draining, ..member(node, "toy@a") };
        let idle = Member { slots: 0, ..member(3, "") };
        assert!(drained(&[worker(1, true), worker(2, false)]).is_none());
        assert!(drained(std::slice::from_ref(&idle)).is_none());
        let told = drained(&[worker(1, true), worker(2, true), idle]).expect("nobody draws");
        assert_eq!((told.check.as_str(), told.level), ("workers", "warn"));
    }
}
