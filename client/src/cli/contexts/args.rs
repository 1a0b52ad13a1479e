//! Arguments of `atelier context`.

use clap::Subcommand;

use crate::cli::output::format::OutputArgs;

/// Reads a name that can be typed, printed, and told from a path.
fn context_name(text: &str) -> Result<String, String> {
    let is_odd = |letter: char| letter.is_control() || letter == '/' || letter == '\\';
    match text.trim() {
        name if name.is_empty() || name != text || text.contains(is_odd) => {
            Err("expected a name without slashes, control characters or surrounding spaces".into())
        }
        _ => Ok(text.to_owned()),
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct ContextArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    #[command(subcommand)]
    pub(crate) command: ContextCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// List saved contexts
    List,
    /// Save or replace a context, including the API key, --region and the TLS flags
    Add {
        /// Context name
        #[arg(value_parser = context_name)]
        name: String,
        /// gRPC addresses of the cluster's nodes
        #[arg(id = "urls", required = true, value_name = "URL")]
        endpoints: Vec<String>,
    },
    /// Select the context to use when --endpoints is not given
    Use {
        /// Context name
        name: String,
    },
    /// Delete a context
    Remove {
        /// Context name
        name: String,
    },
}
