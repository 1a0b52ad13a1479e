//! Chooses the files of a repository that the engine needs, by their names.

use std::collections::BTreeSet;
use std::path::PathBuf;

use atelier_peer::config::HubId;

use super::variant::{self, Variant};

/// Marks a repository in the diffusers layout.
const MODEL_INDEX: &str = "model_index.json";
const COMPONENTS: [&str; 5] = ["scheduler", "tokenizer", "text_encoder", "transformer", "vae"];
const TOKENIZER: &str = "tokenizer.json";
const WEIGHT_EXTENSIONS: [&str; 3] = ["safetensors", "sft", "gguf"];
/// Alternatives that an error lists.
const LISTED_MAX: usize = 12;

/// What is needed from a repository.
pub(crate) enum Part {
    /// The model, without the weights of overridden components.
    Model { except: Vec<&'static str> },
    /// One component, named as its folder in the diffusers layout.
    Component(&'static str),
    /// One component in the model's own repository. If there is none, the entry is empty.
    Companion(&'static str),
}

/// Where a part is on this machine.
pub(crate) struct Found {
    pub(super) snapshot: PathBuf,
    pub(crate) commit: String,
    /// The file or folder to load; empty for the whole snapshot.
    pub(crate) entry: String,
    /// Whether the repository's components are chosen one by one, each among its variants.
    pub(crate) is_chosen: bool,
}

impl Found {
    /// The path to load.
    pub(crate) fn path(&self) -> PathBuf {
        if self.entry.is_empty() { self.snapshot.clone() } else { self.snapshot.join(&self.entry) }
    }
}

/// The needed files of a repository.
pub(super) struct Selection<'a> {
    pub(super) files: Vec<&'a str>,
    entry: &'a str,
    is_chosen: bool,
}

/// Selects from the paths in a repository.
///
/// # Errors
/// The repository lacks the part or has several models.
pub(super) fn select<'a>(
    names: &[&'a str],
    id: &HubId,
    part: &Part,
) -> Result<Selection<'a>, String> {
    if let Some(file) = &id.file {
        let found = names.iter().copied().find(|name| name == file);
        let missing = || format!("{} has no file {file}{}", id.repository, alternatives(names));
        return found.map(Selection::single).ok_or_else(missing);
    }

    // Some repositories of single files keep a copy of the index.
    let is_diffusers = names.contains(&MODEL_INDEX)
        && names.iter().any(|name| COMPONENTS.contains(&split(name).0));
    let has_weights_in = |folder| names.iter().any(|it| is_weights(it) && split(it).0 == folder);
    let has_loose_transformer =
        is_diffusers && has_weights_in("") && !has_weights_in("transformer");
    match *part {
        Part::Model { ref except } if has_loose_transformer && !except.contains(&"transformer") => {
            choose_model(names, id)
        }
        Part::Model { ref except } if is_diffusers => {
            let mut files = vec![MODEL_INDEX];
            for folder in COMPONENTS {
                let is_needed = |name: &&str| !except.contains(&folder) || is_config(name);
                files.extend(component(names, folder).into_iter().filter(is_needed));
            }
            Ok(Selection { files, entry: "", is_chosen: false })
        }
        Part::Component(entry) if names.iter().any(|name| split(name).0 == entry) => {
            Ok(Selection { files: component(names, entry), entry, is_chosen: false })
        }
        Part::Component("tokenizer") => {
            let missing = || format!("{} has no {TOKENIZER}", id.repository);
            names.contains(&TOKENIZER).then(|| Selection::single(TOKENIZER)).ok_or_else(missing)
        }
        Part::Companion(component) => {
            Ok(choose(names, id, component)?.unwrap_or(Selection::NOTHING))
        }
        Part::Model { .. } | Part::Component(_) => without_index(names, id, part),
    }
}

impl<'a> Selection<'a> {
    const NOTHING: Self = Selection { files: Vec::new(), entry: "", is_chosen: true };

    fn single(file: &'a str) -> Self {
        Selection { files: vec![file], entry: file, is_chosen: false }
    }

