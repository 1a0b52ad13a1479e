//! Finds a transformer's noise schedule, and decides its variant.
//!
//! | evidence | variant | origin |
//! |---|---|---|
//! | a setting | as set | setting |
//! | the model's own schedule, or else its name | as that says | schedule, or file name |
//! | the same, against a schedule beside the file, or a custom one in its directory | Turbo | guess |
//! | only a schedule in its folder or directory | as that says | schedule; guess if it may be another model's |
//! | none | Turbo | guess |

use std::path::{Path, PathBuf};

use super::component::TRANSFORMER;
use super::configs::{Described, embedded};
use super::layout::{Layout, folder_of};
use super::search;
use super::variant::{Variant, VariantOrigin, is_de_turbo};
use crate::config::{SchedulerConfig, TransformerConfig, published, read_json};
use crate::loading::LoadError;
use crate::weights::files::{FileSet, Listing};

pub(super) const FILE: &str = "scheduler_config.json";

/// A schedule, and the file that it comes from.
pub(super) struct Schedule {
    pub(super) config: SchedulerConfig,
    pub(super) file: PathBuf,
}

/// What the files say about one transformer.
pub(super) struct Evidence<'a> {
    set: &'a FileSet,
    is_standard: bool,
    /// In the transformer's folder, which other models may share.
    beside: Option<Schedule>,
    /// That of its diffusers directory, or embedded in its file.
    own: Option<Schedule>,
    /// That of a diffusers directory whose own transformer it may not be.
    of_directory: Option<Schedule>,
}

impl<'a> Evidence<'a> {
    pub(super) fn read(
        transformer: &'a Described<TransformerConfig>,
        layout: &Layout,
    ) -> Result<Self, LoadError> {
        let (set, is_standard) = (&transformer.selection.set, transformer.selection.is_standard);
        let mut evidence = Self { set, is_standard, beside: None, own: None, of_directory: None };
        let in_root = layout.root.join("scheduler").join(FILE);
        if is_standard {
            let config = SchedulerConfig::read(&layout.root)?;
            evidence.own = Some(Schedule { config, file: in_root });
            return Ok(evidence);
        }

        evidence.beside = first_existing([folder_of(&set.path).join(FILE)])?;
        if let Some(json) = embedded(&transformer.files, &set.path, "scheduler")? {
            let config = SchedulerConfig::from_json(json, &set.path)?;
            evidence.own = Some(Schedule { config, file: set.path.clone() });
        }
        if evidence.beside.is_none() && evidence.own.is_none() {
            evidence.of_directory = first_existing([in_enclosing_directory(&set.path), in_root])?;
        }
        Ok(evidence)
    }

    /// Decides the variant, and warns of a guess.
    pub(super) fn variant(&self, setting: Option<Variant>) -> (Variant, VariantOrigin) {
        if let Some(variant) = setting {
            return (variant, VariantOrigin::Setting);
        }

        let (variant, mut origin) = self.weigh();
        if variant == Variant::Turbo && is_de_turbo(&self.set.path) {
            origin = VariantOrigin::Guess;
        }

        let path = self.set.path.display();
        match origin {
            VariantOrigin::Guess => tracing::warn!(
                %path,
                "guessing that the model's variant is {variant}; set engine.variant (--variant) to turbo or base"
            ),
            VariantOrigin::FileName => {
                tracing::info!(%path, %variant, "chose the variant by file name");
            }
            _ => {}
        }
        (variant, origin)
    }

    fn weigh(&self) -> (Variant, VariantOrigin) {
        let variant_of = |schedule: &Schedule| Variant::of_schedule(&schedule.config);
        let stated = match &self.own {
            Some(own) => Some((variant_of(own), VariantOrigin::Schedule)),
            None => Variant::of_name(&self.set.name()).map(|it| (it, VariantOrigin::FileName)),
        };
        if let Some((variant, origin)) = stated {
            // A directory that only lends its other components has one of the published schedules.
            let custom = self.of_directory.as_ref().filter(|it| !variant.rejects(&it.config));
            let conflicts = self.beside.iter().chain(custom).any(|it| variant_of(it) != variant);
            return if conflicts {
                (Variant::Turbo, VariantOrigin::Guess)
            } else {
                (variant, origin)
            };
        }

        let (schedule, is_own) = match (&self.beside, &self.of_directory) {
            (Some(beside), _) => (beside, !has_neighbour(self.set)),
            (None, Some(found)) => (found, found.file == in_enclosing_directory(&self.set.path)),
            (None, None) => return (Variant::Turbo, VariantOrigin::Guess),
        };
        (variant_of(schedule), if is_own { VariantOrigin::Schedule } else { VariantOrigin::Guess })
    }

    /// Returns the nearest schedule that is not the other variant's, or else the published one.
    pub(super) fn schedule(self, variant: Variant) -> Result<Schedule, LoadError> {
        // A diffusers directory does not load without its schedule, so that stays among its files.
        let own = self.own.as_ref().filter(|_| self.is_standard);
        let file = own.map_or(&self.set.path, |own| &own.file).clone();

        let mut found = [self.beside, self.own, self.of_directory].into_iter().flatten();
        if let Some(schedule) = found.find(|schedule| !variant.rejects(&schedule.config)) {
            return Ok(schedule);
        }

        let mut json = published::json(published::SCHEDULER);
        json["shift"] = variant.shift().into();
        Ok(Schedule { config: SchedulerConfig::from_json(json, &file)?, file })
    }
}

fn first_existing(files: impl IntoIterator<Item = PathBuf>) -> Result<Option<Schedule>, LoadError> {
    let Some(file) = files.into_iter().find(|file| file.exists()) else { return Ok(None) };
    Ok(Some(Schedule { config: SchedulerConfig::from_json(read_json(&file)?, &file)?, file }))
}

/// Returns where the schedule is if the transformer's folder is part of a diffusers directory.
fn in_enclosing_directory(transformer: &Path) -> PathBuf {
    folder_of(folder_of(transformer)).join("scheduler").join(FILE)
}

/// Whether the transformer's folder holds another transformer.
fn has_neighbour(set: &FileSet) -> bool {
    let is_neighbour = |other: &FileSet| {
        other.path != set.path
            && !other.is_numbered_shard()
            && search::contains(&TRANSFORMER, other)
    };
    Listing::read(folder_of(&set.path)).is_ok_and(|listing| listing.sets.iter().any(is_neighbour))
}
