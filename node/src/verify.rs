//! `atelierd verify`: restores a backup into a temporary directory, and reports the result.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use atelier_peer::backup::{Backup, Restoration, RestoreTarget, Selection, find_in, restore_to};
use atelier_peer::config::Config;
use atelier_peer::ports::Clock;
use atelier_peer::real::SystemClock;
use tokio::runtime::Runtime;

use crate::cli::{Verify, sources};
use crate::misconfigured;
use crate::restore::{exit_of, fetch, identities, tell, tell_contents, url_of};

/// Verifies a backup, and removes what it restored.
///
/// # Errors
/// When the backup cannot be restored; the text names the damaged object or the remedy.
pub(crate) fn run(arguments: &Verify) -> Result<ExitCode> {
    let config = match Config::load_for_printing(&sources(arguments.config.as_deref(), Vec::new())?)
    {
        Ok((config, _)) => config,
        Err(faults) => return Ok(misconfigured(&faults)),
    };
    let runtime = Runtime::new().context("cannot start threads")?;
    let backup = open(&runtime, arguments, &config)?;
    let mut directory = tempfile::Builder::new();
    directory.prefix("atelier-verify-").permissions(Permissions::from_mode(0o700));
    let directory = directory.tempdir().context("cannot create a directory; set TMPDIR")?;
    let (data, now_ms) = (directory.path().to_owned(), SystemClock::new().wall_ms());
    let target = RestoreTarget { data, node: None, address: config.advertised() };
    let Restoration { contents, .. } =
        runtime.block_on(restore_to(&backup, &target, now_ms, [0; 4]))?;
    if arguments.json {
        let document = serde_json::json!({
            "version": 1,
            "kind": "backup_verification",
            "place": backup.path.display().to_string(),
            "complete": contents.is_complete(),
            "log_index": backup.state.applied().0,
            "state_digest": backup.state.digest().to_string(),
            "images": backup.head.pictures.len(),
            "damaged_images": contents.pictures.damaged.len(),
            "missing_images": contents.pictures.missing.len(),
            "model_error": contents.model_error,
        });
        println!("{document:#}");
    } else {
        tell(&backup, now_ms);
        tell_contents(&contents);
        println!("verified: restored into a temporary directory, and the state digest matches");
    }
    Ok(exit_of(&contents))
}

/// Opens the backup at a URL or path, or else looks for it where the configuration backs up to.
fn open(runtime: &Runtime, arguments: &Verify, config: &Config) -> Result<Backup> {
    let identities = identities(arguments.identity.as_deref())?;
    let selection =
        Selection { identities, cluster: Some(&config.cluster), ..Selection::default() };
    let name = arguments.backup.as_deref();
    if let Some(place) = name.filter(|name| name.contains('/')).map(Path::new) {
        return match url_of(place) {
            Some(url) => fetch(runtime, config, Selection { url, ..selection }),
            None => Ok(Backup::read(place)?),
        };
    }
    let is_file = name.map_or(!config.backs_up_to_storage(), |name| name.ends_with(".backup"));
    if is_file && config.backup.has_directory() {
        return Ok(Backup::read(&find_in(&config.backup.directory, &config.cluster, name)?)?);
    }
    let Some(storage) = &config.storage else {
        bail!("give a backup's URL or path, or --config with storage.url or backup.directory");
    };
    fetch(runtime, config, Selection { url: &storage.url, name, ..selection })
}
