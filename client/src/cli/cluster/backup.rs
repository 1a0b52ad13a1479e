//! `atelier cluster backup`: backs up to object storage, and on every node that has a backup directory.

use std::time::Duration;

use atelier_client::{BackupDestination, Error, Member};
use futures_util::future::{try_join, try_join_all};

use super::outcome::exit_of;
use crate::cli::backup::not_configured;
use crate::cli::connection::context::Context;
use crate::cli::connection::reader::Reader;
use crate::cli::failure::{Exit, Failure, reason};
use crate::cli::member::lookup::permanent;
use crate::cli::output::json::backup::kind_of;
use crate::cli::output::json::cluster::BackupView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::{dash, note};
use crate::cli::output::wording::count;

/// The first backup copies every picture; a peer holds no call for longer.
const PATIENCE_BACKUP: Duration = Duration::from_secs(600);
/// For each poll of a backup to object storage; the upload itself has no limit.
const POLL_TIMEOUT: Duration = Duration::from_secs(30);
/// What to do about files that a backup lacks, while a node does not respond.
const DOWN_FIX: &str = "hint: start the nodes that are down and retry";
/// The same while all respond.
const LACKING_FIX: &str = "hint: `atelier doctor` names what is missing; to recreate a \
     permanently lost image, submit the same parameters and seed";

pub(super) async fn run(context: &Context, is_full: bool) -> Result<Exit, Failure> {
    // Each peer's own business: no leader is needed to know whom to ask.
    let members = permanent(&Reader::unconfirmed(context).await?.client.members().await?);
    let directories = try_join_all(members.iter().map(|member| back_up(context, member)));
    let both = try_join(directories, back_up_to_storage(context, &members, is_full));
    let (directories, mut storage) = match context.connection.timeout {
        Some(limit) => tokio::time::timeout(limit, both).await.map_err(|_| {
            Failure::new(Exit::Timeout, "the backup did not finish in time, and continues").hint(
                "`atelier backup list` shows it when it is done; `atelier doctor` shows failures",
            )
        })??,
        None => both.await?,
    };
    let mut backups: Vec<BackupView> = directories.into_iter().flatten().collect();
    // A node that does not respond fails both requests, and is shown once.
    storage.retain(|view| {
        view.why.is_none() || !backups.iter().any(|it| it.node == view.node && it.why.is_some())
    });
    backups.extend(storage);
    if backups.is_empty() {
        return Err(not_configured());
    }
    let lacking: Vec<String> =
        backups.iter().flat_map(|it| [lacks(it), lacks_model_files(it)]).flatten().collect();
    let exit = match exit_of(backups.iter().map(|one| one.why.is_some())) {
        Exit::Ok if !lacking.is_empty() => Exit::Partial,
        exit => exit,
    };
    let is_any_down = members.iter().any(|member| !member.alive);
    print(context, backups)?;
    for warning in &lacking {
        note(warning);
    }
    if !lacking.is_empty() {
        note(if is_any_down { DOWN_FIX } else { LACKING_FIX });
    }
    Ok(exit)
}

/// Says what it means that a backup lacks pictures; none where it has them all.
fn lacks(backup: &BackupView) -> Option<String> {
    let missing = backup.missing.filter(|missing| *missing > 0)?;
    let (node, images) = (backup.node, count(dash(backup.pictures), "image", "images"));
    Some(format!(
        "warning: the backup of node {node} lacks {missing} of its {images}, which no \
         node could supply: a cluster restored from it lists their jobs but cannot serve those \
         images"
    ))
}

fn lacks_model_files(backup: &BackupView) -> Option<String> {
    let missing = backup.missing_model_files.filter(|missing| *missing > 0)?;
    Some(format!(
        "warning: the backup lacks {missing} model files, which no node could supply: after a \
         restore, their versions or LoRAs must be added again"
    ))
}

fn print(context: &Context, backups: Vec<BackupView>) -> Result<(), Failure> {
    if context.output.is_json() {
        return context.output.document(&Document::from(Body::Backups { backups }));
    }
    let row = |one: &BackupView| {
        let numbers = [one.log_index, one.bytes, one.pictures, one.missing].map(dash);
        let place = [one.node.to_string(), dash(one.place.as_ref())];
        place.into_iter().chain(numbers).chain([dash(one.why.as_ref())]).collect()
    };
    let rows: Vec<Vec<String>> = backups.iter().map(row).collect();
    let header = ["id", "backup", "log index", "bytes", "images", "missing", "error"];
    context.output.table(&header, &rows)
}

/// Lets one peer make a backup; none where it has no directory for that.
async fn back_up(context: &Context, member: &Member) -> Result<Option<BackupView>, Failure> {
    let mut listed = Vec::new();
    let made = match context.client_of(&member.address, PATIENCE_BACKUP) {
        Ok(client) => {
            let made = unless_denied(client.back_up().await)?;
            // Only the list says whether it lacks a LoRA.
            if let Ok(Some(_)) = made {
                listed.extend(
                    client.backups(BackupDestination::Directory).await?.unwrap_or_default(),
                );
            }
            made
        }
        Err(failure) => Err(failure),
    };
    let (made, why) = match made {
        Ok(None) => return Ok(None),
        Ok(made) => (made, None),
        Err(failure) => (None, Some(reason(&failure))),
    };
    Ok(Some(BackupView {
        node: member.node,
        log_index: made.as_ref().map(|made| made.log_index),
        bytes: made.as_ref().map(|made| made.bytes),
        pictures: made.as_ref().map(|made| made.pictures),
        missing: made.as_ref().map(|made| made.missing),
        missing_model_files: listed.last().map(|it| it.missing_model_files).filter(|it| *it > 0),
        place: made.map(|made| made.place),
        why,
        ..BackupView::default()
    }))
}

/// Separates a refusal of the caller, which ends the command, from the failure of one node.
fn unless_denied<T>(result: Result<T, Error>) -> Result<Result<T, Failure>, Failure> {
    match result {
        Err(error) if error.denial().is_some() => Err(error.into()),
        result => Ok(result.map_err(Failure::from)),
    }
}

/// Makes one backup in object storage, on the leader if it can, else on the first other member that
/// can. Returns that backup and the failures before it.
async fn back_up_to_storage(
    context: &Context,
    members: &[Member],
    full: bool,
) -> Result<Vec<BackupView>, Failure> {
    let mut members: Vec<&Member> = members.iter().collect();
    members.sort_by_key(|member| (!member.leader, !member.alive));
    let mut views = Vec::new();
    for member in members {
        let made = match context.client_of(&member.address, POLL_TIMEOUT) {
            Ok(client) => unless_denied(client.back_up_to_storage(full).await)?,
            Err(failure) => Err(failure),
        };
        let view = BackupView { node: member.node, ..BackupView::default() };
        match made {
            Ok(None) => {}
            Ok(Some(made)) => {
                views.push(BackupView {
                    log_index: Some(made.log_index),
                    bytes: Some(made.bytes),
                    pictures: Some(made.images),
                    missing: Some(made.missing_images),
                    kind: Some(kind_of(&made)),
                    missing_model_files: Some(made.missing_model_files),
                    state_digest: made.state_digest,
                    place: Some(made.place),
                    ..view
                });
                break;
            }
            Err(failure) => {
                views.push(BackupView { why: Some(reason(&failure)), ..view });
                // The node responded, so its storage failed; the others would repeat that.
                if failure.exit == Exit::Conflict {
                    break;
                }
            }
        }
    }
    Ok(views)
}
