//! Requests about regions, worker health and the record of drills.

use std::time::Duration;

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::regions_client::RegionsClient;
use atelier_proto::line::Line;

use crate::budget::Kind;
use crate::client::Client;
use crate::convert;
use crate::error::Error;
use crate::service::{Service, TooOld};
use crate::types::{Author, RegionsStatus};

/// The feature level from which a cluster has an active region and worker health.
pub const REGIONS_LEVEL: u32 = 9;

const REGIONS: Service<RegionsClient<Line>> =
    Service::new(RegionsClient::new).if_missing(TooOld::Level("support regions", REGIONS_LEVEL));

impl Client {
    /// Reads the regions, the health of the workers and the last drill.
    ///
    /// Needs no leader. Without one, only the node that responds counts as alive.
    ///
    /// # Errors
    /// - [`Error::Conflict`]: the node is too old to know regions; upgrade it.
    /// - [`Error::Unavailable`] and [`Error::Deadline`]: no node responds.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn regions(&self) -> Result<RegionsStatus, Error> {
        let request = wire::GetRegionsRequest {};
        let reply = self.call(Kind::Read, &REGIONS, RegionsClient::get_regions, request).await?;
        Ok(convert::regions(reply))
    }

    /// Makes a region the primary and the active one; with `None`, no region is preferred.
    ///
    /// # Errors
    /// - [`Error::NotFound`]: no member is in that region.
    /// - [`Error::Conflict`]: it is not healthy, or the cluster is below [`REGIONS_LEVEL`].
    /// - [`Error::UnknownChange`]: retry it.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: retry it.
    pub async fn set_primary_region(
        &self,
        region: Option<&str>,
        author: &Author,
    ) -> Result<RegionsStatus, Error> {
        let request = wire::SetPrimaryRegionRequest {
            region: region.unwrap_or_default().to_owned(),
            author: Some(convert::author_to_wire(author)),
        };
        let kind = Kind::Repeatable("set the primary region");
        let reply = self.call(kind, &REGIONS, RegionsClient::set_primary_region, request).await?;
        Ok(convert::regions(reply))
    }

    /// Makes a region the active one; with `None`, the primary.
    ///
    /// A standby that was chosen this way still fails over, but does not fail back by itself.
    ///
    /// # Errors
    /// - [`Error::NotFound`]: no member is in that region.
    /// - [`Error::Conflict`]: no region is primary, or this one is unhealthy and `force` is false.
    /// - [`Error::UnknownChange`]: retry it.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: retry it.
    pub async fn switch_region(
        &self,
        region: Option<&str>,
        force: bool,
        author: &Author,
    ) -> Result<RegionsStatus, Error> {
        let request = wire::SwitchRegionRequest {
            region: region.unwrap_or_default().to_owned(),
            force,
            author: Some(convert::author_to_wire(author)),
        };
        let kind = Kind::Repeatable("switch the region");
        self.call(kind, &REGIONS, RegionsClient::switch_region, request).await.map(convert::regions)
    }

    /// Records the result of a drill as the cluster's last one.
    ///
    /// # Errors
    /// - [`Error::Invalid`]: the target is empty or too long.
    /// - [`Error::Conflict`]: the cluster is below [`REGIONS_LEVEL`].
    /// - [`Error::UnknownChange`]: retry it.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: retry it.
    pub async fn record_drill(
        &self,
        target: &str,
        passed: bool,
        rto: Duration,
        author: &Author,
    ) -> Result<RegionsStatus, Error> {
        let rto_ms = u64::try_from(rto.as_millis()).unwrap_or(u64::MAX);
        let request = wire::RecordDrillRequest {
            drill: Some(wire::Drill { target: target.to_owned(), passed, rto_ms, at_ms: 0 }),
            author: Some(convert::author_to_wire(author)),
        };
        let kind = Kind::Repeatable("record the drill");
        self.call(kind, &REGIONS, RegionsClient::record_drill, request).await.map(convert::regions)
    }
}
