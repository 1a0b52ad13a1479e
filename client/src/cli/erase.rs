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
use crate::cli::output::wording::{Wording, count};

/// How long the command waits for the nodes, unless `--timeout` is given.
const WAIT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(500);
/// How long it waits for a node's list of backups.
const LIST_WAIT: Duration = Duration::from_secs(20);

#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("scope").required(true).multiple(true)))]
pub(crate) struct EraseArgs {
    /// Erase this job, even if it is running or kept; repeat it to erase many at the cost of one
    #[arg(long, value_name = "ID", group = "scope")]
    job: Vec<JobId>,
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
#[derive(Clone, Debug, Serialize)]
pub(crate) struct RemainingBackup {
    place: String,
    made_ms: u64,
    kept_until_ms: Option<u64>,
}

pub(crate) async fn run(context: &Context, args: EraseArgs) -> Result<Exit, Failure> {
    let client = context.client(PATIENCE_CHANGE)?;
    let scopes = plan(&client, &args).await?;
    if args.dry_run {
        note("dry run: nothing was changed");
        return report(context, scopes.iter().map(|scope| (scope, Outcome::Planned))).await;
    }
    if !args.yes {
        for scope in &scopes {
            note(&format!("this permanently erases {}", describe(scope, Wording::stderr())));
        }
        let word = match &scopes[..] {
            [scope] => scope.job.map_or(scope.tenant.clone(), |job| job.to_string()),
            _ => format!("{} jobs", scopes.len()),
        };
        confirm(&word, "to erase it", "nothing was erased").await?;
    }

    let author = Author { who: who(), why: args.reason, at_ms: 0 };
    let continues = "the erasure continues by itself; `atelier doctor` reports it if it stalls";
    for (begun, scope) in scopes.iter().enumerate() {
        client.erase(scope, &author).await.map_err(|error| match begun {
            0 => Failure::from(error),
            _ => Failure::from(error)
                .hint(format!("{} begun", count(begun, "erasure has", "erasures have"))),
        })?;
    }
    context.say_on_interrupt(continues.to_owned());

    let deadline = Instant::now() + context.connection.timeout.unwrap_or(WAIT);
    let (mut outcomes, mut pending) = (Vec::new(), None);
    for scope in &scopes {
        let progress = wait(&client, scope, deadline).await.map_err(|it| it.hint(continues))?;
        outcomes.push(if progress.is_some() { Outcome::Pending } else { Outcome::Complete });
        pending = pending.or(progress);
    }
    let exit = report(context, scopes.iter().zip(outcomes)).await?;
    let Some(progress) = pending else { return Ok(exit) };

    let why = match progress.has_jobs {
        true => "the cluster is still deleting the jobs".to_owned(),
        false => format!(
            "the jobs are deleted, but their data may remain on {} or in object storage",
            named(&progress.awaited)
        ),
    };
    Err(Failure::new(Exit::Partial, "the erasure is not complete yet").why([why]).hint(continues))
}

/// Returns a scope for each job, or else the tenant's.
async fn plan(client: &Client, args: &EraseArgs) -> Result<Vec<ErasureScope>, Failure> {
    let jobs = args.job.iter().copied().map(Some).chain(args.job.is_empty().then_some(None));
    let mut scopes = Vec::new();
    for job in jobs {
        let scope = client.plan_erasure(args.tenant.as_deref(), job).await?;
        if (scope.jobs, scope.kept_jobs, scope.named_files) == (0, Some(0), 0) {
            note(
                "warning: no such job was found; check the spelling, unless it was deleted earlier",
            );
        }
        scopes.push(scope);
    }

    if scopes.iter().any(|scope| scope.shares_kept_jobs) {
        note(
            "warning: this cluster was restored, so it also erases what its original has kept; \
             do not erase in a copy while the original still uses the same storage",
        );
    }
    Ok(scopes)
}

/// Returns `None` once the erasure is complete, or its progress at the deadline.
async fn wait(
    client: &Client,
    scope: &ErasureScope,
    deadline: Instant,
) -> Result<Option<ErasureProgress>, Failure> {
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
    erasures: impl Iterator<Item = (&ErasureScope, Outcome)>,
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

    let mut versioned = None;
    for (scope, outcome) in erasures {
        report_one(context, scope, outcome, &backups)?;
        versioned = versioned.or(scope.versioned_storage.as_ref());
    }
    if context.output.is_json() {
        return Ok(exit);
    }

    if let Some(storage) = versioned {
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

fn report_one(
    context: &Context,
    scope: &ErasureScope,
    outcome: Outcome,
    backups: &[RemainingBackup],
) -> Result<(), Failure> {
    if !context.output.is_json() {
        let verb = match outcome {
            Outcome::Planned => "would erase",
            Outcome::Pending => "began to erase",
            Outcome::Complete => "erased",
        };
        return context.output.line(&format!("{verb} {}", describe(scope, Wording::stdout())));
    }

    let ErasureScope { tenant, job, jobs, kept_jobs, named_files, versioned_storage, .. } =
        scope.clone();
    context.output.document(&Document::from(Body::Erasure {
        outcome,
        tenant,
        job: job.map(|job| job.to_string()),
        jobs,
        kept_jobs,
        named_files,
        backups: backups.to_vec(),
        versioned_storage,
    }))
}

fn describe(scope: &ErasureScope, wording: Wording) -> String {
    let ErasureScope { tenant, jobs, named_files, .. } = scope;
    let kept = scope.kept_jobs.map_or("an unknown number".to_owned(), |jobs| jobs.to_string());
    let counts = format!("{} in the cluster, {kept} in object storage", wording.jobs(jobs));
    match scope.job {
        Some(job) => format!("job {job} of tenant {tenant:?}: {counts}"),
        None => format!(
            "tenant {tenant:?}: {counts}, {}",
            wording.count(named_files, "named upload", "named uploads")
        ),
    }
}
