//! `atelier controlnet`: adds, lists and removes ControlNets.

use std::path::PathBuf;

use atelier_adapters::check_controlnet;
use atelier_client::{ControlNetEntry, Error, check_controlnet_name};
use clap::Subcommand;

use crate::cli::connection::args::StaleArgs;
use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::connection::reader::Reader;
use crate::cli::failure::{Exit, Failure};
use crate::cli::holders::{Holders, cell};
use crate::cli::model::args::AuditArgs;
use crate::cli::model::describe::DIGITS;
use crate::cli::model::upload;
use crate::cli::output::format::OutputArgs;
use crate::cli::output::json::model::ControlNetView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::size;

/// Arguments of `controlnet`.
#[derive(Debug, clap::Args)]
pub(crate) struct ControlNetArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    #[command(subcommand)]
    pub(crate) command: ControlNetCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ControlNetCommand {
    /// Upload a ControlNet from this machine; it replaces one of the same name
    Add {
        /// The name by which jobs use it
        #[arg(value_parser = new_name)]
        name: String,
        /// A safetensors or GGUF file of ControlNet Union or Tile for Z-Image
        file: PathBuf,
        #[command(flatten)]
        audit: AuditArgs,
    },
    /// List the ControlNets
    List {
        #[command(flatten)]
        stale: StaleArgs,
    },
    /// Remove a ControlNet; jobs that were already accepted keep it
    Remove {
        /// Its name
        name: String,
        #[command(flatten)]
        audit: AuditArgs,
    },
}

pub(crate) async fn run(context: &Context, command: ControlNetCommand) -> Result<Exit, Failure> {
    let (entries, text) = match command {
        ControlNetCommand::List { stale } => return list(context, stale).await,
        ControlNetCommand::Add { name, file, audit } => {
            let (head, bytes) = upload::head(&file)?;
            check_controlnet(&head, bytes).map_err(|fault| upload::unusable(&file, &fault))?;
            let (client, progress) =
                (upload::client(context, refused).await?, upload::progress(context));
            let before = client.controlnets().await.map_err(refused)?;
            let added = client.add_controlnet(&name, &file, &audit.author(), progress).await;
            let entries = added.map_err(|error| upload::failure(error, refused))?;
            let is_replaced = before.iter().any(|old| old.name == name && !entries.contains(old));
            let text = match is_replaced {
                true => format!("replaced the ControlNet {name}; earlier jobs keep the old file"),
                false => format!("added the ControlNet {name}"),
            };
            (entries, text)
        }
        ControlNetCommand::Remove { name, audit } => {
            let client = context.client(PATIENCE_CHANGE)?;
            let before = client.controlnets().await.map_err(refused)?;
            let after = client.remove_controlnet(&name, &audit.author()).await.map_err(refused)?;
            match before.iter().any(|entry| entry.name == name) {
                true => (after, format!("removed the ControlNet {name}")),
                false => (after, format!("no ControlNet is called {name}; nothing was changed")),
            }
        }
    };
    if context.output.is_json() {
        context.output.document(&Document::from(body(&entries, &Holders::default())))?;
    } else {
        context.output.line(&text)?;
    }
    Ok(Exit::Ok)
}

async fn list(context: &Context, stale: StaleArgs) -> Result<Exit, Failure> {
    let reader = Reader::new(context, stale).await?;
    let (entries, holders) =
        tokio::join!(reader.client.controlnets(), Holders::read(&reader.client));
    let entries = entries.map_err(refused)?;
    if context.output.is_json() {
        reader.document(context, body(&entries, &holders))?;
        return Ok(Exit::Ok);
    }
    let row = |ControlNetEntry { name, digest, bytes, .. }| {
        let stored_on = cell(holders.of("controlnet", &name));
        vec![name, size(bytes), format!("{digest:.DIGITS$}"), stored_on]
    };
    let rows: Vec<_> = entries.into_iter().map(row).collect();
    context.output.table(&["name", "size", "digest", "stored on"], &rows)?;
    holders.note_unresponsive();
    reader.told();
    Ok(Exit::Ok)
}

fn body(entries: &[ControlNetEntry], holders: &Holders) -> Body {
    Body::Controlnets {
        controlnets: entries.iter().map(|it| ControlNetView::new(it, holders)).collect(),
    }
}

fn new_name(text: &str) -> Result<String, String> {
    check_controlnet_name(text).map(|()| text.to_owned()).map_err(|error| error.to_string())
}

/// Converts an error, with hints about ControlNets instead of jobs.
fn refused(error: Error) -> Failure {
    let hint = match error {
        Error::NotFound { .. } => "`atelier controlnet list` lists the ControlNets",
        Error::UnknownChange { .. } => "check before retrying: `atelier controlnet list`",
        _ => return error.into(),
    };
    Failure::from(error).hinted([hint.to_owned()])
}
