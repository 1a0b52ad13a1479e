//! `atelierd recover`: says what lies in a survivor's directory and what may be lost, and makes it a cluster of its own.

use std::ffi::OsStr;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, Result};
use atelier_net::system::{SystemClock, SystemEntropy};
use atelier_peer::config::{Config, Fault, Faults};
use atelier_peer::peer::{Others, others_of_survivor};
use atelier_ports::lineage::base_of;
use atelier_ports::store::REJOIN;
use atelier_ports::{Clock, Entropy, Store};
use atelier_raft::{RecoverError, Recovered, Recovery, recover};
use atelier_storage::{OpenError, SledStore, identity};

use crate::cli::{Recover, sources_of};
use crate::misconfigured;
use crate::ownership::keeping_owner;

/// What is there speaks against it, or it was not said that the majority is lost.
const CONFLICT: u8 = 4;
/// How a node that `atelier deploy install` has set up is started.
pub(crate) const START_SERVICE: &str = "systemctl start atelierd, supervisorctl start atelierd";

/// Looks, tells, and recovers where that is meant.
///
/// # Errors
/// When the directory cannot be read or written; the text says what to do.
pub(crate) fn run(arguments: &Recover) -> Result<ExitCode> {
    try_to(arguments).or_else(|error| match speaks_against(&error) {
        true => {
            eprintln!("error: nothing was changed: {error:#}");
            Ok(ExitCode::from(CONFLICT))
        }
        false => Err(error),
    })
}

/// Whether nothing has failed, and the directory is no survivor's or in use.
fn speaks_against(error: &anyhow::Error) -> bool {
    use RecoverError::{Alone, Empty, NotMember, OtherCluster};
    matches!(error.downcast_ref(), Some(OpenError::Busy(_)))
        || matches!(
            error.downcast_ref(),
            Some(Alone(_) | Empty | NotMember(_) | OtherCluster { .. })
        )
}

fn try_to(arguments: &Recover) -> Result<ExitCode> {
    let (config, mut faults) = Config::read(&sources_of(&arguments.config)?);
    // The directory knows the id; a peer that has joined was never told it. And nothing is drawn here.
    faults.retain(|fault| fault.key != "node" && !fault.key.starts_with("engine."));
    let place = config.data.display().to_string();
    if !config.data.is_dir() {
        let text =
            format!("expected the surviving node's data directory, but {place} is not a directory");
        faults.push(Fault { key: "data".to_owned(), text, origin: String::new() });
    }
    if !faults.is_empty() {
        return Ok(misconfigured(&Faults(faults)));
    }

    let data = config.data.clone();
    let is_of_raft = |name: &OsStr| name == "log" || name == "state";
    keeping_owner(&data, Some(&arguments.config), is_of_raft, || {
        recover_directory(arguments, config)
    })
}

fn recover_directory(arguments: &Recover, mut config: Config) -> Result<ExitCode> {
    let store = SledStore::open(&config.data)?;
    let store: Arc<dyn Store> = Arc::new(store);
    let was_told_its_id = config.node > 0;
    if let Some(known) = identity::stored(store.as_ref())?.filter(|_| config.node == 0) {
        // Its address may be an entry of `peers`.
        config.node = known.node.0;
    }
    let mut chance = [0; 4];
    SystemEntropy::open().context("cannot open /dev/urandom")?.fill(&mut chance);
    let mut wanted = Recovery {
        // Nor was it told the cluster's name.
        cluster: (config.cluster != Config::default().cluster).then(|| config.cluster.clone()),
        // Its address may have been a flag.
        address: config.names_its_address().then(|| config.advertised()),
        why: arguments.reason.clone(),
        now_ms: SystemClock::new().wall_ms(),
        chance,
        dry_run: true,
    };
    let seen = recover(&store, &wanted)?;
    let start = how_to_start(&config, &seen, was_told_its_id);
    // It may have come back under another id than its configuration has.
    config.node = seen.node.0;
    let runtime = tokio::runtime::Runtime::new().context("cannot start threads")?;
    let against = objection(runtime.block_on(others_of_survivor(&config, &seen))?, &seen);
    if let Some(against) = against {
        tell(&seen, arguments.json, None);
        eprintln!("error: nothing was changed: {against}");
        return Ok(ExitCode::from(CONFLICT));
    }
    let meant = arguments.majority_is_lost && !arguments.dry_run;
    if !meant {
        tell(&seen, arguments.json, None);
        if arguments.dry_run {
            return Ok(ExitCode::SUCCESS);
        }
        eprintln!(
            "error: nothing was changed\n\
             hint: pass --majority-is-lost if the other voters are permanently lost"
        );
        return Ok(ExitCode::from(CONFLICT));
    }
    wanted.dry_run = false;
    let done = recover(&store, &wanted)?;
    tell(&done, arguments.json, Some(&start));
    Ok(ExitCode::SUCCESS)
}

