//! The toy model, embedded so that an installed `atelier demo` needs no checkout and no download.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use atelier_files::atomic::{self, Durability};

use super::args::DemoArgs;
use crate::cli::failure::{Exit, Failure};

/// Pairs each path in the model directory with that file's contents.
macro_rules! embed {
    ($($path:literal,)*) => {
        &[$(($path, include_bytes!(concat!("../../../../node/diffusion/toy/model/", $path))),)*]
    };
}

static FILES: &[(&str, &[u8])] = embed![
    "model_index.json",
    "scheduler/scheduler_config.json",
    "text_encoder/config.json",
    "text_encoder/model.safetensors",
    "tokenizer/merges.txt",
    "tokenizer/tokenizer.json",
    "tokenizer/tokenizer_config.json",
    "tokenizer/vocab.json",
    "transformer/config.json",
    "transformer/diffusion_pytorch_model.safetensors",
    "vae/config.json",
    "vae/diffusion_pytorch_model.safetensors",
];

/// Selects the toy model, extracted to the demo's directory, unless the arguments name a model.
pub(super) fn use_by_default(args: &mut DemoArgs) -> Result<(), Failure> {
    if args.model.is_some() || args.transformer.is_some() {
        return Ok(());
    }
    if args.text_encoder_file.is_some() || args.vae.is_some() || args.tokenizer.is_some() {
        let what = "--text-encoder-file, --vae and --tokenizer need a model to belong to";
        return Err(Failure::new(Exit::Usage, what)
            .hint("add --model or --transformer, or omit them all to use the toy model"));
    }
    args.model = Some(extract(&args.directory)?);
    Ok(())
}

/// Writes the model below `parent` and returns its directory.
///
/// Leaves intact files alone, because the nodes of another demo may be using them.
fn extract(parent: &Path) -> anyhow::Result<PathBuf> {
    let directory = parent.join("toy-model");
    for (name, bytes) in FILES {
        let path = directory.join(name);
        if std::fs::read(&path).is_ok_and(|present| present == *bytes) {
            continue;
        }
        let context = || format!("cannot write {}; choose another --directory", path.display());
        std::fs::create_dir_all(atomic::directory_of(&path)).with_context(context)?;
        atomic::write(&path, bytes, atomic::ORDINARY, Durability::Unsynced)
            .with_context(context)?;
    }
    Ok(directory)
}