    pub(super) fn found_in(&self, snapshot: PathBuf, commit: &str) -> Found {
        let entry = self.entry.to_owned();
        Found { snapshot, commit: commit.to_owned(), entry, is_chosen: self.is_chosen }
    }

    /// Whether the names alone show that no file is missing.
    pub(super) fn is_self_contained(&self, part: &Part) -> bool {
        match part {
            // The hub may have a variant that is preferred.
            _ if self.is_chosen => false,
            _ if self.files == [self.entry] => true,
            Part::Component(folder) | Part::Companion(folder) => self.has_component(folder),
            Part::Model { except } => {
                let mut needed = COMPONENTS.iter().filter(|folder| !except.contains(folder));
                self.files.contains(&MODEL_INDEX) && needed.all(|folder| self.has_component(folder))
            }
        }
    }

    fn has_component(&self, wanted: &str) -> bool {
        let files = self.files.iter().map(|name| split(name));
        let files: Vec<&str> =
            files.filter(|(folder, _)| *folder == wanted).map(|it| it.1).collect();
        let weights: Vec<&str> = files.iter().copied().filter(|name| is_weights(name)).collect();
        let has_weights = weights.first().is_some_and(|first| match shards(first) {
            Some((_, count)) => weights.len() == count && files.iter().any(|name| is_index(name)),
            None => true,
        });
        match wanted {
            "tokenizer" => files.contains(&TOKENIZER),
            "scheduler" => files.contains(&"scheduler_config.json"),
            _ => files.contains(&"config.json") && has_weights,
        }
    }
}

/// The needed files in one folder. Variants such as `model.fp16.safetensors` are left out if the
/// folder has default weights.
fn component<'a>(names: &[&'a str], folder: &str) -> Vec<&'a str> {
    let inside = || names.iter().copied().filter(|name| split(name).0 == folder);
    let is_default =
        |name: &str| split(name).1.replace(".index.json", "").matches('.').count() == 1;
    let has_default = inside().any(|name| is_weights(name) && is_default(name));
    let is_needed = |name: &&str| match is_weights(name) || is_index(name) {
        true => is_default(name) || !has_default,
        false => is_config(name) || split(name).1 == TOKENIZER,
    };
    inside().filter(is_needed).collect()
}

/// Selects from a repository in another layout: its top level if that has weights, else every
/// folder with weights. If there are alternatives among them, chooses a single component.
fn without_index<'a>(names: &[&'a str], id: &HubId, part: &Part) -> Result<Selection<'a>, String> {
    let weights = names.iter().filter(|name| is_weights(name));
    let mut folders: BTreeSet<&str> = weights.map(|name| split(name).0).collect();
    if folders.contains("") {
        folders = BTreeSet::from([""]);
    }
    let files: Vec<&str> = folders.iter().flat_map(|folder| component(names, folder)).collect();
    let sets = files.iter().copied().filter(|name| is_weights(name));
    let sets: BTreeSet<&str> = sets.map(set_of).collect();
    let repository = &id.repository;
    if sets.is_empty() {
        return Err(format!("{repository} has no safetensors or GGUF files"));
    }

    let models: BTreeSet<String> = sets.iter().map(|set| Variant::of(set).model).collect();
    let is_plain = sets.len() <= folders.len() && models.len() == sets.len();
    let whole = Selection { files, entry: "", is_chosen: false };
    match part {
        Part::Model { .. } if is_plain => Ok(whole),
        Part::Model { except } if except.contains(&"transformer") => Ok(Selection::NOTHING),
        Part::Model { .. } => choose_model(names, id),
        _ if is_plain && folders.contains("") => Ok(whole),
        Part::Component(component) | Part::Companion(component) => require(names, id, component),
    }
}

/// Selects the preferred transformer, with the repository's own schedule and tokenizer.
fn choose_model<'a>(names: &[&'a str], id: &HubId) -> Result<Selection<'a>, String> {
    let mut selection = require(names, id, "transformer")?;
    let shared = ["scheduler/scheduler_config.json", "tokenizer/tokenizer.json", TOKENIZER];
    selection.files.extend(shared.into_iter().filter(|file| names.contains(file)));
    Ok(selection)
}

