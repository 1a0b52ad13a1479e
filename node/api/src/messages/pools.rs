//! The errors about pools and workflows.

crate::message_catalog! {
    // Pools.
    pub(crate) pools_need_level(needed, level) =
        "pools need feature level {needed}, but the cluster is at level {level}";
    pub(crate) pool_unknown(pool) =
        "no pool is called \"{pool}\"; `atelier pool list` shows the pools, and `atelier pool add` \
         creates one";
    pub(crate) pool_protocol_unknown(protocol) =
        "protocol: expected comfyui or openai-images, got \"{protocol}\"";
    pub(crate) pool_protocol_differs(pool) =
        "the pool \"{pool}\" has another protocol than this request needs; use another name. \
         `atelier pool list` shows each pool's protocol";
    pub(crate) pool_name_taken(pool) =
        "a served model is called \"{pool}\"; choose another name for the pool";
    pub(crate) pool_forbids_tenant(pool, tenant) =
        "the tenant \"{tenant}\" may not use the pool \"{pool}\"; ask an admin to add it to the \
         setting pools.tenants.{pool}";
    pub(crate) pool_in_use(pool) =
        "the pool \"{pool}\" has workers or unfinished jobs; remove the workers and cancel the \
         jobs first";
    pub(crate) too_many_pools(limit) =
        "the cluster has {limit} pools, which is the limit; remove one with `atelier pool remove`";
    pub(crate) pool_refused(reason) = "{reason}";
    pub(crate) comfy_pool_missing() =
        "the cluster has no ComfyUI pool; start a worker with --protocol comfyui, or create one \
         with `atelier pool add`";
    pub(crate) comfy_pool_ambiguous() =
        "the cluster has several ComfyUI pools; name one, or ask an admin to set comfy.pool";
    pub(crate) key_pool_needs_worker_role() =
        "only a key with the role worker can have a pool; list a tenant in the setting \
         pools.tenants.POOL instead";

    // Workflows and their files.
    pub(crate) workflow_invalid(reason) = "{reason}";
    pub(crate) workflow_in_editor_format() =
        "the workflow is in the editor's format; in ComfyUI, choose File > Export (API) and send \
         that file";
    pub(crate) workflow_empty() = "the workflow has no nodes; send a graph in ComfyUI's API format";
    pub(crate) workflow_class_unknown(node, class, pool) =
        "node {node} has the class {class}, which no worker of the pool \"{pool}\" has; install \
         that custom node, or use another pool";
    pub(crate) workflow_class_unsupported(node, class) =
        "node {node} has the class {class}, whose images a node or worker of release 0.3 cannot \
         store; upgrade them all, or use SaveImage";
    pub(crate) workflow_input_not_found(name) =
        "the input {name} has expired, or was uploaded for another tenant; upload the file again, \
         and use the name that is returned";
    pub(crate) workflow_not_stored_in_time() =
        "the workflow and its inputs could not be stored before the request's deadline, and no job \
         was created; retry, with a longer timeout if the inputs are large";
    pub workflow_not_found(job) = "job {job} is not a workflow";
    pub workflow_without_outputs(job) =
        "job {job} has no outputs: it is not a workflow, or has not succeeded";
    pub workflow_file_not_found(job, index) =
        "job {job} has no file {index}; its outputs list the files of a workflow that has succeeded";
    pub(crate) workflow_manifest_invalid(job) =
        "the worker of job {job} stored an invalid description of its outputs; read its files with \
         the native API, and check that worker";
    pub(crate) input_empty() = "the input file is empty; send its bytes as the request's body";
    pub(crate) input_too_large(limit) =
        "the input file has more than {limit} bytes; send a smaller one";
    pub(crate) input_of_other_tenant() =
        "the PNG is marked as another tenant's upload; save it again without its metadata";
    pub file_not_convertible(media_type) =
        "the file is {media_type}, and only PNG, JPEG and WebP images can be converted; leave out \
         format and thumbnail";
}
