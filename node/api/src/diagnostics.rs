//! The checks that `atelier doctor` and the web UI report for one node.
//!
//! Owns the checks and what to do about each. Everything is looked at now, nothing is remembered; what only a client
//! can see, such as the way to this peer, is the client's to judge.
//!
//! The page says each sentence in Chinese too: one that is added or changed here is in `node/ui/src/texts/peers.ts` as
//! well, or the page's tests fail.

use super::Gateway;
use atelier_cluster::cluster_time::APART_MAX;
use atelier_engine::model_files::check::{Difference, Look, ModelCheck};
use atelier_engine::port::{Engine, EngineInfo, EngineState};
use atelier_net::tls::{Ending, Tls};
use atelier_ports::backups::{BackupService, Standing, age};
use atelier_ports::lineage::base_of;
use atelier_ports::tasks;
use atelier_ports::{Clock, Purpose, RaftStatus};
use atelier_proto::client::v1 as wire;
use atelier_proto::peer::v1 as peer_wire;
use atelier_state::NodeId;
use atelier_state::limits::NODES_MAX;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tonic::Request;

/// For another peer to answer who it is.
const GREET_MAX: Duration = Duration::from_secs(2);
/// For another peer to examine itself. The page, which asks for all of them, waits a little longer.
const EXAMINE_MAX: Duration = Duration::from_secs(6);
/// The check that a peer fails which does not examine itself.
const ANSWERS: &str = "answers";
/// What to do about a peer that is not heard.
const SILENT_FIX: &str = "is its process running, and its gRPC port open from this machine?";
/// Clocks further apart than this confuse people who read times; nothing else reads them.
const SKEW_WARN_MS: u64 = 1_000;
/// For a model's files to be read, where one may have changed; whoever asks again after that is told.
const READ_MAX: Duration = Duration::from_secs(3);
/// Files of a model that a finding names; of more it tells the number.
const NAMED_MAX: usize = 3;
/// Writes whose time is measured; the slowest counts.
const FSYNCS: usize = 8;
/// An fsync above this is slow for a disk that every acknowledgement waits for.
const FSYNC_WARN: Duration = Duration::from_millis(50);
/// And above this an election timeout is near.
const FSYNC_FAIL: Duration = Duration::from_millis(500);
/// Free bytes below which somebody should look.
const DISK_WARN_BYTES: u64 = 2 << 30;
/// Free bytes below which the log may soon not be written.
const DISK_FAIL_BYTES: u64 = 200 << 20;

/// Seconds before a certificate ends in which somebody should renew it.
const CERTIFICATE_WARN_S: i64 = 14 * 86_400;
/// And in which it is urgent: from its end on nobody believes this peer.
const CERTIFICATE_FAIL_S: i64 = 2 * 86_400;

/// What the checks look at beside the gateway's own parts.
#[derive(Clone)]
pub struct Examined {
    /// Where log, state and results lie; none in a world without files.
    pub data: Option<PathBuf>,
    /// None where everything is plain.
    pub tls: Option<Arc<Tls>>,
    /// None for a peer without an engine.
    pub engine: Option<Arc<dyn Engine>>,
    /// Knows which of the model's files were read already.
    pub model: Arc<ModelCheck>,
}

impl Gateway {
    /// What each member finds, this peer first. One that does not answer is a finding itself.
    pub(super) async fn examine_all(&self) -> Vec<wire::ExamineReply> {
        let status = self.raft_status();
        let others = status.addresses.iter().filter(|(node, _)| **node != status.node);
        let others = others.take(NODES_MAX).map(|(node, address)| self.ask_other(*node, address));
        let (own, others) = tokio::join!(self.do_examine(), join_all(others));
        let mut all = vec![own];
        all.extend(others);
        tell_silent_once(&mut all);
        all
    }

    /// Lets another member examine itself.
    async fn ask_other(&self, node: NodeId, address: &str) -> wire::ExamineReply {
        let ask = async {
            let mut peer = self.leader.lines.front(address).map_err(|error| error.to_string())?;
            let mut request = Request::new(wire::ExamineRequest {});
            request.set_timeout(EXAMINE_MAX);
            let reply = peer.examine(request).await;
            reply.map_err(|error| format!("{address}: {}", error.message()))
        };
        let findings = match ask.await.map(tonic::Response::into_inner) {
            Ok(reply) if reply.node == node.0 => return reply,
            // Another one is at its address, which the way there tells already.
            Ok(_) => Vec::new(),
            Err(why) => vec![finding(ANSWERS, Level::Fail, why, SILENT_FIX)],
        };
        wire::ExamineReply { node: node.0, findings, ..wire::ExamineReply::default() }
    }

