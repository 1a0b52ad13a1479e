//! Feeds the checkers of sites with what machines store and what the log records.
//!
//! Sites and their reachability come from the plan, never from the product's labels or liveness.

use super::bandwidth::IMAGE_BYTES;
use super::context::Context;
use super::diary::number_in_state;
use super::features::Task;
use super::host::Host;
use super::plan::FaultKind;
use super::rest::{Broken, Machine};
use super::sites::{LEARNER, Site, Sites};
use crate::checkers::sites::{Switches, check_copies, check_votes};
use atelier_ports::Log;
use atelier_state::regions::{RegionsChange, SwitchCause};
use atelier_state::{Archive, Command, Digest, JobId, LogIndex, Phase};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The checks of one run with sites.
pub(super) struct SiteMonitor {
    sites: Sites,
    context: Arc<Context>,
    applied: LogIndex,
    /// The image of each succeeded job.
    images: BTreeMap<JobId, Digest>,
    counts: BTreeMap<String, u64>,
}

impl SiteMonitor {
    /// Returns `None` for a plan without sites.
    pub(super) fn new(context: &Arc<Context>) -> Option<Self> {
        context.plan.shape.sites.map(|sites| SiteMonitor {
            sites,
            context: context.clone(),
            applied: LogIndex(0),
            images: BTreeMap::new(),
            counts: BTreeMap::new(),
        })
    }

    /// Checks the memberships, and the images of the jobs that have completed since the last call.
    pub(super) fn check(&mut self) -> Result<(), Broken> {
        let context = self.context.clone();
        for voters in context.onlooker.voter_sets() {
            let site_of = |node| Site::of(context.onlooker.machine_of(node)).name();
            let voters = voters.into_iter().map(|node| (node, site_of(node)));
            check_votes(voters).map_err(|detail| ("votes", detail))?;
        }
        let Some(view) = context.newest().filter(|it| it.applied > self.applied) else {
            return Ok(());
        };
        self.applied = view.applied;
        for (id, job) in view.state.jobs().filter(|(_, job)| job.phase == Phase::Succeeded) {
            let Some(image) = job.artifacts.first() else { continue };
            if self.images.insert(*id, image.digest).is_some() {
                continue;
            }
            let (is_between_sites, holders) =
                (context.are_regions_connected(), self.holders(image.digest));
            // At the first feature levels, the cluster cannot record that a node is a witness.
            let is_known = context.plan.shape.level == 0 || is_between_sites;
            if is_known && holders.contains(Site::Witness.name()) {
                let job = number_in_state(*id);
                return Err(("regions", format!("the witness stores the image of job {job}")));
            }
            self.count("an image is in one site", (holders.len() == 1).into());
            // A job does not wait for ever for a slow copy, which must then follow.
            let may_follow =
                context.plan.shape.link_bytes_per_s.is_some() && image.bytes >= IMAGE_BYTES;
            if is_between_sites && !may_follow {
                check_copies(number_in_state(*id), &holders).map_err(|it| ("regions", it))?;
                self.count("an image is in two sites", 1);
            }
        }
        Ok(())
    }

    /// Says why the sites have not recovered.
    pub(super) fn rests(&self) -> Result<(), String> {
        let view = self.context.newest().ok_or("no node runs")?;
        let (active, primary) = (&view.state.regions().active, Site::North.name());
        if active != primary {
            return Err(format!("the active region is {active:?}, expected {primary}"));
        }
        let leads = |host: &&Arc<Host>| {
            host.peer().is_some_and(|peer| peer.raft().status().borrow().is_leader)
        };
        let leader = self.context.hosts.iter().find(leads).ok_or("there is no leader")?.id;
        if Site::of(leader) != Site::North {
            return Err(format!("machine {leader} leads, expected one in {primary}"));
        }
        let check = |(job, image): (&JobId, &Digest)| {
            check_copies(number_in_state(*job), &self.holders(*image))
        };
        let lost = self.context.ledger().lost.clone();
        let is_needed = |(job, image): &(&JobId, &Digest)| {
            let job = view
                .state
                .job(**job)
                .filter(|job| job.artifacts.iter().any(|it| it.digest == **image));
            job.is_some_and(|job| job.archive != Archive::Archived) && !lost.contains(image)
        };
        self.images.iter().filter(is_needed).try_for_each(check)
    }

    /// Checks the switches in the log, and returns the counts for the coverage report.
    pub(super) fn finish(mut self) -> Result<BTreeMap<String, u64>, Broken> {
        let Context { plan, onlooker, .. } = &*self.context.clone();
        let may_standby_fail =
            self.context.impaired(20_000, u64::MAX) != [Some(Site::North)].into();
        // Holds are timed by the wall clock, and the operator's switch has none.
        let is_untimed = plan.faults.iter().any(|it| matches!(it.kind, FaultKind::Skew { .. }))
            || plan.tasks().any(|(_, task)| matches!(task, Task::SwitchRegion(_)));
        let mut switches = Switches::new(Site::North.name(), 1_000 * self.sites.failback_s);
        let log = onlooker.log(self.applied);
        for command in log.iter().flat_map(|entry| &entry.commands) {
            let Command::ChangeRegions(command) = command.action() else { continue };
            let RegionsChange::Switch(to, cause) = &command.change else { continue };
            let is_forced = is_untimed || may_standby_fail && *cause != SwitchCause::Failback;
            switches.see(to, command.author.at_ms, is_forced).map_err(|it| ("switches", it))?;
            self.count("the primary fails back", (*cause == SwitchCause::Failback).into());
        }
        self.count("the primary fails over", switches.failovers().into());
        self.count("the primary relapses", switches.failovers().saturating_sub(1).into());
        let has_moved =
            |voters: &BTreeSet<u64>| voters.iter().any(|it| onlooker.machine_of(*it) == LEARNER);
        self.count("a vote moves", onlooker.voter_sets().iter().any(has_moved).into());
        Ok(self.counts)
    }

    /// Returns the sites whose machines store an image.
    fn holders(&self, image: Digest) -> BTreeSet<&'static str> {
        self.context.sites_where(|host| host.holds(image))
    }

    fn count(&mut self, name: &str, count: u64) {
        if count > 0 {
            *self.counts.entry(name.to_owned()).or_default() += count;
        }
    }
}
