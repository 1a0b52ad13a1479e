//! A tenant with stable job ids: it keeps a job, releases and deletes it, and submits the same id
//! with another prompt. Checks that a job which was reported as deleted is never served again.

use super::caller::Caller;
use super::clients::{job_id, submission};
use super::context::{Context, retry};
use super::deeds::DeedKind;
use super::features::Key;
use super::plan::Plan;
use super::rest::{Broken, id_in_state};
use crate::plan::{TIME_MS_MAX, within};
use atelier_client::{ArchiveState, Artifact, ArtifactError, Author, Client, Error};
use atelier_state::features::KEPT_BY_INDEX;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::sleep;

/// A regeneration's job has this number plus its own.
const FIRST: u64 = 650_000;
/// The tenant of all regenerations.
const TENANT: Key = Key::TenantA;

/// One job id, and what its tenant does with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Regeneration {
    /// Its number among the regenerations, from 1.
    pub number: u64,
    /// How many jobs are kept, released and deleted under the id.
    pub rounds: u64,
    /// The time from a job's success to its release; `None` releases it as soon as it is accepted.
    pub release_ms: Option<u64>,
    /// Whether one more job follows, which stays kept.
    pub keeps_last: bool,
}

impl Regeneration {
    pub(super) fn check(&self) -> Result<(), String> {
        within("the number of a regeneration", self.number, 1, 9_999)?;
        within("the rounds of a regeneration", self.rounds, 1, 10)?;
        within("release_ms", self.release_ms.unwrap_or(0), 0, TIME_MS_MAX)
    }
}

impl Plan {
    /// Lists the numbers of the regenerations' jobs.
    pub(super) fn regenerated_jobs(&self) -> impl Iterator<Item = u64> {
        self.deeds.iter().filter_map(|deed| match deed.kind {
            DeedKind::Regenerate { regeneration } => Some(FIRST + regeneration.number),
            _ => None,
        })
    }
}

/// A job that was reported as deleted.
#[derive(Clone, Debug)]
pub(super) struct Deleted {
    number: u64,
    image: Artifact,
}

/// Runs a regeneration. The tenant gives up on a step that does not succeed within a minute.
pub(super) async fn play(context: &Context, regeneration: Regeneration, machine: u64) {
    let (caller, number) = (context.tenant(TENANT), FIRST + regeneration.number);
    let client = context.client(&caller, &format!("regenerator-{number}")).with_keep(true);
    Regenerator { context, caller, client, number, machine }.run(regeneration).await;
}

struct Regenerator<'a> {
    context: &'a Context,
    caller: Caller,
    client: Client,
    number: u64,
    /// The node of its first HTTP request.
    machine: u64,
}

impl Regenerator<'_> {
    async fn run(&self, plan: Regeneration) -> Option<()> {
        let (context, number) = (self.context, self.number);
        // Below this level, the log cannot tell two jobs with the same id apart.
        retry(|_| async { context.newest().filter(|it| it.state.features() >= KEPT_BY_INDEX) })
            .await?;
        let mut was_unarchived = false;
        for round in 0..plan.rounds + u64::from(plan.keeps_last) {
            let is_last = round == plan.rounds;
            let image = self.generate(round, plan.release_ms.is_none() && !is_last).await?;
            was_unarchived.then(|| context.count("the id of a released job is reused"));
            if is_last {
                break;
            }
            if let Some(release_ms) = plan.release_ms {
                sleep(Duration::from_millis(release_ms)).await;
                was_unarchived = self.release().await? != ArchiveState::Archived;
            }
            if self.delete().await? {
                context.ledger().deleted.push(Deleted { number, image });
            } else {
                was_unarchived.then(|| context.count("a released job is not deleted"));
                self.purge().await?;
            }
        }
        Some(())
    }

    /// Returns the image of a new kept job; `None` unless it succeeds.
    async fn generate(&self, round: u64, releases_at_once: bool) -> Option<Artifact> {
        let prompt = format!("draft {round} of {}", self.number);
        let job =
            submission(self.number).tenant(TENANT.name()).idempotency_key(&prompt).prompt(prompt);
        let accepted = retry(|_| async { self.client.submit_request(&job).await.ok() }).await?;
        if releases_at_once {
            self.release().await?;
        }
        let ended = retry(|_| async { self.client.wait_info(&accepted).await.ok() }).await?;
        ended.artifacts.first().cloned()
    }

    async fn release(&self) -> Option<ArchiveState> {
        let id = job_id(self.number);
        retry(|_| async { self.client.stop_keeping(id).await.ok() }).await.map(|job| job.archive)
    }

    /// Returns whether the job was reported as deleted.
    async fn delete(&self) -> Option<bool> {
        let ids = &json!([job_id(self.number).to_string()]);
        let delete = |attempt: u64| async move {
            let machine = 1 + (self.machine + attempt) % self.context.plan.shape.endpoints();
            let body = Some(json!({ "ids": ids }).to_string().into());
            let (status, reply) = self.caller.fetch(machine, "/api/v1/jobs/delete", body).await?;
            serde_json::from_slice::<Value>(&reply).ok().filter(|_| status == 200)
        };
        Some(retry(delete).await?["deleted"] == *ids)
    }

    /// Has the operator free the id.
    async fn purge(&self) -> Option<()> {
        let (context, number) = (self.context, self.number);
        let operator = context.client(&context.operator, "janitor");
        retry(|_| async {
            operator.purge(&[job_id(number)], &Author::default()).await.ok()?;
            context.newest()?.state.job(id_in_state(number)).is_none().then_some(())
        })
        .await
    }
}

/// After healing, tries to read each deleted job and its image. The nodes take turns.
pub(super) async fn judge(context: &Context, members: &[u64]) -> Result<(), Broken> {
    let members = members.iter().copied().filter(|it| !context.host(*it).hardware.is_minimal());
    let deleted = context.ledger().deleted.clone();
    for (job, machine) in deleted.iter().zip(members.cycle()) {
        let client = context.client_of(&context.tenant(TENANT), machine);
        let detail = |what| format!("job {} was reported as deleted, and {what}", job.number);
        match retry(|_| job.is_served(&client)).await {
            Some(false) => context.count("a deleted job stays deleted"),
            Some(true) => return Err(("deleted", detail(format!("machine {machine} serves it")))),
            None => return Err(("liveness", detail(format!("machine {machine} cannot tell")))),
        }
    }
    Ok(())
}

impl Deleted {
    /// Returns `None` if the node cannot tell now. Another job may have the id.
    async fn is_served(&self, client: &Client) -> Option<bool> {
        match client.job_info(job_id(self.number)).await {
            Ok(job) if job.artifacts.contains(&self.image) => return Some(true),
            Ok(_) | Err(Error::NotFound { .. }) => {}
            Err(_) => return None,
        }
        match client.artifact(&self.image).await {
            Ok(_) => Some(true),
            Err(ArtifactError::Call(Error::NotFound { .. })) => Some(false),
            Err(_) => None,
        }
    }
}
