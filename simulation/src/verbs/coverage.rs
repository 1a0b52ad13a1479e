//! Which paths seeds take.

use super::run::{INTERRUPTED, interrupted};
use super::slow::Slow;
use super::{Batch, bar, each, failed};
use atelier_simulation::checkers::linear::Tally;
use atelier_simulation::coverage::{PAIR, count, wanted};
use atelier_simulation::scenario::Scenario;
use std::collections::BTreeMap;
use std::process::ExitCode;

pub(crate) fn run(batch: &Batch) -> anyhow::Result<ExitCode> {
    let (world, seeds) = (batch.world(), batch.range());
    let (mut last, count_of_all) = (seeds.end - 1, seeds.end - seeds.start);
    println!("seeds {} to {last}; the first again: {}", seeds.start, world.command(seeds.start));
    let (bar, is_interrupted) = (bar(count_of_all), interrupted(world));
    let (mut reached, mut in_runs) = (BTreeMap::new(), BTreeMap::<String, u64>::new());
    let (mut found, mut virtual_ms, mut tally) = (None, 0, Tally::default());
    let slow = Slow::watch();
    let counted = |seed| {
        let played = slow.see(seed, || Scenario::of(world, seed).play());
        let mut counts = BTreeMap::new();
        count(&played, &mut counts);
        (played.broken(), counts, played.judged())
    };
    each(batch.jobs(), seeds.clone(), counted, |seed, (broken, counts, (run_ms, judged))| {
        (virtual_ms, tally) = (virtual_ms + run_ms, tally + judged);
        for (name, count) in counts {
            *in_runs.entry(name.clone()).or_default() += 1;
            *reached.entry(name).or_insert(0) += count;
        }
        bar.inc(1);
        last = seed;
        found = broken.map(|broken| (seed, broken));
        found.is_none() && !is_interrupted()
    });
    bar.finish_and_clear();
    if let Some((seed, broken)) = found {
        println!("seed {seed}: {broken}");
        return Ok(failed(world, seed));
    }
    println!("{:>9} {:>6}", "times", "seeds");
    let wanted = wanted(world);
    reached.retain(|name, _| !name.starts_with(PAIR));
    for name in wanted.iter().filter(|name| !name.starts_with(PAIR)) {
        let (times, runs) = (reached.remove(*name), in_runs.get(*name).unwrap_or(&0));
        println!("{:>9} {runs:>6}  {name}", times.unwrap_or(0));
    }
    for (name, times) in &reached {
        println!("{times:>9} {:>6}  {name} (not asked for)", in_runs[name]);
    }
    tell_pairs(wanted, &in_runs);
    let missing: Vec<_> = wanted.iter().filter(|name| !in_runs.contains_key(**name)).collect();
    println!("{} of {} reached", wanted.len() - missing.len(), wanted.len());
    println!("{:.1} virtual hours, {tally}", virtual_ms as f64 / 3_600_000.0);
    println!("no violation; the last again: {}", world.command(last));
    let count = last + 1 - seeds.start;
    if !missing.is_empty() {
        println!("none of {count} seeds has reached {missing:?}; more may");
    }
    if count < count_of_all {
        println!("ended early, after {count} of {count_of_all} seeds");
        return Ok(ExitCode::from(INTERRUPTED));
    }
    Ok(if missing.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Prints how many pairs of features have met, and the rarest one.
fn tell_pairs(wanted: &[&str], in_runs: &BTreeMap<String, u64>) {
    let seeds_of = |name: &&str| {
        Some((in_runs.get(*name).copied().unwrap_or(0), name.strip_prefix(PAIR)?.to_owned()))
    };
    let pairs: Vec<_> = wanted.iter().filter_map(seeds_of).collect();
    if let Some((seeds, rarest)) = pairs.iter().min() {
        let (met, all) = (pairs.iter().filter(|(seeds, _)| *seeds > 0).count(), pairs.len());
        println!("{met} of {all} pairs of features met; the rarest in {seeds} seeds: {rarest}");
    }
}
