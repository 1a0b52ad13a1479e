//! What only programs written against a release use.

pub use atelier_http_core::HttpState as Front;

#[test]
fn the_released_name_is_the_current_type() {
    assert_eq!(std::any::TypeId::of::<crate::Front>(), std::any::TypeId::of::<crate::HttpState>());
}
