//! The layout of `atelier --help` and `atelier generate -h`.

use std::fmt::Write as _;

use clap::Command;

/// The commands by task, in the order of the help.
const GROUPS: &[(&str, &[&str])] = &[
    ("Generate images", &["demo", "generate", "job", "workflow", "webhook"]),
    ("Manage models", &["model", "lora", "controlnet", "pool"]),
    ("Monitor a cluster", &["status", "doctor", "top", "queue", "usage"]),
    ("Set up a cluster", &["cluster", "deploy", "member", "worker", "config"]),
    ("Control access and data", &["key", "auth", "erase"]),
    ("Prepare for failures and load", &["backup", "region", "drill", "bench"]),
    ("Set up this program", &["context", "completions", "man"]),
];

pub(crate) const GENERATE_EXAMPLES: &str = r#"Examples:
  atelier generate "a red fox in the snow" -o fox.png
  atelier generate "a harbour at dawn" --size 1920x1080 --images 4
  atelier generate "a straw hat" --image me.jpg --mask hat.png"#;

const GENERATE_SHORT: &str = "\
{about}

{usage-heading} {usage}

Common options:
  -o, --output <FILE>       Where to save the image [default: JOB_ID.png]
      --size <WxH>          Size in pixels [default: the model's]
      --images <N>          Number of images [default: 1]
      --seed <SEED>         The same seed gives the same image; -1 is random
      --lora <NAME:WEIGHT>  Apply a LoRA that `atelier lora list` shows
      --from <FILE>         Reuse the prompt and the parameters of an image
      --help                Show all options

Input image:
      --image <FILE>        Start from this image (img2img)
      --mask <FILE>         Change only the light areas of this mask
      --strength <NUMBER>   How much changes, 0.001 to 1 [default: 0.6]{after-help}";

/// Lists the commands by task. clap itself has only one heading for them.
pub(crate) fn grouped(root: Command) -> Command {
    let (header, literal) = (*root.get_styles().get_header(), *root.get_styles().get_literal());
    let mut template = String::from("{about}\n\n{usage-heading} {usage}\n");
    for (title, names) in GROUPS {
        let _ = writeln!(template, "\n{header}{title}:{header:#}");
        for name in *names {
            let about = root.find_subcommand(name).and_then(Command::get_about);
            let about = about.expect("a group lists only commands, and each has its help");
            let _ = writeln!(template, "  {literal}{name:<12}{literal:#} {about}");
        }
    }
    let _ = write!(template, "\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    root.help_template(template)
}

/// Makes the help of `generate` fit one screen. clap's `hide_short_help` cannot hide the global
/// flags from one command, and would spread each option of `--help` over three lines.
pub(crate) fn shortened(root: Command) -> Command {
    root.mut_subcommand("generate", |generate| generate.help_template(GENERATE_SHORT))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::args::Args;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let root = Args::command();
        let mut commands = Vec::from_iter(root.get_subcommands().map(Command::get_name));
        let mut listed = Vec::from_iter(GROUPS.iter().flat_map(|(_, names)| *names).copied());
        assert_eq!(listed[..2], ["demo", "generate"]);

        commands.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, commands);
    }

    #[test]
    fn the_short_help_of_generate_has_real_flags_and_valid_examples() {
        let root = Args::command();
        let generate = root.find_subcommand("generate").unwrap();
        let flags = GENERATE_SHORT.split_whitespace().filter_map(|word| word.strip_prefix("--"));
        for flag in flags.filter(|flag| *flag != "help") {
            assert!(generate.get_arguments().any(|it| it.get_long() == Some(flag)), "{flag}");
        }

        for example in GENERATE_EXAMPLES.lines().skip(1) {
            let parts = Vec::from_iter(example.split('"'));
            let words = parts[0].split_whitespace().chain([parts[1]]);
            root.clone().try_get_matches_from(words.chain(parts[2].split_whitespace())).unwrap();
        }
    }
}
