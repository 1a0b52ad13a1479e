//! The mock's API keys. It checks that a key is known; tests script what a role may not do.

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::auth_server::Auth;
use atelier_proto::credentials::{Fingerprint, NODE_CREDENTIAL, node_credential};
use atelier_proto::metadata::WITH_WORKER_KEYS;
use tonic::service::Interceptor;
use tonic::{Request, Response, Status};

use super::{Service, lock, now_ms};

pub(crate) const TOKEN: &str = "the-token-of-the-mock";

/// The access policy of a mock cluster.
#[derive(Default)]
pub(crate) struct Access {
    /// Each key with its fingerprint.
    pub(crate) keys: Vec<(String, wire::Key)>,
    pub(crate) anonymous: String,
    pub(crate) exposed: bool,
    pub(crate) obstacles: Vec<String>,
}

impl Interceptor for Service {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let world = lock(&self.world);
        let Some(access) = &world.access else { return Ok(request) };
        let metadata = request.metadata();
        let Some(header) = metadata.get("authorization") else {
            let is_node =
                metadata.get(NODE_CREDENTIAL).is_some_and(|it| *it == node_credential(TOKEN));
            if access.anonymous == "none" && !is_node {
                lock(&self.calls).push(("unauthenticated", String::new()));
                return Err(Status::unauthenticated("an API key is required"));
            }
            return Ok(request);
        };
        let key = header.to_str().unwrap().strip_prefix("Bearer ").unwrap();
        let fingerprint = Fingerprint::of_key(key).unwrap().to_string();
        let known = access.keys.iter().find(|(known, _)| *known == fingerprint);
        let (_, key) = known.ok_or_else(|| Status::unauthenticated("the API key is not valid"))?;
        request.extensions_mut().insert(key.clone());
        Ok(request)
    }
}

impl Service {
    fn access<T>(
        &self,
        reply: impl FnOnce(&mut Access) -> Result<T, Status>,
    ) -> Result<Response<T>, Status> {
        let mut world = lock(&self.world);
        reply(world.access.as_mut().ok_or_else(|| Status::unimplemented(""))?).map(Response::new)
    }
}

#[tonic::async_trait]
impl Auth for Service {
    async fn who_am_i(
        &self,
        request: Request<wire::WhoAmIRequest>,
    ) -> Result<Response<wire::WhoAmIReply>, Status> {
        let key = request.extensions().get::<wire::Key>().cloned();
        self.access(|access| {
            Ok(wire::WhoAmIReply {
                role: key.as_ref().map_or(&access.anonymous, |key| &key.role).clone(),
                tenant: key.clone().unwrap_or_default().tenant,
                key,
                anonymous: access.anonymous.clone(),
                tls: false,
                exposed: access.exposed,
            })
        })
    }

    async fn list_keys(
        &self,
        request: Request<wire::ListKeysRequest>,
    ) -> Result<Response<wire::ListKeysReply>, Status> {
        self.enter("list_keys", "").await?;
        self.access(|access| {
            let lists_all = request.metadata().contains_key(WITH_WORKER_KEYS);
            let keys = access.keys.iter().map(|(_, key)| key.clone());
            let keys = keys.filter(|key| lists_all || key.role != "worker").collect();
            Ok(wire::ListKeysReply { keys, anonymous: access.anonymous.clone() })
        })
    }

    async fn create_key(
        &self,
        request: Request<wire::CreateKeyRequest>,
    ) -> Result<Response<wire::Key>, Status> {
        let new = request.into_inner();
        self.enter("create_key", &new.fingerprint).await?;
        let expires_ms = if new.expires_in_s > 0 { now_ms() + new.expires_in_s * 1000 } else { 0 };
        let (id, created_ms) = (new.fingerprint[..16].to_owned(), now_ms());
        let (name, role, tenant) = (new.name, new.role, new.tenant);
        let pool = if super::lock(&self.world).pools.is_some() { new.pool } else { String::new() };
        let key = wire::Key { id, name, role, tenant, created_ms, expires_ms, pool };
        self.access(|access| {
            access.keys.push((new.fingerprint, key.clone()));
            Ok(key)
        })
    }

    async fn revoke_key(
        &self,
        request: Request<wire::RevokeKeyRequest>,
    ) -> Result<Response<wire::Key>, Status> {
        self.access(|access| {
            let at = access.keys.iter().position(|(_, key)| key.name == request.get_ref().name);
            Ok(access.keys.remove(at.ok_or_else(|| Status::not_found("no such key"))?).1)
        })
    }

    async fn set_anonymous(
        &self,
        request: Request<wire::SetAnonymousRequest>,
    ) -> Result<Response<wire::SetAnonymousReply>, Status> {
        let wire::SetAnonymousRequest { anonymous, dry_run, .. } = request.into_inner();
        let address = "192.0.2.7".to_owned();
        let callers = vec![wire::AnonymousCaller { address, refused: true, ..Default::default() }];
        self.access(|access| {
            let (before, obstacles) = (access.anonymous.clone(), access.obstacles.clone());
            if !dry_run {
                access.anonymous.clone_from(&anonymous);
            }
            Ok(wire::SetAnonymousReply { before, anonymous, callers, obstacles })
        })
    }

    async fn recover_admin(
        &self,
        request: Request<wire::CreateKeyRequest>,
    ) -> Result<Response<wire::Key>, Status> {
        self.create_key(request).await
    }
}
