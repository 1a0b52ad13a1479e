//! `atelier auth recover`: creates an admin key with the cluster token.

use std::path::Path;

use atelier_client::{ApiKey, Client, Options};

use super::args::RecoverArgs;
use super::keys::{check_name, not_created, print_new};
use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::connection::tls::TlsFiles;
use crate::cli::failure::{Exit, Failure};

/// Overrides the configuration file, as it does for a node.
const VARIABLE: &str = "ATELIER_CLUSTER_TOKEN";

pub(super) async fn run(context: &Context, args: RecoverArgs) -> Result<Exit, Failure> {
    let node = args.config.as_deref().map(read_config).transpose()?.unwrap_or_default();
    let token = cluster_token(&node, args.config.as_deref())?;
    let (given, of_node) = (&context.connection.tls, TlsFiles::of_node(&node));
    let key = ApiKey::generate()?;
    let name = args.name.unwrap_or_else(|| format!("recovered-{}", key.id()));
    check_name(&name)?;
    // No API key is sent: the saved one may be revoked, which would fail the request.
    let options = Options {
        deadline: context.connection.timeout.unwrap_or(PATIENCE_CHANGE),
        learn_members: false,
        tls: if given.are_none() { of_node.read()? } else { given.read()? },
        ..Options::default()
    };
    let client = Client::connect(&context.connection.endpoints, options)?;
    match client.recover_admin(&token, &key, &name, &args.audit.author()).await {
        Ok(info) => print_new(context, &key, info, None),
        Err(error) if error.denial().is_some() => {
            Err(Failure::new(Exit::Failed, "the cluster token was not accepted")
                .why([error.to_string()])
                .hint("use the configuration of a node of the cluster that --endpoints selects"))
        }
        Err(error) => Err(not_created(&name, error)),
    }
}

fn cluster_token(node: &toml::Table, config: Option<&Path>) -> Result<String, Failure> {
    let of_file = node.get("cluster_token").and_then(toml::Value::as_str).map(str::to_owned);
    let of_environment = std::env::var(VARIABLE).ok().map(|token| token.trim().to_owned());
    of_environment.into_iter().chain(of_file).find(|token| !token.is_empty()).ok_or_else(|| {
        let what = match config {
            Some(path) => format!("{} has no cluster_token", path.display()),
            None => "the cluster token is missing".to_owned(),
        };
        Failure::new(Exit::Usage, what)
            .hint(format!("name a node's configuration with --config FILE, or set {VARIABLE}"))
    })
}

fn read_config(path: &Path) -> Result<toml::Table, Failure> {
    let unreadable = |why: String| {
        Failure::new(Exit::Usage, format!("cannot read {}: {why}", path.display()))
            .hint("--config takes the TOML file or the bundle of a node; run this as a user who may read it")
    };
    let text = atelier_files::text::read(path).map_err(|error| unreadable(error.to_string()))?;
    // The whole error would quote the line, which may be the token's.
    let parse =
        |text: &str| text.parse::<toml::Table>().map_err(|it| unreadable(it.message().into()));
    let file = parse(&text)?;
    // A bundle holds the configuration as a text.
    file.get("config").and_then(toml::Value::as_str).map_or_else(|| Ok(file.clone()), parse)
}
