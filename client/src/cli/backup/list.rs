//! `atelier backup list`: the backups in object storage and in the nodes' directories.

use std::collections::BTreeMap;
use std::time::Duration;

use atelier_client::{BackupDestination, Member, StoredBackup};
use futures_util::future::join_all;

use super::not_configured;
use crate::cli::connection::context::Context;
use crate::cli::connection::reader::Reader;
use crate::cli::failure::{Exit, Failure, reason};
use crate::cli::member::lookup::permanent;
use crate::cli::output::json::backup::StoredBackupView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::{joined, note};

/// Longer than a node waits for its storage, so that the node can report the cause.
const LIST_TIMEOUT: Duration = Duration::from_secs(180);

pub(super) async fn run(context: &Context) -> Result<Exit, Failure> {
    let (backups, exit) = gather(context).await?;
    if context.output.is_json() {
        let backups = backups.iter().map(StoredBackupView::new).collect();
        context.output.document(&Document::from(Body::BackupList { backups }))?;
        return Ok(exit);
    }
    let row = |backup: &StoredBackup| {
        let view = StoredBackupView::new(backup);
        let (name, kind) = (view.name, view.kind.to_owned());
        let numbers = [backup.node, backup.log_index, backup.images].map(|it| it.to_string());
        let first = [name, kind, context.output.moment(backup.made_ms)];
        first.into_iter().chain(numbers).chain([remarks(backup), view.place]).collect()
    };
    let header = ["name", "kind", "made", "node", "log index", "images", "notes", "place"];
    context.output.table(&header, &backups.iter().map(row).collect::<Vec<Vec<String>>>())?;
    Ok(exit)
}

fn remarks(backup: &StoredBackup) -> String {
    let lacks = |count: u64, what| (count > 0).then(|| format!("lacks {count} {what}"));
    let remarks = [
        backup.damage.as_ref().map(|why| format!("damaged: {why}")),
        backup.encrypted.then(|| "encrypted".to_owned()),
        lacks(backup.missing_images, "images"),
        lacks(backup.missing_model_files, "model files"),
    ];
    joined(remarks.into_iter().flatten()).unwrap_or_else(|| "-".to_owned())
}

/// Asks every permanent member, and returns each backup once, oldest first.
pub(super) async fn gather(context: &Context) -> Result<(Vec<StoredBackup>, Exit), Failure> {
    gather_within(context, Duration::MAX).await
}

/// As [`gather`], but waits no longer than `limit` for a member.
pub(crate) async fn gather_within(
    context: &Context,
    limit: Duration,
) -> Result<(Vec<StoredBackup>, Exit), Failure> {
    let members = permanent(&Reader::unconfirmed(context).await?.client.members().await?);
    let ask = |member| tokio::time::timeout(limit, list_at(context, member));
    let lists = join_all(members.iter().map(ask)).await;
    let (mut found, mut is_listed, mut failures) = (BTreeMap::new(), false, Vec::new());
    for (member, lists) in members.iter().zip(lists) {
        for list in lists.unwrap_or_else(|_| vec![Err("no response".to_owned())]) {
            match list {
                Ok(list) => {
                    is_listed |= list.is_some();
                    found.extend(list.into_iter().flatten().map(|it| (it.place.clone(), it)));
                }
                Err(why) => failures.push(format!("node {}: {why}", member.node)),
            }
        }
    }
    failures.dedup();
    if !is_listed {
        let what = format!("cannot list the backups: {}", failures.join("; "));
        let unavailable = Failure::new(Exit::Unavailable, what);
        return Err(if failures.is_empty() { not_configured() } else { unavailable });
    }
    for failure in &failures {
        note(&format!("warning: the list may be incomplete: {failure}"));
    }
    let mut backups: Vec<StoredBackup> = found.into_values().collect();
    backups.sort_by_key(|backup| backup.made_ms);
    Ok((backups, if failures.is_empty() { Exit::Ok } else { Exit::Partial }))
}

async fn list_at(
    context: &Context,
    member: &Member,
) -> Vec<Result<Option<Vec<StoredBackup>>, String>> {
    let list = async |destination| {
        let client = context.client_of(&member.address, LIST_TIMEOUT)?;
        Ok::<_, Failure>(client.backups(destination).await?)
    };
    let lists = join_all([BackupDestination::Storage, BackupDestination::Directory].map(&list));
    lists.await.into_iter().map(|list| list.map_err(|failure| reason(&failure))).collect()
}
