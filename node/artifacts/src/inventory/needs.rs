//! The blobs that a state needs.

use atelier_engine::text_to_image::{loras_of, pictures_of};
use atelier_state::mutants::FeatureBug;
use atelier_state::registry::{Blob, Version};
use atelier_state::{Archive, CancelCause, Digest, Job, JobId, PartialResult, Phase, State};
use std::collections::BTreeSet;
use std::fmt;

/// One reason to keep a blob.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Need {
    /// The blob's name.
    pub digest: Digest,
    /// The file in the model store; `None` for a blob in the image store.
    pub file: Option<Blob>,
    /// What needs it.
    pub owner: Owner,
    /// How well it is kept.
    pub care: Care,
}

/// What needs a blob.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Owner {
    /// A model version, by its name or else its label.
    Model(String),
    /// A registered LoRA.
    Lora(String),
    /// A registered ControlNet.
    ControlNet(String),
    /// A job that holds the digests of its LoRAs and ControlNets.
    JobFile(JobId),
    /// A job with an input image, a mask or a control image, or a workflow's request and files.
    Input(JobId),
    /// A job that has succeeded.
    Result(JobId),
    /// The probes of a rollout.
    Probe,
    /// An upload that no job names yet. Only its node knows it.
    Upload,
    /// A pool, by its name, whose workers have reported their node classes and models.
    Catalog(String),
    /// An upload that has a name for workflows.
    NamedUpload,
}

/// How well a blob is kept. Each level includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Care {
    /// It is not collected.
    Retained,
    /// Backups contain it.
    BackedUp,
    /// A permanent node has it.
    Held,
    /// It has all its copies, in two regions if there are two.
    Replicated,
}

/// Walks the needs of a state, those of the registry first. A digest may repeat.
///
/// It decodes every job, so call it off the runtime.
pub fn needs(state: &State) -> impl Iterator<Item = Need> + '_ {
    registered(state)
        .chain(of_workflows(state))
        .chain(state.jobs().flat_map(|(_, job)| of_job(job)))
}

/// The part of [`needs`] that the registry or some owners have. Of jobs, it decodes only theirs.
pub(super) fn of_owners<'a>(
    state: &'a State,
    owners: &'a BTreeSet<Owner>,
) -> impl Iterator<Item = Need> + 'a {
    let jobs = BTreeSet::from_iter(owners.iter().filter_map(Owner::job));
    let of_jobs = jobs.into_iter().filter_map(|job| state.job(job)).flat_map(of_job);
    let others = of_workflows(state).chain(of_jobs).filter(|need| owners.contains(&need.owner));
    registered(state).chain(others)
}

/// The pools' catalogs and the named uploads.
fn of_workflows(state: &State) -> impl Iterator<Item = Need> + '_ {
    let catalogs = state.pools().flat_map(|(name, pool)| {
        let need = |digest| Need::image(digest, Owner::Catalog(name.to_owned()), Care::Replicated);
        Vec::from_iter(pool.distinct_catalogs().into_iter().map(need))
    });
    let uploads =
        state.named_digests().map(|it| Need::image(it, Owner::NamedUpload, Care::Replicated));
    catalogs.chain(uploads)
}

/// Lists the blobs of the image store that a job names: results, partial results and inputs.
pub fn files_of(job: &Job) -> Vec<Digest> {
    let mut files = pictures_of(&job.submit.kind, &job.submit.parameters);
    files.extend(job.artifacts.iter().map(|artifact| artifact.digest));
    if let Some(CancelCause::Interrupted(partial) | CancelCause::Skipped { partial, .. }) =
        job.cancel_cause()
    {
        match partial {
            PartialResult::Images(images) => files.extend(images),
            PartialResult::Preview(preview) => files.push(preview),
        }
    }
    files
}

/// The part of [`needs`] that the registry names.
fn registered(state: &State) -> impl Iterator<Item = Need> + '_ {
    let registry = state.registry();
    let models = registry.versions.iter().flat_map(|Version { name, manifest, .. }| {
        // An unnamed version is a link to `engine.model`, whose original the operator has.
        let is_borrowed = name.is_empty() && !state.has_transient_workers();
        let care = if is_borrowed { Care::Held } else { Care::Replicated };
        let name = if name.is_empty() { manifest.label().to_string() } else { name.clone() };
        files(manifest.blobs(), Owner::Model(name), care)
    });
    let loras = registry.named_loras().flat_map(|(name, lora)| {
        files(Vec::from_iter(lora.blobs()), Owner::Lora(name.to_owned()), Care::Replicated)
    });
    let controlnets = registry
        .controlnets()
        .flat_map(|(name, file)| files([file], Owner::ControlNet(name.into()), Care::Replicated));
    let care = registry.rollout_in_progress().map_or(Care::Retained, |_| Care::Replicated);
    let probes = registry.probe_images().map(move |it| Need::image(it.digest, Owner::Probe, care));
    models.chain(loras).chain(controlnets).chain(probes)
}

