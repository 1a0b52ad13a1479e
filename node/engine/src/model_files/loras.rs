//! Finds the LoRA files in a model's directory by name.

use super::{ModelFile, ModelFiles};
use std::collections::BTreeMap;
use std::path::Path;

/// The folder of a model's directory that holds them, in any depth.
pub(super) const FOLDER: &str = "loras";
const EXTENSION: &str = "safetensors";
const EXTENSIONS: [&str; 2] = [EXTENSION, "sft"];
/// PEFT saves every LoRA under these names, so its folder names it.
const PEFT_STEM: &str = "adapter_model";
const PEFT_CONFIG: &str = "adapter_config.json";
/// Names that a refusal tells; of more it tells how many.
const TOLD_MAX: usize = 16;

/// A name that matches no LoRA of the model, or several.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(transparent)]
pub struct UnknownLora(Mismatch);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum Mismatch {
    #[error("no LoRA is called {name:?}; this model has {there}")]
    Missing { name: String, there: String },
    #[error("the LoRA name {name:?} is ambiguous; use one of {candidates}")]
    Ambiguous { name: String, candidates: String },
}

impl UnknownLora {
    /// Whether the name matches several LoRAs, not none.
    pub fn is_ambiguous(&self) -> bool {
        matches!(self.0, Mismatch::Ambiguous { .. })
    }

    /// Lists the names that could be used instead, for a message.
    pub fn alternatives(&self) -> &str {
        match &self.0 {
            Mismatch::Missing { there, .. } => there,
            Mismatch::Ambiguous { candidates, .. } => candidates,
        }
    }
}

impl ModelFiles {
    /// The LoRAs by name, in order. A name is the path below `loras/` without its extension; if two
    /// files would share it, only `NAME.safetensors` gets it and the other keeps its whole path.
    pub fn loras(&self) -> impl Iterator<Item = (&str, &ModelFile)> {
        let named = || self.files.iter().filter_map(|file| Some((names(&file.path)?, file)));
        let mut counts = BTreeMap::<&str, usize>::new();
        for ((name, _), _) in named() {
            *counts.entry(name).or_default() += 1;
        }
        named().map(move |((name, path), file)| {
            let is_plain = path.rsplit_once('.') == Some((name, EXTENSION));
            (if is_plain || counts[name] == 1 { name } else { path }, file)
        })
    }

    /// Finds a LoRA by its name, or by the last components of its name, in any letter case.
    ///
    /// # Errors
    /// No LoRA matches, or several do; the message lists the candidates.
    pub fn lora(&self, name: &str) -> Result<&ModelFile, UnknownLora> {
        let (known, files): (Vec<_>, Vec<_>) = self.loras().unzip();
        Ok(files[resolve(name, &known)?])
    }

    /// Returns the PEFT configuration that belongs to a LoRA, if it has one.
    #[must_use]
    pub fn adapter_config(&self, lora: &ModelFile) -> Option<&ModelFile> {
        let is_peft = lora.path.file_stem()?.eq_ignore_ascii_case(PEFT_STEM);
        let path = is_peft.then(|| lora.path.with_file_name(PEFT_CONFIG))?;
        self.files.iter().find(|file| file.path == path)
    }
}

/// Returns the index of the name in `known` that `name` means. A whole name outranks the end of
/// one, and equal letter case outranks another.
pub fn resolve(name: &str, known: &[impl AsRef<str>]) -> Result<usize, UnknownLora> {
    let (lower, end) = (name.to_lowercase(), format!("/{name}"));
    let lower_end = end.to_lowercase();
    let rules: [&dyn Fn(&str) -> bool; 4] = [
        &|known| known == name,
        &|known| known.to_lowercase() == lower,
        &|known| known.ends_with(&end),
        &|known| known.to_lowercase().ends_with(&lower_end),
    ];
    let known: Vec<&str> = known.iter().map(AsRef::as_ref).collect();
    for rule in rules {
        let found: Vec<usize> = (0..known.len()).filter(|at| rule(known[*at])).collect();
        match found[..] {
            [] => {}
            [only] => return Ok(only),
            _ => {
                let candidates = listed(&found.iter().map(|at| known[*at]).collect::<Vec<_>>());
                return Err(UnknownLora(Mismatch::Ambiguous { name: name.to_owned(), candidates }));
            }
        }
    }
    let there = match known.is_empty() {
        true => format!(
            "none; use `atelier lora add`, or put it in the model's directory as \
             {FOLDER}/NAME.{EXTENSION}"
        ),
        false => listed(&known),
    };
    Err(UnknownLora(Mismatch::Missing { name: name.to_owned(), there }))
}

