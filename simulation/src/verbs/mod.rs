//! The verbs of the command line, and the arguments that they share.

pub(crate) mod coverage;
pub(crate) mod hash;
pub(crate) mod hints;
pub(crate) mod history;
pub(crate) mod log;
pub(crate) mod mutants;
pub(crate) mod replay;
pub(crate) mod reproduce;
pub(crate) mod run;
pub(crate) mod shrink;
mod slow;
pub(crate) mod timeline;

use anyhow::{Context, anyhow, bail};
use atelier_simulation::cluster;
use atelier_simulation::scenario::{Scenario, World};
use clap::{Args, ValueEnum, value_parser};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::Value;
use std::collections::BTreeMap;
use std::num::NonZero;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::sync_channel;
use std::{fs, thread};

/// Seeds of a batch that nothing else ends.
const SEEDS: u64 = 200;

/// How much of the world is simulated.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Rig {
    /// State and deciding code over a perfect log.
    Core,
    /// Whole peers with Raft, over simulated links and disks.
    Cluster,
    /// The same with real gRPC, over simulated sockets.
    Wire,
    /// The real program, a network namespace a peer; root alone.
    Process,
}

/// Many seeds.
#[derive(Args)]
pub(crate) struct Batch {
    /// How many seeds; 200 where nothing else ends it.
    #[arg(long, value_parser = value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// The first of them.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u64).range(..u64::MAX))]
    from: u64,
    /// In which world.
    #[arg(long, value_enum, default_value_t = Rig::Core)]
    pub(crate) rig: Rig,
    /// How many at a time; as many as there are processors otherwise. The wire and the process rig run one.
    #[arg(long)]
    jobs: Option<NonZero<usize>>,
}

/// A seed, or the file of a plan.
#[derive(Clone)]
enum Source {
    Seed(u64),
    File(PathBuf),
}

/// One run.
#[derive(Args)]
pub(crate) struct Which {
    /// The seed, or a file with the plan.
    #[arg(value_name = "SEED|FILE", required_unless_present_any = ["seed", "plan"])]
    source: Option<Source>,
    /// The seed, by name.
    #[arg(long, conflicts_with = "source")]
    seed: Option<u64>,
    /// A file with the plan, by name.
    #[arg(long, conflicts_with_all = ["source", "seed"])]
    plan: Option<PathBuf>,
    /// In which world; else in the one that the plan was made for, and a seed in the core rig.
    #[arg(long, value_enum)]
    pub(crate) rig: Option<Rig>,
    /// With this bug planted in the product; `make mutants` lists them.
    #[arg(long)]
    bug: Option<String>,
}

impl From<Rig> for World {
    fn from(rig: Rig) -> World {
        match rig {
            Rig::Core => World::Core,
            Rig::Cluster => World::Cluster,
            Rig::Wire => World::Wire,
            Rig::Process => World::Process,
        }
    }
}

impl Batch {
    pub(crate) fn world(&self) -> World {
        self.rig.into()
    }

    /// How many runs at a time.
    pub(crate) fn jobs(&self) -> usize {
        let all = || thread::available_parallelism().map_or(1, NonZero::get);
        match self.rig {
            // Two wire runs would count their tasks together, and the process rig has the machine's real time.
            Rig::Wire | Rig::Process => 1,
            // More than there are processors would be no quicker.
            _ => self.jobs.map_or_else(all, |jobs| jobs.get().min(all())),
        }
    }

    /// How many seeds were asked for.
    pub(crate) fn seeds(&self) -> Option<u64> {
        self.seeds
    }

    pub(crate) fn range(&self) -> Range<u64> {
        self.from..self.from.saturating_add(self.seeds.unwrap_or(SEEDS))
    }

    /// The seeds of a batch that ends by the clock, unless a number is given as well.
    pub(crate) fn range_by_time(&self) -> Range<u64> {
        self.from..self.seeds.map_or(u64::MAX, |seeds| self.from.saturating_add(seeds))
    }
}

impl From<&str> for Source {
    fn from(text: &str) -> Source {
        text.parse().map_or_else(|_| Source::File(text.into()), Source::Seed)
    }
}

impl Which {
    /// Draws the plan, or reads it, once: it may come through a pipe.
    pub(crate) fn scenario(&self) -> anyhow::Result<Scenario> {
        match self.source() {
            Some(Source::File(path)) => {
                let text = fs::read_to_string(&path).with_context(|| {
                    let path = path.display();
                    format!(
                        "expected a seed, from 0 to {}, or the file of a plan; {path}",
                        u64::MAX
                    )
                })?;
                let world = self.rig.map_or_else(|| made_for(&text), World::from);
                let read = Scenario::read(world, &text).map_err(|error| anyhow!(error));
                read.with_context(|| what_else(world, &text))
                    .with_context(|| format!("in {}", path.display()))
            }
            Some(Source::Seed(seed)) => {
                Ok(Scenario::of(self.rig.map_or(World::Core, World::from), seed))
            }
            None => bail!("give a seed or the file of a plan"),
        }
    }

    fn source(&self) -> Option<Source> {
        let plan = self.plan.clone().map(Source::File);
        plan.or(self.seed.map(Source::Seed)).or(self.source.clone())
    }

    /// The bug that is to be planted.
    pub(crate) fn bug(&self) -> Option<&str> {
        self.bug.as_deref()
    }

