//! `atelierd restore`: says what is in a backup and how old it is, and fills an empty data directory from it.

mod choice;

use std::ffi::OsStr;
use std::io::{IsTerminal, stdout};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use atelier_backup::{
    Backup, Contents, Identities, Pictures, Preference, Restoration, RestoreError, Selected,
    Selection, age, check_empty, check_whole, find_in,
};
use atelier_blobs as blobs;
use atelier_net::system::{SystemClock, SystemEntropy};
use atelier_peer::config::Config;
use atelier_peer::peer::{majority_beside, replace_keys, restore_all};
use atelier_ports::blobs::BlobStore;
use atelier_ports::store::REJOIN;
use atelier_ports::{Clock, Entropy};
use tokio::runtime::Runtime;

use crate::bucket::with_standard_variables;
use crate::cli::{Restore, sources};
use crate::misconfigured;
use crate::ownership::keeping_owner;
use crate::recover::{START_SERVICE, named};

/// The backup lacks images or model files.
const PARTIAL: u8 = 7;
/// For whoever listens at an address to take a connection.
const LISTENS_MAX: Duration = Duration::from_secs(1);

/// Looks, tells, and restores unless that is all that was asked for.
///
/// # Errors
/// When the backup cannot be used, or the directory not be filled; the text says what to do.
pub(crate) fn run(arguments: &Restore) -> Result<ExitCode> {
    let config = match Config::load_for_printing(&sources(arguments.config.as_deref(), Vec::new())?)
    {
        // A restore needs neither a node id nor a model.
        Ok((config, _)) => config,
        Err(faults) => return Ok(misconfigured(&faults)),
    };
    let now_ms = SystemClock::new().wall_ms();
    let runtime = Runtime::new().context("cannot start threads")?;
    let mut backup = open(&runtime, arguments, &arguments.from, &config)?;
    tell(&backup, now_ms);
    tell_changes(&backup);
    tell_access(&backup, &config, arguments.drop_keys, now_ms);
    let fits = || {
        // An interrupted restore is resumed.
        if check_whole(&config.data).is_ok() {
            check_empty(&config.data)?;
        }
        check_address(&config.advertised())?;
        check_lost(&runtime, &config, &backup)
    };
    if arguments.dry_run {
        let contents = runtime.block_on(backup.check());
        warn_of_reuse(&backup);
        let contents = contents?;
        tell_contents(&contents);
        // A drill beside the living cluster is none the worse for it.
        if let Err(why) = fits() {
            println!("a restore with this configuration would fail: {why:#}");
        }
        println!("dry run: nothing was changed");
        return Ok(exit_of(&contents));
    }
    fits()?;
    let (entropy, mut chance) =
        (SystemEntropy::open().context("cannot open /dev/urandom")?, [0; 4]);
    entropy.fill(&mut chance);
    // As `auth.admin_key` would at the first start, which a new key prevents.
    let closes = !backup.state.auth().is_configured && config.auth.admin_key.is_some();
    let key = arguments.drop_keys.then(|| replace_keys(&mut backup, closes, &entropy, now_ms));
    let key = key.transpose()?.flatten();
    let is_written = |name: &OsStr| name != atelier_backup::CACHE_FOLDER && name != "lost+found";
    let Restoration { cluster, contents } =
        keeping_owner(&config.data, arguments.config.as_deref(), is_written, || {
            let restored = runtime.block_on(restore_all(&backup, &config, now_ms, chance));
            warn_of_reuse(&backup);
            restored.map_err(|error| explain(error, &config))
        })?;
    tell_contents(&contents);
    if let Some(key) = key {
        println!("the only API key is now this admin key, which is not shown again:\n  {key}");
        for admin in backup.state.auth().keys.values() {
            println!(
                "in every node's configuration, set auth.admin_key = \"{:016x}:{}\"",
                admin.id, admin.hash
            );
        }
    }
    println!(
        "restored into {} as cluster {cluster}\n\
         start this node: {START_SERVICE}, or atelierd start --config FILE\n\
         then add each other node (a learner without --promote): atelier deploy bundle URL \
         --promote | ssh root@HOST atelier deploy install --fresh\n\
         or, without bundles and with an empty data directory: \
         atelierd start --config ITS_FILE --join {} --promote\n\
         for `deploy bundle`, a witness needs --witness instead of --promote, and a node in a \
         region needs --region",
        config.data.display(),
        config.advertised(),
    );
    Ok(if arguments.allow_missing { ExitCode::SUCCESS } else { exit_of(&contents) })
}

