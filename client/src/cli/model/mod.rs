//! `atelier model`: lists, adds and removes model versions, and rolls them out.

mod add;
pub(crate) mod args;
pub(crate) mod describe;
#[cfg(test)]
pub(crate) mod fixtures;
mod follow;
mod plan;
mod poll;
mod rollout;
mod status;
pub(crate) mod upload;

use std::time::Duration;

use atelier_client::{Error, MODEL_REGISTRY_LEVEL, Models, Survey};
use tokio::time::timeout;

use crate::cli::connection::context::{Context, PATIENCE_ASK, PATIENCE_CHANGE};
use crate::cli::connection::reader::{Reader, furthest};
use crate::cli::engine_warnings;
use crate::cli::failure::{Exit, Failure};
use crate::cli::holders::Holders;
use crate::cli::output::json::model::ModelsView;
use crate::cli::output::json::{Body, Document};
use args::ModelCommand;

/// How long the registry may delay a command that only adds details from it.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn run(context: &Context, command: ModelCommand) -> Result<Exit, Failure> {
    match command {
        ModelCommand::List(stale) => {
            let reader = Reader::new(context, stale).await?;
            let (models, holders) =
                tokio::join!(reader.client.models(), Holders::read(&reader.client));
            let print = |models: &Models| status::print_versions(context, models, &holders);
            show(context, &reader, models.map_err(refused)?, &holders, print)
        }
        ModelCommand::Status(stale) => {
            let reader = Reader::new(context, stale).await?;
            let models = reader.client.models().await.map_err(refused)?;
            engine_warnings::print(&reader.client).await;
            show(context, &reader, models, &Holders::default(), |it| status::print(context, it))
        }
        ModelCommand::Adopt { name, audit } => {
            let client = context.client(PATIENCE_CHANGE)?;
            let models = client.adopt_model(&name, &audit.author()).await.map_err(refused)?;
            let version = describe::version(&models, models.active.as_deref().unwrap_or_default());
            report(context, models, &format!("adopted {version}; it is active and pinned"))
        }
        ModelCommand::Add(args) => add::run(context, *args).await,
        ModelCommand::Remove { name, audit } => {
            let client = context.client(PATIENCE_CHANGE)?;
            let before = client.models().await.map_err(refused)?;
            let after = client.remove_model(&name, &audit.author()).await.map_err(refused)?;
            let text = match before.versions.iter().find(|it| after.version(&it.id).is_none()) {
                Some(removed) => format!("removed {}", describe::version(&before, &removed.id)),
                None => format!("there is no version {name}; nothing was changed"),
            };
            report(context, after, &text)
        }
        ModelCommand::Rollout(args) => rollout::start(context, args).await,
        ModelCommand::Promote(args) => rollout::promote(context, args).await,
        ModelCommand::Rollback(args) => rollout::roll_back(context, args).await,
    }
}

/// Reads the registry for `status` and `doctor`; `None` if the cluster has none, or on any error.
pub(crate) async fn details(context: &Context, survey: &Survey) -> Option<Models> {
    let (address, _) = furthest(survey).filter(|(_, it)| it.features >= MODEL_REGISTRY_LEVEL)?;
    let client = context.client_of(address, PATIENCE_ASK).ok()?;
    timeout(DETAILS_TIMEOUT, client.models()).await.ok()?.ok()
}

fn show(
    context: &Context,
    reader: &Reader,
    models: Models,
    holders: &Holders,
    print: impl Fn(&Models) -> Result<(), Failure>,
) -> Result<Exit, Failure> {
    if context.output.is_json() {
        reader.document(context, Body::Models(Box::new(ModelsView::new(&models, holders))))?;
    } else {
        print(&models)?;
        holders.note_unresponsive();
        reader.told();
    }
    Ok(Exit::Ok)
}

/// Prints the result of a change: the registry as a document, or else the text.
fn report(context: &Context, models: Models, text: &str) -> Result<Exit, Failure> {
    if context.output.is_json() {
        let view = ModelsView::new(&models, &Holders::default());
        context.output.document(&Document::from(Body::Models(Box::new(view))))?;
    } else {
        context.output.line(text)?;
    }
    Ok(Exit::Ok)
}

/// Converts an error, with hints about versions instead of jobs.
fn refused(error: Error) -> Failure {
    let hint = match error {
        Error::NotFound { .. } | Error::AlreadyExists { .. } => {
            "`atelier model list` lists the versions"
        }
        Error::Conflict { .. } => "`atelier model status` shows the versions and the rollout",
        Error::UnknownChange { .. } => "check before retrying: `atelier model status`",
        _ => return error.into(),
    };
    Failure::from(error).hinted([hint.to_owned()])
}
