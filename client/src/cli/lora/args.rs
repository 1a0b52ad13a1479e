//! Arguments of `atelier lora`.

use std::path::PathBuf;

use atelier_client::check_lora_name;
use clap::Subcommand;

use crate::cli::connection::args::StaleArgs;
use crate::cli::model::args::AuditArgs;
use crate::cli::output::format::OutputArgs;

/// Arguments of `lora`.
#[derive(Debug, clap::Args)]
pub(crate) struct LoraArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    #[command(subcommand)]
    pub(crate) command: LoraCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum LoraCommand {
    /// Upload a LoRA from this machine; it replaces one of the same name
    Add {
        /// The name by which jobs use it
        #[arg(value_parser = new_name)]
        name: String,
        /// A safetensors file, or a PEFT folder with adapter_model.safetensors
        file: PathBuf,
        #[command(flatten)]
        audit: AuditArgs,
    },
    /// List the registered LoRAs and those in the nodes' loras/ folders
    List {
        /// Have every node list its loras/ folder again
        #[arg(long)]
        refresh: bool,
        #[command(flatten)]
        stale: StaleArgs,
    },
    /// Remove a registered LoRA; jobs that were already accepted keep it
    Remove {
        /// Its name
        name: String,
        #[command(flatten)]
        audit: AuditArgs,
    },
}

fn new_name(text: &str) -> Result<String, String> {
    check_lora_name(text).map(|()| text.to_owned()).map_err(|error| error.to_string())
}
