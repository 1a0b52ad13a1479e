//! Logs and counts the requests whose API key was refused.

use super::Access;
use atelier_auth::{Credential, Rule};
use std::net::IpAddr;
use std::sync::PoisonError;
use std::time::Duration;

/// In this time, a key from one address gets one line.
const WINDOW: Duration = Duration::from_secs(60);
/// The lines of one address in a window, so that its made-up keys do not hide the other addresses.
const ADDRESS_LINES_MAX: usize = 10;
const LINES_MAX: usize = 100;

/// A key's id, unless it is malformed, and the client's address.
type Sender = (Option<u64>, Option<IpAddr>);

/// The refusals that were logged in the current window.
#[derive(Default)]
pub(super) struct Refusals {
    window_ends: Duration,
    logged: Vec<Sender>,
    /// Since the last line.
    suppressed: u64,
}

impl Access {
    /// Records that a request was refused, if it had an API key.
    pub fn note_refusal(
        &self,
        credential: Credential,
        address: Option<IpAddr>,
        rule: Rule,
        outcome: &str,
    ) {
        let id = match credential {
            Credential::Key(fingerprint) => Some(fingerprint.id),
            Credential::Malformed => None,
            // Signed URLs expire all the time.
            Credential::None | Credential::Signed(_) => return,
        };
        self.metrics.key_refused();

        let mut refusals = self.refusals.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(suppressed) = refusals.admit((id, address), self.clock.now()) else { return };
        drop(refusals);

        let key = id.map_or("malformed".to_owned(), |id| format!("{id:016x}"));
        let address = address.map(|it| it.to_string()).unwrap_or_default();
        let route = rule.route;
        tracing::warn!(
            target: "atelier::audit",
            key, address, route, outcome, suppressed, "refused an API key"
        );
    }
}

impl Refusals {
    /// Returns how many refusals have had no line since the last, if this one gets a line.
    fn admit(&mut self, sender: Sender, now: Duration) -> Option<u64> {
        if now >= self.window_ends {
            self.window_ends = now + WINDOW;
            self.logged.clear();
        }

        let of_address = self.logged.iter().filter(|(_, address)| *address == sender.1).count();
        let is_full = of_address >= ADDRESS_LINES_MAX || self.logged.len() >= LINES_MAX;
        if is_full || self.logged.contains(&sender) {
            self.suppressed += 1;
            return None;
        }
        self.logged.push(sender);
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_from_one_address_gets_few_lines_and_hides_no_other() {
        let (mut refusals, at) = (Refusals::default(), |last| Some([10, 0, 0, last].into()));

        let flood = (0..1_000).filter_map(|id| refusals.admit((Some(id), at(1)), Duration::ZERO));
        assert_eq!(flood.count(), ADDRESS_LINES_MAX);

        assert_eq!(refusals.admit((Some(7), at(2)), Duration::ZERO), Some(990));
        assert_eq!(refusals.admit((Some(7), at(2)), WINDOW / 2), None);
        assert_eq!(refusals.admit((Some(7), at(2)), WINDOW), Some(1));
    }
}
