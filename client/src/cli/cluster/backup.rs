//! `atelier cluster backup`: starts a backup on every node that has a backup directory.

use std::time::Duration;

use atelier_client::Member;
use futures_util::future::join_all;

use super::outcome::exit_of;
use crate::cli::connection::context::Context;
use crate::cli::connection::reader::Reader;
use crate::cli::failure::{Exit, Failure, reason};
use crate::cli::output::json::cluster::BackupView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::{dash, note};

/// The first backup copies every picture; a peer holds no call for longer.
const PATIENCE_BACKUP: Duration = Duration::from_secs(600);
/// What to do about pictures that a backup lacks.
const LACKING_FIX: &str = "hint: start the nodes that are down and retry; to recreate a \
     permanently lost image, submit the same parameters and seed";

pub(super) async fn run(context: &Context) -> Result<Exit, Failure> {
    // Each peer's own business: no leader is needed to know whom to ask.
    let members = Reader::unconfirmed(context).await?.client.members().await?;
    let asked = join_all(members.iter().map(|member| back_up(context, member))).await;
    let backups: Vec<BackupView> = asked.into_iter().flatten().collect();
    if backups.is_empty() {
        let what = "backups are not configured on any node";
        return Err(Failure::new(Exit::Usage, what)
            .hint("set `backup.directory` on at least one node, and restart that node"));
    }
    let lacking: Vec<String> = backups.iter().filter_map(lacks).collect();
    let exit = match exit_of(backups.iter().map(|one| one.why.is_some())) {
        Exit::Ok if !lacking.is_empty() => Exit::Partial,
        exit => exit,
    };
    print(context, backups)?;
    for warning in &lacking {
        note(warning);
    }
    if !lacking.is_empty() {
        note(LACKING_FIX);
    }
    Ok(exit)
}

/// Says what it means that a backup lacks pictures; none where it has them all.
fn lacks(backup: &BackupView) -> Option<String> {
    let missing = backup.missing.filter(|missing| *missing > 0)?;
    let (node, pictures) = (backup.node, dash(backup.pictures));
    Some(format!(
        "warning: the backup of node {node} lacks {missing} of its {pictures} images, which no \
         node could supply: a cluster restored from it lists their jobs but cannot serve those \
         images"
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
async fn back_up(context: &Context, member: &Member) -> Option<BackupView> {
    let made = async {
        let client = context.client_of(&member.address, PATIENCE_BACKUP)?;
        Ok::<_, Failure>(client.back_up().await?)
    };
    let (made, why) = match made.await {
        Ok(made) => (Some(made?), None),
        Err(failure) => (None, Some(reason(&failure))),
    };
    Some(BackupView {
        node: member.node,
        log_index: made.as_ref().map(|made| made.log_index),
        bytes: made.as_ref().map(|made| made.bytes),
        pictures: made.as_ref().map(|made| made.pictures),
        missing: made.as_ref().map(|made| made.missing),
        place: made.map(|made| made.place),
        why,
    })
}
