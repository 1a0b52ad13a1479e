//! Calls nodes with the credentials of a bundle, as another node would.

use std::time::Duration;

use atelier_client::{Client, Error, Options, Tls};
use atelier_proto::client::v1::{StatusReply, StatusRequest, atelier_client::AtelierClient};
use atelier_proto::credentials::{NODE_CREDENTIAL, node_credential};
use atelier_proto::peer::v1::{GreetReply, GreetRequest, peer_client::PeerClient};
use tonic::Request;
use tonic::metadata::AsciiMetadataValue;

use super::bundle::Bundle;
use super::ca::SHARED_NAME;
use crate::cli::failure::Failure;

const TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to one node.
pub(super) struct NodeClient {
    client: Client,
    credential: AsciiMetadataValue,
}

impl NodeClient {
    /// Accepts any node of the bundle's CA, since one that has moved has a certificate for another host.
    pub(super) fn new(address: &str, bundle: &Bundle) -> Result<NodeClient, Failure> {
        let identity = Some((bundle.certificate.clone().into(), bundle.key.clone().into()));
        let tls =
            Tls { ca: bundle.ca.clone().into(), identity, domain: Some(SHARED_NAME.to_owned()) };
        let options = Options {
            deadline: TIMEOUT,
            attempt_timeout: TIMEOUT,
            retries_max: 0,
            learn_members: false,
            stale_reads: true,
            tls: Some(tls),
            ..Options::default()
        };

        let credential = node_credential(bundle.settings().text("cluster_token"));
        let mut credential = AsciiMetadataValue::try_from(credential).expect("hexadecimal");
        credential.set_sensitive(true);
        Ok(NodeClient { client: Client::connect([address], options)?, credential })
    }

    pub(super) async fn status(&self) -> Result<StatusReply, Error> {
        let send = |line, request| async move {
            AtelierClient::new(line).status(self.signed(request)).await
        };
        self.client.read_wire(StatusRequest {}, send).await
    }

    pub(super) async fn greet(&self) -> Result<GreetReply, Error> {
        let send =
            |line, request| async move { PeerClient::new(line).greet(self.signed(request)).await };
        self.client.read_wire(GreetRequest::default(), send).await
    }

    fn signed<T>(&self, mut request: Request<T>) -> Request<T> {
        request.metadata_mut().insert(NODE_CREDENTIAL, self.credential.clone());
        request
    }
}