fn open(runtime: &Runtime, arguments: &Restore, from: &Path, config: &Config) -> Result<Backup> {
    let mut wish = Preference::default();
    wish.takes_incomplete = arguments.allow_missing;
    wish.takes_complete = arguments.newest_complete;
    let selected = match url_of(from) {
        Some(url) => {
            let identities = identities(arguments.identity.as_deref())?;
            let allows_missing = arguments.allow_missing;
            let selection = Selection { url, identities, allows_missing, ..Selection::default() };
            runtime.block_on(Backup::select_in_bucket(selection, &wish, storage(config)))?
        }
        None => match Backup::select_in_directory(from, &wish) {
            Err(missing @ RestoreError::Missing(_)) => {
                // It may be `backup.directory` itself.
                match find_in(from, &config.cluster, None) {
                    Ok(newest) => bail!("{missing}\nthe newest below it is {}", newest.display()),
                    Err(RestoreError::Missing(_)) => bail!(missing),
                    Err(several) => bail!(several),
                }
            }
            selected => selected?,
        },
    };
    match selected {
        Selected::Backup(backup) => Ok(backup.of_cluster(&config.cluster)?),
        Selected::Undecided(choices) => {
            let place = choice::ask(&choices, SystemClock::new().wall_ms())?;
            open(runtime, arguments, Path::new(place), config)
        }
        _ => bail!("no backup was selected; give its URL or file as --from"),
    }
}

fn explain(error: RestoreError, config: &Config) -> anyhow::Error {
    match check_whole(&config.data) {
        Ok(()) => error.into(),
        Err(_) => anyhow::anyhow!("{error}\nrepeat the command to resume the restore"),
    }
}

/// Only `verify` may write to the storage, so the other commands cannot record what they found.
pub(crate) fn warn_of_reuse(backup: &Backup) {
    if backup.has_found_damage() {
        eprintln!(
            "warning: the next full backup may reuse a damaged object; run `atelier backup verify` \
             before it, so that it replaces the object"
        );
    }
}

/// Returns the argument if it is a URL, not a path.
pub(crate) fn url_of(from: &Path) -> Option<&str> {
    from.to_str().filter(|text| text.contains("://"))
}

pub(crate) fn identities(file: Option<&Path>) -> Result<Option<Identities>> {
    let read = |file: &Path| {
        let failed = || format!("{} is not an identity file from age-keygen", file.display());
        Identities::read(file).with_context(failed)
    };
    file.map(read).transpose()
}

/// Returns the function that opens a URL with the endpoint and credentials of `[storage]`.
pub(crate) fn storage(config: &Config) -> impl Fn(&str) -> Result<Arc<dyn BlobStore>, String> {
    let storage = with_standard_variables(config.storage.clone().unwrap_or_default());
    move |url: &str| blobs::open(&storage.with_url(url)).map_err(|error| error.to_string())
}

pub(crate) fn exit_of(contents: &Contents) -> ExitCode {
    if contents.is_complete() { ExitCode::SUCCESS } else { ExitCode::from(PARTIAL) }
}

/// Refuses an address at which somebody listens: the restored peer would send its clients there, and with them the
/// commands of whoever tries a restoration beside the cluster that is alive.
fn check_address(address: &str) -> Result<()> {
    let place = address.trim_start_matches("http://");
    let listens = |place| TcpStream::connect_timeout(&place, LISTENS_MAX).is_ok();
    // A name that nobody knows yet is nobody's.
    let is_taken = place.to_socket_addrs().is_ok_and(|mut places| places.any(listens));
    anyhow::ensure!(
        !is_taken,
        "{address}, the address of the restored node, is in use; stop that process. To \
         rehearse a restore, run `atelier backup rehearse`"
    );
    Ok(())
}

/// Refuses to bring a cluster back beside its own living majority: whoever lives would meet a later lineage, and end.
fn check_lost(runtime: &Runtime, config: &Config, backup: &Backup) -> Result<()> {
    let living = runtime.block_on(majority_beside(config, backup))?;
    anyhow::ensure!(
        living.is_empty(),
        "cluster {} still has a quorum ({}), and a restore would create a second cluster; \
         rejoin with an empty data directory ({REJOIN}), or stop those nodes first to replace them",
        backup.head.cluster,
        named(&living)
    );
    Ok(())
}

