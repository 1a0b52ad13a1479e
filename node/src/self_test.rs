//! The picture by which an engine is tested when it starts.
//!
//! This machine has drawn it before, with the same model and of the same determinism class, so it comes out the same;
//! else memory, card or driver alter what is drawn, and an engine that draws other pictures than its class is worse
//! than none. The class itself tells machines apart by a few products alone; this passes through every weight once.
//!
//! Owns the picture and the records of its digest. It costs one step at 32×32 pixels, twice: each some 25 ms with the
//! bundled model, less than a second with the full one on a card, where it compiles kernels that the first job needs.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use atelier_diffusion::{AnyPipeline, Request};
use atelier_engine::model_files::FileStamp;
use atelier_files::atomic::{self, Durability};

const SIDE: u32 = 32;
/// Records that are kept, one for each model and class; with more the oldest are removed.
const RECORDS_MAX: usize = 32;

/// Draws the picture and compares it with the record of its first start, which is made where there is none.
/// Returns how long step and decoding took the second time, when no kernel is compiled any more. `progress` is
/// called before each stage, since a stage of the full model can take a minute on a CPU.
///
/// # Errors
/// It cannot be drawn, it is not twice the same, or this very program has drawn another one here.
pub(crate) fn check(
    pipeline: &mut AnyPipeline,
    model: &str,
    records: &Path,
    progress: &mut dyn FnMut(&'static str),
) -> Result<Duration> {
    let begun = Instant::now();
    let (digest, took) =
        twice(|| draw(pipeline, progress).context("cannot generate the self-test image"))?;
    let elapsed_ms = begun.elapsed().as_millis() as u64;
    tracing::info!(digest, elapsed_ms, "self-test image generated");
    let drawn =
        Drawn { digest, program: program(), by: format!("{model} {}", pipeline.lasting_class()) };
    if drawn.is_known(records)? {
        return Ok(took);
    }
    if let Err(error) = drawn.record(records) {
        let records = records.display();
        tracing::warn!(%records, %error, "cannot record the self-test digest");
    }
    Ok(took)
}

/// Draws twice: a device that differs from itself is of no class, and no job could go on from its checkpoints.
fn twice(mut draw: impl FnMut() -> Result<(String, Duration)>) -> Result<(String, Duration)> {
    let ((first, _), (second, took)) = (draw()?, draw()?);
    if first != second {
        bail!(
            "this device is not deterministic: the self-test image was {first}, then {second}; \
             check the host and GPU memory (`nvidia-smi -q -d ECC`), or remove the device from \
             engine.devices"
        );
    }
    Ok((second, took))
}

fn draw(
    pipeline: &mut AnyPipeline,
    progress: &mut dyn FnMut(&'static str),
) -> Result<(String, Duration)> {
    // Forgets the prompt, so that the text encoder runs each time.
    pipeline.adapt(&[])?;
    let request = Request { steps: 1, ..Request::new("a cat", SIDE, SIDE) };
    progress("encode");
    let mut run = pipeline.begin(&request)?;
    progress("denoise");
    // Without the text encoder: when it is streamed, its time is that of the bus.
    let begun = Instant::now();
    while run.step()?.is_some() {}
    progress("decode");
    Ok((blake3::hash(&run.decode()?.rgb).to_hex().to_string(), begun.elapsed()))
}

/// Tells builds apart: another one may draw other pictures, and that is no fault of the machine.
fn program() -> String {
    let metadata = std::env::current_exe().and_then(fs::metadata);
    metadata.map_or_else(
        |_| "unknown".to_owned(),
        |metadata| {
            let FileStamp { bytes, modified_ns, .. } = FileStamp::of(&metadata);
            format!("{bytes}-{modified_ns}")
        },
    )
}

/// What a record holds, a line each.
struct Drawn {
    digest: String,
    program: String,
    /// Model and determinism class.
    by: String,
}

impl Drawn {
    fn file(&self, records: &Path) -> PathBuf {
        records.join(&blake3::hash(self.by.as_bytes()).to_hex()[..16])
    }

    /// Whether there is a record, of this program, with the same picture.
    ///
    /// # Errors
    /// It has another one.
    fn is_known(&self, records: &Path) -> Result<bool> {
        let file = self.file(records);
        let Drawn { digest, program, by } = self;
        let text = fs::read_to_string(&file).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        // One that a crash has cut off tells nothing.
        let [before, build, _] = lines[..] else { return Ok(false) };
        if before != digest && build == program {
            bail!(
                "this machine's output has changed: the self-test image of {by} was {before}, \
                 now it is {digest}; check its memory and the GPU's (`nvidia-smi -q -d ECC`), \
                 or delete {} if you changed the hardware or driver",
                file.display()
            );
        }
        if before != digest {
            tracing::warn!(before, digest, "this build's output differs from the previous build's");
        }
        Ok(build == program)
    }

    /// Writes the record, whole or not at all.
    fn record(&self, records: &Path) -> io::Result<()> {
        fs::create_dir_all(records)?;
        // Engines that start side by side write the same.
        let text = format!("{}\n{}\n{}\n", self.digest, self.program, self.by);
        atomic::write(
            &self.file(records),
            text.as_bytes(),
            atomic::ORDINARY,
            Durability::Contents,
        )?;

        let entries = fs::read_dir(records)?.flatten();
        let mut kept: Vec<_> =
            entries.filter_map(|e| Some((e.metadata().ok()?.modified().ok()?, e.path()))).collect();
        kept.sort();
        let old = kept.len().saturating_sub(RECORDS_MAX);
        kept[..old].iter().try_for_each(|(_, path)| fs::remove_file(path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drawn(digest: &str, program: &str, by: &str) -> Drawn {
        let [digest, program, by] = [digest, program, by].map(str::to_owned);
        Drawn { digest, program, by }
    }

    #[test]
    fn a_machine_that_draws_otherwise_is_told_and_another_build_is_not() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let records = folder.path().join("self-test");
        let start = |digest, program, by| {
            let drawn = drawn(digest, program, by);
            let is_known = drawn.is_known(&records).map_err(|error| error.to_string())?;
            drawn.record(&records).expect("a record");
            Ok::<_, String>(is_known)
        };
        assert_eq!(start("aa", "1", "toy flex"), Ok(false));
        assert_eq!(start("aa", "1", "toy flex"), Ok(true));
        let error = start("bb", "1", "toy flex").expect_err("another picture");
        assert!(error.contains("was aa, now it is bb; check its memory"), "{error}");
        let file = drawn("", "", "toy flex").file(&records);
        assert!(error.contains(&file.display().to_string()), "{error}");
        start("bb", "1", "toy flex").expect_err("it stays so");
        assert_eq!(start("bb", "1", "toy cuda"), Ok(false), "another class has its own");
        assert_eq!(start("bb", "2", "toy flex"), Ok(false), "another build may differ");
        start("aa", "2", "toy flex").expect_err("and is held to what it drew");
        fs::write(file, "bb\n2").expect("cut off by a crash");
        assert_eq!(start("aa", "2", "toy flex"), Ok(false), "that tells nothing");
    }

    #[test]
    fn a_device_that_differs_from_itself_is_refused() {
        let check = |digests: [&str; 2]| {
            let mut digests =
                digests.into_iter().map(str::to_owned).zip([60, 1].map(Duration::from_secs));
            twice(|| digests.next().context("a third picture")).map_err(|error| error.to_string())
        };
        assert_eq!(check(["aa", "aa"]), Ok(("aa".to_owned(), Duration::from_secs(1))));
        let error = check(["aa", "bb"]).expect_err("two pictures");
        assert!(error.contains("was aa, then bb; check"), "{error}");
    }

    #[test]
    fn records_are_bounded() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let record = |number: usize| {
            let drawn = drawn("aa", "1", &format!("model {number}"));
            drawn.record(folder.path()).expect("a record");
            drawn.file(folder.path())
        };
        let oldest = record(0);
        let file = fs::File::options().write(true).open(&oldest).expect("a record");
        file.set_modified(std::time::UNIX_EPOCH).expect("a time");
        (1..=RECORDS_MAX).for_each(|number| drop(record(number)));
        assert_eq!(fs::read_dir(folder.path()).expect("records").count(), RECORDS_MAX);
        assert!(!oldest.exists(), "the oldest makes room");
    }
}
