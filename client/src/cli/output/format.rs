//! The output formats and the `-o` flag.

use clap::ValueEnum;

/// Where help puts what every command takes.
pub(crate) const HEADING: &str = "Cluster and output";

/// `-o json`, for every command that has no file to write.
#[derive(Debug, clap::Args)]
pub(crate) struct OutputArgs {
    /// Same as --format
    #[arg(
        short = 'o',
        long,
        global = true,
        help_heading = HEADING,
        value_enum,
        value_name = "FORMAT"
    )]
    pub(crate) output: Option<Format>,
}

/// How results are printed. Without a word on each variant, so that help stays on one line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    Text,
    Json,
    Yaml,
    Name,
}
