//! `atelier pool`: lists, adds and removes pools. Also shows them for other commands.

use std::time::Duration;

use atelier_client::{Client, Denial, Error, POOLS_LEVEL, PoolInfo, Survey};
use clap::Subcommand;
use tokio::time::timeout;

use crate::cli::connection::args::StaleArgs;
use crate::cli::connection::context::{Context, PATIENCE_ASK, PATIENCE_CHANGE};
use crate::cli::connection::reader::{Reader, furthest};
use crate::cli::failure::{Exit, Failure};
use crate::cli::model::args::AuditArgs;
use crate::cli::output::format::OutputArgs;
use crate::cli::output::json::pool::PoolView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::{dash, joined, note};

/// How long `status` waits for the pools.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(2);
const HEADER: [&str; 9] =
    ["pool", "protocol", "workers", "slots", "queued", "leased", "limit", "oldest", "tenants"];

/// Arguments of `pool`.
#[derive(Debug, clap::Args)]
pub(crate) struct PoolArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
    #[command(subcommand)]
    pub(crate) command: PoolCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum PoolCommand {
    /// List the pools with their workers, jobs and tenants
    List(StaleArgs),
    /// Create a pool before its first worker does, so that jobs can wait for one
    Add {
        /// A name of letters, digits and .-_
        name: String,
        /// The API of its servers
        #[arg(long, value_parser = ["comfyui", "openai-images"], default_value = "comfyui")]
        protocol: String,
        #[command(flatten)]
        audit: AuditArgs,
    },
    /// Remove a pool that has no workers and no unfinished jobs
    Remove {
        /// Its name
        name: String,
        #[command(flatten)]
        audit: AuditArgs,
    },
}

pub(crate) async fn run(context: &Context, command: PoolCommand) -> Result<Exit, Failure> {
    let (changed, text) = match command {
        PoolCommand::List(stale) => return list(context, Reader::new(context, stale).await?).await,
        PoolCommand::Add { name, protocol, audit } => {
            let client = context.client(PATIENCE_CHANGE)?;
            let pool = client.add_pool(&name, &protocol, &audit.author()).await.map_err(refused)?;
            let tenants = dash(joined(&pool.tenants));
            (vec![pool], format!("pool {name} has protocol {protocol}, and admits: {tenants}"))
        }
        PoolCommand::Remove { name, audit } => {
            let client = context.client(PATIENCE_CHANGE)?;
            let mut pools = client.list_pools().await?;
            pools.retain(|pool| pool.name == name);
            if pools.is_empty() {
                (pools, format!("no pool is called {name}; nothing was changed"))
            } else {
                client.remove_pool(&name, &audit.author()).await.map_err(refused)?;
                (pools, format!("removed the pool {name}"))
            }
        }
    };
    if context.output.is_json() {
        context.output.document(&Document::from(body(&changed)))?;
    } else {
        context.output.line(&text)?;
    }
    Ok(Exit::Ok)
}

async fn list(context: &Context, reader: Reader) -> Result<Exit, Failure> {
    let pools = reader.client.list_pools().await?;
    if context.output.is_json() {
        reader.document(context, body(&pools))?;
        return Ok(Exit::Ok);
    }
    table(context, &pools)?;
    if pools.is_empty() {
        note("a pool is created by its first worker, or by `atelier pool add`");
    }
    reader.told();
    Ok(Exit::Ok)
}

fn body(pools: &[PoolInfo]) -> Body {
    Body::Pools { pools: pools.iter().map(PoolView::new).collect() }
}

pub(crate) fn table(context: &Context, pools: &[PoolInfo]) -> Result<(), Failure> {
    let row = |pool: &PoolInfo| {
        vec![
            pool.name.clone(),
            pool.protocol.clone(),
            pool.workers.to_string(),
            pool.slots.to_string(),
            pool.queued.to_string(),
            pool.leased.to_string(),
            pool.jobs_max.to_string(),
            dash(pool.oldest_ms.map(|ms| context.output.moment(ms))),
            pool.tenants.join(","),
        ]
    };
    context.output.table(&HEADER, &Vec::from_iter(pools.iter().map(row)))
}

/// Prints a table, with a last column for each row's pool if any row has one.
pub(crate) fn table_with_column<'a>(
    context: &Context,
    header: &[&str],
    rows: impl Iterator<Item = (Vec<String>, Option<&'a String>)>,
) -> Result<(), Failure> {
    let (mut rows, pools): (Vec<_>, Vec<_>) = rows.unzip();
    let mut header = header.to_vec();
    if pools.iter().any(Option::is_some) {
        header.push("pool");
        rows.iter_mut().zip(pools).for_each(|(row, pool)| row.push(dash(pool)));
    }
    context.output.table(&header, &rows)
}

/// Describes a pool in one line.
pub(crate) fn summary(pool: &PoolInfo) -> String {
    let PoolInfo { name, protocol, workers, slots, queued, leased, .. } = pool;
    format!(
        "pool {name} ({protocol}): {queued} queued, {leased} running; workers: {workers}, slots \
         ready: {slots}"
    )
}

/// Reads the pools for `status`; `None` on an older cluster, or on any error.
pub(crate) async fn details(context: &Context, survey: &Survey) -> Option<Vec<PoolInfo>> {
    let (address, _) = furthest(survey).filter(|(_, it)| it.features >= POOLS_LEVEL)?;
    let client = context.client_of(address, PATIENCE_ASK).ok()?;
    timeout(DETAILS_TIMEOUT, client.list_pools()).await.ok()?.ok()
}

/// Lists the pools; an older node has none.
pub(crate) async fn list_if_supported(client: &Client) -> Result<Vec<PoolInfo>, Error> {
    match client.list_pools().await {
        Err(Error::Conflict { .. }) => Ok(Vec::new()),
        pools => pools,
    }
}

/// Refuses a name that none of the caller's pools has.
pub(crate) async fn check_exists(client: &Client, name: &str) -> Result<(), Failure> {
    let names = Vec::from_iter(client.list_pools().await?.into_iter().map(|pool| pool.name));
    if names.iter().any(|it| it == name) {
        return Ok(());
    }
    let hint = joined(names).map(|names| format!("the pools are: {names}"));
    Err(Failure::new(Exit::NotFound, format!("there is no pool {name}")).hints(hint))
}

/// Converts an error, without the hints about jobs and roles that do not fit a pool.
pub(crate) fn refused(error: Error) -> Failure {
    match error {
        // The node's message has the remedy.
        Error::NotFound { .. } => Failure::from(error).hinted([]),
        _ if error.denial() == Some(Denial::PermissionDenied) => {
            Failure::from(error).hinted(["`atelier auth whoami` shows your role and tenant".into()])
        }
        error => error.into(),
    }
}
