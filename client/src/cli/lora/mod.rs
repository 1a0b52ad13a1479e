//! `atelier lora`: adds, lists and removes LoRAs.

pub(crate) mod args;

use std::path::{Path, PathBuf};

use atelier_adapters::check_lora;
use atelier_adapters::lora::CONFIG_FILE as PEFT_CONFIG;
use atelier_client::{Error, LoraEntry};

use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::connection::reader::Reader;
use crate::cli::failure::{Exit, Failure};
use crate::cli::holders::{Holders, cell};
use crate::cli::model::describe::DIGITS;
use crate::cli::model::upload;
use crate::cli::output::json::model::LoraView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::{dash, joined, named, note, size};
use args::LoraCommand;

const PEFT_WEIGHTS: &str = "adapter_model.safetensors";

pub(crate) async fn run(context: &Context, command: LoraCommand) -> Result<Exit, Failure> {
    match command {
        LoraCommand::Add { name, file, audit } => {
            let (weights, config) = files(&file)?;
            check(&weights, config.as_deref())?;
            let (client, author) = (upload::client(context, refused).await?, audit.author());
            let progress = upload::progress(context);
            let added =
                client.add_lora(&name, &weights, config.as_deref(), &author, progress).await;
            let loras = added.map_err(|error| upload::failure(error, refused))?;
            report(context, loras, &format!("added the LoRA {name}"))
        }
        LoraCommand::List { refresh, stale } => {
            let reader = Reader::new(context, stale).await?;
            let (loras, holders) =
                tokio::join!(reader.client.loras(refresh), Holders::read(&reader.client));
            let loras = loras.map_err(refused)?;
            if context.output.is_json() {
                reader.document(context, body(&loras, &holders))?;
            } else {
                let rows: Vec<_> = loras.iter().map(|lora| row(lora, &holders)).collect();
                let header = [
                    "name",
                    "source",
                    "size",
                    "digest",
                    "in loras/ of",
                    "stored on",
                    "trigger words",
                ];
                context.output.table(&header, &rows)?;
                holders.note_unresponsive();
                reader.told();
            }
            Ok(Exit::Ok)
        }
        LoraCommand::Remove { name, audit } => {
            let client = context.client(PATIENCE_CHANGE)?;
            let before = client.loras(false).await.map_err(refused)?;
            let after = client.remove_lora(&name, &audit.author()).await.map_err(refused)?;
            if let Some(file) = after.iter().find(|lora| lora.name == name && !lora.registered) {
                let nodes = named(&file.nodes);
                note(&format!("jobs can still use {name}: it is in the loras/ folder of {nodes}"));
            }
            let text = match before.iter().any(|lora| lora.name == name && lora.registered) {
                true => format!("removed the LoRA {name}"),
                false => format!("no LoRA is registered as {name}; nothing was changed"),
            };
            report(context, after, &text)
        }
    }
}

/// Finds the weights and, for a PEFT adapter, the configuration that holds their scale.
fn files(path: &Path) -> Result<(PathBuf, Option<PathBuf>), Failure> {
    let weights = if path.is_dir() { path.join(PEFT_WEIGHTS) } else { path.to_owned() };
    if path.is_dir() && !weights.is_file() {
        let what = format!("{} is a folder without {PEFT_WEIGHTS}", path.display());
        return Err(Failure::new(Exit::Usage, what).hint("give the LoRA's safetensors file"));
    }
    let is_peft = weights.file_name().is_some_and(|name| name.eq_ignore_ascii_case(PEFT_WEIGHTS));
    let config = Some(weights.with_file_name(PEFT_CONFIG)).filter(|it| is_peft && it.is_file());
    Ok((weights, config))
}

/// Refuses a file that no job could use, before it is hashed and uploaded.
fn check(weights: &Path, config: Option<&Path>) -> Result<(), Failure> {
    let (head, bytes) = upload::head(weights)?;
    let config = config.map(upload::head).transpose()?.map(|(json, _)| json);
    let checked = check_lora(&head, bytes, config.as_deref());
    checked.map(drop).map_err(|fault| upload::unusable(weights, &fault))
}

fn row(lora: &LoraEntry, holders: &Holders) -> Vec<String> {
    vec![
        lora.name.clone(),
        if lora.registered { "registry" } else { "folder" }.to_owned(),
        size(lora.bytes),
        dash(lora.digest.as_ref().map(|digest| format!("{digest:.DIGITS$}"))),
        dash(joined(&lora.nodes)),
        cell(holders.of("lora", &lora.name)),
        dash(joined(&lora.trigger_words)),
    ]
}

fn body(loras: &[LoraEntry], holders: &Holders) -> Body {
    Body::Loras { loras: loras.iter().map(|it| LoraView::new(it, holders)).collect() }
}

/// Prints the result of a change: all LoRAs as a document, or else the text.
fn report(context: &Context, loras: Vec<LoraEntry>, text: &str) -> Result<Exit, Failure> {
    if context.output.is_json() {
        context.output.document(&Document::from(body(&loras, &Holders::default())))?;
    } else {
        context.output.line(text)?;
    }
    Ok(Exit::Ok)
}

/// Converts an error, with hints about LoRAs instead of jobs.
fn refused(error: Error) -> Failure {
    let hint = match error {
        Error::NotFound { .. } => "`atelier lora list` lists the LoRAs",
        Error::UnknownChange { .. } => "check before retrying: `atelier lora list`",
        _ => return error.into(),
    };
    Failure::from(error).hinted([hint.to_owned()])
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use super::*;

    #[test]
    fn only_a_peft_adapter_brings_its_configuration() {
        let folder = tempfile::tempdir().unwrap();
        let [weights, config, other] =
            [PEFT_WEIGHTS, PEFT_CONFIG, "ink.safetensors"].map(|name| folder.path().join(name));
        assert!(files(folder.path()).unwrap_err().what.contains(PEFT_WEIGHTS));
        for file in [&weights, &config, &other] {
            std::fs::write(file, "").unwrap();
        }
        let adapter = (weights.clone(), Some(config));
        assert_eq!(files(folder.path()).unwrap(), adapter);
        assert_eq!(files(&weights).unwrap(), adapter);
        assert_eq!(files(&other).unwrap(), (other, None));
    }
}