    /// Looks at everything, the others side by side.
    pub(super) async fn do_examine(&self) -> wire::ExamineReply {
        let status = self.raft_status();
        let mut findings = vec![part_in_raft(&status)];
        if let Some(data) = self.examined.data.clone() {
            let clock = Arc::clone(&self.clock);
            let disk = tasks::blocking(move || [fsync(&data, clock.as_ref()), space(&data)]).await;
            findings.extend(disk.into_iter().flatten());
        }
        if let Some(tls) = &self.examined.tls {
            let now_s = i64::try_from(self.clock.own_wall_ms() / 1_000).unwrap_or(i64::MAX);
            findings.extend(tls.endings().iter().map(|ending| certificate(ending, now_s)));
            findings.extend(tls.refused().as_deref().map(refused));
        }
        let backups = self.backups.as_deref();
        findings.extend(backups.map(|backups| backup(backups, self.clock.wall_ms())));
        let engine = self.examined.engine.as_ref();
        let engines = engine.map_or_else(Vec::new, |engine| engine.engines());
        findings.push(drawing(&engines));
        findings.extend(device(&engines, self.metrics.cards().len()));
        // All of them load the same directory.
        let loaded = engines.into_iter().find_map(|engine| match engine {
            EngineState::Ready(info) => Some(info),
            EngineState::Loading { .. } | EngineState::Unfit(_) => None,
        });
        let mut model_files = 0;
        if let Some(info) = loaded {
            let (finding, whole) = self.model(info).await;
            findings.push(finding);
            model_files = u32::try_from(whole).unwrap_or(u32::MAX);
        }
        let others = status.addresses.iter().filter(|(node, _)| **node != status.node);
        let greetings = others.map(|(node, address)| self.way_to(&status, *node, address));
        findings.extend(join_all(greetings).await);
        let (wall_ms, version) = (self.clock.own_wall_ms(), env!("CARGO_PKG_VERSION").to_owned());
        wire::ExamineReply { node: status.node.0, findings, wall_ms, version, model_files }
    }

    /// Compares the model's files with what the engine loaded, and counts them where none differs.
    async fn model(&self, info: EngineInfo) -> (wire::Finding, usize) {
        let mut looked = self.look(&info).await;
        if let Ok(Look::Reading { .. }) = looked {
            tokio::select! {
                () = self.examined.model.idle() => {}
                () = self.clock.sleep(READ_MAX) => {}
            }
            looked = self.look(&info).await;
        }
        let whole = if looked == Ok(Look::Same) { info.files.files.len() } else { 0 };
        (of_model(&info, looked), whole)
    }

    async fn look(&self, info: &EngineInfo) -> Result<Look, String> {
        if info.files.files.is_empty() {
            return Ok(Look::Same);
        }
        let (check, files) = (Arc::clone(&self.examined.model), Arc::clone(&info.files));
        let looked = tasks::blocking(move || check.look(&files)).await;
        looked.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }

