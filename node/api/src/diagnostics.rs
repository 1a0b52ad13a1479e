//! The checks that `atelier doctor` and the web UI report for one node.
//!
//! Owns the checks and what to do about each. Everything is looked at now, nothing is remembered; what only a client
//! can see, such as the way to this peer, is the client's to judge.
//!
//! Every text comes from `atelier_health`, as do the rules that need only a measurement.

pub(crate) mod archive;
mod backups;
mod cluster;
mod consensus;
mod erasures;
mod marker;
mod other_cluster;
mod shared;
mod shared_config;
mod versions;
pub(crate) mod webhooks;

pub(crate) use shared::SharedExamination;
pub use shared_config::SharedConfig;

use crate::RequestContext;
use crate::auth::Access;
use crate::gateway::Common;
use crate::inventory::Inventory;
use crate::members::status::small_digest;
use crate::replica::Replica;
use crate::requests::Requests;
use crate::usage::Usage;
use atelier_artifacts::Artifacts;
use atelier_auth::Authenticator;
use atelier_cluster::cluster_time::APART_MAX;
use atelier_engine::model_files::check::{Difference, Look, ModelCheck};
use atelier_engine::port::{Engine, EngineInfo, EngineState};
use atelier_files::private;
use atelier_health::{
    Message, cpu_fallback, failure, node as rules, passed, self_test, text, warning,
};
use atelier_net::tls::Tls;
use atelier_ports::archive::ArchiveService;
use atelier_ports::backups::{BackupService, BucketBackupService};
use atelier_ports::lineage::base_of;
use atelier_ports::mount::Mount;
use atelier_ports::{Clock, Purpose, RaftStatus, tasks};
use atelier_proto::client::v1 as wire;
use atelier_proto::peer::v1 as peer_wire;
use atelier_proto::rpc;
use atelier_state::{NodeId, State};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::error::Error;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tonic::{Code, Request, Status};

/// For another peer to answer who it is.
const GREET_MAX: Duration = Duration::from_secs(2);
/// For a model's files to be read, where one may have changed; whoever asks again after that is told.
const READ_MAX: Duration = Duration::from_secs(3);
/// For a directory or the object storage to respond.
const FILE_SYSTEM_MAX: Duration = Duration::from_millis(2_500);
/// For the writes whose time is measured. A disk that is slower has failed the check.
const FSYNCS_MAX: Duration = Duration::from_secs(5);
/// Files of a model that a finding names; of more it tells the number.
const NAMED_MAX: usize = 3;
/// Writes whose time is measured; the slowest counts.
const FSYNCS: usize = 8;

/// What the checks look at beside the gateway's own parts.
#[derive(Clone, Default)]
pub struct Examined {
    /// Where log, state and results lie; none in a world without files.
    pub data: Option<PathBuf>,
    /// None where everything is plain.
    pub tls: Option<Arc<Tls>>,
    /// None for a peer without an engine.
    pub engine: Option<Arc<dyn Engine>>,
    /// Knows which of the model's files were read already.
    pub model: Arc<ModelCheck>,
    /// Is compared with that of the other members.
    pub shared_config: SharedConfig,
    /// Whether a port listens beyond loopback.
    pub is_exposed: bool,
}

/// The file systems that the checks touch, any of which may hang.
#[derive(Default)]
pub(crate) struct Mounts {
    data: Mount,
    model: Mount,
}

/// Runs the checks of `atelier doctor`.
#[non_exhaustive]
pub struct Diagnostics {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    access: Arc<Access>,
    usage: Arc<Usage>,
    inventory: Arc<Inventory>,
    authenticator: Authenticator,
    artifacts: Arc<Artifacts>,
    store: Option<Arc<atelier_artifacts::models::Models>>,
    clock: Arc<dyn Clock>,
    examined: Examined,
    directory_backups: Option<Arc<dyn BackupService>>,
    bucket_backups: Option<Arc<dyn BucketBackupService>>,
    archiver: Option<Arc<dyn ArchiveService>>,
    mounts: Mounts,
    examination: SharedExamination,
    /// The configuration key `primary_region`; empty for none.
    pub(crate) configured_primary: String,
    /// The configuration key `learners`.
    pub(crate) configured_learners: Vec<String>,
}