fn of_job(job: &Job) -> Vec<Need> {
    let (id, kind, parameters) = (job.id(), &job.submit.kind, &job.submit.parameters);
    let care = if job.archive == Archive::Archived { Care::BackedUp } else { Care::Replicated };
    let results = job.artifacts.iter().map(|it| Need::image(it.digest, Owner::Result(id), care));
    let omits_request = job.submit.is_workflow() && FeatureBug::WorkflowRequestUnneeded.is_on();
    let inputs = pictures_of(kind, parameters).into_iter().skip(omits_request.into());
    let inputs = inputs.map(|input| Need::image(input, Owner::Input(id), Care::Replicated));
    let mut needs: Vec<Need> = results.chain(inputs).collect();
    let care = match job.phase {
        Phase::Succeeded | Phase::Cancelled => return needs,
        // It may be retried.
        Phase::Failed => Care::Retained,
        _ => Care::Replicated,
    };
    for lora in loras_of(kind, parameters) {
        needs.extend(files(lora.blobs(), Owner::JobFile(id), care));
    }
    needs
}

fn files(
    files: impl IntoIterator<Item = Blob>,
    owner: Owner,
    care: Care,
) -> impl Iterator<Item = Need> {
    let need =
        move |it: Blob| Need { file: Some(it), ..Need::image(it.digest, owner.clone(), care) };
    files.into_iter().map(need)
}

impl Need {
    pub(crate) fn image(digest: Digest, owner: Owner, care: Care) -> Need {
        Need { digest, file: None, owner, care }
    }

    /// Whether its job is purged or archived in a later state, or its catalog or named upload
    /// replaced, so that its blob may be deleted.
    pub(crate) fn has_lapsed(&self, state: &State) -> bool {
        if let Owner::Catalog(pool) = &self.owner {
            return state
                .pool(pool)
                .is_none_or(|it| !it.distinct_catalogs().contains(&self.digest));
        }
        if self.owner == Owner::NamedUpload {
            return !state.named_digests().any(|digest| digest == self.digest);
        }
        self.owner.job().is_some_and(|job| state.job(job).is_none())
            || matches!(self.owner, Owner::Result(_)) && state.is_archived(&self.digest)
    }
}

impl Owner {
    /// Returns a stable code for its kind.
    pub fn kind(&self) -> &'static str {
        self.words().0
    }

    /// Returns its name or its job's id; empty if it has neither.
    pub fn name(&self) -> String {
        match self {
            Owner::Model(name) | Owner::Lora(name) | Owner::ControlNet(name) => name.clone(),
            Owner::Catalog(pool) => pool.clone(),
            _ => self.job().map(|job| job.to_string()).unwrap_or_default(),
        }
    }

    /// Whether it is in the registry, where an operator has named it.
    pub fn is_registered(&self) -> bool {
        matches!(self, Owner::Model(_) | Owner::Lora(_) | Owner::ControlNet(_))
    }

    pub(crate) fn job(&self) -> Option<JobId> {
        match self {
            Owner::JobFile(job) | Owner::Input(job) | Owner::Result(job) => Some(*job),
            _ => None,
        }
    }

    fn words(&self) -> (&'static str, &'static str) {
        match self {
            Owner::Model(_) => ("model", "model "),
            Owner::Lora(_) => ("lora", "LoRA "),
            Owner::ControlNet(_) => ("controlnet", "ControlNet "),
            Owner::JobFile(_) => ("job_file", "a LoRA or ControlNet of job "),
            Owner::Input(_) => ("input", "an input image of job "),
            Owner::Result(_) => ("result", "an image of job "),
            Owner::Probe => ("probe", "a probe image of the rollout"),
            Owner::Upload | Owner::NamedUpload => ("upload", "an uploaded image"),
            Owner::Catalog(_) => ("catalog", "a catalog of pool "),
        }
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", self.words().1, self.name())
    }
}
