//! What a simulated world replaces in a node besides its ports.

use crate::config::Config;
use atelier_artifacts::ArtifactSettings;
use atelier_ports::Line;
use std::time::Duration;

/// Values that have no key in the configuration. `None` leaves the default.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Overrides {
    /// Carries the requests to `engine.upstream`.
    pub upstream: Option<Line>,
    /// Carries the deliveries of webhooks.
    pub webhooks: Option<Line>,
    /// Replaces [`ArtifactSettings::unnamed_kept`]. It must exceed the time that a result or an
    /// upload can take to reach the log.
    pub unnamed_kept: Option<Duration>,
    /// Replaces [`ArtifactSettings::collect_every`].
    pub collect_every: Option<Duration>,
}

impl Overrides {
    pub(super) fn artifact_settings(&self, config: &Config) -> ArtifactSettings {
        let defaults = ArtifactSettings::new(config.cluster.clone());
        ArtifactSettings {
            copies: config.jobs.artifact_copies,
            bytes_max: Some(config.jobs.image_store_mb_max * 1_000_000).filter(|max| *max > 0),
            unnamed_kept: self.unnamed_kept.unwrap_or(defaults.unnamed_kept),
            collect_every: self.collect_every.unwrap_or(defaults.collect_every),
            ..defaults
        }
    }
}