impl Diagnostics {
    pub(crate) fn new(
        common: &Common,
        access: &Arc<Access>,
        usage: &Arc<Usage>,
        inventory: &Arc<Inventory>,
    ) -> Diagnostics {
        Diagnostics {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            access: access.clone(),
            usage: usage.clone(),
            inventory: inventory.clone(),
            authenticator: common.parts.authenticator.clone(),
            artifacts: common.parts.artifacts.clone(),
            store: common.parts.models.clone(),
            clock: common.parts.clock.clone(),
            examined: common.parts.examined.clone(),
            directory_backups: common.parts.backups.clone(),
            bucket_backups: common.parts.bucket_backups.clone(),
            archiver: common.parts.archive.clone(),
            mounts: Default::default(),
            examination: Default::default(),
            configured_primary: Default::default(),
            configured_learners: Default::default(),
        }
    }

    /// Runs the diagnostics of this node, or of the member that the request names.
    pub(crate) async fn examine(
        &self,
        context: &RequestContext,
        wire::ExamineRequest { node }: wire::ExamineRequest,
    ) -> Result<wire::ExamineReply, Status> {
        let operation = async {
            if node == 0 || node == self.replica.raft_status().node.0 {
                return Ok(self.examine_self().await);
            }
            self.relay_examination(NodeId(node)).await
        };
        self.requests.measured(context, rpc::EXAMINE, operation).await
    }

    /// Examines this node, or joins the examination that is running.
    pub(crate) async fn examine_self(&self) -> wire::ExamineReply {
        let reply = self.examination.join(Box::pin(self.run_checks())).await;
        wire::ExamineReply { wall_ms: self.clock.own_wall_ms(), ..reply }
    }

    /// Looks at everything, the others side by side.
    async fn run_checks(&self) -> wire::ExamineReply {
        let status = self.replica.raft_status();
        let engine = self.examined.engine.as_ref();
        let engines = engine.map_or_else(Vec::new, |engine| engine.engines());
        let others = status.addresses.iter().filter(|(node, _)| **node != status.node);
        let ways = join_all(others.map(|(node, address)| self.way_to(&status, *node, address)));
        let (disk, backups) = (self.check_disk(), self.check_backups());
        let (model, config) = (self.check_model(&engines), self.check_shared_config(&status));
        let (disk, backups, (model, model_files), ways, config, learners, marker) = tokio::join!(
            disk,
            backups,
            model,
            ways,
            config,
            self.check_learners(&status),
            self.check_marker()
        );
        let consensus = consensus::findings(self.replica.log.diagnosis());
        let mut findings = [vec![part_in_raft(&status)], consensus, disk].concat();
        let usage = self.artifacts.usage();
        findings.extend(usage.map(|it| rules::image_store(it.bytes, it.bytes_max, it.is_full)));
        findings.extend(self.check_certificates(&status).into_iter().chain(marker).chain(backups));
        let (state, now_ms) = (self.replica.state(), self.clock.wall_ms());
        findings.extend(archive::check(&state, self.archiver.as_deref(), now_ms));
        findings.extend(webhooks::check(&state, now_ms).filter(|_| status.is_leader));
        findings.extend(erasures::check(&state, &status, now_ms).filter(|_| status.is_leader));
        findings.push(drawing(&engines));
        match engine.and_then(|engine| engine.cpu_fallback()) {
            Some(fallback) => findings.push(cpu_fallback::of_node(status.node.0, &fallback)),
            None => findings.extend(device(&engines)),
        }
        let self_test_warning = engine.and_then(|engine| engine.self_test_warning());
        findings.extend(self_test_warning.as_ref().map(self_test::of_node));
        findings.extend(model);
        findings.extend(versions::check(&state, &status, now_ms));
        findings.extend(configured_primary(&state, &self.configured_primary));
        findings.extend(ways.into_iter().chain(config).chain(learners));
        let view = self.replica.view();
        let state_digest = small_digest(&view.state).await.unwrap_or_default();
        wire::ExamineReply {
            node: status.node.0,
            findings,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            copies: self.inventory.reported_copy_findings(),
            model_files,
            applied_index: view.applied.0,
            state_digest,
            exposed: self.examined.is_exposed,
            tls: self.examined.tls.is_some(),
            ..Default::default()
        }
    }

