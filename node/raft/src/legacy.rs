//! What only programs written against a release use.

pub use atelier_ports::lineage::{base_of, generation_of};

#[test]
fn the_released_paths_read_a_lineage() {
    assert_eq!((crate::base_of("test@1-9"), crate::generation_of("test@1-9")), ("test", 1));
}
