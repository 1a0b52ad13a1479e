//! What only programs written against a release use.

mod cluster;
mod jobs;
mod models;
mod pools;

use crate::Gateway;
use atelier_cluster::waiters::AwaitedJobs;
use std::sync::Arc;

pub use crate::auth::join::JoinAuth as TokenDoor;
pub use crate::jobs::notifier::JobNotifier as Lookout;
pub use atelier_metrics::{exposition, health, metered, metrics};

/// Reads the size of a PNG from its header, without decoding the image.
pub mod png_header {
    pub use atelier_prompt::embed::{HEAD_BYTES, SIGNATURE, size_of};
}

impl Gateway {
    /// Superseded by [`Access::track_policy`](crate::services::Access::track_policy).
    #[doc(hidden)]
    pub async fn keep_policy_current(&self) {
        self.access.track_policy(&[]).await;
    }

    /// Superseded by [`Served::is_serving_for`](crate::services::Served::is_serving_for).
    #[doc(hidden)]
    pub fn is_serving(&self, model: &str) -> bool {
        let state = self.replica.view().state;
        let mut workers = state.nodes().filter(|(_, node)| node.serves.as_deref() == Some(model));
        workers.any(|(id, _)| state.leased_count_of(id) > 0)
    }

    /// Returns the jobs that clients of this node wait for.
    #[doc(hidden)]
    pub fn awaited(&self) -> &Arc<AwaitedJobs> {
        &self.parts.awaited
    }
}

#[tokio::test]
async fn the_released_names_reach_the_current_items() {
    use std::any::TypeId;

    assert_eq!(TypeId::of::<crate::TokenDoor>(), TypeId::of::<crate::JoinAuth>());
    assert_eq!(TypeId::of::<crate::Lookout>(), TypeId::of::<crate::JobNotifier>());
    let world = crate::testing::world();
    assert!(Arc::ptr_eq(world.gateway.awaited(), &world.gateway.parts.awaited));
    world.register(1);
    world.assign(world.submit().await.job_id.parse().expect("an id"), 1);
    assert!(!world.gateway.is_serving("toy"), "an image job's lease is not a served model's");
}
