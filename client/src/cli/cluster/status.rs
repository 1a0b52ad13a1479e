//! `atelier status`: one row for each node.

use std::collections::BTreeSet;

use atelier_client::{Error, NodeId, Status, Survey};
use atelier_prompt::label::TOY;

use super::status_table;
use crate::cli::address::same;
use crate::cli::connection::context::{Context, PATIENCE_ASK};
use crate::cli::connection::explain::{no_response, unformed};
use crate::cli::connection::wire_status::Statuses;
use crate::cli::engine_warnings;
use crate::cli::failure::{Exit, Failure};
use crate::cli::model::{self, describe};
use crate::cli::output::json::member::{Counts, MemberView, PeerView, StatusView, VotersView};
use crate::cli::output::json::model::RolloutView;
use crate::cli::output::json::pool::PoolView;
use crate::cli::output::json::region::RegionsView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::{dash, note, toy_notice, wrapped};
use crate::cli::output::wording::Wording;
use crate::cli::pool;
use crate::cli::quorum::{Voters, to_wire, zone_warning};
use crate::cli::region;
use crate::cli::worker::summary;

/// The columns in a pipe. A terminal gets the narrower `status_table`.
const HEADER: [&str; 13] = [
    "id", "address", "role", "leader", "alive", "term", "applied", "engine", "model", "slots",
    "leases", "state", "labels",
];

const NOT_CONTACTED: &str = "ephemeral workers are not contacted";

/// `stale` takes what the peers say without a leader for good.
pub(crate) async fn run(context: &Context, stale: bool) -> Result<Exit, Failure> {
    let survey = context.any_client(PATIENCE_ASK)?.survey().await;
    if survey.statuses().next().is_none() {
        return Err(no_response(context, &survey).await);
    }
    let mut view = view(&survey);
    let (models, regions, pools, of_engines, statuses) = tokio::join!(
        model::details(context, &survey),
        region::details(context, &survey),
        pool::details(context, &survey),
        engine_warnings::details(context, &survey),
        Statuses::read(context, &survey)
    );
    let split = atelier_health::cluster_ids::check(&statuses.cluster_ids());
    view.warnings.extend(split.map(|finding| format!("{}; {}", finding.found, finding.fix)));
    let mut of_engines = [statuses.engine_faults(), of_engines.unwrap_or_default()].concat();
    view.warnings.extend(statuses.warnings());
    let pools = pools.unwrap_or_default();
    view.pools = pools.iter().map(PoolView::new).collect();
    let (models, regions) = (models.unwrap_or_default(), regions.filter(|it| it.primary.is_some()));
    let region_line = regions.as_ref().and_then(region::describe::summary);
    view.regions = regions.map(|regions| Box::new(RegionsView::new(&regions)));
    let rollout = models.rollout_in_progress();
    view.warnings.extend(describe::excluded_nodes(&models));
    of_engines.extend(models.active.iter().filter_map(|id| describe::guessed_variant(&models, id)));
    view.rollout = rollout.map(|rollout| Box::new(RolloutView::new(rollout)));
    let exit = match exit(&view) {
        Exit::Unavailable if stale => Exit::Ok,
        exit => exit,
    };
    if context.output.is_json() {
        view.warnings.extend(of_engines);
        context.output.document(&Document::from(Body::Status(view)))?;
    } else {
        let silent: Vec<String> = view.peers.iter().filter_map(silence).collect();
        let rollout = rollout.map(|rollout| describe::rollout(&models, rollout));
        let is_terminal = context.output.is_terminal();
        let workers = is_terminal.then(|| summary::take(&mut view.peers, |peer| &peer.member));
        let workers = workers.flatten().unwrap_or_default();
        let details = workers.lines().map(str::to_owned).chain(region_line).chain(rollout);
        print(context, &view, &silent, details.chain(pools.iter().map(pool::summary)))?;

        // Not wrapped, because a remedy may be a command to copy.
        for warning in of_engines {
            note(&format!("warning: {warning}"));
        }
    }
    Ok(exit)
}

/// The cluster as those who answered see it.
pub(crate) fn view(survey: &Survey) -> StatusView {
    StatusView {
        leader: survey.leader(),
        consistent: survey.consistent(),
        jobs: counts(survey),
        peers: peers(survey),
        cluster: newest(survey).map(|one| one.cluster.clone()).filter(|name| !name.is_empty()),
        features: newest(survey).map(|one| one.features),
        paused: newest(survey).map(|one| one.paused),
        voters: VotersView::new(voters(survey)),
        warnings: zone_warning(&survey.members)
            .into_iter()
            .chain(unformed(survey).map(|it| atelier_health::Message::join(&it.found())))
            .chain(split_warning(survey.statuses().map(|status| status.cluster.as_str())))
            .collect(),
        rollout: None,
        regions: None,
        pools: Vec::new(),
    }
}

/// Counts the voters. One that responds but has stopped, as on a full disk, helps no quorum.
fn voters(survey: &Survey) -> Voters {
    let mut members = to_wire(&survey.members);
    for member in &mut members {
        member.alive &= survey.of(member.node).is_none_or(|status| !status.stopped);
    }
    Voters::of(&members)
}

/// Warns if the nodes name different clusters, as when a lost voter returns after a recovery.
fn split_warning<'a>(clusters: impl Iterator<Item = &'a str>) -> Option<String> {
    let clusters = BTreeSet::from_iter(clusters.filter(|name| !name.is_empty()));
    (clusters.len() > 1).then(|| {
        format!(
            "the endpoints belong to different clusters ({}), and a request may reach any of them; \
             stop the nodes of all but one",
            Vec::from_iter(clusters).join(", ")
        )
    })
}