pub(crate) fn tell(backup: &Backup, now_ms: u64) {
    let (head, state) = (&backup.head, &backup.state);
    println!(
        "{}\n\
         backup of cluster {}, made {} by node {}, up to log entry {}\n\
         jobs: {} queued, {} running (to be queued again), {} finished; {}\n\
         settings version {}\n\
         state digest {}",
        backup.path.display(),
        head.cluster,
        age(head.made_ms, now_ms),
        head.node,
        state.applied().0,
        state.queued_count(),
        state.leased_count(),
        state.terminal_count(),
        images(head.pictures.len()),
        state.settings_version(),
        state.digest(),
    );
    if let Some(version) = state.registry().active_version() {
        let files = match url_of(&backup.path) {
            Some(_) => "its files are read from the bucket",
            None => "a backup in a directory has no model files",
        };
        let name = if version.name.is_empty() { version.manifest.label() } else { &*version.name };
        println!("active model {name}; {files}");
    }
    if state.cluster().id != 0 {
        println!("cluster id {:016x}", state.cluster().id);
    }
    for note in backup.notes() {
        println!("note: {note}");
    }
}

/// A pipe keeps the released plural, which scripts may match.
fn images(count: usize) -> String {
    format!("{count} image{}", if count == 1 && stdout().is_terminal() { "" } else { "s" })
}

/// Says what a restore does not bring back as it was.
fn tell_changes(backup: &Backup) {
    if backup.state.registry().rollout_in_progress().is_some() {
        println!("a rollout was in progress; it is rolled back, and the stable version serves");
    }
    if backup.state.terminal_count() > 0 {
        println!(
            "retention.age_s deletes no job for a day after the restore; raise it, or fetch the \
             images that you need"
        );
    }
    if backup.state.paused() {
        println!("the queue is paused; `atelier queue resume` resumes it");
    }
}

/// Lists the API keys of a backup, and warns of protections that the configuration lacks.
fn tell_access(backup: &Backup, config: &Config, drops_keys: bool, now_ms: u64) {
    let auth = backup.state.auth();
    let of_clients = auth.keys.values().map(|it| (&it.name, it.role.code(), it.is_expired(now_ms)));
    let of_workers = backup.state.fleet().keys.values();
    let of_workers = of_workers.map(|it| (&it.name, "worker", it.is_expired(now_ms)));
    let mut keys: Vec<_> = of_clients.chain(of_workers).collect();
    keys.sort_unstable();
    match (keys.is_empty(), drops_keys) {
        (true, _) => {}
        (false, true) => println!("API keys that are dropped:"),
        (false, false) => println!(
            "API keys (revoke again any that were revoked after the backup, or use --drop-keys):"
        ),
    }
    for (name, role, is_expired) in keys {
        let expired = if is_expired { ", expired" } else { "" };
        println!("  {name} ({role}{expired})");
    }
    if auth.is_closed() {
        let lacking = if config.cluster_token.is_empty() { ", and none is set" } else { "" };
        println!(
            "the cluster is closed (anonymous access: {}): every node needs the same \
             cluster_token{lacking}",
            auth.anonymous.code()
        );
    } else if !auth.is_configured && config.auth.admin_key.is_some() {
        println!("the cluster was open; auth.admin_key closes it at the first start");
    } else {
        println!("the cluster is open: requests need no API key");
    }
    if auth.is_closed() && !config.tls.are_named() {
        println!("warning: the configuration has no [tls], so API keys would travel as plain text");
    }
    let mut reports = backup.state.cluster().storage.values();
    let was_encrypted =
        reports.any(|it| it.encryption.as_ref().is_some_and(|keys| !keys.is_empty()));
    if was_encrypted && config.backs_up_to_storage() && config.backup.recipients.keys().is_empty() {
        println!(
            "warning: the configuration has no backup.recipients, so new backups are not encrypted"
        );
    }
}

pub(crate) fn tell_contents(contents: &Contents) {
    let Pictures { whole, damaged, missing } = &contents.pictures;
    if let Some(error) = &contents.model_error {
        println!("MISSING: model files, which must be added again: {error}");
    }
    println!("{whole} image{} verified", if *whole == 1 { "" } else { "s" });
    for (what, lacking) in [("DAMAGED", damaged), ("MISSING", missing)] {
        if let Some(first) = lacking.first() {
            println!("{what}: {} of the backup; the first is {first}", images(lacking.len()));
        }
    }
}
