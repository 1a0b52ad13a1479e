//! Arguments of `atelier context`.

use clap::Subcommand;

use crate::cli::output::format::OutputArgs;

/// Reads a name that can be typed, printed, and told from a path.
fn context_name(text: &str) -> Result<String, String> {
    let is_odd = |letter: char| letter.is_control() || letter == '/' || letter == '\\';
    match text.trim() {
        name if name.is_empty() || name != text || text.contains(is_odd) => {
            Err("expected a name without slashes, control characters or blanks around it".into())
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
    /// List the clusters that have a name here
    List,
    /// Give a cluster a name, or change where it is; --region goes with it
    Add {
        /// Its name
        #[arg(value_parser = context_name)]
        name: String,
        /// Its peers
        #[arg(id = "urls", required = true, value_name = "URL")]
        endpoints: Vec<String>,
    },
    /// Speak with this cluster where no --endpoints are given
    Use {
        /// Its name
        name: String,
    },
    /// Forget a name
    Remove {
        /// Its name
        name: String,
    },
}
