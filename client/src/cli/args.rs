//! The root of the command tree, from which parsing, help, man pages and the reference are made.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{ColorChoice, CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::cli::auth::args::{AuthArgs, KeyArgs};
use crate::cli::backup::args::BackupArgs;
use crate::cli::bench::BenchArgs;
use crate::cli::cluster::args::{ClusterArgs, ClusterCommand, StatusArgs};
use crate::cli::config::args::ConfigArgs;
use crate::cli::connection::args::Connection;
use crate::cli::contexts::args::ContextArgs;
use crate::cli::controlnet::ControlNetArgs;
use crate::cli::demo::args::DemoArgs;
use crate::cli::deploy::args::DeployArgs;
use crate::cli::doctor::args::DoctorArgs;
use crate::cli::drill::args::DrillArgs;
use crate::cli::erase::EraseArgs;
use crate::cli::guesses::GUESSES;
use crate::cli::help;
use crate::cli::job::args::{GenerateArgs, JobArgs, JobCommand};
use crate::cli::lora::args::LoraArgs;
use crate::cli::manual::{CompletionsArgs, ManArgs};
use crate::cli::member::args::{MemberArgs, MemberCommand};
use crate::cli::model::args::{ModelArgs, ModelCommand};
use crate::cli::output::format::Format;
use crate::cli::pool::{PoolArgs, PoolCommand};
use crate::cli::queue::args::{QueueArgs, QueueCommand};
use crate::cli::region::args::{RegionArgs, RegionCommand};
use crate::cli::top::args::TopArgs;
use crate::cli::usage::UsageArgs;
use crate::cli::webhook::WebhookArgs;
use crate::cli::worker::args::{WorkerArgs, WorkerCommand};
use crate::cli::workflow::args::WorkflowArgs;

const EXIT_CODES: &str = "\
Exit codes: 0 ok, 1 failed, 2 usage, 3 not found, 4 conflict or precondition, 5 unavailable or no
quorum, 6 timeout, 7 partial (some nodes did not respond, some jobs were rejected, or a backup
lacks images), 130 interrupted.
Results go to standard output, everything else to standard error. Tables are tab-separated when
standard output is not a terminal.";

