//! Applies changes of the regions and of worker health.

use crate::command::ChangeRegions;
use crate::events::{Event, EventKind};
use crate::regions::{RELAPSES_MAX, RegionSwitch, Regions, RegionsChange, SwitchCause};
use crate::reply::{LogIndex, Refusal, Reply};
use crate::roster::NodeId;
use crate::state::State;
use crate::trail::TrailRecord;
use std::sync::Arc;

/// A failure of the primary within this time of a failback is a relapse.
const RELAPSE_WITHIN_MS: u64 = 60 * 60 * 1_000;

impl State {
    pub(super) fn change_regions(
        &mut self,
        index: LogIndex,
        command: &ChangeRegions,
    ) -> Result<Reply, Refusal> {
        match &command.change {
            RegionsChange::Report(node, _) | RegionsChange::SetUnresponsive(node, _) => {
                self.node(*node).ok_or(Refusal::UnknownNode)?;
            }
            RegionsChange::Switch(..) if self.regions.primary.is_empty() => {
                return Err(Refusal::Invalid("no region is primary; set one first".to_owned()));
            }
            _ => {}
        }
        let reporter = match &command.change {
            RegionsChange::Report(node, _) => Some(*node),
            _ => None,
        };
        self.note_health(&command.change, command.author.at_ms);
        let active = self.regions.active.clone();
        reporter.into_iter().for_each(|node| self.unindex_speed(node));
        let act = Arc::make_mut(&mut self.regions).change(&command.change, command.author.at_ms);
        reporter.into_iter().for_each(|node| self.index_speed(node));
        if let Some(act) = act {
            self.note_act(TrailRecord { index, act, author: command.author.clone() });
        }

        let regions = Arc::clone(&self.regions);
        if regions.active != active && !active.is_empty() && !regions.active.is_empty() {
            let cause = regions.last_switch.as_ref().map_or(SwitchCause::Requested, |it| it.cause);
            self.note_event(Event::of_switch(&regions.active, cause, command.author.at_ms));
        }
        Ok(Reply::Done)
    }

    /// Records the event, if a change is about to open or close a breaker, or to miss or find a node.
    fn note_health(&mut self, change: &RegionsChange, at_ms: u64) {
        let (kind, node, was, is) = match *change {
            RegionsChange::Report(node, health) => {
                let was_open = self.regions.worker(node).breaker_open;
                (EventKind::BreakerOpened, node, was_open, health.breaker_open)
            }
            RegionsChange::SetUnresponsive(node, is_down) => {
                let kind = if self.is_ephemeral(node) {
                    EventKind::WorkerDown
                } else {
                    EventKind::NodeDown
                };
                (kind, node, self.regions.unresponsive.contains(&node), is_down)
            }
            _ => return,
        };
        if was != is {
            self.note_condition(Event::of_node(kind, node, at_ms), is);
        }
    }

    /// Drops the health of a node that leaves the roster.
    pub(super) fn remove_node_health(&mut self, node: NodeId) {
        let regions = Arc::make_mut(&mut self.regions);
        regions.workers.remove(&node);
        regions.unresponsive.remove(&node);
    }
}

impl Regions {
    /// Returns the line for the audit log, if the change deserves one.
    fn change(&mut self, change: &RegionsChange, at_ms: u64) -> Option<String> {
        match change {
            RegionsChange::InitPrimary(_) if self.is_configured => None,
            RegionsChange::SetPrimary(region) | RegionsChange::InitPrimary(region) => {
                self.set_primary(region)
            }
            RegionsChange::Switch(to, cause) => self.switch(to, *cause, at_ms),
            RegionsChange::RecordDrill(drill) => {
                let is_new = self.last_drill.replace(drill.clone()).as_ref() != Some(drill);
                let verdict = if drill.passed { "passed" } else { "failed" };
                is_new.then(|| format!("drill of {}: {verdict}", drill.target))
            }
            RegionsChange::Report(node, health) => {
                self.workers.insert(*node, *health);
                None
            }
            RegionsChange::SetUnresponsive(node, is_unresponsive) => {
                self.unresponsive.remove(node);
                self.unresponsive.extend(is_unresponsive.then_some(*node));
                None
            }
        }
    }

    fn set_primary(&mut self, region: &str) -> Option<String> {
        self.is_configured = true;
        if self.primary == region && self.active == region {
            return None;
        }
        (self.primary, self.active) = (region.to_owned(), region.to_owned());
        (self.last_switch, self.relapses) = (None, 0);
        Some(match region {
            "" => "prefer no region".to_owned(),
            region => format!("make {region} the primary region"),
        })
    }

    fn switch(&mut self, to: &str, cause: SwitchCause, at_ms: u64) -> Option<String> {
        if cause == SwitchCause::Failback && self.is_held() {
            return None;
        }
        if self.active == to {
            // An operator's switch to the standby that is already active holds it there.
            let last = self.last_switch.as_mut().filter(|_| cause == SwitchCause::Requested);
            last.into_iter().for_each(|last| last.cause = cause);
            return None;
        }
        let is_failure = matches!(cause, SwitchCause::Unhealthy | SwitchCause::Slow);
        if is_failure && self.active == self.primary {
            let is_recent =
                |last: &RegionSwitch| at_ms.saturating_sub(last.at_ms) < RELAPSE_WITHIN_MS;
            let is_relapse = self.last_switch.as_ref().is_some_and(is_recent);
            self.relapses = if is_relapse { RELAPSES_MAX.min(self.relapses + 1) } else { 0 };
        }
        let from = std::mem::replace(&mut self.active, to.to_owned());
        let act = format!("switch from region {from} to {to} ({})", cause.code());
        self.last_switch = Some(RegionSwitch { from, cause, at_ms });
        Some(act)
    }
}
