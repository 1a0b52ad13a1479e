//! Plans and events in words, for whoever reads a run or looks at its page.

use super::{ActKind, Event, FaultKind};
use std::fmt;

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.name();
        match *self {
            FaultKind::Isolate { peer } => write!(f, "{name} {peer}"),
            FaultKind::Refuse { peer }
            | FaultKind::DamagedFiles { peer }
            | FaultKind::Clone { peer } => {
                write!(f, "{name} of {peer}")
            }
            FaultKind::Split { first, second } => {
                write!(f, "{name}: {first} and {second} are alone")
            }
            FaultKind::OneWay { from, to } => write!(f, "{name}: {to} does not hear {from}"),
            FaultKind::Bridge { peer } => write!(f, "{name}: only {peer} is heard by all"),
            FaultKind::SlowLinks { by_ms } => write!(f, "{name}, by up to {by_ms} ms"),
            FaultKind::Resets { percent } => write!(f, "{name}, {percent} in a hundred"),
            FaultKind::SlowDisk { peer, by_ms } | FaultKind::SlowLine { peer, by_ms } => {
                write!(f, "{name} of {peer}, by {by_ms} ms")
            }
            FaultKind::Unlink { first, second } => write!(f, "{name} between {first} and {second}"),
            FaultKind::Skew { peer, by_ms } => write!(f, "{name} of {peer}, by {by_ms} ms"),
            FaultKind::Outage { site, .. } => write!(f, "{name} {}", site.name()),
            _ => match self.peer() {
                Some(peer) => write!(f, "{name} of {peer}"),
                None => f.write_str(name),
            },
        }
    }
}

impl fmt::Display for ActKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.name();
        match *self {
            ActKind::Transfer { to } => write!(f, "{name} the lead to {to}"),
            ActKind::Replace { leaves, comes } => write!(f, "{name} {leaves} by {comes}"),
            ActKind::Add { comes: peer }
            | ActKind::Join { comes: peer }
            | ActKind::Remove { leaves: peer }
            | ActKind::Demote { peer }
            | ActKind::Promote { peer }
            | ActKind::Drain { peer, .. }
            | ActKind::Upgrade { peer } => write!(f, "{name} {peer}"),
            ActKind::AddModel { version, defect: None } => write!(f, "{name} v{version}"),
            ActKind::AddModel { version, defect: Some(defect) } => {
                write!(f, "{name} v{version} ({defect:?})")
            }
            ActKind::StartRollout { version, share_percent, manual: true, .. } => {
                write!(f, "{name} of v{version}, {share_percent} % until promoted")
            }
            ActKind::StartRollout { version, share_percent, soak_s, .. } => {
                write!(f, "{name} of v{version}, {share_percent} % for {soak_s} s")
            }
            ActKind::Enable { feature } => write!(f, "{name} {feature:?}"),
            ActKind::Run { task } => write!(f, "{task:?}"),
            ActKind::Snapshot | ActKind::PromoteRollout | ActKind::RollBack => f.write_str(name),
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Event::Starts { machine } => write!(f, "machine {machine} starts"),
            Event::DoesNotStart { machine, why } => {
                write!(f, "machine {machine} does not start: {why}")
            }
            Event::Dies { machine } => write!(f, "machine {machine} dies"),
            Event::Leads { machine, term } => write!(f, "machine {machine} leads in term {term}"),
            Event::Follows { machine } => write!(f, "machine {machine} does not lead"),
            Event::Fault { text, for_ms } => write!(f, "fault     {text}, for {for_ms} ms"),
            Event::Act { text } => write!(f, "operator  {text}"),
            Event::ActEnds { text } => write!(f, "operator  {text}"),
            Event::FoundOut { machine, what } => write!(f, "machine {machine} finds out {what}"),
            Event::Broken { text } => write!(f, "BROKEN    {text}"),
            Event::Applied { index, .. } => write!(f, "log       applied up to {index}"),
        }
    }
}
