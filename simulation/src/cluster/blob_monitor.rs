//! Checks the bytes outside the log while a run goes on: every needed blob is on a permanent member,
//! a job that is marked as archived is in the bucket, and a backup without a fault is complete.
//!
//! It looks at the machines' disks and at the bucket, and never asks the product's inventory.

use super::context::Context;
use super::diary::number_in_state;
use super::hardware::address;
use super::host::Host;
use super::rest::{Broken, Machine};
use super::versions::Defect;
use crate::checkers::blobs::{Needed, check_archived, needed};
use crate::checkers::storage::Description;
use atelier_ports::Log;
use atelier_ports::view::View;
use atelier_state::features::CLUSTER_ID;
use atelier_state::{Archive, Digest, JobId, LogIndex, State};
use std::collections::BTreeSet;

/// The time between two checks of all blobs, unless a member leaves.
const CHECK_EVERY_MS: u64 = 5_000;

/// The checks of one run.
#[derive(Default)]
pub(super) struct BlobMonitor {
    /// Each newer state with the time at which it was first seen, oldest first.
    views: Vec<(u64, View)>,
    /// The machines of the permanent members.
    members: BTreeSet<u64>,
    /// The times at which one of them left.
    departures_ms: Vec<u64>,
    next_check_ms: u64,
    /// The blobs that a permanent member has had.
    stored: BTreeSet<Digest>,
    /// The jobs that were found in the bucket, each with its accepted index.
    archived: BTreeSet<(JobId, LogIndex)>,
}

impl BlobMonitor {
    /// Checks what has happened since the last call.
    pub(super) fn check(&mut self, context: &Context) -> Result<(), Broken> {
        if self.follow(context) {
            self.check_archive(context)?;
        }
        if context.now_ms() >= self.next_check_ms {
            self.check_holders(context)?;
        }
        let finished = context.bucket().map(|it| it.take_finished()).unwrap_or_default();
        finished.iter().try_for_each(|backup| self.check_backup(context, backup))
    }

    /// Checks every blob once more, at the end of a run.
    pub(super) fn finish(&mut self, context: &Context) -> Result<(), Broken> {
        self.next_check_ms = 0;
        self.check(context)?;
        if self.members.iter().all(|machine| *machine > context.plan.shape.peers) {
            context.count("every permanent node is replaced");
        }
        let plan = &context.plan;
        let must_finish = plan.shape.may_replace_all()
            && plan.faults_of_permanent_nodes().next().is_none()
            && plan.versions().all(|it| it.1 != Some(Defect::TooLarge));
        let mut leaving = plan.acts.iter().filter_map(|act| act.kind.leaves());
        if let Some(machine) = leaving.find(|it| must_finish && self.members.contains(it)) {
            return Err((
                "liveness",
                format!("machine {machine} cannot leave, and there was no fault"),
            ));
        }
        let mut ids = Vec::from_iter(self.state().map(|state| state.cluster().id));
        // Until an upgrade gives the cluster an id, it uses 0.
        ids.extend((1..CLUSTER_ID).contains(&context.plan.shape.level).then_some(0));
        context.bucket().map_or(Ok(()), |it| it.check_owner(&ids)).map_err(|it| ("storage", it))
    }

    fn state(&self) -> Option<&State> {
        self.views.last().map(|(_, view)| &view.state)
    }

    /// Takes the state and the members from the node that is furthest. Returns whether they are new.
    fn follow(&mut self, context: &Context) -> bool {
        let peers = context.hosts.iter().filter_map(|host| host.peer());
        let Some(peer) = peers.max_by_key(|peer| peer.raft().view().borrow().applied) else {
            return false;
        };
        let view = peer.raft().view().borrow().clone();
        if self.views.last().is_some_and(|(_, last)| last.applied >= view.applied) {
            return false;
        }
        self.views.push((context.now_ms(), view));
        let addresses = peer.raft().status().borrow().addresses.clone();
        let is_member = |machine: &u64| addresses.values().any(|it| *it == address(*machine));
        let members: BTreeSet<u64> = context.plan.shape.permanent().filter(is_member).collect();
        if !self.members.is_subset(&members) {
            self.departures_ms.push(context.now_ms());
            self.next_check_ms = 0;
            if !context.hosts.iter().any(|it| it.generates() && it.has_process()) {
                context.count("a member leaves while no worker runs");
            }
        }
        self.members = members;
        true
    }