    async fn check_disk(&self) -> Vec<wire::Finding> {
        let Some(data) = self.examined.data.clone() else { return Vec::new() };
        let (clock, mount) = (Arc::clone(&self.clock), self.mounts.data.clone());
        let check = move || {
            let all = move |data: &Path| {
                let public = private::is_public(data).then(|| public_folder(data));
                Ok([fsync(data, clock.as_ref()), space(data)].into_iter().chain(public).collect())
            };
            mount.run(&data, FSYNCS_MAX, all).unwrap_or_else(|_| {
                vec![failure(
                    text::check_fsync(),
                    text::path_hangs(data.display()),
                    text::fix_mount(),
                )]
            })
        };
        let mut findings = tasks::blocking(check).await.unwrap_or_default();
        if self.artifacts.is_at_reserve() {
            findings.push(failure(
                text::check_disk(),
                text::disk_at_reserve(),
                text::fix_disk_space(),
            ));
        }
        findings
    }

    fn check_certificates(&self, status: &RaftStatus) -> Vec<wire::Finding> {
        let Some(tls) = &self.examined.tls else { return Vec::new() };
        let now_s = i64::try_from(self.clock.own_wall_ms() / 1_000).unwrap_or(i64::MAX);
        let mut findings = Vec::from_iter(
            tls.endings()
                .iter()
                .map(|it| rules::certificate(it.setting, it.unix_s.saturating_sub(now_s))),
        );
        findings.extend(tls.refused().as_deref().map(refused));
        let own = status.addresses.get(&status.node).filter(|_| status.addresses.len() > 1);
        findings.extend(own.into_iter().flat_map(|own| tls.defects_at(own)).map(|defect| {
            let found = text::certificate_rejected(defect);
            failure(text::check_certificate(), found, text::fix_renew_certificate())
        }));
        findings
    }

    /// Checks the model's files and the folder of LoRAs, and counts the files if none differs.
    async fn check_model(&self, engines: &[EngineState]) -> (Vec<wire::Finding>, u32) {
        let (mut findings, mut count) = (Vec::new(), 0);
        // All of them load the same directory.
        if let Some(EngineState::Ready(info)) =
            engines.iter().find(|it| matches!(it, EngineState::Ready(_)))
        {
            let (finding, whole) = self.model(info.clone()).await;
            (findings, count) = (vec![finding], u32::try_from(whole).unwrap_or(u32::MAX));
        }
        let hung = self.mounts.model.hung().or_else(|| self.store.as_ref()?.hung_path());
        match hung.map(|path| text::path_hangs(path.display())) {
            Some(found) => (vec![failure(text::check_model(), found, text::fix_mount())], 0),
            None => (findings, count),
        }
    }

