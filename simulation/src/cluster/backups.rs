//! Checks that every backup which was reported complete restores, and that a restore passes over
//! no newer backup by itself.

use super::bucket::Bucket;
use super::context::{Context, retry};
use super::rest::Broken;
use super::versions::Defect;
use crate::checkers::storage::Complete;
use atelier_backup::{Backup, Preference, RestoreError, Selected, Selection};
use atelier_client::StoredBackup;
use atelier_engine::text_to_image::pictures_of;
use atelier_ports::blobs::{BlobStore, MemoryBlobs};
use atelier_ports::tasks::Group;
use atelier_state::{LogIndex, State};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Reads the newest complete backup below a directory of the bucket.
pub(super) async fn fetch(bucket: &Bucket, directory: &str) -> Result<Backup, RestoreError> {
    let url = format!("{}/{directory}", bucket.location());
    Backup::fetch(Selection { url: &url, ..Selection::default() }, |root| open(bucket, root)).await
}

/// A URL is tried with each prefix that could be the storage's root.
fn open(bucket: &Bucket, root: &str) -> Result<Arc<dyn BlobStore>, String> {
    Ok(if root == bucket.location() {
        Arc::new(bucket.clone())
    } else {
        Arc::<MemoryBlobs>::default()
    })
}

/// After healing: makes one more backup, then restores each complete one as the bucket was when it
/// was finished, and the retained ones as the bucket is now.
pub(super) async fn judge(context: &Context, members: &[u64]) -> Result<(), Broken> {
    let Some(bucket) = context.bucket() else { return Ok(()) };
    if let Some(machine) = members.iter().find(|it| !context.host(**it).hardware.is_minimal()) {
        back_up(context, *machine).await.map_err(|why| ("backup", why))?;
    }
    let (mut backups, retained, now) = (bucket.completed(), bucket.retained(), bucket.copy());
    (retained.len() < backups.len()).then(|| context.count("a complete backup is pruned"));
    backups.extend(retained.into_iter().map(|backup| (backup, now.clone())));
    let mut states: BTreeMap<u64, State> =
        backups.iter().map(|(it, _)| (it.log_index, State::new())).collect();
    let (last, mut state) = (states.keys().next_back().copied().unwrap_or(0), State::new());
    for (index, entry) in (1..).zip(context.onlooker.log(LogIndex(last))) {
        entry.commands.iter().for_each(|command| drop(state.apply(LogIndex(index), command)));
        state.mark_applied(LogIndex(index));
        states.entry(index).and_modify(|it| *it = state.clone());
    }
    for (backup, bucket) in &backups {
        // In a group, blocking work stays on this thread.
        let checked = Group::new(0).member(check(bucket, backup, &states[&backup.log_index])).await;
        checked.map_err(|why| ("backup", format!("{}: {why}", backup.directory)))?;
        context.count("a backup restores");
    }
    Ok(())
}

async fn back_up(context: &Context, machine: u64) -> Result<(), String> {
    let client = context.client_of(&context.operator, machine);
    let Some(Some(made)) = retry(|_| async { client.back_up_to_storage(false).await.ok() }).await
    else {
        let error = client.back_up_to_storage(false).await.err();
        return Err(format!("machine {machine} makes no backup after healing: {error:?}"));
    };
    let may_lack_files = context.plan.versions().any(|it| it.1 == Some(Defect::TooLarge));
    let lacks_files = made.missing_model_files > 0 && !may_lack_files;
    match lacks_files || made.missing_images > context.ledger().lost.len() as u64 {
        true => Err(format!("a backup after healing is incomplete: {made:?}")),
        false => check_selection(context, &made).await,
    }
}

/// Checks that a restore from the cluster's folder takes the newest backup, or asks for a choice
/// because that one is incomplete.
async fn check_selection(context: &Context, newest: &StoredBackup) -> Result<(), String> {
    let Some(bucket) = context.bucket().map(Bucket::copy) else { return Ok(()) };
    let url = newest.place.rsplitn(3, '/').last().unwrap_or_default();
    let (selection, wish) = (Selection { url, ..Selection::default() }, Preference::default());
    let select = Backup::select_in_bucket(selection, &wish, |root| open(&bucket, root));
    match Group::new(0).member(select).await.map_err(|error| error.to_string())? {
        Selected::Backup(backup) if backup.state.applied().0 >= newest.log_index => Ok(()),
        Selected::Undecided(_) if newest.missing_images + newest.missing_model_files > 0 => {
            context.count("a restore needs a choice");
            Ok(())
        }
        _ => Err(format!("a restore does not take the newest backup: {newest:?}")),
    }
}

async fn check(bucket: &Bucket, complete: &Complete, expected: &State) -> Result<(), String> {
    let backup = fetch(bucket, &complete.directory).await.map_err(|error| error.to_string())?;
    if backup.state.digest() != expected.digest() {
        return Err(format!("its state is not the one at entry {}", complete.log_index));
    }
    for (id, job) in expected.jobs() {
        let inputs = pictures_of(&job.submit.kind, &job.submit.parameters);
        let mut images = job.artifacts.iter().map(|image| image.digest).chain(inputs);
        if !images.all(|image| backup.head.pictures.contains(&image)) {
            return Err(format!("it leaves out an image of job {id}"));
        }
    }
    match backup.check().await.map_err(|error| error.to_string())? {
        contents if contents.is_complete() => Ok(()),
        contents => Err(format!("it has only {contents:?}")),
    }
}
