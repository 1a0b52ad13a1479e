//! The flags for the named options, which come from the table in `atelier_prompt::options`.
//! Batch files have the same names as columns.

use std::collections::BTreeMap;
use std::path::PathBuf;

use atelier_prompt::options::{self, Parameter, Values};
use atelier_proto::client::v1 as wire;
use clap::{Arg, ArgMatches, Command, value_parser};

const CONTROL_IMAGE_HELP: &str = "Image for the ControlNet, such as edges, a depth map or a pose; \
     its size is the default output size";

/// The options as text that has been checked.
#[derive(Clone, Debug, Default)]
pub(crate) struct NamedOptions {
    pub(crate) control_image: Option<PathBuf>,
    texts: BTreeMap<&'static str, String>,
}

impl NamedOptions {
    /// Lists the options that are set.
    pub(crate) fn values(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.texts.iter().map(|(name, text)| (*name, text.as_str()))
    }

    /// Sets one of [`options::named`].
    pub(crate) fn set(&mut self, name: &'static str, text: &str) -> Result<(), String> {
        let text = checked(name, text).map_err(|why| format!("{name}: {why}, got {text:?}"))?;
        self.texts.insert(name, text);
        Ok(())
    }
}

impl clap::Args for NamedOptions {
    fn augment_args(command: Command) -> Command {
        let control_image = Arg::new("control_image")
            .long("control-image")
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf))
            .help(CONTROL_IMAGE_HELP)
            .help_heading(options::Group::ControlNet.title());
        command.arg(control_image).args(options::named().map(flag))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for NamedOptions {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut named = Self::default();
        named.update_from_arg_matches(matches)?;
        Ok(named)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let given = |name: &'static str| Some((name, matches.get_one::<String>(name)?.clone()));
        self.texts.extend(options::named().filter_map(|option| given(option.name)));
        if let Some(path) = matches.get_one::<PathBuf>("control_image") {
            self.control_image = Some(path.clone());
        }
        Ok(())
    }
}

fn flag(option: &'static Parameter) -> Arg {
    // clap keeps only static names.
    let long: &'static str = option.name.replace('_', "-").leak();
    let value_name = match option.values {
        Values::Choice(_) => "NAME",
        Values::ControlNet(_) => "NAME:SCALE",
        Values::Side(_) => "PIXELS",
        Values::Integer(_) => "N",
        _ => "NUMBER",
    };
    let default = option.default.map(|text| format!(" [default: {text}]")).unwrap_or_default();
    Arg::new(option.name)
        .long(long)
        .value_name(value_name)
        .value_parser(move |text: &str| checked(option.name, text))
        .allow_negative_numbers(true)
        .help(format!("{}: {}{default}", option.help, option.expected()))
        .help_heading(option.group.title())
}

/// Checks a value as the cluster does.
fn checked(name: &str, text: &str) -> Result<String, String> {
    match options::set(&mut wire::TextToImage::default(), name, text) {
        Ok(()) => Ok(text.to_owned()),
        Err(error) => Err(format!("expected {}", error.expected)),
    }
}