    /// Compares the model's files with what the engine loaded, and counts them where none differs.
    async fn model(&self, info: EngineInfo) -> (wire::Finding, usize) {
        let mut looked = self.look(&info).await;
        if let Ok(Look::Reading { .. }) = looked {
            self.clock.timeout(READ_MAX, self.examined.model.idle()).await;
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
        let (mount, directory) = (self.mounts.model.clone(), files.directory.clone());
        let look = move || mount.run(&directory, FILE_SYSTEM_MAX, move |_| check.look(&files));
        let looked = tasks::blocking(look).await;
        looked.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }

    async fn certificate_rejected(&self, address: &str) -> Option<String> {
        self.clock.timeout(GREET_MAX, self.examined.tls.as_ref()?.rejects(address)).await?
    }

    /// Asks another member who it is: shows the way there, its name, and its clock.
    async fn way_to(&self, status: &RaftStatus, node: NodeId, address: &str) -> wire::Finding {
        let check = || text::check_connection(node);
        let fail = |found, fix| failure(check(), found, fix);
        let mut peer = match self.replica.leader.lines.peer(address, Purpose::Control) {
            Ok(peer) => peer,
            Err(error) => return fail(text::peer_address_invalid(error), text::fix_advertise()),
        };
        let request =
            || peer_wire::GreetRequest { cluster: self.replica.cluster(), node: status.node.0 };
        let timed = |message| {
            let mut request = Request::new(message);
            request.set_timeout(GREET_MAX);
            request
        };
        // The first one connects; the second one shows the way there and back.
        if let Err(error) = peer.greet(timed(request())).await {
            let (found, fix) = unreachable(address, &error);
            return fail(found, fix);
        }
        let start = self.clock.now();
        let greeted = peer.greet(timed(request())).await;
        let round_trip = self.clock.now().saturating_sub(start);
        let greeted = match greeted {
            Ok(greeted) => greeted.into_inner(),
            Err(error) => {
                return fail(
                    text::peer_unreachable(address, error.message()),
                    text::fix_connection_dropped(),
                );
            }
        };
        let (newcomer, is_ours) = (greeted.node, greeted.cluster == self.replica.cluster());
        if newcomer != node.0 && is_ours && is_at(status, NodeId(newcomer), address) {
            let fix = match status.voters.contains(&node) {
                true => text::fix_replace_member(node, newcomer),
                false => text::fix_remove_member(node),
            };
            return warning(check(), text::peer_address_taken(newcomer, node), fix);
        }
        if greeted.node != node.0 || !is_ours {
            let found = text::peer_identity_wrong(
                address,
                greeted.node,
                greeted.cluster.escape_debug(),
                node,
                self.replica.cluster(),
            );
            // An emptied directory knows the cluster's first name alone.
            let was_left_behind = greeted.node == node.0
                && base_of(&greeted.cluster) == base_of(&self.replica.cluster());
            let fix = match was_left_behind {
                true => text::fix_rejoin(),
                false => text::fix_wrong_process(),
            };
            return fail(found, fix);
        }
        if let Some(finding) = self.compare_cluster(address, &greeted) {
            return finding;
        }
        let half_ms = u64::try_from(round_trip.as_millis() / 2).unwrap_or(u64::MAX);
        let skew = self.clock.own_wall_ms().saturating_sub(half_ms).abs_diff(greeted.wall_ms);
        if let Some(why) = self.certificate_rejected(address).await {
            return fail(text::peer_certificate_rejected(why), text::fix_peer_certificate());
        }
        rules::connection(node.0, round_trip, skew, APART_MAX)
    }
}

/// Describes a failed call to another member, and its remedy.
fn unreachable(address: &str, error: &Status) -> (Message, Message) {
    let fix = match error.code() {
        Code::Unauthenticated => text::fix_cluster_token(),
        _ => text::fix_unreachable(),
    };
    // The status may say only "transport error". Its root cause names DNS, TLS or the refusal.
    let cause = std::iter::successors(error.source(), |it| (*it).source()).last();
    let reason = match cause.map(ToString::to_string) {
        Some(cause) if !error.message().contains(&cause) => format!("{}: {cause}", error.message()),
        _ => error.message().to_owned(),
    };
    (text::peer_unreachable(address, reason), fix)
}

/// The key applies only once a node is in that region, so with a typing error it never does.
fn configured_primary(state: &State, region: &str) -> Option<wire::Finding> {
    let is_pending = !region.is_empty() && !state.regions().is_configured;
    let is_missing = is_pending && state.nodes().all(|(_, node)| node.region() != Some(region));
    let found = is_missing.then(|| text::configured_primary_unknown(region))?;
    Some(warning(text::check_region(), found, text::fix_configured_primary()))
}

/// Whether a member listens there.
fn is_at(status: &RaftStatus, node: NodeId, address: &str) -> bool {
    status.addresses.get(&node).is_some_and(|known| known == address)
}

fn part_in_raft(status: &RaftStatus) -> wire::Finding {
    let (check, lag) = (text::check_raft(), status.committed.0.saturating_sub(status.applied.0));
    if let Some(stopped) = &status.stopped {
        // A damaged or older directory says itself what to do, and a restart would not mend it.
        return failure(check, text::raft_stopped(stopped), text::fix_raft_stopped());
    }
    match status.leader {
        None => failure(check, text::raft_no_leader(), text::fix_quorum()),
        Some(leader) if !status.is_leader => passed(check, text::raft_follower(leader, lag)),
        Some(_) if status.quorum_acked => passed(check, text::raft_leader(lag)),
        // Those that are down cannot be told from a network that is.
        Some(_) => failure(check, text::raft_no_quorum(), text::fix_quorum()),
    }
}

/// Times small durable writes beside the log. Blocks.
fn fsync(data: &Path, clock: &dyn Clock) -> wire::Finding {
    let check = text::check_fsync();
    match slowest_fsync(data, clock) {
        Err(error) => {
            failure(check, text::fsync_failed(data.display(), error), text::fix_disk_error())
        }
        Ok(slowest) => rules::fsync(FSYNCS, slowest),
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
    let check = text::check_disk();
    match rustix::fs::statvfs(data) {
        Err(error) => warning(check, text::disk_unreadable(error), text::fix_disk_error()),
        Ok(stat) => rules::disk_space(stat.f_bavail.saturating_mul(stat.f_frsize)),
    }
}

fn public_folder(path: &Path) -> wire::Finding {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let quoted = format!("'{}'", path.display().to_string().replace('\'', r"'\''"));
    warning(
        text::check_access(),
        text::folder_public(path.display()),
        text::fix_folder_mode(quoted),
    )
}

fn refused(why: &str) -> wire::Finding {
    let found = text::certificate_reload_failed(why);
    warning(text::check_certificate(), found, text::fix_certificate_files())
}

/// Tells of the engine that is worst off, and how many of several are like it.
fn drawing(engines: &[EngineState]) -> wire::Finding {
    let health = |engine: &EngineState| match engine {
        EngineState::Unfit(_) => 0,
        EngineState::Loading { .. } => 1,
        EngineState::Ready(_) => 2,
    };
    let check = text::check_engine();
    let Some(worst) = engines.iter().min_by_key(|engine| health(engine)) else {
        return passed(check, text::engine_none());
    };
    let alike = engines.iter().filter(|engine| health(engine) == health(worst)).count();
    let found = |state: Message| match engines.len() {
        1 => vec![state],
        all => vec![state, text::engines_affected(alike, all)],
    };
    match worst {
        EngineState::Ready(info) => passed(check, found(text::engine_ready(&info.class))),
        EngineState::Loading { total: 0, .. } => {
            warning(check, found(text::engine_starting()), text::fix_engine_starting())
        }
        EngineState::Loading { bytes, total } => {
            warning(check, found(text::engine_loading(bytes, total)), text::fix_engine_loading())
        }
        EngineState::Unfit(why) => {
            failure(check, found(text::engine_unfit(why)), text::fix_engine_unfit())
        }
    }
}

/// Names the devices of the engines that are ready.
fn device(engines: &[EngineState]) -> Option<wire::Finding> {
    // A determinism class says it: `build/backend/device kind/fingerprint`.
    let device = |engine| match engine {
        &EngineState::Ready(EngineInfo { ref class, serves: None, .. }) => {
            let mut parts = class.split('/').skip(1);
            Some((parts.next()?.starts_with("cuda"), parts.next()?))
        }
        _ => None,
    };
    let devices: BTreeSet<(bool, &str)> = engines.iter().filter_map(device).collect();
    let has_card = devices.last()?.0;
    let kinds = devices.into_iter().map(|(_, kind)| kind).collect::<Vec<_>>().join(", ");
    let found = if has_card { text::device_gpu(kinds) } else { text::device_cpu(kinds) };
    Some(passed(text::check_device(), found))
}

fn of_model(info: &EngineInfo, looked: Result<Look, String>) -> wire::Finding {
    let (check, model) = (text::check_model(), &info.model);
    let fix = match info.files.is_stored {
        true => text::fix_stored_model_files(),
        false => text::fix_model_files(),
    };
    match looked {
        Ok(Look::Same) if info.files.files.is_empty() => passed(check, text::model_loaded(model)),
        Ok(Look::Same) => passed(check, text::model_unchanged(model, info.files.files.len())),
        Ok(Look::Reading { path, bytes, total }) => {
            let found = text::model_hashing(model, path.display(), bytes, total);
            warning(check, found, text::fix_check_later())
        }
        Ok(Look::Differs(files)) => failure(check, differences(model, &files), fix),
        Err(error) => failure(check, text::model_unreadable(model, error), fix),
    }
}

/// Names the first few files that differ.
fn differences(model: &str, files: &[(PathBuf, Difference)]) -> Vec<Message> {
    let mut found = vec![text::model_differs(model)];
    found.extend(files.iter().take(NAMED_MAX).map(|(path, difference)| match difference {
        Difference::Changed => text::file_changed(path.display()),
        Difference::Unreadable => text::file_unreadable(path.display()),
        Difference::Missing => text::file_missing(path.display()),
    }));
    if files.len() > NAMED_MAX {
        found.push(text::more_files(files.len() - NAMED_MAX));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_engine::testing::PaperEngine;
    use wire::FindingLevel as Level;

    #[test]
    fn a_peer_that_stopped_is_not_told_to_restart_where_its_reason_says_otherwise() {
        let stopped = Some("an older copy; keep it and `atelier member replace`".to_owned());
        let told = part_in_raft(&RaftStatus { stopped, ..RaftStatus::default() });
        assert!(told.found.ends_with("`atelier member replace`"), "{}", told.found);
        assert!(told.fix.starts_with("follow the remedy"), "{}", told.fix);
        let status =
            RaftStatus { leader: Some(NodeId(1)), is_leader: true, ..RaftStatus::default() };
        let alone = part_in_raft(&status);
        assert!(alone.fix.contains("the other voters") && alone.fix.contains("network"));
    }

    #[test]
    fn a_failed_connection_names_its_root_cause() {
        let mut error = Status::unavailable("transport error");
        error.set_source(Arc::new(std::io::Error::other("DNS has not answered")));
        let (found, _) = unreachable("http://a:1", &error);
        assert_eq!(found.to_string(), "http://a:1: transport error: DNS has not answered");
    }

    #[test]
    fn a_configured_primary_that_never_applied_is_a_warning() {
        let mut state = crate::tests::models::cluster_state();
        assert_eq!(configured_primary(&state, ""), None);
        let found = configured_primary(&state, "nroth").expect("no node is there");
        assert_eq!(found.level(), Level::Warn);
        crate::tests::regions::make_primary(&mut state);
        assert_eq!(configured_primary(&state, "nroth"), None, "an operator has set another");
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
        check(&[], Level::Ok, "none; this node only votes");
        check(&[&ready], Level::Ok, "ready: paper");
        check(&[&ready, &ready], Level::Ok, "ready: paper; engines in this state: 2/2");
        check(
            &[&ready, &loading],
            Level::Warn,
            "loading its model, 1 of 2 bytes; engines in this state: 1/2",
        );
        check(
            &[&ready, &unfit, &loading],
            Level::Fail,
            "unfit: no memory; engines in this state: 1/3",
        );
        let starting = EngineState::Loading { bytes: 0, total: 0 };
        check(&[&starting], Level::Warn, "starting, or restarting after a crash");
    }

    #[test]
    fn the_device_of_a_ready_engine_is_named() {
        let ready = PaperEngine::new(Duration::ZERO).ready().borrow().clone();
        let EngineState::Ready(info) = &ready else { panic!("paper is always ready") };
        let on =
            |class: &str| EngineState::Ready(EngineInfo { class: class.into(), ..info.clone() });
        let told = |engine: EngineState| {
            device(&[engine]).map(|told| (told.level(), told.found, told.fix.is_empty()))
        };
        let (cpu, cuda) = ("1+burn/flex-f32/x86_64-v4/ab", "1+burn/cuda-bf16/NVIDIA-H200/cd");
        let well = |found: &str| Some((Level::Ok, found.to_owned(), true));
        assert_eq!(told(on(cuda)), well("NVIDIA-H200"));
        assert_eq!(told(on(cpu)), well("CPU: x86_64-v4"));
        assert_eq!(told(ready.clone()), None, "paper is no device");
        assert_eq!(told(EngineState::Unfit("no memory".to_owned())), None);
    }

    #[test]
    fn what_happened_to_a_model_is_told_in_few_words() {
        let file = |name: &str| (PathBuf::from(name), Difference::Changed);
        let found = |files: &[(PathBuf, Difference)]| Message::join(&differences("m", files));
        let head = "the files of m differ from those that were loaded";
        let missing = (PathBuf::from("vae/b"), Difference::Missing);
        assert_eq!(found(&[file("a"), missing]), format!("{head}; a changed; vae/b is missing"));
        let many = ["a", "b", "c", "d", "e"].map(file);
        assert_eq!(found(&many), format!("{head}; a changed; b changed; c changed; and 2 more"));
    }
}
