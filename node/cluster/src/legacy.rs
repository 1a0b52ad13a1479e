//! What only programs written against a release use.

use crate::waiters::Calls;
use atelier_proto::client::v1 as wire;
use atelier_state::State;

/// Returns the scaling signal without regard to the age of the queue.
pub fn scaling_of(state: &State) -> wire::Scaling {
    crate::status::scaling::at(state, 0)
}

/// The jobs that [`Calls::give`] remembers; then it forgets the oldest.
const GIVEN_MAX: usize = 16_384;

#[doc(hidden)]
impl Calls {
    pub fn is_free(&self, job_id: &str, tries: u32) -> bool {
        let is_given = self.given.get(job_id).is_some_and(|given| *given >= tries);
        !is_given && !self.waiting.contains_key(job_id)
    }

    pub fn give(&mut self, job_id: &str, tries: u32) {
        self.given.insert(job_id.to_owned(), tries);
        if self.given.len() > GIVEN_MAX {
            self.given.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_signal_can_be_read_without_a_time() {
        assert_eq!(crate::status::scaling::of(&atelier_state::State::new()).drain_s, 120);
    }
}
