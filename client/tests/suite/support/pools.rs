//! The mock's pools. A workflow's result is there as soon as it is accepted.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::pools_server;
use atelier_workflow::{InputName, media};
use serde_json::{Value, json};
use tonic::{Request, Response, Status, Streaming};

use super::{Peer, Service, World, cluster, lock, picture};

/// What a mock cluster at the feature level of pools holds.
#[derive(Default)]
pub(crate) struct Pools {
    pub(crate) pools: Vec<wire::Pool>,
    /// The content of each input, by its name.
    pub(crate) inputs: BTreeMap<String, Vec<u8>>,
    /// How many of the next submissions find that their inputs have expired.
    pub(crate) expiries: u32,
    /// The body of the last workflow that was accepted.
    pub(crate) sent: Value,
    /// The names and contents of the files that each workflow produces.
    pub(crate) files: Vec<(&'static str, Vec<u8>)>,
    /// What it outputs besides.
    pub(crate) text: Option<&'static str>,
}

/// Two nodes with the ComfyUI pool `studio`, whose workflows produce one image.
pub(crate) fn studio() -> (Arc<Mutex<World>>, Vec<Peer>) {
    let (world, peers) = cluster(2);
    add_studio(&world);
    (world, peers)
}

pub(crate) fn add_studio(world: &Mutex<World>) {
    let pools = vec![wire::Pool { workers: 2, queued: 3, ..pool("studio", "comfyui") }];
    let files = vec![("ComfyUI_00001_.png", picture(0))];
    let mut world = lock(world);
    world.pools = Some(Pools { pools, files, ..Pools::default() });
    world.settings.has_lists = true;
}

pub(crate) fn with_pools<T>(world: &Mutex<World>, act: impl FnOnce(&mut Pools) -> T) -> T {
    act(lock(world).pools.as_mut().unwrap())
}

fn pool(name: &str, protocol: &str) -> wire::Pool {
    let (name, protocol, tenants) = (name.into(), protocol.into(), vec!["default".to_owned()]);
    wire::Pool { name, protocol, tenants, jobs_max: 100, ..Default::default() }
}

impl Service {
    fn in_pools<T>(
        &self,
        act: impl FnOnce(&mut Pools) -> Result<T, Status>,
    ) -> Result<Response<T>, Status> {
        let mut world = lock(&self.world);
        act(world.pools.as_mut().ok_or_else(|| Status::unimplemented(""))?).map(Response::new)
    }

    fn store(&self, bytes: Vec<u8>) -> wire::Artifact {
        let (digest, length) = (blake3::hash(&bytes).to_hex().to_string(), bytes.len() as u64);
        let media_type = media::media_type(&bytes).to_owned();
        lock(&self.world).artifacts.insert(digest.clone(), bytes);
        wire::Artifact { digest, bytes: length, media_type }
    }

    fn accept_workflow(&self, job: wire::SubmitRequest, summary: String) -> wire::SubmitReply {
        let (files, text) = with_pools(&self.world, |pools| (pools.files.clone(), pools.text));
        let described = files.iter().map(|(name, _)| {
            json!({"node": "9", "filename": name, "subfolder": "../..", "type": "output"})
        });
        let outputs = json!({"12": {"text": Vec::from_iter(text)}});
        let manifest = json!({"files": Vec::from_iter(described), "outputs": outputs});
        let manifest = self.store(manifest.to_string().into_bytes()).digest;
        let accepted = wire::Job {
            job_id: job.job_id.clone(),
            phase: wire::Phase::Queued.into(),
            tenant: "default".into(),
            pool: "studio".into(),
            artifacts: files.into_iter().map(|(_, bytes)| self.store(bytes)).collect(),
            warnings: job.warnings,
            workflow: Some(wire::Workflow { manifest, summary, nodes: 3, ..Default::default() }),
            ..Default::default()
        };
        let duplicate = lock(&self.world).jobs.insert(job.job_id.clone(), accepted).is_some();
        wire::SubmitReply { job_id: job.job_id, duplicate, log_index: 6 }
    }
}

impl Pools {
    fn find(&self, name: &str) -> Result<&wire::Pool, Status> {
        let found = self.pools.iter().find(|pool| pool.name == name || name.is_empty());
        found.ok_or_else(|| Status::not_found(format!("no pool is called {name}")))
    }
}

#[tonic::async_trait]
impl pools_server::Pools for Service {
    async fn list_pools(
        &self,
        _: Request<wire::ListPoolsRequest>,
    ) -> Result<Response<wire::ListPoolsReply>, Status> {
        self.in_pools(|pools| Ok(wire::ListPoolsReply { pools: pools.pools.clone() }))
    }

    async fn add_pool(
        &self,
        request: Request<wire::AddPoolRequest>,
    ) -> Result<Response<wire::Pool>, Status> {
        let added = pool(&request.get_ref().name, &request.get_ref().protocol);
        self.in_pools(|pools| {
            pools.pools.push(added.clone());
            Ok(added)
        })
    }

    async fn remove_pool(
        &self,
        request: Request<wire::RemovePoolRequest>,
    ) -> Result<Response<wire::RemovePoolReply>, Status> {
        let name = request.into_inner().name;
        self.in_pools(|pools| {
            if pools.find(&name)?.workers > 0 {
                return Err(Status::failed_precondition("the pool has workers"));
            }
            pools.pools.retain(|pool| pool.name != name);
            Ok(wire::RemovePoolReply {})
        })
    }

    async fn get_pool_scaling(
        &self,
        request: Request<wire::GetPoolScalingRequest>,
    ) -> Result<Response<wire::Scaling>, Status> {
        self.in_pools(|pools| {
            let jobs_waiting = pools.find(&request.get_ref().pool)?.queued;
            Ok(wire::Scaling { jobs_waiting, ..Default::default() })
        })
    }

    async fn put_input(
        &self,
        request: Request<Streaming<wire::InputChunk>>,
    ) -> Result<Response<wire::Input>, Status> {
        self.enter("put_input", "").await?;
        let (mut chunks, mut content) = (request.into_inner(), Vec::new());
        let mut file_name = String::new();
        while let Some(chunk) = chunks.message().await? {
            file_name += &chunk.file_name;
            content.extend_from_slice(&chunk.data);
        }
        let (digest, bytes) = (blake3::hash(&content).to_hex().to_string(), content.len() as u64);
        let name = InputName::new(digest, 1, &file_name, &content).to_string();
        self.in_pools(|pools| {
            pools.inputs.insert(name.clone(), content);
            Ok(wire::Input { name, bytes })
        })
    }

    async fn submit_workflow(
        &self,
        request: Request<wire::SubmitWorkflowRequest>,
    ) -> Result<Response<wire::SubmitReply>, Status> {
        let wire::SubmitWorkflowRequest { job, pool, workflow } = request.into_inner();
        let (job, body) = (job.unwrap(), atelier_workflow::Request::parse(&workflow).unwrap());
        let act = self.enter("submit_workflow", &job.job_id).await?;
        self.in_pools(|pools| {
            pools.find(&pool)?;
            if pools.expiries > 0 {
                pools.expiries -= 1;
                pools.inputs.clear();
            }
            let is_stored = |name: &InputName| pools.inputs.contains_key(&name.to_string());
            if !body.graph.input_files().iter().all(is_stored) {
                return Err(Status::not_found("an input has expired"));
            }
            pools.sent = serde_json::from_slice(&workflow).unwrap();
            Ok(())
        })?;
        let reply = self.accept_workflow(job, body.graph.summary());
        Self::hang_if(act).await;
        Ok(Response::new(reply))
    }
}
