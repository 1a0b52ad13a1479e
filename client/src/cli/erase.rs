//! `atelier erase`: deletes a job or a tenant for good, and says what still holds it.

use std::time::Duration;

use atelier_client::{Author, Client, ErasureProgress, ErasureScope, JobId, StoredBackup};
use clap::builder::NonEmptyStringValueParser;
use serde::Serialize;
use tokio::time::Instant;

use crate::cli::backup::list::gather_within;
use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::failure::{Exit, Failure, reason};
use crate::cli::operator::{confirm, who};
use crate::cli::output::format::OutputArgs;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::{named, note, rfc3339};

/// How long the command waits for the nodes, unless `--timeout` is given.
const WAIT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(500);
/// How long it waits for a node's list of backups.
const LIST_WAIT: Duration = Duration::from_secs(20);

#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("scope").required(true).multiple(true)))]
pub(crate) struct EraseArgs {
    /// Erase this job, even if it is running or kept
    #[arg(long, value_name = "ID", group = "scope")]
    job: Option<JobId>,
    /// Erase all jobs and uploads of this tenant; with --job, only that job of this tenant
    #[arg(long, group = "scope", value_parser = NonEmptyStringValueParser::new())]
    tenant: Option<String>,
    /// Show what would be erased, without erasing it
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, conflicts_with = "dry_run")]
    yes: bool,
    /// Reason to record in the audit log
    #[arg(long, alias = "why", value_name = "WHY", default_value = "", hide_default_value = true)]
    reason: String,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// A backup that may still hold what was erased.
#[derive(Debug, Serialize)]
pub(crate) struct RemainingBackup {
    place: String,
    made_ms: u64,
    kept_until_ms: Option<u64>,
}

pub(crate) async fn run(context: &Context, args: EraseArgs) -> Result<Exit, Failure> {
    let client = context.client(PATIENCE_CHANGE)?;
    let scope = client.plan_erasure(args.tenant.as_deref(), args.job).await?;
    if (scope.jobs, scope.kept_jobs, scope.named_files) == (0, Some(0), 0) {
        note("warning: no such job was found; check the spelling, unless it was deleted earlier");
    }
    if scope.shares_kept_jobs {
        note(
            "warning: this cluster was restored, so it also erases what its original has kept; \
             do not erase in a copy while the original still uses the same storage",
        );
    }
    if args.dry_run {
        note("dry run: nothing was changed");
        return report(context, &scope, "would erase", Outcome::Planned).await;
    }
    if !args.yes {
        note(&format!("this permanently erases {}", describe(&scope)));
        let word = scope.job.map_or(scope.tenant.clone(), |job| job.to_string());
        confirm(&word, "to erase it", "nothing was erased").await?;
    }

    client.erase(&scope, &Author { who: who(), why: args.reason, at_ms: 0 }).await?;
    let continues = "the erasure continues by itself; `atelier doctor` reports it if it stalls";
    context.say_on_interrupt(continues.to_owned());
    let timeout = context.connection.timeout.unwrap_or(WAIT);
    let waited = wait(&client, &scope, timeout).await.map_err(|failure| failure.hint(continues))?;
    let Some(progress) = waited else {
        return report(context, &scope, "erased", Outcome::Complete).await;
    };

    report(context, &scope, "began to erase", Outcome::Pending).await?;
    let why = match progress.has_jobs {
        true => "the cluster is still deleting the jobs".to_owned(),
        false => format!(
            "the jobs are deleted, but their data may remain on {} or in object storage",
            named(&progress.awaited)
        ),
    };
    Err(Failure::new(Exit::Partial, "the erasure is not complete yet").why([why]).hint(continues))
}

/// Returns `None` once the erasure is complete, or its progress at the timeout.
async fn wait(
    client: &Client,
    scope: &ErasureScope,
    timeout: Duration,
) -> Result<Option<ErasureProgress>, Failure> {
    let deadline = Instant::now() + timeout;
    loop {
        let progress = client.erasure_progress(scope).await?;
        if progress.is_none() || Instant::now() >= deadline {
            return Ok(progress);
        }
        tokio::time::sleep(POLL).await;
    }
}

/// How far the command has come.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Outcome {
    Planned,
    Pending,
    Complete,
}

async fn report(
    context: &Context,
    scope: &ErasureScope,
    verb: &str,
    outcome: Outcome,
) -> Result<Exit, Failure> {
    let (backups, exit) = match gather_within(context, LIST_WAIT).await {
        Ok(listed) => listed,
        Err(failure) if failure.exit == Exit::Usage => (Vec::new(), Exit::Ok),
        Err(failure) => {
            note(&format!("warning: backups may still hold this data: {}", reason(&failure)));
            (Vec::new(), Exit::Partial)
        }
    };
    let remaining = |StoredBackup { place, made_ms, kept_until_ms, .. }| RemainingBackup {
        place,
        made_ms,
        kept_until_ms,
    };
    let backups = Vec::from_iter(backups.into_iter().map(remaining));

    if context.output.is_json() {
        let ErasureScope { tenant, job, jobs, kept_jobs, named_files, versioned_storage, .. } =
            scope.clone();
        let job = job.map(|job| job.to_string());
        let body = Body::Erasure {
            outcome,
            tenant,
            job,
            jobs,
            kept_jobs,
            named_files,
            backups,
            versioned_storage,
        };
        context.output.document(&Document::from(body))?;
        return Ok(exit);
    }

    context.output.line(&format!("{verb} {}", describe(scope)))?;
    if let Some(storage) = &scope.versioned_storage {
        note(&format!(
            "{storage} keeps old versions of deleted objects; kept jobs stay readable there until a \
             lifecycle rule expires noncurrent versions, or you delete those"
        ));
    }
    if !backups.is_empty() {
        note("these backups may still hold it; after restoring one, erase it again");
        let row = |backup: RemainingBackup| {
            let until = backup.kept_until_ms.map(rfc3339);
            let until = until.unwrap_or_else(|| "you delete it".to_owned());
            vec![context.output.moment(backup.made_ms), until, backup.place]
        };
        let rows = Vec::from_iter(backups.into_iter().map(row));
        context.output.table(&["made", "kept until", "place"], &rows)?;
    }
    Ok(exit)
}

fn describe(scope: &ErasureScope) -> String {
    let ErasureScope { tenant, jobs, named_files, .. } = scope;
    let kept = scope.kept_jobs.map_or("an unknown number".to_owned(), |jobs| jobs.to_string());
    let counts = format!("{jobs} jobs in the cluster, {kept} in object storage");
    match scope.job {
        Some(job) => format!("job {job} of tenant {tenant:?}: {counts}"),
        None => format!("tenant {tenant:?}: {counts}, {named_files} named uploads"),
    }
}