/// Why this survivor is not to be recovered, by who else answers.
fn objection(others: Others, seen: &Recovered) -> Option<String> {
    match others {
        Others::Lost => None,
        Others::Majority(living) => Some(format!(
            "recovery is not needed: this node has a quorum with {} of cluster {}\n\
             hint: start this node normally: {START_SERVICE}, or atelierd start --config FILE\n\
             hint: to recover without the other nodes anyway, stop them first",
            named(&living),
            seen.lineage_before
        )),
        Others::Removed { node } => Some(format!(
            "node {} was removed from cluster {} (reported by node {node}) and lacks later \
             entries\n\
             hint: recover node {node} instead, if it has no quorum\n\
             hint: if node {node} has started on an empty disk, stop it and try again",
            seen.node, seen.lineage_before
        )),
        Others::Ahead { node, last_index } => Some(format!(
            "node {node} is running and has a longer log, up to entry {last_index}; this one \
             ends at {}, so the entries between would be lost\n\
             hint: recover node {node} instead: stop it, and run this command with its \
             configuration\n\
             hint: to recover without it anyway, stop it first",
            seen.last_index
        )),
        Others::Recovered { cluster, node } => Some(format!(
            "cluster {} was recovered as {cluster} already, and node {node} belongs to it\n\
             hint: keep this data directory for inspection, and rejoin with an empty one: \
             {REJOIN}",
            seen.lineage_before
        )),
    }
}

/// Nodes in words.
pub(crate) fn named(nodes: &[impl ToString]) -> String {
    let ids: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "))
}

/// The command that starts the survivor; with what its configuration leaves open, as that of a peer which has joined does.
fn how_to_start(config: &Config, seen: &Recovered, was_told_its_id: bool) -> String {
    let mut command = "atelierd start --config FILE".to_owned();
    if !was_told_its_id {
        command += &format!(" --node {}", seen.node);
    }
    let name = base_of(&seen.lineage_before);
    if base_of(&config.cluster) != name {
        command += &format!(" --cluster {name}");
    }
    // Without a token nobody could join it.
    if config.cluster_token.is_empty() {
        command += " --token TOKEN";
    }
    if config.engine.generates_images() && !config.engine.names_a_model() {
        command += " --model DIR";
    }
    if config.advertised() != seen.address {
        command += &format!(", plus the flags that make it listen at {}", seen.address);
    }
    command
}

/// Tells what was found; `start` is how to go on, where it is done.
fn tell(seen: &Recovered, json: bool, start: Option<&str>) {
    let done = start.is_some();
    let Recovered { node, lineage_before, lineage, lost, last_index, committed_index, .. } = seen;
    let Recovered { queued, leases, terminal, pictures_elsewhere, .. } = seen;
    let lost: Vec<String> = lost.keys().map(ToString::to_string).collect();
    let lost = lost.join(", ");
    if json {
        // Its name is drawn when it is made.
        let cluster = if done { format!("{lineage:?}") } else { "null".to_owned() };
        println!(
            "{{\"version\": 1, \"kind\": \"recovered\", \"done\": {done}, \"node\": {node}, \"before\": {lineage_before:?}, \
             \"cluster\": {cluster}, \"lost\": [{lost}], \"last_log_index\": {last_index}, \
             \"commit_index\": {committed_index}, \"queued\": {queued}, \"leases\": {leases}, \
             \"terminal\": {terminal}, \"pictures_elsewhere\": {pictures_elsewhere}}}"
        );
        return;
    }
    println!(
        "node {node} of cluster {lineage_before}\n\
         log: last entry {last_index}, known to be committed up to {committed_index}\n\
         kept: {queued} queued jobs ({leases} of them were running), {terminal} finished jobs\n\
         AT RISK: jobs and changes that the lost nodes committed after entry {last_index}; this \
         node cannot tell whether there are any"
    );
    if *pictures_elsewhere > 0 {
        println!(
            "AT RISK: the images of {pictures_elsewhere} jobs, which other nodes generated; they \
             survive only if this node holds a copy, which `atelier job fetch ID` shows"
        );
    }
    if let Some(start) = start {
        println!(
            "recovered as cluster {lineage}; removed voters: {lost}\n\
             do not restart them: they exit if they reach this node, but a majority that cannot \
             reach it would accept jobs as a separate cluster\n\
             start this node before you change any other survivor: {START_SERVICE}, or {start}\n\
             then add each other node, a voter with --promote: {REJOIN}"
        );
    } else {
        println!("recovery would remove these voters and start a new lineage: {lost}");
    }
}