fn require<'a>(names: &[&'a str], id: &HubId, component: &str) -> Result<Selection<'a>, String> {
    choose(names, id, component)?.ok_or_else(|| {
        let repository = &id.repository;
        let listed = alternatives(names);
        format!(
            "name one file as {repository}/FILE, since none is named like a {component}{listed}"
        )
    })
}

/// Selects the preferred variant of a component, with its configuration. Only the names decide, so
/// that every node of a cluster gets the same weights.
fn choose<'a>(
    names: &[&'a str],
    id: &HubId,
    component: &str,
) -> Result<Option<Selection<'a>>, String> {
    let is_candidate =
        |name: &&str| is_weights(name) && variant::component(name) == Some(component);
    let candidates: Vec<&str> = names.iter().copied().filter(is_candidate).collect();
    let mut variants = candidates.iter().map(|name| (Variant::of(set_of(name)), *name));
    let Some((best, entry)) = variants.clone().min() else { return Ok(None) };
    if variants.any(|(variant, _)| variant.model != best.model) {
        return Err(format!(
            "name one file as {}/FILE, since there are several{}",
            id.repository,
            alternatives(&candidates)
        ));
    }

    let index = format!("{}.safetensors.index.json", set_of(entry));
    let is_needed = |name: &&str| match is_weights(name) {
        true => set_of(name) == set_of(entry),
        false => *name == index || is_config(name) && split(name).0 == split(entry).0,
    };
    let files = names.iter().copied().filter(is_needed).collect();
    Ok(Some(Selection { files, entry, is_chosen: true }))
}

fn alternatives(names: &[&str]) -> String {
    let weights: Vec<&str> = names.iter().copied().filter(|name| is_weights(name)).collect();
    match weights.len() {
        0 => String::new(),
        1..=LISTED_MAX => format!("; it has {}", weights.join(", ")),
        count => {
            format!("; it has {} and {} more", weights[..LISTED_MAX].join(", "), count - LISTED_MAX)
        }
    }
}

/// Splits a path into its folder and its file name.
fn split(name: &str) -> (&str, &str) {
    name.rsplit_once('/').unwrap_or(("", name))
}

/// Reads `SET-00001-of-00003.safetensors` as the set's name and its number of shards.
fn shards(name: &str) -> Option<(&str, usize)> {
    let (first, count) = name.rsplit_once("-of-")?;
    Some((first.rsplit_once('-')?.0, count.split('.').next()?.parse().ok()?))
}

/// The name that the shards of one set share; that of the file if it is no shard.
fn set_of(name: &str) -> &str {
    shards(name).map_or(name, |(set, _)| set)
}

pub(super) fn is_weights(name: &str) -> bool {
    let extension = name.rsplit_once('.').map_or("", |(_, extension)| extension);
    WEIGHT_EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known))
}

fn is_index(name: &str) -> bool {
    name.contains(".safetensors.index.")
}