/// Generate images on an Atelier cluster, and operate the cluster.
#[derive(Debug, Parser)]
#[command(name = "atelier", version, after_help = EXIT_CODES)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(crate) connection: Connection,
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Args {
    /// Reads the arguments of this process. A wrong use ends it with code 2, help and version with
    /// 0: clap's own habit and ours.
    pub(crate) fn read() -> Self {
        Self::of(std::env::args_os()).unwrap_or_else(|error| {
            use ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand as HelpWanted;
            if !error.use_stderr() || error.kind() == HelpWanted {
                error.exit();
            }
            // The usage beside an error lists what was given, and takes what the environment gives
            // for that as well, as if it were required. So the error is made anew without it.
            let bare = Self::parser().mut_args(|arg| match arg.get_env() {
                Some(_) => arg.env("").hide_env(true),
                None => arg,
            });
            let error = bare.try_get_matches_from(std::env::args_os()).err().unwrap_or(error);
            with_output_tip(atelier_suggest::correct(error, GUESSES)).exit()
        })
    }

    /// Help and errors are printed before the arguments are known, so the flags that affect them are
    /// looked for first.
    fn parser() -> clap::Command {
        let has = |flag: &str| std::env::args_os().any(|word| word == flag);
        let color = if has("--no-color") { ColorChoice::Never } else { ColorChoice::Auto };
        let root = help::grouped(Self::command()).color(color);
        if has("-h") { help::shortened(root) } else { root }
    }

    /// Reads these words and the environment. What a flag names wins over what the environment
    /// names: `--context` over ATELIER_ENDPOINTS, `--endpoints` over ATELIER_CONTEXT.
    fn of(
        words: impl IntoIterator<Item = impl Into<OsString> + Clone>,
    ) -> clap::error::Result<Self> {
        let mut command = Self::parser();
        let matches = command.try_get_matches_from_mut(words)?;
        let mut args =
            Self::from_arg_matches(&matches).map_err(|error| error.format(&mut command))?;
        let is_flag = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
        // A variable that is set to nothing is as one that is not set.
        let is_blank = |text: &String| text.trim().is_empty();
        if !is_flag("endpoints") && args.connection.endpoints.iter().all(is_blank) {
            args.connection.endpoints.clear();
        }
        match (is_flag("endpoints"), is_flag("context")) {
            (true, true) => {
                let what = "--endpoints and --context both select a cluster; use only one";
                return Err(command.error(ErrorKind::ArgumentConflict, what));
            }
            (true, false) => args.connection.context = None,
            (false, true) => args.connection.endpoints.clear(),
            (false, false) => {}
        }
        if args.connection.watch && !args.command.can_be_watched() {
            let what = "--watch works only with status, job list, job show, member list, worker \
                 list, pool list, model status, region status and queue stats";
            return Err(command.error(ErrorKind::ArgumentConflict, what));
        }
        Ok(args)
    }

    /// The format asked for, by `--format` or by a command's `-o`.
    pub(crate) fn format(&self) -> Format {
        let alias = match &self.command {
            Command::Job(args) => args.format(),
            Command::Workflow(args) => args.format(),
            Command::Webhook(args) => args.output.output,
            Command::Pool(args) => args.output.output,
            Command::Member(args) => args.output.output,
            Command::Worker(args) => args.output.output,
            Command::Model(args) => args.output.output,
            Command::Region(args) => args.output.output,
            Command::Controlnet(args) => args.output.output,
            Command::Lora(args) => args.output.output,
            Command::Key(args) => args.output.output,
            Command::Auth(args) => args.output.output,
            Command::Queue(args) => args.output.output,
            Command::Usage(args) => args.output.output,
            Command::Erase(args) => args.output.output,
            Command::Config(args) => args.output.output,
            Command::Status(args) => args.output.output,
            Command::Top(args) => args.output.output,
            Command::Bench(args) => args.output.output,
            Command::Cluster(args) => args.output.output,
            Command::Backup(args) => args.output.output,
            Command::Doctor(args) => args.output.output,
            Command::Drill(args) => args.output.output,
            Command::Context(args) => args.output.output,
            Command::Generate(_) | Command::Demo(_) | Command::Deploy(_) => None,
            Command::Completions(_) | Command::Man(_) => None,
        };
        alias.unwrap_or(self.connection.format)
    }
}

