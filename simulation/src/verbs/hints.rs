//! The seed that last found each planted bug. A stale one costs time, but changes no verdict.

use std::path::PathBuf;
#[cfg(feature = "mutants")]
use {anyhow::Context, std::collections::BTreeMap, std::fs};

#[derive(clap::Args, Debug)]
pub(crate) struct Hints {
    /// A JSON object with the seed to try first for each bug.
    #[arg(long = "hints")]
    file: Option<PathBuf>,
    /// Write the seed that finds each bug to that file.
    #[arg(long = "update-hints", requires = "file")]
    updates: bool,
}

#[cfg(feature = "mutants")]
impl Hints {
    pub(super) fn read(&self) -> anyhow::Result<BTreeMap<String, u64>> {
        let Some(file) = &self.file else { return Ok(BTreeMap::new()) };
        let context = || format!("cannot read the hints in {}", file.display());
        serde_json::from_slice(&fs::read(file).with_context(context)?).with_context(context)
    }

    /// Saves at once, so that an interrupted search keeps what it has found.
    pub(super) fn record(&self, bug: &str, seed: u64) -> anyhow::Result<()> {
        let Some(file) = self.file.as_ref().filter(|_| self.updates) else { return Ok(()) };
        let mut seeds = self.read()?;
        seeds.insert(bug.to_owned(), seed);
        fs::write(file, serde_json::to_string_pretty(&seeds)? + "\n")
            .with_context(|| format!("cannot write {}", file.display()))
    }
}