/// Says to a script whether there is a leader and every permanent node responded.
pub(crate) fn exit(view: &StatusView) -> Exit {
    if view.leader.is_none() {
        return Exit::Unavailable;
    }
    if view.peers.iter().all(|peer| silence(peer).is_none()) { Exit::Ok } else { Exit::Partial }
}

/// Every member, then every address that answered and is none.
fn peers(survey: &Survey) -> Vec<PeerView> {
    let mut peers: Vec<PeerView> = survey
        .members
        .iter()
        .map(|member| {
            let status = survey.of(member.node);
            let why = match status {
                Some(_) => None,
                None if member.is_ephemeral() => Some(NOT_CONTACTED.to_owned()),
                None => Some(why(survey, &member.address)),
            };
            PeerView::new(MemberView::new(member), status, why)
        })
        .collect();
    let is_member = |node: NodeId| survey.members.iter().any(|member| member.node == node);
    for status in survey.answers.iter().filter_map(|one| Some((one, one.status.as_ref().ok()?))) {
        let (answer, status) = status;
        if !is_member(status.node) {
            let view = MemberView::stranger(&answer.address, Some(status.node));
            let why = Some("it responds but is not a member".to_owned());
            peers.push(PeerView::new(view, Some(status), why));
        }
    }
    for answer in &survey.answers {
        let known = survey.members.iter().any(|member| same(&member.address, &answer.address));
        if answer.status.is_err() && !known {
            let view = MemberView::stranger(&answer.address, None);
            peers.push(PeerView::new(view, None, Some(why(survey, &answer.address))));
        }
    }
    peers
}

fn why(survey: &Survey, address: &str) -> String {
    let answer = survey.answers.iter().find(|answer| same(&answer.address, address));
    match answer.map(|answer| &answer.status) {
        // The whole call's error speaks of all endpoints.
        Some(Err(Error::Unavailable { tried, .. })) if !tried.is_empty() => {
            tried.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
        }
        Some(Err(error)) => error.to_string(),
        _ => format!("{address} was not contacted: the address is invalid"),
    }
}

pub(crate) fn silence(peer: &PeerView) -> Option<String> {
    if peer.answered || peer.member.ephemeral {
        return None;
    }
    Some(peer.why.clone().unwrap_or_else(|| "it does not respond".to_owned()))
}

fn newest(survey: &Survey) -> Option<&Status> {
    survey.statuses().max_by_key(|status| (status.term, status.applied_index))
}

fn counts(survey: &Survey) -> Option<Counts> {
    let newest = newest(survey)?;
    let (queued, leased, terminal) = (newest.queued, newest.leased, newest.terminal);
    Some(Counts { queued, leased, terminal })
}

fn print(
    context: &Context,
    view: &StatusView,
    silent: &[String],
    details: impl Iterator<Item = String>,
) -> Result<(), Failure> {
    let is_terminal = context.output.is_terminal();
    if is_terminal {
        context.output.line(&status_table::render(&view.peers))?;
    } else {
        context.output.table(&HEADER, &view.peers.iter().map(row).collect::<Vec<_>>())?;
    }
    let note = |text: &str| match is_terminal {
        true => note(&wrapped(text, status_table::COLUMNS_MAX)),
        false => note(text),
    };
    if let Some(Counts { queued, leased, terminal }) = &view.jobs {
        note(&format!("jobs: {queued} queued, {leased} running, {terminal} finished"));
    }
    note(&arithmetic(view, Wording::stderr()));
    details.for_each(|line| note(&line));
    if view.peers.iter().any(|peer| peer.member.model.as_deref() == Some(TOY)) {
        note(&toy_notice());
    }
    for warning in &view.warnings {
        note(&format!("warning: {warning}"));
    }
    if view.paused == Some(true) {
        note("the queue is paused: no jobs are assigned until you run `atelier queue resume`");
    }
    for why in silent {
        note(&format!("unreachable: {why}"));
    }
    if view.leader.is_none() {
        note(&leaderless(&view.voters));
    }
    if view.consistent == Some(false) {
        note(
            "DIVERGED: nodes at the same applied index have different states; keep all data \
             directories",
        );
    }
    Ok(())
}

/// What it means that nobody leads, from who answers.
fn leaderless(voters: &VotersView) -> String {
    let VotersView { voters, alive, quorum, .. } = voters;
    if alive >= quorum {
        return "no leader: an election is in progress, which takes about a second; if this \
             persists, run `atelier doctor`"
            .to_owned();
    }
    format!(
        "no leader: {alive} of {voters} voters respond, and {quorum} are needed to elect one; \
         run `atelier doctor` for remedies"
    )
}

pub(crate) fn arithmetic(view: &StatusView, wording: Wording) -> String {
    let VotersView { voters, alive, quorum, tolerates } = view.voters;
    let name = view.cluster.as_ref().map(|name| format!("cluster {name}: ")).unwrap_or_default();
    let features = view.features.filter(|level| *level > 0);
    let features = features.map(|level| format!("; feature level {level}")).unwrap_or_default();
    let left = tolerates.saturating_sub(voters - alive);
    let voters = wording.count(voters, "voter", "voters");
    format!("{name}{alive} of {voters} alive, quorum {quorum}, {left} more may fail{features}")
}

fn row(peer: &PeerView) -> Vec<String> {
    let PeerView { member, .. } = peer;
    let mut row = member.cells();
    // After alive, before engine.
    row.insert(5, dash(peer.applied_index));
    row.insert(5, dash(peer.term));
    row
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_of_two_lineages_cause_a_warning() {
        assert_eq!(split_warning(["studio", "", "studio"].into_iter()), None);
        let warning = split_warning(["studio@2", "studio"].into_iter());
        assert!(warning.is_some_and(|text| text.contains("(studio, studio@2)")));
    }
}