/// Explains an invalid `-o`, which is a file for `generate` and a format everywhere else.
fn with_output_tip(mut error: clap::Error) -> clap::Error {
    let argument = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    if error.kind() == ErrorKind::InvalidValue && argument == "--output <FORMAT>" {
        let tip = "-o selects the output format here; only `generate` and `job fetch` take a file";
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Generate an image from a prompt and wait for it
    #[command(after_help = help::GENERATE_EXAMPLES)]
    Generate(Box<GenerateArgs>),
    /// Submit, list, watch, fetch, cancel, retry, delete and purge jobs
    Job(JobArgs),
    /// Run a ComfyUI workflow on a pool
    Workflow(Box<WorkflowArgs>),
    /// Print the secret that signs webhooks, or deliver a webhook again
    Webhook(WebhookArgs),
    /// List, add and remove pools of ComfyUI and other image servers
    Pool(PoolArgs),
    /// Show queue statistics, pause or resume the queue, or set its limits
    Queue(QueueArgs),
    /// Show each tenant's jobs, images, engine time and tokens
    Usage(UsageArgs),
    /// Erase a job or a tenant for good, with its inputs, images and kept results
    Erase(EraseArgs),
    /// Show, change and revert cluster settings, and read the audit log
    Config(ConfigArgs),
    /// Show the status of every node
    Status(StatusArgs),
    /// Show a live view of members, queue and running jobs
    Top(TopArgs),
    /// Initialise, verify, back up or recover a cluster, or transfer leadership
    Cluster(ClusterArgs),
    /// List and verify backups
    Backup(BackupArgs),
    /// List, add, promote, replace, drain, label and remove members
    Member(MemberArgs),
    /// List ephemeral workers, or create a token that starts them
    Worker(WorkerArgs),
    /// Show the regions and worker health, set the primary region, switch or fail back
    Region(RegionArgs),
    /// List, add, roll out and roll back model versions
    Model(ModelArgs),
    /// Add, list and remove LoRAs
    Lora(LoraArgs),
    /// Add, list and remove ControlNets
    Controlnet(ControlNetArgs),
    /// Create, list, limit and revoke API keys
    Key(KeyArgs),
    /// Show who you are, set anonymous access, or recover from a lost admin key
    Auth(AuthArgs),
    /// Install a node or worker, issue a certificate, or configure a load balancer
    Deploy(DeployArgs),
    /// Diagnose problems and suggest remedies; exit code 0 healthy, 1 warnings, 2 failures
    Doctor(DoctorArgs),
    /// Rehearse the loss of a node or a region, and report recovery time and data loss
    Drill(Box<DrillArgs>),
    /// Save and select named connection settings
    Context(ContextArgs),
    /// Print a shell completion script
    Completions(CompletionsArgs),
    /// Print the man page: atelier man | man -l -
    Man(ManArgs),
    /// Start a local cluster and generate an image
    Demo(Box<DemoArgs>),
    /// Load-test a cluster
    Bench(BenchArgs),
}

impl Command {
    /// Whether it speaks with a cluster at all.
    pub(crate) const fn asks_a_cluster(&self) -> bool {
        !matches!(self, Self::Context(_) | Self::Completions(_) | Self::Man(_) | Self::Demo(_))
    }

    fn can_be_watched(&self) -> bool {
        match self {
            Self::Status(_) => true,
            Self::Cluster(args) => matches!(args.command, ClusterCommand::Status { .. }),
            Self::Job(args) => {
                matches!(args.command, JobCommand::List(_) | JobCommand::Show { .. })
            }
            Self::Member(args) => matches!(args.command, MemberCommand::List { .. }),
            Self::Worker(args) => matches!(args.command, WorkerCommand::List(_)),
            Self::Pool(args) => matches!(args.command, PoolCommand::List(_)),
            Self::Model(args) => matches!(args.command, ModelCommand::Status(_)),
            Self::Region(args) => matches!(args.command, RegionCommand::Status(_)),
            Self::Queue(args) => matches!(args.command, QueueCommand::Stats { .. }),
            _ => false,
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use super::*;

    #[test]
    fn the_definition_is_sound() {
        Args::command().debug_assert();
    }

    /// Calls `check` with each argument of each command.
    fn each_argument(command: &clap::Command, check: &mut impl FnMut(&str, &clap::Arg)) {
        command.get_arguments().for_each(|argument| check(command.get_name(), argument));
        command.get_subcommands().for_each(|command| each_argument(command, check));
    }

    #[test]
    fn why_and_reason_are_accepted_together() {
        let mut found = 0;
        each_argument(&Args::command(), &mut |command, argument| {
            let mut names = argument.get_all_aliases().unwrap_or_default();
            names.extend(argument.get_long());
            assert_eq!(names.contains(&"why"), names.contains(&"reason"), "{command}");
            found += usize::from(names.contains(&"why"));
        });
        assert!(found > 0);
    }

    #[test]
    fn leased_and_running_are_accepted_together() {
        let mut found = 0;
        each_argument(&Args::command(), &mut |command, argument| {
            let values = argument.get_possible_values();
            let takes = |word| values.iter().any(|value| value.matches(word, false));
            let is_phase = argument.get_id() == "phase" || takes("leased") || takes("running");
            assert_eq!(is_phase, takes("leased") && takes("running"), "{command}");
            found += usize::from(is_phase);
        });
        assert!(found > 0);
    }

    #[test]
    fn o_is_a_file_to_generate_and_a_format_to_the_rest() {
        let format = |words: &[&str]| Args::try_parse_from(words).map(|args| args.format()).ok();
        assert_eq!(format(&["atelier", "generate", "x", "-o", "json"]), Some(Format::Text));
        assert_eq!(format(&["atelier", "job", "list", "-o", "json"]), Some(Format::Json));
        assert_eq!(format(&["atelier", "status", "-o", "json"]), Some(Format::Json));
        assert_eq!(format(&["atelier", "--format", "json", "generate", "x"]), Some(Format::Json));
        assert_eq!(format(&["atelier", "generate", "x", "--format", "json"]), Some(Format::Json));
        assert_eq!(format(&["atelier", "status", "-o", "cat.png"]), None);
    }
}
