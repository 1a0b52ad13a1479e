//! Downloads the `s3://` sources of `atelierd files` into a cache.
//!
//! ```text
//!   lock                held during a download
//!   objects/KEY         an object, keyed by its URL, size and ETag; KEY.partial while it arrives
//!   folders/KEY/PATH    a folder as it was listed, as links into objects/
//!   models/             the versions that backups have uploaded, as in a node's store
//! ```

use std::fs::{self, File};
use std::io::Write;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use atelier_artifacts::models::bucket::{download_version, find_version};
use atelier_blobs::{self as blobs, S3File, S3Folder, StorageSettings};
use atelier_engine::model_files::Manifest;
use atelier_files::atomic::{self, Durability};
use atelier_peer::config::{Config, Faults, Sources};
use futures_util::{StreamExt, stream};
use indicatif::DecimalBytes;

use crate::download::with_progress_bar;
use crate::hub::Progress;

const SCHEME: &str = "s3://";
/// Separates a cluster's `storage.url` from a version that its backups have uploaded.
const VERSIONS: &str = "/models/versions/";
/// Other files in a folder are not downloaded.
const EXTENSIONS: [&str; 4] = ["json", "safetensors", "sft", "gguf"];
const RANGE_BYTES: u64 = 16 << 20;
const RANGES_IN_FLIGHT: usize = 4;

/// Returns a path as text if it is an `s3://` URL.
pub(crate) fn url_of(path: &Path) -> Option<&str> {
    path.to_str().filter(|text| text.starts_with(SCHEME))
}

/// Splits the URL of an uploaded version into the storage's URL and the version's name or id.
pub(crate) fn split_version(url: &str) -> Option<(&str, &str)> {
    let (storage, version) = url.rsplit_once(VERSIONS)?;
    Some((storage, version.strip_suffix(".json").filter(|id| !id.contains('/'))?))
}

/// Downloads what the cache lacks of a folder, a file or an uploaded version, and returns its path.
/// A version comes with its manifest.
///
/// # Errors
/// The settings lack keys, or the storage or the disk fails. The next call resumes.
pub(crate) fn download(url: &str, sources: &Sources) -> Result<(PathBuf, Option<Manifest>)> {
    ensure!(StorageSettings::is_url(url), "expected s3://BUCKET/PREFIX, without keys");
    let (settings, cache) = (settings(sources)?.with_url(url), cache_directory()?);
    let unwritable = || format!("cannot write to {}; set XDG_CACHE_HOME", cache.display());
    fs::create_dir_all(cache.join("objects")).with_context(unwritable)?;
    let lock = File::create(cache.join("lock")).with_context(unwritable)?;
    lock.lock().with_context(unwritable)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let downloaded = with_progress_bar(|progress| match split_version(url) {
        Some((storage, name)) => {
            runtime.block_on(version(&settings.with_url(storage), name, &cache, progress))
        }
        None => Ok((runtime.block_on(folder(&settings, &cache, progress))?, None)),
    });
    downloaded.with_context(|| format!("cannot download {url}"))
}

/// Reads `[storage]` and the standard variables.
fn settings(sources: &Sources) -> Result<StorageSettings> {
    let (config, mut faults) = Config::read(sources);
    // Keys that a node would require, and the client's own variables, do not matter here.
    faults.retain(|fault| !fault.origin.is_empty());
    ensure!(faults.is_empty(), "{}", Faults(faults));
    Ok(with_standard_variables(config.storage.unwrap_or_default()))
}

/// Fills in the endpoint and the region from the environment, unless the settings name a bucket.
pub(crate) fn with_standard_variables(mut settings: StorageSettings) -> StorageSettings {
    if !settings.url.starts_with(SCHEME) {
        for (field, names) in [
            (&mut settings.endpoint, ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]),
            (&mut settings.region, ["AWS_REGION", "AWS_DEFAULT_REGION"]),
        ] {
            if field.is_empty() {
                *field = names.into_iter().find_map(variable).unwrap_or_default();
            }
        }
    }
    settings
}

