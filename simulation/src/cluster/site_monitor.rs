//! Feeds the checkers of sites with what machines store and what the log records.
//!
//! Sites and their reachability come from the plan, never from the product's labels or liveness.

use super::diary::number_in_state;
use super::eye::Onlooker;
use super::host::Host;
use super::plan::{Fault, Plan};
use super::rest::{Broken, Machine};
use super::sites::{Site, Sites};
use crate::checkers::sites::{Switches, check_copies, check_votes};
use atelier_peer::ports::Log;
use atelier_peer::view::View;
use atelier_state::regions::{RegionsChange, SwitchCause};
use atelier_state::{Command, Digest, JobId, LogIndex, Phase};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A site counts as reachable after this long without a fault.
const REACHABLE_MS: u64 = 10_000;

/// The checks of one run with sites.
pub(super) struct SiteMonitor {
    sites: Sites,
    faults: Vec<Fault>,
    hosts: Vec<Arc<Host>>,
    onlooker: Onlooker,
    applied: LogIndex,
    /// The image of each succeeded job.
    images: BTreeMap<JobId, Digest>,
    counts: BTreeMap<String, u64>,
}

impl SiteMonitor {
    /// Returns `None` for a plan without sites.
    pub(super) fn new(plan: &Plan, hosts: &[Arc<Host>], onlooker: &Onlooker) -> Option<Self> {
        plan.shape.sites.map(|sites| SiteMonitor {
            sites,
            faults: plan.faults.clone(),
            hosts: hosts.to_vec(),
            onlooker: onlooker.clone(),
            applied: LogIndex(0),
            images: BTreeMap::new(),
            counts: BTreeMap::new(),
        })
    }

    /// Checks the memberships, and the images of the jobs that have completed since the last call.
    pub(super) fn check(&mut self, now_ms: u64) -> Result<(), Broken> {
        for voters in self.onlooker.voter_sets() {
            let voters = voters.into_iter().map(|node| (node, Site::of(node).name()));
            check_votes(voters).map_err(|detail| ("votes", detail))?;
        }
        let Some(view) = self.newest().filter(|it| it.applied > self.applied) else {
            return Ok(());
        };
        self.applied = view.applied;
        for (id, job) in view.state.jobs().filter(|(_, job)| job.phase == Phase::Succeeded) {
            let Some(image) = job.artifacts.first() else { continue };
            if self.images.insert(*id, image.digest).is_some() {
                continue;
            }
            let (reachable, holders) = (self.reachable(now_ms), self.holders(image.digest));
            if holders.contains(Site::Witness.name()) {
                let job = number_in_state(*id);
                return Err(("regions", format!("the witness stores the image of job {job}")));
            }
            let is_between_sites =
                [Site::North, Site::South].iter().all(|it| reachable.contains(it));
            self.count("an image is in one site", (holders.len() == 1).into());
            if is_between_sites {
                check_copies(number_in_state(*id), &holders).map_err(|it| ("regions", it))?;
                self.count("an image is in two sites", 1);
            }
        }
        Ok(())
    }

    /// Says why the sites have not recovered.
    pub(super) fn rests(&self) -> Result<(), String> {
        let view = self.newest().ok_or("no node runs")?;
        let (active, primary) = (&view.state.regions().active, Site::North.name());
        if active != primary {
            return Err(format!("the active region is {active:?}, expected {primary}"));
        }
        let leads = |host: &&Arc<Host>| {
            host.peer().is_some_and(|peer| peer.raft().status().borrow().is_leader)
        };
        let leader = self.hosts.iter().find(leads).ok_or("there is no leader")?.id;
        if Site::of(leader) != Site::North {
            return Err(format!("machine {leader} leads, expected one in {primary}"));
        }
        let check = |(job, image): (&JobId, &Digest)| {
            check_copies(number_in_state(*job), &self.holders(*image))
        };
        self.images.iter().try_for_each(check)
    }

    /// Checks the switches in the log, and returns the counts for the coverage report.
    pub(super) fn finish(mut self) -> Result<BTreeMap<String, u64>, Broken> {
        let may_standby_fail = self.faults.iter().any(|fault| fault.site() != Some(Site::North));
        let mut switches = Switches::new(Site::North.name(), 1_000 * self.sites.failback_s);
        let log = self.onlooker.log(self.applied);
        for command in log.iter().flat_map(|entry| &entry.commands) {
            let Command::ChangeRegions(command) = command.action() else { continue };
            let RegionsChange::Switch(to, cause) = &command.change else { continue };
            let is_forced = may_standby_fail && *cause != SwitchCause::Failback;
            switches.see(to, command.author.at_ms, is_forced).map_err(|it| ("switches", it))?;
            self.count("the primary fails back", (*cause == SwitchCause::Failback).into());
        }
        self.count("the primary fails over", switches.failovers().into());
        self.count("the primary relapses", switches.failovers().saturating_sub(1).into());
        self.count("a vote moves", (self.onlooker.voter_sets().len() > 1).into());
        Ok(self.counts)
    }

    fn newest(&self) -> Option<View> {
        let peers = self.hosts.iter().filter_map(|host| host.peer());
        peers.map(|peer| peer.raft().view().borrow().clone()).max_by_key(|view| view.applied)
    }

    /// Returns the sites that no recent fault can have affected.
    fn reachable(&self, now_ms: u64) -> Vec<Site> {
        let is_recent =
            |it: &&Fault| (it.at_ms..=it.at_ms + it.for_ms + REACHABLE_MS).contains(&now_ms);
        let is_reachable = |site: &Site| {
            let mut recent = self.faults.iter().filter(is_recent);
            now_ms >= REACHABLE_MS && recent.all(|it| it.site().is_some_and(|it| it != *site))
        };
        Site::ALL.into_iter().filter(is_reachable).collect()
    }

    /// Returns the sites whose machines store an image.
    fn holders(&self, image: Digest) -> BTreeSet<&'static str> {
        let holders = self.hosts.iter().filter(|host| host.holds(image));
        holders.map(|host| Site::of(host.id).name()).collect()
    }

    fn count(&mut self, name: &str, count: u64) {
        if count > 0 {
            *self.counts.entry(name.to_owned()).or_default() += count;
        }
    }
}