    /// Asks another member who it is: shows the way there, its name, and its clock.
    async fn way_to(&self, status: &RaftStatus, node: NodeId, address: &str) -> wire::Finding {
        let check = format!("to node {node}");
        let fail = |found: String, fix: &str| finding(&check, Level::Fail, found, fix);
        let mut peer = match self.leader.lines.peer(address, Purpose::Control) {
            Ok(peer) => peer,
            Err(error) => return fail(error.to_string(), "correct that peer's listen.advertise"),
        };
        let request = || peer_wire::GreetRequest { cluster: self.cluster(), node: status.node.0 };
        let timed = |message| {
            let mut request = Request::new(message);
            request.set_timeout(GREET_MAX);
            request
        };
        // The first one connects; the second one shows the way there and back.
        if let Err(error) = peer.greet(timed(request())).await {
            return fail(format!("{address}: {}", error.message()), SILENT_FIX);
        }
        let start = self.clock.now();
        let greeted = peer.greet(timed(request())).await;
        let round_trip = self.clock.now().saturating_sub(start);
        let greeted = match greeted {
            Ok(greeted) => greeted.into_inner(),
            Err(error) => return fail(error.message().to_owned(), "it was there a moment ago"),
        };
        let (newcomer, is_ours) = (greeted.node, greeted.cluster == self.cluster());
        if newcomer != node.0 && is_ours && is_at(status, NodeId(newcomer), address) {
            let found = format!("node {newcomer} has come to the address of node {node}");
            let fix = match status.voters.contains(&node) {
                true => format!("`atelier member replace {node} --by {newcomer}`"),
                false => format!("`atelier member remove {node}`"),
            };
            return finding(&check, Level::Warn, found, &fix);
        }
        if greeted.node != node.0 || !is_ours {
            let found = format!(
                "{address} is node {} of cluster {:?}, expected node {node} of {:?}",
                greeted.node,
                greeted.cluster,
                self.cluster()
            );
            // An emptied directory knows the cluster's first name alone.
            let was_left_behind =
                greeted.node == node.0 && base_of(&greeted.cluster) == base_of(&self.cluster());
            let fix = match was_left_behind {
                true => {
                    "start it with an empty directory and --join, then `atelier member replace`"
                }
                false => "correct listen.advertise, or start the right process there",
            };
            return fail(found, fix);
        }
        let half_ms = u64::try_from(round_trip.as_millis() / 2).unwrap_or(u64::MAX);
        let skew = self.clock.own_wall_ms().saturating_sub(half_ms).abs_diff(greeted.wall_ms);
        let found = format!("{:.1} ms there and back, clocks {skew} ms apart", ms(round_trip));
        let fix = "run a time service, such as chrony, on both machines";
        match u128::from(skew) {
            skew if skew > APART_MAX.as_millis() => {
                let found = format!("{found}; until that is mended most voters' clocks count");
                finding(&check, Level::Fail, found, fix)
            }
            skew if skew > SKEW_WARN_MS.into() => finding(&check, Level::Warn, found, fix),
            _ => finding(&check, Level::Ok, found, ""),
        }
    }
}

/// Whether a member listens there.
fn is_at(status: &RaftStatus, node: NodeId, address: &str) -> bool {
    status.addresses.get(&node).is_some_and(|known| known == address)
}

/// Takes away what each member finds about its way to one that does not answer: a dead peer is one fault.
fn tell_silent_once(all: &mut [wire::ExamineReply]) {
    let is_silent =
        |reply: &&wire::ExamineReply| reply.findings.iter().any(|it| it.check == ANSWERS);
    let silent = all.iter().filter(is_silent).map(|reply| reply.node);
    let ways: BTreeSet<String> = silent.map(|node| format!("to node {node}")).collect();
    for reply in all {
        reply.findings.retain(|finding| !ways.contains(&finding.check));
    }
}

type Level = wire::FindingLevel;

