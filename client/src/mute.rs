//! Requests that mute a node for a drill.

use std::time::Duration;

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::regions_client::RegionsClient;
use atelier_proto::line::Line;

use crate::budget::Kind;
use crate::client::Client;
use crate::convert;
use crate::error::Error;
use crate::service::Service;
use crate::types::{Author, NodeId};

const MUTING: Service<RegionsClient<Line>> = Service::new(RegionsClient::new);

/// The nodes to mute, and for how long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MutePlan {
    /// Every node of the drill. The cluster must be able to serve without all of them.
    pub targets: Vec<NodeId>,
    /// How long each node stays muted: 1 to 600 whole seconds.
    pub duration: Duration,
    /// The time before the mute begins, so that all targets can be asked first; at most 10 s.
    pub delay: Duration,
    /// Who the audit log names.
    pub author: Author,
}

impl Client {
    /// Checks that the cluster would accept a plan, and mutes nothing.
    ///
    /// # Errors
    /// - [`Error::Conflict`]: the other members have no quorum or no ready engine, or a rollout is
    ///   in progress.
    /// - [`Error::Invalid`], [`Error::NotFound`]: a time is out of range, or a target is no member.
    pub async fn check_mute(&self, plan: &MutePlan) -> Result<(), Error> {
        self.send_mute(Kind::Read, plan, true).await
    }

    /// Mutes the node that receives the request, which must be a target.
    ///
    /// Use a client with that node as its only endpoint, and without
    /// [`Options::learn_members`](crate::Options::learn_members). The node ends the mute by itself.
    ///
    /// # Errors
    /// As [`Client::check_mute`]. After [`Error::UnknownChange`], call [`Client::unmute`].
    pub async fn mute(&self, plan: &MutePlan) -> Result<(), Error> {
        self.send_mute(Kind::Change("mute the node"), plan, false).await
    }

    /// Ends the mute of the node that receives the request, if it has one.
    ///
    /// # Errors
    /// [`Error::Unavailable`] and [`Error::Deadline`] when the node does not respond.
    pub async fn unmute(&self) -> Result<(), Error> {
        let request = wire::UnmuteRequest {};
        self.call(Kind::Local, &MUTING, RegionsClient::unmute, request).await.map(drop)
    }

    async fn send_mute(&self, kind: Kind, plan: &MutePlan, dry_run: bool) -> Result<(), Error> {
        let request = wire::MuteRequest {
            targets: plan.targets.clone(),
            duration_s: plan.duration.as_secs().try_into().unwrap_or(u32::MAX),
            delay_ms: plan.delay.as_millis().try_into().unwrap_or(u32::MAX),
            dry_run,
            author: Some(convert::author_to_wire(&plan.author)),
        };
        self.call(kind, &MUTING, RegionsClient::mute, request).await.map(drop)
    }
}