    /// The command that shows the same run again.
    pub(crate) fn again(&self, scenario: &Scenario) -> String {
        let (world, seed) = (scenario.world(), scenario.seed());
        match (self.source(), self.bug()) {
            (Some(Source::File(plan)), bug) => again_from(world, bug, &plan),
            (_, Some(bug)) => again(world, seed, bug),
            (_, None) => world.command(seed),
        }
    }
}

/// The world that a plan was made for. One that is misspelt has its own as well: only whole peers' have a list of wishes.
fn made_for(text: &str) -> World {
    let plan = serde_json::from_str::<Value>(text);
    match plan.is_ok_and(|plan| plan.get("wishes").is_some()) {
        true => World::Cluster,
        false => World::Core,
    }
}

/// Says what a text is that this rig cannot read.
fn what_else(world: World, text: &str) -> &'static str {
    let is_of_whole_peers = serde_json::from_str::<cluster::Plan>(text).is_ok();
    match (world, is_of_whole_peers) {
        (World::Core, false) => "expected a plan of the core rig",
        (_, true) => "it cannot be played as it is",
        (_, false) if Scenario::read(World::Core, text).is_ok() => {
            "it is a plan of the core rig: --rig core"
        }
        (_, false) => "expected a plan of whole peers",
    }
}

/// Reads minutes, a year of them at most.
///
/// # Errors
/// Says what was expected.
pub(crate) fn minutes(text: &str) -> Result<f64, String> {
    let minutes = text.parse().ok().filter(|minutes| (0.0..=525_600.0).contains(minutes));
    minutes.ok_or_else(|| "expected minutes, from 0 to 525600".to_owned())
}

/// Runs seeds, so many at a time, and hands over what came of each in the order of the seeds, until it is told that
/// this is enough. What came of a seed does not depend on the others.
pub(crate) fn each<T: Send>(
    jobs: usize,
    seeds: Range<u64>,
    run: impl Fn(u64) -> T + Sync,
    mut goes_on: impl FnMut(u64, T) -> bool,
) {
    let (next, run) = (&AtomicU64::new(seeds.start), &run);
    thread::scope(|scope| {
        // Whoever is ahead waits here for whoever takes the results.
        let (sender, results) = sync_channel(jobs);
        for _ in 0..jobs {
            let sender = sender.clone();
            scope.spawn(move || {
                loop {
                    let after = |seed| (seed < seeds.end).then(|| seed + 1);
                    let seed = next.try_update(Ordering::Relaxed, Ordering::Relaxed, after);
                    let Ok(seed) = seed else { return };
                    if sender.send((seed, run(seed))).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        let (mut early, mut due) = (BTreeMap::new(), seeds.start);
        for (seed, result) in results {
            early.insert(seed, result);
            while let Some(result) = early.remove(&due) {
                if !goes_on(due, result) {
                    return;
                }
                due += 1;
            }
        }
    });
}

/// This program, as a shell finds it.
fn program() -> String {
    std::env::args().next().map_or("atelier-simulation".to_owned(), |name| quoted(&name))
}

/// A word as a shell takes it.
fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "/._-+=:,@%".contains(c);
    match word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

/// The command that shows what a planted bug does to a seed.
fn again(world: World, seed: u64, bug: &str) -> String {
    format!("{} reproduce {seed} --rig {} --bug {bug}", program(), world.name())
}

/// The command that shows a run of a stored plan, with a bug where one is planted.
fn again_from(world: World, bug: Option<&str>, plan: &Path) -> String {
    let bug = bug.map_or(String::new(), |bug| format!(" --bug {bug}"));
    let (world, plan) = (world.name(), quoted(&plan.to_string_lossy()));
    format!("{} reproduce --rig {world}{bug} --plan {plan}", program())
}

/// Checks that a file which somebody named is not there: a plan may be all that is left of a failure.
///
/// # Errors
/// Says so.
fn absent(path: &Path) -> anyhow::Result<()> {
    match path.exists() {
        true => bail!("{} is there already; name another file, or remove it", path.display()),
        false => Ok(()),
    }
}

/// A name that no file has, so that earlier results stay.
fn unused(name: &str, ending: &str) -> PathBuf {
    let numbered = (2..).map(|number| format!("{name}-{number}.{ending}"));
    let first = std::iter::once(format!("{name}.{ending}"));
    let mut names = first.chain(numbered).map(PathBuf::from);
    names.find(|path| !path.exists()).expect("there are more names than files")
}

/// Says how to see a failure again.
pub(crate) fn failed(world: World, seed: u64) -> ExitCode {
    println!("seed {seed}; again: {}", world.command(seed));
    ExitCode::FAILURE
}

/// Tells on the standard error, where somebody watches it, how often something was tried.
pub(crate) fn tries() -> ProgressBar {
    let style = ProgressStyle::with_template("{spinner} {pos} tries in {elapsed}, {msg}");
    ProgressBar::new_spinner().with_style(style.expect("the template is one"))
}

/// A bar on the standard error, where somebody watches it.
pub(crate) fn bar(seeds: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{bar:40} {pos} of {len} seeds, {eta} left {msg}");
    ProgressBar::new(seeds).with_style(style.expect("the template is one"))
}

/// The same for a batch that ends by the clock.
pub(crate) fn bar_of_time(minutes: f64) -> ProgressBar {
    let template = format!("{{spinner}} {{pos}} seeds in {{elapsed}} of {minutes} min {{msg}}");
    let style = ProgressStyle::with_template(&template).expect("the template is one");
    ProgressBar::new_spinner().with_style(style)
}