fn finding(check: &str, level: Level, found: String, fix: &str) -> wire::Finding {
    wire::Finding { check: check.to_owned(), level: level.into(), found, fix: fix.to_owned() }
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

fn part_in_raft(status: &RaftStatus) -> wire::Finding {
    let RaftStatus { committed, applied, .. } = status;
    let lag = committed.0.saturating_sub(applied.0);
    if let Some(stopped) = &status.stopped {
        // A damaged or older directory says itself what to do, and a restart would not mend it.
        let fix = "do as that says; where it says nothing: mend the disk, then restart the peer";
        return finding("raft", Level::Fail, format!("takes no part any more: {stopped}"), fix);
    }
    match status.leader {
        None => {
            let fix = "are the other voters running, and reachable from this machine?";
            finding("raft", Level::Fail, "follows nobody".to_owned(), fix)
        }
        Some(_) if status.is_leader && !status.quorum_acked => {
            // Those that are down cannot be told from a network that is.
            let fix = "start the other voters, or mend the network between them";
            finding("raft", Level::Fail, "leads, but no quorum answers it".to_owned(), fix)
        }
        Some(leader) => {
            let role = if status.is_leader { "leads".into() } else { format!("follows {leader}") };
            finding("raft", Level::Ok, format!("{role}, {lag} entries to apply"), "")
        }
    }
}

/// Times small durable writes beside the log. Blocks.
fn fsync(data: &Path, clock: &dyn Clock) -> wire::Finding {
    let fix = "every acknowledgement waits for it: a faster disk, or one that others use less";
    match slowest_fsync(data, clock) {
        Err(error) => {
            let fix = "is the disk full, read-only or failing? `dmesg` may say";
            finding("fsync", Level::Fail, format!("{}: {error}", data.display()), fix)
        }
        Ok(slowest) => {
            let found = format!("slowest of {FSYNCS}: {:.1} ms", ms(slowest));
            match slowest {
                _ if slowest > FSYNC_FAIL => finding("fsync", Level::Fail, found, fix),
                _ if slowest > FSYNC_WARN => finding("fsync", Level::Warn, found, fix),
                _ => finding("fsync", Level::Ok, found, ""),
            }
        }
    }
}

fn slowest_fsync(data: &Path, clock: &dyn Clock) -> std::io::Result<Duration> {
    // Several may ask at once: they would write over one another's file, and measure one another.
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let path = data.join("examined.tmp");
    let mut file = std::fs::File::create(&path)?;
    let mut slowest = Duration::ZERO;
    for _ in 0..FSYNCS {
        let start = clock.now();
        file.write_all(&[0; 4096])?;
        file.sync_data()?;
        slowest = slowest.max(clock.now().saturating_sub(start));
    }
    drop(file);
    std::fs::remove_file(path)?;
    Ok(slowest)
}

/// Looks at the room below the data directory. Blocks.
fn space(data: &Path) -> wire::Finding {
    let fix = "make room, or move the data directory; without room the peer stops taking part";
    match rustix::fs::statvfs(data) {
        Err(error) => finding("disk", Level::Warn, format!("cannot be looked at: {error}"), ""),
        Ok(stat) => {
            let free = stat.f_bavail.saturating_mul(stat.f_frsize);
            let found = format!("{:.1} GiB free", free as f64 / f64::from(1 << 30));
            match free {
                _ if free < DISK_FAIL_BYTES => finding("disk", Level::Fail, found, fix),
                _ if free < DISK_WARN_BYTES => finding("disk", Level::Warn, found, fix),
                _ => finding("disk", Level::Ok, found, ""),
            }
        }
    }
}

fn certificate(ending: &Ending, now_s: i64) -> wire::Finding {
    let left_s = ending.unix_s.saturating_sub(now_s);
    let days = left_s as f64 / 86_400.0;
    let found = match left_s {
        ..=0 => format!("{} has ended", ending.setting),
        _ => format!("{} ends in {days:.1} days", ending.setting),
    };
    let fix = "put a new one into its file: the peer takes it within seconds, without a restart";
    match left_s {
        _ if left_s < CERTIFICATE_FAIL_S => finding("certificate", Level::Fail, found, fix),
        _ if left_s < CERTIFICATE_WARN_S => finding("certificate", Level::Warn, found, fix),
        _ => finding("certificate", Level::Ok, found, ""),
    }
}

fn refused(why: &str) -> wire::Finding {
    let found = format!("newer files are not taken: {why}");
    let fix = "correct the files; until then the certificates from before are shown";
    finding("certificate", Level::Warn, found, fix)
}

/// How old the newest backup is, what it lacks, and why there is no newer one.
fn backup(backups: &dyn BackupService, now_ms: u64) -> wire::Finding {
    let (Standing { newest_ms, missing, failed }, is_late) = backups.standing();
    let directory = backups.directory().display();
    let found = match newest_ms {
        0 => format!("none yet in {directory}"),
        made_ms => format!("the newest in {directory} was made {}", age(made_ms, now_ms)),
    };
    let fix = "is the directory mounted, writable, and is there room? `atelier cluster backup` tries it now";
    match failed {
        Some(why) => finding("backup", Level::Warn, format!("{found}; then: {why}"), fix),
        None if is_late => finding("backup", Level::Warn, found, fix),
        None if missing > 0 => {
            let found = format!("{found}, and lacks {missing} of its pictures");
            let fix =
                "no peer gave them: are all peers up? `atelier cluster backup` tries it again";
            finding("backup", Level::Warn, found, fix)
        }
        None => finding("backup", Level::Ok, found, ""),
    }
}

/// Tells of the engine that is worst off, and how many of several are like it.
fn drawing(engines: &[EngineState]) -> wire::Finding {
    let health = |engine: &EngineState| match engine {
        EngineState::Unfit(_) => 0,
        EngineState::Loading { .. } => 1,
        EngineState::Ready(_) => 2,
    };
    let Some(worst) = engines.iter().min_by_key(|engine| health(engine)) else {
        return finding("engine", Level::Ok, "none, it only votes".to_owned(), "");
    };
    let alike = engines.iter().filter(|engine| health(engine) == health(worst)).count();
    let count = match engines.len() {
        1 => String::new(),
        all => format!("{alike} of {all} "),
    };
    match worst {
        EngineState::Ready(info) => {
            finding("engine", Level::Ok, format!("{count}ready: {}", info.class), "")
        }
        EngineState::Loading { bytes, total } => {
            let found = format!("{count}loading its model, {bytes} of {total} bytes");
            finding("engine", Level::Warn, found, "wait; large models take minutes")
        }
        EngineState::Unfit(why) => {
            let fix = "see the engine's lines in the peer's log; is the model directory complete?";
            finding("engine", Level::Fail, format!("{count}unfit: {why}"), fix)
        }
    }
}

/// Tells on what the engines that are ready draw, on a machine with so many graphics cards.
fn device(engines: &[EngineState], cards: usize) -> Option<wire::Finding> {
    // A determinism class says it: `build/backend/device kind/fingerprint`.
    let device = |engine| match engine {
        &EngineState::Ready(EngineInfo { ref class, .. }) => {
            let mut parts = class.split('/').skip(1);
            Some((parts.next()?.starts_with("cuda"), parts.next()?))
        }
        EngineState::Loading { .. } | EngineState::Unfit(_) => None,
    };
    let devices: BTreeSet<(bool, &str)> = engines.iter().filter_map(device).collect();
    let has_card = devices.last()?.0;
    let kinds = devices.into_iter().map(|(_, kind)| kind).collect::<Vec<_>>().join(", ");
    if has_card || cards == 0 {
        let found = if has_card { kinds } else { format!("the processor: {kinds}") };
        return Some(finding("device", Level::Ok, found, ""));
    }
    let found = format!("the processor, though this machine has {cards} graphics cards");
    let fix = "set engine.devices and engine.backend to auto, in a build with cuda; where they are, the engine's \
               lines in the peer's log say why a card is of no use";
    Some(finding("device", Level::Warn, found, fix))
}

fn of_model(info: &EngineInfo, looked: Result<Look, String>) -> wire::Finding {
    let model = &info.model;
    match looked {
        Ok(Look::Same) if info.files.files.is_empty() => {
            finding("model", Level::Ok, model.clone(), "")
        }
        Ok(Look::Same) => {
            let count = info.files.files.len();
            let found = format!("{model}, its {count} files are as they were loaded");
            finding("model", Level::Ok, found, "")
        }
        Ok(Look::Reading { path, bytes, total }) => {
            let path = path.display();
            let found = format!(
                "{model}, hashing {path} and what else has a new date: {bytes} of {total} bytes"
            );
            finding("model", Level::Warn, found, "ask again in a minute")
        }
        Ok(Look::Differs(files)) => {
            let found = format!("{model} was loaded, but since then {}", told(&files));
            let fix = "it draws from what it loaded, and would load something else: put the files back as \
                       another peer has them, or give every peer the new ones and restart it";
            finding("model", Level::Fail, found, fix)
        }
        Err(error) => {
            let found = format!("{model} was loaded, but its files cannot be looked at: {error}");
            let fix = "bring the directory back before the engine has to be started again";
            finding("model", Level::Fail, found, fix)
        }
    }
}

/// The first few files with what happened to each, and how many more there are.
fn told(files: &[(PathBuf, Difference)]) -> String {
    let named = files.iter().take(NAMED_MAX).map(|(path, difference)| {
        let path = path.display();
        match difference {
            Difference::Changed => format!("{path} changed"),
            Difference::Unreadable => format!("{path} cannot be read"),
            Difference::Missing => format!("{path} is missing"),
            Difference::Added => format!("{path} was added"),
        }
    });
    let text = named.collect::<Vec<_>>().join(", ");
    match files.len().saturating_sub(NAMED_MAX) {
        0 => text,
        more => format!("{text} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_engine::testing::PaperEngine;

    #[test]
    fn a_peer_that_stopped_is_not_told_to_restart_where_its_reason_says_otherwise() {
        let stopped = Some("an older copy; keep it and `atelier member replace`".to_owned());
        let told = part_in_raft(&RaftStatus { stopped, ..RaftStatus::default() });
        assert!(told.found.ends_with("`atelier member replace`"), "{}", told.found);
        assert!(told.fix.starts_with("do as that says"), "{}", told.fix);
        let status =
            RaftStatus { leader: Some(NodeId(1)), is_leader: true, ..RaftStatus::default() };
        let alone = part_in_raft(&status);
        assert!(alone.fix.contains("the other voters") && alone.fix.contains("network"));
    }

    #[test]
    fn the_engine_that_is_worst_off_is_told() {
        let ready = PaperEngine::new(Duration::ZERO).ready().borrow().clone();
        let loading = EngineState::Loading { bytes: 1, total: 2 };
        let unfit = EngineState::Unfit("no memory".to_owned());
        let check = |engines: &[&EngineState], level: Level, found: &str| {
            let engines: Vec<EngineState> = engines.iter().copied().cloned().collect();
            let told = drawing(&engines);
            assert_eq!((told.level, told.found.as_str()), (level as i32, found));
        };
        check(&[], Level::Ok, "none, it only votes");
        check(&[&ready], Level::Ok, "ready: paper");
        check(&[&ready, &ready], Level::Ok, "2 of 2 ready: paper");
        check(&[&ready, &loading], Level::Warn, "1 of 2 loading its model, 1 of 2 bytes");
        check(&[&ready, &unfit, &loading], Level::Fail, "1 of 3 unfit: no memory");
    }

    #[test]
    fn a_processor_that_draws_beside_a_card_is_told() {
        let ready = PaperEngine::new(Duration::ZERO).ready().borrow().clone();
        let EngineState::Ready(info) = &ready else { panic!("paper is always ready") };
        let on =
            |class: &str| EngineState::Ready(EngineInfo { class: class.into(), ..info.clone() });
        let told = |engine: EngineState, cards: usize| {
            device(&[engine], cards).map(|told| (told.level(), told.found, told.fix.is_empty()))
        };
        let (cpu, cuda) = ("1+burn/flex-f32/x86_64-v4/ab", "1+burn/cuda-bf16/NVIDIA-H200/cd");
        let well = |found: &str| Some((Level::Ok, found.to_owned(), true));
        assert_eq!(told(on(cuda), 8), well("NVIDIA-H200"));
        assert_eq!(told(on(cpu), 0), well("the processor: x86_64-v4"));
        let idle = "the processor, though this machine has 2 graphics cards".to_owned();
        assert_eq!(told(on(cpu), 2), Some((Level::Warn, idle, false)));
        assert_eq!(told(ready.clone(), 2), None, "paper is no device");
        assert_eq!(told(EngineState::Unfit("no memory".to_owned()), 2), None);
    }

    #[test]
    fn a_certificate_is_told_of_before_it_ends() {
        let told = |days: i64| {
            let ending = Ending { setting: "tls.ca", unix_s: 1_000 + days * 86_400 };
            let told = certificate(&ending, 1_000);
            (told.level(), told.found, told.fix.is_empty())
        };
        let ends = |days: i64| format!("tls.ca ends in {days}.0 days");
        assert_eq!(told(80), (Level::Ok, ends(80), true));
        assert_eq!(told(13), (Level::Warn, ends(13), false));
        assert_eq!(told(1), (Level::Fail, ends(1), false));
        assert_eq!(told(0), (Level::Fail, "tls.ca has ended".to_owned(), false));
    }

    #[test]
    fn what_happened_to_a_model_is_told_in_few_words() {
        let file = |name: &str| (PathBuf::from(name), Difference::Changed);
        assert_eq!(told(&[file("a")]), "a changed");
        let missing = (PathBuf::from("vae/b"), Difference::Missing);
        assert_eq!(told(&[file("a"), missing]), "a changed, vae/b is missing");
        let many: Vec<_> = ["a", "b", "c", "d", "e"].map(file).into();
        assert_eq!(told(&many), "a changed, b changed, c changed and 2 more");
    }
}
