//! Checks that a result stays readable with the same bytes, and only by its tenant.

use super::bucket;
use super::caller::Caller;
use super::clients::job_id;
use super::context::{Context, retry};
use super::features::{Feature, Key, Order};
use super::files::blob_of;
use super::orders::FIRST;
use super::rest::{Broken, Machine};
use atelier_client::{Artifact, ArtifactError, Client, Error};
use atelier_ports::blob_store::Shelf;
use atelier_state::ArtifactRef;

/// An order that has succeeded. If it is kept, it has been archived.
#[derive(Clone, Debug)]
pub(super) struct Finished {
    pub(super) order: Order,
    pub(super) tenant: Key,
    pub(super) image: ArtifactRef,
    pub(super) is_purged: bool,
    /// Whether another job may have its id by now.
    pub(super) is_reused: bool,
}

impl Finished {
    fn artifact(&self) -> Artifact {
        let ArtifactRef { digest, bytes, media_type, .. } = &self.image;
        Artifact { digest: digest.to_string(), bytes: *bytes, media_type: media_type.clone() }
    }

    /// Reads the job and its image. Returns `None` if the node cannot tell now.
    pub(super) async fn read(&self, client: &Client) -> Option<Result<(), String>> {
        if !self.is_reused {
            match client.job_info(job_id(FIRST + self.order.number)).await {
                Ok(job) if job.artifacts == [self.artifact()] => {}
                Ok(job) => return Some(Err(format!("the job now has {:?}", job.artifacts))),
                Err(error @ Error::NotFound { .. }) => return Some(Err(error.to_string())),
                Err(error) => return undecided(&error.to_string()),
            }
        }
        match client.artifact(&self.artifact()).await {
            Ok(png) if blob_of(&png).digest == self.image.digest => Some(Ok(())),
            Err(ArtifactError::Call(error)) if !matches!(error, Error::NotFound { .. }) => {
                undecided(&error.to_string())
            }
            other => Some(Err(format!("reading its image gives {:?}", other.map(|it| it.len())))),
        }
    }

    async fn read_over_http(&self, caller: &Caller, machine: u64) -> Option<Result<(), String>> {
        match caller
            .fetch(machine, &format!("/api/v1/artifacts/{}", self.image.digest), None)
            .await?
        {
            (200, png) if blob_of(&png).digest == self.image.digest => Some(Ok(())),
            (status @ (200 | 404), body) => {
                Some(Err(format!("HTTP {status} with {} bytes", body.len())))
            }
            (_, body) => undecided(&String::from_utf8_lossy(&body)),
        }
    }

    fn is_promised(&self, context: &Context) -> bool {
        self.order.keep || !self.is_purged && !context.ledger().lost.contains(&self.image.digest)
    }
}

/// An error decides nothing, unless it shows a tenant where the storage is.
fn undecided(error: &str) -> Option<Result<(), String>> {
    error.contains(bucket::NAME).then(|| Err(format!("the error names the storage: {error}")))
}

/// Reads a result through a node. While there are faults, the node may be unable to respond.
pub(super) async fn check_readable(
    context: &Context,
    result: &Finished,
    machine: u64,
) -> Result<(), Broken> {
    if !result.is_promised(context) {
        return Ok(());
    }
    read(context, result, machine)
        .await
        .unwrap_or(Ok(()))
        .map_err(|why| unreadable(result, machine, &why))
}

async fn read(context: &Context, result: &Finished, machine: u64) -> Option<Result<(), String>> {
    let caller = context.tenant(result.tenant);
    let read = match result.order.http {
        true => result.read_over_http(&caller, machine).await?,
        false => result.read(&context.client_of(&caller, machine)).await?,
    };
    if read.is_ok() && result.order.keep {
        let is_evicted = !context.hosts.iter().any(|host| host.holds(result.image.digest));
        result.is_purged.then(|| context.count("a purged result is read"));
        (is_evicted && result.order.large).then(|| context.count("an evicted image is read"));
    }
    Some(read)
}

/// After healing, reads every result. The nodes take turns.
pub(super) async fn judge(context: &Context, members: &[u64]) -> Result<(), Broken> {
    let members = members.iter().copied().filter(|it| !context.host(*it).hardware.is_minimal());
    let results = context.ledger().results.clone();
    for (result, machine) in
        results.iter().filter(|it| it.is_promised(context)).zip(members.cycle())
    {
        let machine = reader(context, result, machine);
        let read = retry(|_| read(context, result, machine)).await;
        read.unwrap_or(Err("no response".to_owned()))
            .map_err(|why| unreadable(result, machine, &why))?;
        check_privacy(context, result, machine).await?;
        super::gallery::check(context, result, machine).await?;
    }
    Ok(())
}

/// Prefers a node that has the image if links are slow: a client gives up before its node has fetched it.
fn reader(context: &Context, result: &Finished, machine: u64) -> u64 {
    if context.plan.shape.link_bytes_per_s.is_none() {
        return machine;
    }
    let holder = context.permanent_hosts().find(|host| host.holds(result.image.digest));
    holder.map_or(machine, |host| host.id)
}

fn unreadable(result: &Finished, machine: u64, why: &str) -> Broken {
    (
        "readable",
        format!("the result of order {} through machine {machine}: {why}", result.order.number),
    )
}

/// Tries to read a result with the other tenant's key.
pub(super) async fn check_privacy(
    context: &Context,
    result: &Finished,
    machine: u64,
) -> Result<(), Broken> {
    if !context.setup.has(Feature::Keys) {
        return Ok(());
    }
    let other = if result.tenant == Key::TenantA { Key::TenantB } else { Key::TenantA };
    let (caller, id) = (context.tenant(other), job_id(FIRST + result.order.number));
    let (mut errors, mut is_refused) = (Vec::new(), true);
    if result.order.http {
        for path in
            [format!("/api/v1/jobs/{id}"), format!("/api/v1/artifacts/{}", result.image.digest)]
        {
            let (status, body) = caller.fetch(machine, &path, None).await.unwrap_or_default();
            is_refused &= status == 404;
            errors.push((status != 200).then(|| String::from_utf8_lossy(&body).into_owned()));
        }
    } else {
        let client = context.client_of(&caller, machine);
        let error = client.job_info(id).await.err();
        is_refused = matches!(error, Some(Error::NotFound { .. }));
        errors.push(error.map(|error| error.to_string()));
        errors.push(client.artifact(&result.artifact()).await.err().map(|error| error.to_string()));
        let listed =
            client.job_infos("", &[], 100, "").await.map(|page| page.jobs).unwrap_or_default();
        errors.extend(listed.iter().any(|job| job.tenant != other.name()).then_some(None));
    }
    is_refused.then(|| context.count("another tenant is refused"));
    errors.into_iter().try_for_each(|error| match error {
        None => Err(("tenants", format!("{} reads it through machine {machine}", other.name()))),
        Some(error) if error.contains(result.tenant.name()) || error.contains(bucket::NAME) => {
            Err(("tenants", format!("{} is told: {error}", other.name())))
        }
        Some(_) => Ok(()),
    })
}

/// Removes the image of one retained order from every node.
pub(super) async fn lose_image(context: &Context) {
    let results = context.ledger().results.clone();
    let Some(result) = results.iter().find(|it| !it.order.keep && it.is_promised(context)) else {
        return;
    };
    context.ledger().lost.insert(result.image.digest);
    for host in &context.hosts {
        host.hardware.shelf.remove(result.image.digest).await.expect("it is in memory");
    }
    context.count("an image is lost");
}
