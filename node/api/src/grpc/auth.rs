//! The gRPC services `atelier.client.v1.Auth` and `atelier.peer.v1.Credentials`.

use super::rows::rpcs;
use crate::{CATCH_UP_MAX, Gateway, WORKER_ROLE};
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::auth_server::Auth;
use atelier_proto::credentials::NODE_CREDENTIAL;
use atelier_proto::metadata::WITH_WORKER_KEYS;
use atelier_proto::peer::v1::credentials_server::Credentials;
use atelier_proto::peer::v1::{InspectReply, InspectRequest};
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl Auth for Gateway {
    rpcs! { |self, context, request|
        create_key(CreateKeyRequest) -> Key =
            self.access.add_key(context, request);
        revoke_key(RevokeKeyRequest) -> Key =
            self.access.remove_key(context, request);
        set_anonymous(SetAnonymousRequest) -> SetAnonymousReply =
            self.access.change_anonymous(context, request);
    }

    async fn who_am_i(
        &self,
        request: Request<wire::WhoAmIRequest>,
    ) -> Result<Response<wire::WhoAmIReply>, Status> {
        Ok(Response::new(self.access.read_identity(&self.context_of(&request))))
    }

    async fn list_keys(
        &self,
        request: Request<wire::ListKeysRequest>,
    ) -> Result<Response<wire::ListKeysReply>, Status> {
        let mut reply = self.access.read_keys(&self.context_of(&request)).await?;
        if !request.metadata().contains_key(WITH_WORKER_KEYS) {
            reply.keys.retain(|key| key.role != WORKER_ROLE);
        }
        Ok(Response::new(reply))
    }

    async fn recover_admin(
        &self,
        request: Request<wire::CreateKeyRequest>,
    ) -> Result<Response<wire::Key>, Status> {
        let (context, credential) = (self.context_of(&request), credential_of(&request).to_owned());
        self.access
            .recover_admin_key(&context, &credential, request.into_inner())
            .await
            .map(Response::new)
    }
}

#[tonic::async_trait]
impl Credentials for Gateway {
    async fn inspect(
        &self,
        request: Request<InspectRequest>,
    ) -> Result<Response<InspectReply>, Status> {
        // Once this node has the admin key, it no longer trusts an open policy while it is cut off.
        self.replica.know_the_newest(CATCH_UP_MAX).await?;
        let same_token = self.authenticator().is_node_credential(credential_of(&request));
        Ok(Response::new(self.access.inspection(same_token)))
    }
}

/// Returns the node credential of a request; empty if it has none.
fn credential_of<T>(request: &Request<T>) -> &str {
    let credential = request.metadata().get(NODE_CREDENTIAL);
    credential.and_then(|value| value.to_str().ok()).unwrap_or_default()
}