fn cache_directory() -> Result<PathBuf> {
    let base = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")? + "/.cache"));
    let base = base.context("there is no cache directory; set XDG_CACHE_HOME")?;
    Ok(std::path::absolute(base)?.join("atelier/s3"))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

async fn version(
    settings: &StorageSettings,
    name: &str,
    cache: &Path,
    progress: Progress<'_>,
) -> Result<(PathBuf, Option<Manifest>)> {
    let bucket = blobs::open(settings)?;
    let manifest = find_version(&*bucket, name).await?;
    let path = download_version(&*bucket, &manifest, &cache.join("models"), progress).await?;
    Ok((path, Some(manifest)))
}

async fn folder(
    settings: &StorageSettings,
    cache: &Path,
    progress: Progress<'_>,
) -> Result<PathBuf> {
    let source = S3Folder::open(settings)?;
    let mut files = source.files().await?;
    files.retain(|file| file.name.is_empty() || is_model_file(&file.name));
    if files.is_empty() {
        bail!("it has no model files; give a folder, a file, or STORAGE_URL{VERSIONS}NAME.json");
    }
    let url = settings.url.trim_end_matches('/');
    let key = |files: &[S3File]| {
        blake3::hash(format!("{} {url} {files:?}", settings.endpoint).as_bytes()).to_string()
    };
    let object = |file| cache.join("objects").join(key(std::slice::from_ref(file)));
    let present = |file| {
        let paths = [object(file), object(file).with_extension("partial")];
        paths.iter().find_map(|path| path.metadata().ok()).map_or(0, |found| found.len())
    };
    let total: u64 = files.iter().map(|file| file.bytes).sum();
    check_space(cache, total.saturating_sub(files.iter().map(present).sum()))?;

    let (root, mut done) = (cache.join("folders").join(key(&files)), 0);
    for file in &files {
        if !object(file).exists() {
            fetch(&source, file, &object(file), &mut |bytes, _| progress(done + bytes, total))
                .await?;
        }
        done += file.bytes;
        let is_single = file.name.is_empty();
        let link =
            root.join(if is_single { url.rsplit('/').next().unwrap_or(url) } else { &file.name });
        if !link.is_symlink() {
            link.parent().map_or(Ok(()), fs::create_dir_all)?;
            std::os::unix::fs::symlink(object(file), &link)?;
        }
        if is_single {
            return Ok(link);
        }
    }
    Ok(root)
}

/// Whether an object may belong to a model, and its name is safe as a relative path.
fn is_model_file(name: &str) -> bool {
    let path = Path::new(name);
    let is_plain = |part| matches!(part, Component::Normal(name) if name != "loras");
    path.components().all(is_plain)
        && EXTENSIONS.iter().any(|known| path.extension().is_some_and(|it| it == *known))
}

fn check_space(cache: &Path, needed: u64) -> Result<()> {
    // Some network file systems report no size; a full one still fails the write.
    let disk = rustix::fs::statvfs(cache).ok().filter(|disk| disk.f_blocks > 0);
    let free = disk.map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
    ensure!(
        needed <= free,
        "it needs {}, but {} has {} free; free some space or set XDG_CACHE_HOME to a larger disk",
        DecimalBytes(needed),
        cache.display(),
        DecimalBytes(free)
    );
    Ok(())
}

/// Appends to a partial file, and renames it to `target` when it is complete.
async fn fetch(
    source: &S3Folder,
    file: &S3File,
    target: &Path,
    progress: Progress<'_>,
) -> Result<()> {
    let path = target.with_extension("partial");
    let unwritable = || format!("cannot write {}", path.display());
    let partial = File::options().create(true).append(true).open(&path);
    let mut partial = partial.with_context(unwritable)?;
    let mut done = partial.metadata().with_context(unwritable)?.len();
    let mut ranges = stream::iter((done..file.bytes).step_by(RANGE_BYTES as usize))
        .map(|start| source.read(file, start..file.bytes.min(start + RANGE_BYTES)))
        .buffered(RANGES_IN_FLIGHT);
    while let Some(range) = ranges.next().await {
        let range = range?;
        partial.write_all(&range).with_context(unwritable)?;
        done += range.len() as u64;
        progress(done, file.bytes);
    }
    atomic::rename(&partial, &path, target, Durability::Contents).with_context(unwritable)
}
