//! `atelier webhook`: prints the signing secret, and repeats deliveries.

use std::collections::BTreeSet;

use atelier_client::{JobId, WebhookSecret};
use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;

use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::format::OutputArgs;
use crate::cli::output::json::job::JobView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::note;

#[derive(Debug, clap::Args)]
pub(crate) struct WebhookArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    #[command(subcommand)]
    pub(crate) command: WebhookCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum WebhookCommand {
    /// Print the secret that signs a tenant's webhooks
    Secret {
        /// The tenant; any but your own needs the role admin [default: your own]
        #[arg(long, value_parser = NonEmptyStringValueParser::new())]
        tenant: Option<String>,
    },
    /// Deliver the webhooks of finished jobs again
    Redeliver {
        /// Job ids
        #[arg(required = true, value_name = "JOB")]
        ids: Vec<JobId>,
    },
}

pub(crate) async fn run(context: &Context, command: WebhookCommand) -> Result<Exit, Failure> {
    match command {
        WebhookCommand::Secret { tenant } => secret(context, &tenant.unwrap_or_default()).await,
        WebhookCommand::Redeliver { ids } => redeliver(context, BTreeSet::from_iter(ids)).await,
    }
}

async fn secret(context: &Context, tenant: &str) -> Result<Exit, Failure> {
    let client = context.client(PATIENCE_CHANGE)?;
    let WebhookSecret { tenant, secret, .. } = client.webhook_secret(tenant).await?;
    if context.output.is_json() {
        context.output.document(&Document::from(Body::WebhookSecret { tenant, secret }))?;
    } else {
        context.output.line(&secret)?;
        note(&format!("this secret signs the webhooks of the tenant {tenant}"));
    }
    Ok(Exit::Ok)
}

async fn redeliver(context: &Context, ids: BTreeSet<JobId>) -> Result<Exit, Failure> {
    let client = context.client(PATIENCE_CHANGE)?;
    let (mut scheduled, mut refused) = (Vec::new(), Vec::new());
    for &id in &ids {
        match client.redeliver_webhook(id).await.map_err(Failure::from) {
            Ok(job) => scheduled.push(job),
            Err(failure) if ids.len() == 1 => return Err(failure),
            Err(failure) => {
                // Any other cause would also stop the remaining jobs, each after a timeout.
                let is_of_job =
                    matches!(failure.exit, Exit::Conflict | Exit::NotFound | Exit::Usage);
                refused.push((id, failure));
                if !is_of_job {
                    break;
                }
            }
        }
    }
    if context.output.is_json() {
        let (total, jobs) = (scheduled.len() as u64, scheduled.iter().map(JobView::from).collect());
        context.output.document(&Document::from(Body::Jobs { jobs, total, next: None }))?;
    } else if !scheduled.is_empty() {
        let rows = scheduled.iter().filter_map(|job| {
            job.webhook().map(|it| vec![job.id().to_string(), it.state.to_string(), it.url])
        });
        context.output.table(&["job", "state", "webhook"], &Vec::from_iter(rows))?;
    }
    let Some((_, last)) = refused.last() else { return Ok(Exit::Ok) };
    let exit = if scheduled.is_empty() { last.exit } else { Exit::Partial };
    let what = format!("scheduled only {} of {} deliveries", scheduled.len(), ids.len());
    let reasons = refused.into_iter().map(|(id, failure)| format!("{id}: {}", failure.what));
    Err(Failure::new(exit, what).why(reasons))
}
