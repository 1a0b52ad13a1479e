//! `atelierd verify` and `rehearse`: restores a backup into a temporary directory, and reports the result.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use atelier_backup::{Backup, Contents, Preference, RestoreTarget, Selection, restore_to};
use atelier_net::system::SystemClock;
use atelier_peer::config::Config;
use atelier_peer::peer::{Signals, running_cluster};
use atelier_ports::Clock;
use tokio::runtime::Runtime;

use crate::cli::{Verify, sources};
use crate::misconfigured;
use crate::rehearsal::{Outcome, Rehearsal};
use crate::restore::{exit_of, identities, storage, tell, tell_contents, url_of, warn_of_reuse};

/// Verifies a backup, and removes what it restored.
///
/// # Errors
/// When the backup cannot be restored; the text names the damaged object or the remedy.
pub(crate) fn run(arguments: &Verify, rehearses: bool) -> Result<ExitCode> {
    let config = match Config::load_for_printing(&sources(arguments.config.as_deref(), Vec::new())?)
    {
        Ok((config, _)) => config,
        Err(faults) => return Ok(misconfigured(&faults)),
    };
    let runtime = Runtime::new().context("cannot start threads")?;
    let backup = open(&runtime, arguments, &config)?;
    if !arguments.json {
        tell(&backup, SystemClock::new().wall_ms());
    }
    let state = &backup.state;
    let mut document = serde_json::json!({
        "version": 1,
        "kind": "backup_verification",
        "place": backup.path.display().to_string(),
        "log_index": state.applied().0,
        "state_digest": state.digest().to_string(),
        "images": backup.head.pictures.len(),
        "notes": backup.notes(),
    });
    let mut directory = tempfile::Builder::new();
    directory.prefix("atelier-verify-").permissions(Permissions::from_mode(0o700));
    let directory = directory.tempdir().context("cannot create a directory; set TMPDIR")?;
    let (contents, outcome) = runtime.block_on(async {
        // The directory holds decrypted prompts, so a signal must not leave it behind.
        let mut signals = Signals::install().context("cannot install signal handlers")?;
        tokio::select! {
            done = restore(backup, &config, directory.path(), rehearses) => done,
            signal = signals.next() => bail!("stopped by {signal}"),
        }
    })?;
    if arguments.json {
        document["complete"] = contents.is_complete().into();
        document["damaged_images"] = contents.pictures.damaged.len().into();
        document["missing_images"] = contents.pictures.missing.len().into();
        document["model_error"] = contents.model_error.clone().into();
        if let Some(outcome) = outcome {
            document["rehearsal"] = serde_json::to_value(outcome)?;
        }
        println!("{document:#}");
    } else {
        tell_contents(&contents);
        println!("verified: restored into a temporary directory, and the state digest matches");
        outcome.inspect(|outcome| println!("{outcome}"));
    }
    Ok(exit_of(&contents))
}

async fn restore(
    mut backup: Backup,
    config: &Config,
    directory: &Path,
    rehearses: bool,
) -> Result<(Contents, Option<Outcome>)> {
    let rehearsal =
        rehearses.then(|| Rehearsal::new(&mut backup, config, directory)).transpose()?;
    let address = rehearsal.as_ref().map_or_else(|| config.advertised(), Rehearsal::address);
    let target = RestoreTarget { data: directory.join("data"), node: None, address };
    let restored = restore_to(&backup, &target, SystemClock::new().wall_ms(), [0; 4]).await;
    match rehearses {
        true => warn_of_reuse(&backup),
        false => report_damage(&backup).await,
    }

    let restored = restored?;
    let outcome = match rehearsal {
        Some(rehearsal) => Some(rehearsal.run(&backup, &restored.contents).await?),
        None => None,
    };
    Ok((restored.contents, outcome))
}

async fn report_damage(backup: &Backup) {
    match backup.report_damage().await {
        Ok(false) => {}
        Ok(true) => {
            eprintln!("note: the next full backup uploads all images, and repairs the models")
        }
        Err(error) => eprintln!(
            "warning: the next full backup may reuse a damaged object: {error}\n\
             verify again with permission to delete, or delete the object first"
        ),
    }
}

/// Opens the backup at a URL or path, or else looks for it where the configuration backs up to.
fn open(runtime: &Runtime, arguments: &Verify, config: &Config) -> Result<Backup> {
    let identities = identities(arguments.identity.as_deref())?;
    let selection =
        Selection { identities, cluster: Some(&config.cluster), ..Selection::default() };
    let (name, mut wish) = (arguments.backup.as_deref(), Preference::default());
    wish.takes_incomplete = true;
    if arguments.config.is_some() {
        wish.running = runtime.block_on(running_cluster(config));
    }
    let fetch = |selection| {
        Ok(runtime.block_on(Backup::fetch_preferred(selection, &wish, storage(config)))?)
    };
    if let Some(place) = name.filter(|name| name.contains('/')).map(Path::new) {
        return match url_of(place) {
            Some(url) => fetch(Selection { url, ..selection }),
            None => Ok(Backup::read_preferred(place, &wish)?),
        };
    }
    let is_file = name.map_or(!config.backs_up_to_storage(), |name| name.ends_with(".backup"));
    if is_file && config.backup.has_directory() {
        return Ok(Backup::find(&config.backup.directory, &config.cluster, name, &wish)?);
    }
    let Some(bucket) = &config.storage else {
        bail!("give a backup's URL or path, or --config with storage.url or backup.directory");
    };
    fetch(Selection { url: &bucket.url, name, ..selection })
}
