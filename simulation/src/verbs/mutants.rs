//! Bugs that are planted in the product, and which of them are found.

use super::hints::Hints;
use anyhow::bail;
use std::process::ExitCode;

/// Seeds of the core rig for one of the cluster rig: they are that much quicker.
#[cfg(feature = "mutants")]
const CORE_SEEDS: u64 = 10;

#[cfg(not(feature = "mutants"))]
const NONE: &str = "this build has no planted bugs; `make mutants` makes one that has";

#[cfg(not(feature = "mutants"))]
pub(crate) fn run(_only: &[String], _seeds: u64, _hints: &Hints) -> anyhow::Result<ExitCode> {
    bail!(NONE)
}

/// Plants a bug for as long as the result lives, where one is named.
#[cfg(not(feature = "mutants"))]
pub(crate) fn plant(bug: Option<&str>) -> anyhow::Result<Option<std::convert::Infallible>> {
    match bug {
        Some(_) => bail!(NONE),
        None => Ok(None),
    }
}

/// Plants a bug for as long as the result lives, where one is named.
#[cfg(feature = "mutants")]
pub(crate) fn plant(
    bug: Option<&str>,
) -> anyhow::Result<Option<atelier_simulation::mutants::Planted>> {
    use atelier_simulation::mutants::Planted;
    let Some(bug) = bug else { return Ok(None) };
    Ok(Some(Planted::new(find(bug)?.bug)))
}

#[cfg(feature = "mutants")]
fn find(name: &str) -> anyhow::Result<&'static atelier_simulation::mutants::Entry> {
    use atelier_simulation::mutants::all;
    let found = all().find(|entry| entry.name == name);
    let names: Vec<_> = all().map(|entry| entry.name).collect();
    match found {
        Some(entry) => Ok(entry),
        None => bail!("no bug is called {name}; there are {}", names.join(", ")),
    }
}

#[cfg(feature = "mutants")]
pub(crate) fn run(only: &[String], seeds: u64, hints: &Hints) -> anyhow::Result<ExitCode> {
    use atelier_simulation::mutants::{Entry, Search, Shown, all, kept};
    use atelier_simulation::{panics, scenario::World};
    use std::path::Path;

    let bar = super::bar(seeds);
    let named: Vec<&Entry> = only.iter().map(|name| find(name)).collect::<Result<_, _>>()?;
    let entries = if named.is_empty() { all().collect() } else { named };
    println!("{:<29} {:<8} {:<21} {:>5} {:>6}  models", "bug", "rig", "found by", "seed", "cpu s");
    let (mut costs, mut escaped) = (Vec::new(), Vec::new());
    let (mut search, hinted) = (Search::default(), hints.read()?);
    for entry in entries {
        let seeds = if entry.world == World::Core { CORE_SEEDS * seeds } else { seeds };
        panics::be_quiet(true);
        bar.set_length(seeds);
        bar.set_message(entry.name);
        let hint = hinted.get(entry.name).copied();
        let (found, spent) = search.find(entry, seeds, hint, |tried| bar.set_position(tried));
        panics::be_quiet(false);
        let by = found.as_ref().map_or("NOT FOUND", |found| found.broken.property.as_str());
        let tried = match found.as_ref().map(|found| found.by) {
            Some(Shown::Plan(_) | Shown::Variant(..)) => "plan".to_owned(),
            Some(Shown::Seed(seed)) => {
                hints.record(entry.name, seed)?;
                seed.to_string()
            }
            None => seeds.to_string(),
        };
        let (name, spent, rig) = (entry.name, spent.as_secs_f64(), entry.world.name());
        // The bar is no part of the table.
        bar.suspend(|| {
            println!("{name:<29} {rig:<8} {by:<21} {tried:>5} {spent:>6.1}  {}", entry.models)
        });
        // The product has changed since, and with it what becomes of a plan.
        let by_plan = found.as_ref().is_some_and(|found| !matches!(found.by, Shown::Seed(_)));
        if let Some(path) = kept(entry.bug).filter(|_| !by_plan) {
            bar.suspend(|| println!("    {path} shows it no more; cut one down anew: shrink"));
        }
        match found {
            Some(found) if !only.is_empty() => bar.suspend(|| {
                let again = match found.by {
                    Shown::Plan(path) => {
                        super::again_from(entry.world, Some(name), Path::new(path))
                    }
                    Shown::Variant(path, seed) => {
                        let again = super::again_from(entry.world, Some(name), Path::new(path));
                        format!("{again}, after setting its shape.seed to {seed}")
                    }
                    Shown::Seed(seed) => super::again(entry.world, seed, name),
                };
                println!("    {}\n    again: {again}", found.broken.detail);
            }),
            Some(_) => {}
            None => escaped.push(name),
        }
        costs.push(spent);
    }
    bar.finish_and_clear();
    costs.sort_by(f64::total_cmp);
    let (total, median) = (costs.iter().sum::<f64>(), costs[costs.len() / 2]);
    let (found, all) = (costs.len() - escaped.len(), costs.len());
    println!("{found} of {all} found; {total:.0} s of processor time, median {median:.1} s");
    match escaped.is_empty() {
        true => Ok(ExitCode::SUCCESS),
        false => {
            println!("not found: {}", escaped.join(", "));
            Ok(ExitCode::FAILURE)
        }
    }
}