    fn check_holders(&mut self, context: &Context) -> Result<(), Broken> {
        self.next_check_ms = context.now_ms() + CHECK_EVERY_MS;
        let lost = context.ledger().lost.clone();
        for blob in self.state().map(needed).unwrap_or_default() {
            let holds = |machine: &u64| holds(context.host(*machine), &blob);
            if self.members.iter().any(holds) {
                self.stored.insert(blob.digest);
                continue;
            }
            let may_be_absent = blob.may_be_on_worker && !self.stored.contains(&blob.digest);
            if !may_be_absent && !lost.contains(&blob.digest) {
                let others: Vec<u64> = (1..=context.plan.shape.machines()).filter(holds).collect();
                let (owner, members) = (&blob.owner, &self.members);
                let detail = format!(
                    "{owner} is on none of the permanent members {members:?}; the machines \
                     {others:?} have it"
                );
                return Err(("blobs", detail));
            }
        }
        Ok(())
    }

    fn check_archive(&mut self, context: &Context) -> Result<(), Broken> {
        let (Some(bucket), Some((_, view))) = (context.bucket(), self.views.last()) else {
            return Ok(());
        };
        for (id, job) in view.state.jobs().filter(|(_, job)| job.archive == Archive::Archived) {
            if self.archived.insert((*id, job.accepted)) {
                let number = number_in_state(*id);
                check_archived(job, &bucket.results_of(*id)).map_err(|why| {
                    ("archived", format!("job {number} is marked as archived, and {why}"))
                })?;
            }
        }
        Ok(())
    }

    /// Checks a backup that was finished just now.
    fn check_backup(&self, context: &Context, backup: &Description) -> Result<(), Broken> {
        // It began after its last entry was applied.
        let before = self.views.iter().rfind(|(_, view)| view.applied.0 < backup.log_index);
        let Some(((begin_ms, then), now)) = before.zip(self.state()) else { return Ok(()) };
        self.count_overlaps(context, *begin_ms, (&then.state, now));
        if context.has_faults(*begin_ms, context.now_ms()) {
            return Ok(());
        }
        let lost: BTreeSet<String> = context.ledger().lost.iter().map(Digest::to_string).collect();
        let images = backup.missing_images.difference(&lost).count();
        let is_on_worker = |it: &Needed| it.may_be_on_worker && !self.stored.contains(&it.digest);
        let may_lack_files = context.plan.versions().any(|it| it.1 == Some(Defect::TooLarge))
            || needed(&then.state).iter().any(is_on_worker);
        let files = if may_lack_files { 0 } else { backup.missing_model_files };
        if images > 0 || files > 0 {
            let detail = format!(
                "{} lacks {images} images and {files} model files, and there was no fault since \
                 it began after {begin_ms} ms",
                backup.directory
            );
            return Err(("complete", detail));
        }
        context.count("a backup without a fault is complete");
        Ok(())
    }

    fn count_overlaps(&self, context: &Context, begin_ms: u64, (then, now): (&State, &State)) {
        let purged = then.jobs().filter(|(id, _)| now.job(**id).is_none());
        let images: Vec<_> = purged.flat_map(|(_, job)| &job.artifacts).collect();
        let is_collected = |digest| !context.hosts.iter().any(|host| host.holds(digest));
        let is_archived = |state: &State, id: JobId| {
            state.job(id).is_some_and(|it| it.archive == Archive::Archived)
        };
        for (happened, name) in [
            (!images.is_empty(), "a job is purged during a backup"),
            (
                images.iter().any(|it| is_collected(it.digest)),
                "an image is collected during a backup",
            ),
            (
                now.jobs().any(|(id, _)| is_archived(now, *id) && !is_archived(then, *id)),
                "a job is archived during a backup",
            ),
            (self.departures_ms.last() >= Some(&begin_ms), "a member leaves during a backup"),
        ] {
            happened.then(|| context.count(name));
        }
    }
}

fn holds(host: &Host, blob: &Needed) -> bool {
    match &host.hardware.files {
        Some(files) if blob.is_file => {
            files.holds(blob.digest) || host.generates() && files.is_configured(blob.digest)
        }
        _ => host.holds(blob.digest),
    }
}
