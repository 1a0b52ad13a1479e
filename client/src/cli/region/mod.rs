//! `atelier region`: shows the regions, and chooses the primary and the active one.

pub(crate) mod args;
pub(crate) mod describe;
mod status;

use std::time::Duration;

use atelier_client::{Error, REGIONS_LEVEL, RegionsStatus, Survey};
use tokio::time::timeout;

use crate::cli::connection::context::{Context, PATIENCE_ASK, PATIENCE_CHANGE};
use crate::cli::connection::reader::{Reader, furthest};
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::region::RegionsView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::note;
use args::RegionCommand;

/// How long the regions may delay a command that only adds details from them.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn run(context: &Context, command: RegionCommand) -> Result<Exit, Failure> {
    let client = || context.client(PATIENCE_CHANGE);
    let changed = match command {
        RegionCommand::Status(stale) => {
            return show(context, Reader::new(context, stale).await?).await;
        }
        RegionCommand::SetPrimary { name, none: _, audit } => {
            client()?.set_primary_region(name.as_deref(), &audit.author()).await
        }
        RegionCommand::Switch { name, force, audit } => {
            client()?.switch_region(Some(&name), force, &audit.author()).await
        }
        RegionCommand::Failback { force, audit } => {
            client()?.switch_region(None, force, &audit.author()).await
        }
    };
    let regions = changed.map_err(refused)?;
    let active = regions.active.as_deref().and_then(|name| regions.region(name));
    if let Some(region) = active.filter(|region| !region.healthy) {
        let name = &region.name;
        note(&format!(
            "warning: {name} is not healthy, so the cluster fails over if another region is"
        ));
    }
    if context.output.is_json() {
        context
            .output
            .document(&Document::from(Body::Regions(Box::new(RegionsView::new(&regions)))))?;
    } else {
        context.output.line(&describe::active(&regions))?;
    }
    Ok(Exit::Ok)
}

/// Reads the regions for `status` and `doctor`; `None` on an older cluster, or on any error.
pub(crate) async fn details(context: &Context, survey: &Survey) -> Option<RegionsStatus> {
    let (address, _) = furthest(survey).filter(|(_, it)| it.features >= REGIONS_LEVEL)?;
    let client = context.client_of(address, PATIENCE_ASK).ok()?;
    timeout(DETAILS_TIMEOUT, client.regions()).await.ok()?.ok()
}

async fn show(context: &Context, reader: Reader) -> Result<Exit, Failure> {
    let regions = reader.client.regions().await.map_err(refused)?;
    if context.output.is_json() {
        reader.document(context, Body::Regions(Box::new(RegionsView::new(&regions))))?;
    } else {
        status::print(context, &regions)?;
        reader.told();
    }
    Ok(Exit::Ok)
}

/// Converts an error, with hints about regions instead of jobs.
fn refused(error: Error) -> Failure {
    let hint = match error {
        Error::NotFound { .. } | Error::Conflict { .. } => {
            "`atelier region status` shows the regions and their workers"
        }
        Error::UnknownChange { .. } => "check before retrying: `atelier region status`",
        _ => return error.into(),
    };
    Failure::from(error).hinted([hint.to_owned()])
}
