//! What only programs written against a release use.

use crate::{RecoverError, begin_log};
use atelier_ports::Store;
use atelier_state::{Author, State};
use atelier_storage::Identity;

pub use atelier_ports::lineage::{base_of, generation_of};

/// As [`begin_log`], with a new id for a state that has none.
///
/// # Errors
/// When the store fails.
pub fn put_log(
    store: &dyn Store,
    state: &State,
    identity: &Identity,
    address: &str,
    author: Author,
) -> Result<(), RecoverError> {
    begin_log(store, state, None, identity, address, author)
}

#[test]
fn the_released_paths_read_a_lineage() {
    assert_eq!((crate::base_of("test@1-9"), crate::generation_of("test@1-9")), ("test", 1));
}
