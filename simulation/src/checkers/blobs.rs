//! The blobs that must be on a permanent member, and what the bucket must have of an archived job.
//!
//! Both follow the documentation, and share nothing with the product's inventory.

use super::ensure;
use atelier_engine::text_to_image::{loras_of, pictures_of};
use atelier_state::{Archive, ArtifactRef, Digest, Job, State};
use atelier_workflow::media::extension;
use std::collections::BTreeMap;

/// A blob that must be on a permanent member.
#[derive(Clone, Debug)]
pub(crate) struct Needed {
    pub(crate) digest: Digest,
    /// What it is part of, for messages.
    pub(crate) owner: String,
    /// Whether it is in the model store, and not among the images.
    pub(crate) is_file: bool,
    /// Whether it comes from a node's configuration, so that only a worker may have it at first.
    pub(crate) may_be_on_worker: bool,
}

/// Lists the registered files, the pools' catalogs, the files of unfinished jobs, and the images and
/// requests of the jobs that are not archived.
pub(crate) fn needed(state: &State) -> Vec<Needed> {
    let image = |digest, owner| Needed { digest, owner, is_file: false, may_be_on_worker: false };
    let file = |digest, owner| Needed { is_file: true, ..image(digest, owner) };
    let (registry, mut all) = (state.registry(), Vec::new());
    for version in &registry.versions {
        let may_be_on_worker = version.name.is_empty();
        if may_be_on_worker && registry.active != Some(version.manifest.id()) {
            continue;
        }
        for blob in version.manifest.blobs() {
            let owner = format!("a file of the model {}", version.manifest.label());
            all.push(Needed { may_be_on_worker, ..file(blob.digest, owner) });
        }
    }
    for (name, files) in &registry.loras {
        all.extend(files.blobs().map(|it| file(it.digest, format!("the registered file {name}"))));
    }
    for (name, pool) in state.pools() {
        all.extend(pool.catalogs.values().map(|it| image(*it, format!("a catalog of {name}"))));
    }
    for (id, job) in state.jobs().filter(|(_, job)| job.archive != Archive::Archived) {
        let (kind, parameters) = (&job.submit.kind, &job.submit.parameters);
        let inputs = pictures_of(kind, parameters).into_iter();
        all.extend(inputs.map(|it| image(it, format!("an input image of job {id}"))));
        all.extend(
            job.artifacts.iter().map(|it| image(it.digest, format!("the image of job {id}"))),
        );
        if !job.phase.is_terminal() {
            let files = loras_of(kind, parameters).into_iter().flat_map(|files| files.blobs());
            all.extend(
                files.map(|it| file(it.digest, format!("a LoRA or ControlNet of job {id}"))),
            );
        }
    }
    all
}

/// Checks that one directory has a job's description, results and input images. `objects` are
/// those with the job's id in their name, each with its digest.
pub(crate) fn check_archived(job: &Job, objects: &BTreeMap<String, Digest>) -> Result<(), String> {
    let inputs = pictures_of(&job.submit.kind, &job.submit.parameters);
    let is_own = |directory: &str| {
        let result = |at: usize, file: &ArtifactRef| {
            objects.get(&format!("{directory}{at}.{}", extension(&file.media_type)))
        };
        let has =
            |digest| objects.iter().any(|(name, it)| it == digest && name.starts_with(directory));
        job.files().iter().enumerate().all(|(at, file)| result(at, file) == Some(&file.digest))
            && job.manifest().is_none_or(|manifest| has(&manifest.digest))
            && inputs.iter().all(has)
    };
    let mut described = objects.keys().filter_map(|name| name.strip_suffix("job.json"));
    ensure(described.any(is_own), || {
        let (accepted, names) = (job.accepted.0, Vec::from_iter(objects.keys()));
        format!(
            "the bucket lacks its images: it was accepted at {accepted}, and there is {names:?}"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_state::{Command, JobId, LogIndex, Submit};

    #[test]
    fn an_archived_job_needs_its_description_and_its_own_image() {
        let (mut state, id, own) = (State::new(), JobId(1), Digest([1; 32]));
        state.apply(LogIndex(1), &Command::Submit(Submit::new(id, "k", Default::default())));
        let mut job = state.job(id).expect("it is accepted").clone();
        let (media_type, holders) = ("image/png".to_owned(), Vec::new());
        job.artifacts.push(ArtifactRef { digest: own, bytes: 1, media_type, holders });
        let check = |description: &str, image| {
            let name = |file: &str| format!("results/cluster-0/shop/{id}-1/{file}");
            check_archived(&job, &[(name(description), own), (name("0.png"), image)].into())
        };
        assert_eq!(check("job.json", own), Ok(()));
        assert!(check("1.png", own).is_err(), "no description");
        assert!(check("job.json", Digest([2; 32])).is_err(), "another job with its id");
    }
}