/// Whether a file below `loras/` is used, unlike a preview or a note.
pub(super) fn is_library_file(path: &Path) -> bool {
    names(path).is_some() || path.ends_with(PEFT_CONFIG)
}

/// Returns a LoRA's name and its path below `loras/`; `None` for any other file.
fn names(path: &Path) -> Option<(&str, &str)> {
    let path = path.strip_prefix(FOLDER).ok()?.to_str()?;
    let (stem, extension) = path.rsplit_once('.')?;
    let peft = stem.rsplit_once('/').filter(|(_, file)| file.eq_ignore_ascii_case(PEFT_STEM));
    let is_weights = EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known));
    is_weights.then_some((peft.map_or(stem, |(folder, _)| folder), path))
}

fn listed(names: &[&str]) -> String {
    match names.split_at_checked(TOLD_MAX) {
        Some((first, rest)) if !rest.is_empty() => {
            format!("{}, {} more", first.join(", "), rest.len())
        }
        _ => names.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model_files::FileStamp;

    fn model(paths: &[&str]) -> ModelFiles {
        let stamp = FileStamp { bytes: 1, inode: 2, modified_ns: 3, changed_ns: 4 };
        let file = |path: &&str| ModelFile { path: path.into(), stamp, digest: [5; 32] };
        let files = paths.iter().map(file).collect();
        ModelFiles { directory: "/models/z".into(), files, ..ModelFiles::default() }
    }

    #[test]
    fn only_files_of_their_folder_are_loras() {
        let loras = ["loras/ink.safetensors", "loras/old/oil.SFT"];
        let others = ["loras/read.me", "vae/ink2.safetensors"];
        let model = model(&[&loras[..], &others].concat());
        assert_eq!(model.loras().map(|(name, _)| name).collect::<Vec<_>>(), ["ink", "old/oil"]);
        for name in ["il", "old", "../vae/ink2", "ink2", ""] {
            let error = model.lora(name).expect_err(name).to_string();
            assert_eq!(error, format!("no LoRA is called {name:?}; this model has ink, old/oil"));
        }
    }

    #[test]
    fn a_name_finds_its_closest_match_or_is_ambiguous() {
        let model = model(&[
            "loras/a/ink.safetensors",
            "loras/a/oil.safetensors",
            "loras/b/Pixel.v2.SafeTensors",
            "loras/b/oil.sft",
            "loras/ink.safetensors",
            "loras/ink.sft",
            "loras/peft/adapter_config.json",
            "loras/peft/adapter_model.safetensors",
            "loras/peft/other.safetensors",
        ]);
        let check = |name: &str, path: &str| {
            assert_eq!(model.lora(name).expect(name).path, Path::new(FOLDER).join(path));
        };
        check("ink", "ink.safetensors");
        check("INK", "ink.safetensors");
        check("ink.sft", "ink.sft");
        check("a/ink", "a/ink.safetensors");
        check("B/oil", "b/oil.sft");
        check("pixel.v2", "b/Pixel.v2.SafeTensors");
        check("peft", "peft/adapter_model.safetensors");
        let error = model.lora("oil").expect_err("two match").to_string();
        assert_eq!(error, "the LoRA name \"oil\" is ambiguous; use one of a/oil, b/oil");
        let config = |name: &str| model.adapter_config(model.lora(name).expect(name));
        assert_eq!((config("peft"), config("other")), (Some(&model.files[6]), None));
    }

    #[test]
    fn a_refusal_tells_where_they_lie_and_stays_short() {
        let error = model(&["index"]).lora("ink").expect_err("there is none").to_string();
        assert!(error.ends_with("directory as loras/NAME.safetensors"));
        let many: Vec<_> = (0..100).map(|at| format!("loras/{at:02}.safetensors")).collect();
        let many = model(&many.iter().map(String::as_str).collect::<Vec<_>>());
        let error = many.lora("ink").expect_err("there is none").to_string();
        assert!(error.ends_with("14, 15, 84 more"), "{error}");
    }
}
