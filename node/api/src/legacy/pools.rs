//! The released methods of `Gateway` for pools and served models. Each calls its service.

use crate::comfy::{
    Catalog, Chosen, History, HistoryPage, Prompt, PromptEvents, Queue, StoredFile,
};
use crate::{Gateway, Listed, RelayMeter, RelayOrder, RelayedJob, RequestContext};
use atelier_ports::relay::Relays;
use atelier_proto::client::v1 as wire;
use atelier_proto::peer::v1::RelayAttach;
use atelier_state::JobId;
use atelier_workflow::Request;
use bytes::Bytes;
use std::sync::Arc;
use tonic::Status;

#[doc(hidden)]
impl Gateway {
    pub fn relay_meter(&self, context: &RequestContext, job: JobId) -> RelayMeter {
        self.served.relay_meter(context, job)
    }

    pub fn has_open_meters(&self) -> bool {
        self.served.has_open_meters()
    }

    pub fn relays(&self) -> &Arc<Relays> {
        self.served.relays()
    }

    pub async fn serves(&self, context: &RequestContext, model: &str) -> Result<bool, Status> {
        self.served.serves(context, model).await
    }

    pub fn is_serving_for(&self, model: &str, job: JobId) -> bool {
        self.served.is_serving_for(model, job)
    }

    pub async fn has_reference_model(&self, model: &str, attach: &RelayAttach) -> bool {
        self.served.has_reference_model(model, attach).await
    }

    pub fn is_leaving_without_worker(&self, model: &str, job: JobId) -> bool {
        self.served.is_leaving_without_worker(model, job)
    }

    pub async fn decline(&self, model: &str, job: JobId, token: u64) -> bool {
        self.served.decline(model, job, token).await
    }

    pub async fn open_relay(
        self: &Arc<Self>,
        context: RequestContext,
        order: RelayOrder,
    ) -> Result<RelayedJob, Status> {
        self.served.open_relay(context, order).await
    }

    pub async fn pool_catalog(&self, pool: &str) -> Result<Arc<Catalog>, Status> {
        self.catalogs.pool_catalog(pool).await
    }

    pub async fn read_pools(
        &self,
        context: &RequestContext,
    ) -> Result<Listed<wire::ListPoolsReply>, Status> {
        self.pools.read_pools(context).await
    }

    pub async fn create_pool(
        &self,
        context: &RequestContext,
        request: wire::AddPoolRequest,
    ) -> Result<wire::Pool, Status> {
        self.pools.create_pool(context, request).await
    }

    pub async fn delete_pool(
        &self,
        context: &RequestContext,
        request: wire::RemovePoolRequest,
    ) -> Result<wire::Pool, Status> {
        self.pools.delete_pool(context, request).await
    }

    pub async fn comfy_pool(
        &self,
        context: &RequestContext,
        named: &str,
    ) -> Result<String, Status> {
        self.pools.comfy_pool(context, named).await
    }

    pub async fn read_workflow(
        &self,
        context: &RequestContext,
        json: Bytes,
    ) -> Result<Request, Status> {
        self.pools.read_workflow(context, json).await
    }

    pub async fn submit_workflow_json(
        &self,
        context: &RequestContext,
        job: wire::SubmitRequest,
        pool: &str,
        json: Bytes,
    ) -> Result<wire::SubmitReply, Status> {
        self.pools.submit_workflow_json(context, job, pool, json).await
    }

    pub async fn submit_workflow(
        &self,
        context: &RequestContext,
        job: wire::SubmitRequest,
        pool: &str,
        request: Request,
    ) -> Result<wire::SubmitReply, Status> {
        self.pools.submit_workflow(context, job, pool, request).await
    }

    pub async fn submit_prompt(
        &self,
        context: &RequestContext,
        pool: &str,
        key: String,
        request: Request,
    ) -> Result<(wire::SubmitReply, Prompt), Status> {
        self.comfy.submit_prompt(context, pool, key, request).await
    }

    pub async fn interrupt_prompts(
        &self,
        context: &RequestContext,
        pool: &str,
        id: Option<String>,
    ) -> Result<(), Status> {
        self.comfy.interrupt_prompts(context, pool, id).await
    }

    pub async fn dequeue_prompts(
        &self,
        context: &RequestContext,
        pool: &str,
        chosen: Chosen,
    ) -> Result<(), Status> {
        self.comfy.dequeue_prompts(context, pool, chosen).await
    }

    pub async fn delete_prompts(
        &self,
        context: &RequestContext,
        pool: &str,
        chosen: Chosen,
    ) -> Result<(), Status> {
        self.comfy.delete_prompts(context, pool, chosen).await
    }

    pub async fn follow_prompts(
        self: &Arc<Self>,
        context: &RequestContext,
        pool: &str,
        client_id: &str,
    ) -> Result<PromptEvents, Status> {
        self.comfy.follow_prompts(context, pool, client_id).await
    }

    pub async fn find_named_file(
        &self,
        context: &RequestContext,
        name: &str,
    ) -> Result<StoredFile, Status> {
        let missing = || crate::messages::comfy_file_not_found(name).status(tonic::Code::NotFound);
        let path = crate::comfy::FilePath::parse(name, "output").ok_or_else(missing)?;
        self.comfy.find_file(context, &path).await
    }

    pub async fn read_named_file(
        &self,
        context: &RequestContext,
        file: &StoredFile,
    ) -> Result<Bytes, Status> {
        self.comfy.read_named_file(context, file).await
    }

    pub async fn count_prompts(
        &self,
        context: &RequestContext,
        pool: &str,
    ) -> Result<usize, Status> {
        self.comfy.count_prompts(context, pool).await
    }

    pub async fn read_prompt_queue(
        &self,
        context: &RequestContext,
        pool: &str,
    ) -> Result<Queue, Status> {
        self.comfy.read_prompt_queue(context, pool).await
    }

    pub async fn read_prompt_history(
        &self,
        context: &RequestContext,
        pool: &str,
        page: HistoryPage,
    ) -> Result<History, Status> {
        self.comfy.read_prompt_history(context, pool, page).await
    }

    pub fn note_ends_delivered(&self, jobs: impl IntoIterator<Item = JobId>) {
        self.comfy.note_ends_delivered(jobs)
    }

    pub async fn put_prompt_input(
        &self,
        context: &RequestContext,
        file_name: &str,
        content: Bytes,
    ) -> Result<wire::Input, Status> {
        self.inputs.put_input(context, "", file_name, content).await
    }
}
