//! What only programs written against a release use.

use atelier_proto::client::v1 as wire;
use atelier_state::State;

/// Returns the scaling signal without regard to the age of the queue.
pub fn scaling_of(state: &State) -> wire::Scaling {
    crate::status::scaling::at(state, 0)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_signal_can_be_read_without_a_time() {
        assert_eq!(crate::status::scaling::of(&atelier_state::State::new()).drain_s, 120);
    }
}