fn is_config(name: &str) -> bool {
    ["config.json", "scheduler_config.json"].contains(&split(name).1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEEDED: [&str; 11] = [
        "model_index.json",
        "scheduler/scheduler_config.json",
        "tokenizer/tokenizer.json",
        "text_encoder/config.json",
        "text_encoder/model.safetensors",
        "transformer/config.json",
        "transformer/m-00001-of-00002.safetensors",
        "transformer/m-00002-of-00002.safetensors",
        "transformer/m.safetensors.index.json",
        "vae/config.json",
        "vae/m.bf16.safetensors",
    ];
    const WHOLE: Part = Part::Model { except: Vec::new() };

    fn selected<'a>(names: &[&'a str], id: &str, part: &Part) -> Result<Selection<'a>, String> {
        select(names, &HubId::parse(id).expect("an id"), part)
    }

    #[test]
    fn a_diffusers_repository_gives_only_the_needed_files() {
        let unused = [
            "README.md",
            "all-in-one.safetensors",
            "tokenizer/vocab.json",
            "text_encoder/model.fp16.safetensors",
            "transformer/m.safetensors.index.fp16.json",
            "vae/m.bin",
        ];
        let names = [&NEEDED[..], &unused].concat();
        let files = |part: &Part| selected(&names, "a/b", part).expect("a model").files;
        assert_eq!(files(&WHOLE), NEEDED);
        let except = vec!["transformer"];
        assert_eq!(files(&Part::Model { except }), [&NEEDED[..6], &NEEDED[9..]].concat());
        assert_eq!(files(&Part::Component("vae")), NEEDED[9..]);
    }

    #[test]
    fn a_snapshot_without_any_one_file_is_incomplete() {
        let is_complete = |names: &[&str]| {
            selected(names, "a/b", &WHOLE).is_ok_and(|found| found.is_self_contained(&WHOLE))
        };
        assert!(is_complete(&NEEDED));
        for missing in NEEDED {
            let names: Vec<_> = NEEDED.into_iter().filter(|name| *name != missing).collect();
            assert!(!is_complete(&names), "{missing}");
        }
    }

    #[test]
    fn variants_are_chosen_in_the_order_of_preference() {
        let names = [
            "z.safetensors",
            "z_bf16.safetensors",
            "z_int8_convrot.safetensors",
            "z_fp8_mixed.safetensors",
            "z_nvfp4.safetensors",
            "z-Q4_K_M.gguf",
            "z-Q5_K_S.gguf",
            "z-Q8_0.gguf",
            "z-F16.gguf",
            "z-Q2_K.gguf",
            "z-UD-IQ1_S.gguf",
        ];
        for first in 0..names.len() {
            let mut rest = names[first..].to_vec();
            rest.reverse();
            assert_eq!(selected(&rest, "a/b", &WHOLE).expect("a model").files, [names[first]]);
        }
    }

    #[test]
    fn components_are_recognised_by_folder_or_else_by_name() {
        let files =
            |names: &[&'static str], part| selected(names, "a/b", &part).expect("a part").files;
        let flat = ["z-q8_0.gguf", "Qwen3-4B-Q8_0.gguf", "ae.sft", "loras/style.safetensors"];

        assert_eq!(files(&flat, WHOLE), flat[..1]);
        assert_eq!(files(&flat, Part::Companion("text_encoder")), flat[1..2]);
        assert_eq!(files(&flat, Part::Component("vae")), flat[2..3]);
        assert_eq!(files(&NEEDED, Part::Companion("transformer")), NEEDED[5..9]);
        assert!(files(&flat[..2], Part::Companion("vae")).is_empty());
        assert!(files(&flat, Part::Model { except: vec!["transformer"] }).is_empty());
    }

    #[test]
    fn a_format_may_stand_anywhere_in_a_path() {
        let files = |names: &[&'static str]| selected(names, "a/b", &WHOLE).map(|it| it.files);

        assert_eq!(files(&["fp8/z.sft", "bf16/z.sft"]), Ok(vec!["bf16/z.sft"]));
        assert!(files(&["bf16/z_base.sft", "bf16/z_turbo.sft"]).is_err());
        assert!(files(&["z_bf16_anime.sft", "z_bf16_photo.sft"]).is_err());
    }

    #[test]
    fn a_transformer_beside_diffusers_folders_gets_their_schedule_and_tokenizer() {
        let names = [&NEEDED[..6], &["z_bf16.sft"]].concat();
        let files = selected(&names, "a/b", &WHOLE).expect("a model").files;
        assert_eq!(files, ["z_bf16.sft", NEEDED[1], NEEDED[2]]);
    }

    #[test]
    fn different_models_need_a_file_name() {
        let names = ["README.md", "z-Q4_K_M.gguf", "y-Q8_0.gguf"];
        let files =
            |names: &[&'static str], id| selected(names, id, &WHOLE).map(|found| found.files);
        assert_eq!(files(&names[..2], "a/b"), Ok(vec!["z-Q4_K_M.gguf"]));
        assert_eq!(files(&names, "a/b/y-Q8_0.gguf"), Ok(vec!["y-Q8_0.gguf"]));
        for id in ["a/b", "a/b/z-Q9.gguf"] {
            let error = files(&names, id).expect_err(id);
            assert!(error.ends_with("it has z-Q4_K_M.gguf, y-Q8_0.gguf"), "{error}");
        }
    }
}
