//! Turbo or base: what decides it, and that a copy of the model gives the same.

use std::fs;
use std::path::{Path, PathBuf};

use atelier_diffusion::Variant::{self, Base, Turbo};
use atelier_diffusion::VariantOrigin::{self, FileName, Guess, Schedule, Setting};
use atelier_diffusion::{ModelPaths, ModelSource};
use tempfile::TempDir;

use crate::support::{Copy, write};

const SCHEDULE: &str = "scheduler/scheduler_config.json";

/// A model whose transformer is a single file, in a folder without a diffusers directory around it.
struct Loose {
    copy: Copy,
}

impl Loose {
    fn new(names: &[&str], shift_beside: Option<f64>) -> Self {
        let copy = Copy::new();
        let tensors = copy.tensors("transformer");
        copy.cleared("transformer", "unused");
        for name in names {
            write(&copy.path(&format!("transformer/{name}.safetensors")), &tensors);
        }
        if let Some(shift) = shift_beside {
            copy.set(SCHEDULE, "shift", shift.into());
            let beside = copy.path("transformer/scheduler_config.json");
            fs::copy(copy.path(SCHEDULE), beside).expect("a copy");
        }
        fs::remove_dir_all(copy.path("scheduler")).expect("a folder");
        fs::remove_file(copy.path("model_index.json")).expect("a file");
        Self { copy }
    }

    fn check(&self, name: &str, setting: Option<Variant>) -> (Variant, VariantOrigin, f64) {
        check(&model(self.copy.path(&format!("transformer/{name}.safetensors"))), setting)
    }
}

fn model(path: PathBuf) -> ModelPaths {
    ModelPaths { model: Some(path), ..ModelPaths::default() }
}

/// Returns the variant, its origin and the shift, which a stored copy with that variant must have too.
fn check(paths: &ModelPaths, setting: Option<Variant>) -> (Variant, VariantOrigin, f64) {
    let source = ModelSource::locate_as(paths, setting).expect("a model");
    assert_eq!(source.is_guided(), source.variant() == Base);

    let store = TempDir::new().expect("a folder");
    for (path, file) in source.portable_files() {
        link(file, &store.path().join(path));
    }
    let stored = ModelSource::locate_as(&ModelPaths::of_copy(store.path()), Some(source.variant()));
    assert_eq!(
        stored.expect("a whole copy").config().scheduler.shift,
        source.config().scheduler.shift
    );

    (source.variant(), source.variant_origin(), source.config().scheduler.shift)
}

fn link(file: &Path, at: &Path) {
    fs::create_dir_all(at.parent().expect("a folder")).expect("a folder");
    std::os::unix::fs::symlink(file, at).expect("a link");
}

#[test]
fn a_name_is_evidence_only_if_it_states_the_variant() {
    for (name, expected) in [
        ("z_image_turbo_bf16", (Turbo, FileName, 3.0)),
        ("handmade_turbo", (Turbo, FileName, 3.0)),
        ("z_image_bf16", (Base, FileName, 6.0)),
        ("z_image_de_turbo_v1_bf16", (Turbo, Guess, 3.0)),
        ("zImageDeTurbo_v1", (Turbo, Guess, 3.0)),
        ("z_image_turbo_dedistilled", (Turbo, Guess, 3.0)),
        ("z_image_nonturbo", (Turbo, Guess, 3.0)),
        ("z_image_base_turbo_merge", (Turbo, Guess, 3.0)),
        ("database_mix", (Turbo, Guess, 3.0)),
        ("z-img_fp8-e4m3fn", (Turbo, Guess, 3.0)),
    ] {
        assert_eq!(Loose::new(&[name], None).check(name, None), expected, "{name}");
    }
}

#[test]
fn a_schedule_does_not_turn_a_neighbouring_turbo_file_into_the_base_model() {
    let folder = Loose::new(&["z_image_turbo_bf16", "z-img_fp8", "z_image_bf16"], Some(6.0));

    assert_eq!(folder.check("z_image_turbo_bf16", None), (Turbo, Guess, 3.0));
    assert_eq!(folder.check("z_image_bf16", None), (Base, FileName, 6.0));
    assert_eq!(folder.check("z-img_fp8", None), (Base, Guess, 6.0), "it may be a neighbour's");
    assert_eq!(Loose::new(&["mix"], Some(6.0)).check("mix", None), (Base, Schedule, 6.0));
}

#[test]
fn a_name_overrides_a_directorys_published_schedule_but_is_doubted_against_a_custom_one() {
    let (copy, file) = (Copy::new(), Loose::new(&["z_image_base_distilled"], None));
    let transformer = Some(file.copy.path("transformer/z_image_base_distilled.safetensors"));
    let paths = ModelPaths { transformer, ..model(copy.path("")) };
    assert_eq!(check(&paths, None), (Base, FileName, 6.0));

    copy.set(SCHEDULE, "shift", 2.into());

    assert_eq!(check(&paths, None), (Turbo, Guess, 2.0));
}

#[test]
fn the_setting_overrides_all_evidence() {
    for (name, beside) in [("z_image_turbo", None), ("z_image_bf16", Some(6.0)), ("mix", Some(3.0))]
    {
        let folder = Loose::new(&[name], beside);
        assert_eq!(folder.check(name, Some(Base)), (Base, Setting, 6.0), "{name}");
        assert_eq!(folder.check(name, Some(Turbo)), (Turbo, Setting, 3.0), "{name}");
    }
    assert_eq!(Loose::new(&["mix"], Some(2.0)).check("mix", Some(Base)), (Base, Setting, 2.0));
}

#[test]
fn a_diffusers_directory_has_its_own_schedule_and_lends_it_only_as_a_guess() {
    let (copy, elsewhere) = (Copy::new(), Loose::new(&["mix"], None));
    let paths = model(copy.path(""));
    assert_eq!(check(&paths, None), (Turbo, Schedule, 3.0));
    assert_eq!(check(&paths, Some(Base)), (Base, Setting, 6.0));

    let transformer = Some(elsewhere.copy.path("transformer/mix.safetensors"));
    assert_eq!(check(&ModelPaths { transformer, ..paths }, None), (Turbo, Guess, 3.0));

    let folder = TempDir::new().expect("a folder");
    let de_turbo = folder.path().join("Z-Image-De-Turbo");
    link(&copy.path(""), &de_turbo);
    assert_eq!(check(&model(de_turbo), None), (Turbo, Guess, 3.0));
}
