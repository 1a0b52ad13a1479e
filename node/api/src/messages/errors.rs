//! The errors of client operations.
//!
//! Codes and argument names are stable. `node/ui/src/texts/codes/` translates each code.

crate::message_catalog! {
    // Requests for images.
    pub(crate) lora_tag_invalid(field, tag) =
        "{field}: expected a weight such as <lora:NAME:0.8>, got <{tag}>";
    pub(crate) extra_args_invalid(field, reason) =
        "{field}: expected a JSON object in <sd_cpp_extra_args>: {reason}";
    pub(crate) negative_prompt_needs_guidance() =
        "negative_prompt: needs guidance, which is off; leave out the negative prompt, or for a \
         model that is not distilled, set guidance";
    pub pool_runs_workflows(pool) =
        "\"{pool}\" is a ComfyUI pool, which runs only workflows; send one with `atelier workflow \
         run` or POST /api/v1/workflows";
    pub pool_needs_other_api(pool) =
        "\"{pool}\" is a pool, which this API cannot use; name it as the model of \
         /v1/images/generations, or as the model_version of /api/v1/jobs";
    pub(crate) pool_field_unsupported(field, pool) =
        "{field}: this is not sent to the servers of the pool \"{pool}\"; leave it out, or use the \
         built-in model";
    pub(crate) pool_scale_out_of_range(field, value, max) = "{field} {value}: expected 0 to {max}";
    pub(crate) pool_size_incomplete() =
        "a pool needs both width and height, or neither for the server's default size";
    pub(crate) job_still_running(job, seconds) =
        "job {job} has not ended within {seconds} s and continues: GET /api/v1/jobs/{job}";
    pub(crate) key_cancelled_too_often(count) =
        "{count} jobs with this Idempotency-Key were cancelled because their client disconnected; \
         use a new key and a longer timeout, or submit without waiting: POST /api/v1/jobs";

    // Authentication and permissions.
    pub(crate) api_key_required() =
        "this request needs an API key, which begins with atk_; send it as \
         \"Authorization: Bearer KEY\", or set ATELIER_API_KEY for the CLI";
    pub(crate) api_key_invalid() =
        "the API key is wrong or was revoked, or is newer than the backup that the cluster was \
         restored from; ask an administrator for a new one, or run `atelier auth recover`";
    pub(crate) access_revoked() =
        "the caller's access was revoked before the change was committed; use a valid API key";
    pub(crate) api_key_expired() = "the API key has expired; ask an administrator for a new one";
    pub(crate) signature_invalid() =
        "the URL's signature is wrong or has expired; read the job again for a new URL";
    pub(crate) node_credential_invalid() =
        "this request needs the cluster's token, and an API key does not replace it; set the same \
         cluster_token on every node";
    pub(crate) role_forbids(role, needed) =
        "the API key has the role {role}, and this request needs {needed}; use another key";
    pub(crate) policy_unconfirmed() =
        "this node cannot check access because it has no leader or has not caught up with it; \
         retry, or use another node";

    // Requests and job parameters.
    pub invalid_request(reason) = "{reason}";
    pub(crate) prompt_too_long(bytes, max) =
        "prompt has {bytes} bytes, expected at most {max}; shorten it, the model reads 512 tokens";
    pub(crate) negative_prompt_too_long(bytes, max) =
        "negative_prompt has {bytes} bytes, expected at most {max}; shorten it";
    pub(crate) size_not_multiple(field, value, multiple, below, above) =
        "{field} {value} is not a multiple of {multiple}; use {below} or {above}";
    pub(crate) size_out_of_range(field, value, multiple, min, max, nearest) =
        "{field} {value}: expected {min} to {max}, or 0 for the model's default; use {nearest} \
         (multiples of {multiple} are not cropped)";
    pub(crate) result_too_large(size, side, megapixels) =
        "the result would have {size} pixels, expected at most {side} a side and {megapixels} \
         megapixels; use a smaller input image or smaller margins";
    pub(crate) results_too_large(images, size, max) =
        "{images} images of {size} pixels are too many for one job; request at most {max}";
    pub(crate) input_too_large_to_keep(megabytes, max) =
        "the input image and its mask have {megabytes} MB as PNGs, and can keep their size up to \
         {max} MB; crop the image or scale it down";
    pub(crate) editing_needs_level(needed, level) =
        "denoise, outpainting and the options of a mask need a cluster of feature level {needed}, \
         and this one is at {level}";
    pub(crate) steps_out_of_range(value, max) =
        "steps {value}: expected 1 to {max}, or 0 for the model's default";
    pub(crate) images_out_of_range(value, max) =
        "images {value}: expected 1 to {max}; submit several jobs for more";
    pub(crate) seed_overflow(seed, images) =
        "seed {seed} with {images} images goes beyond 64 bits; use a smaller seed";
    pub(crate) guidance_out_of_range(value, max) =
        "guidance {value}: expected more than 0 and at most {max}; for none, use 0 without a \
         negative_prompt";
    pub(crate) strength_out_of_range(value, min) =
        "strength {value}: expected {min} to 1; leave it out for the default";
    pub(crate) too_many_loras(count, max) = "{count} LoRAs, at most {max} are allowed";
    pub(crate) lora_weight_out_of_range(value, name, max) =
        "weight {value} of LoRA \"{name}\": expected -{max} to {max} and not 0; 1 is usual";
    pub(crate) lora_unknown(name, available) =
        "no LoRA is called \"{name}\"; this model has {available}; add another with `atelier lora \
         add NAME FILE`";
    pub(crate) lora_none_loaded(name) =
        "no LoRA is called \"{name}\"; this model has none; add one with `atelier lora add NAME \
         FILE`, or put it in the model's directory as loras/NAME.safetensors";
    pub(crate) lora_ambiguous(name, candidates) =
        "the LoRA name \"{name}\" is ambiguous; use one of {candidates}";
    pub(crate) option_invalid(name, expected, got) = "{name}: expected {expected}, got {got}";
    pub(crate) controlnet_unknown(name, available) =
        "no ControlNet is called \"{name}\"; use one of {available}, or add it with `atelier \
         controlnet add NAME FILE`";
    pub(crate) controlnet_none_added(name) =
        "no ControlNet is called \"{name}\"; the cluster has none; add one with `atelier \
         controlnet add NAME FILE`";
    pub(crate) controlnet_exceeds_memory(needed_gb, available_gb) =
        "the job's ControlNets need {needed_gb} GB, and no worker has more than {available_gb} GB \
         beside its model; use a lite ControlNet, or start a worker with --precision q8_0";

    // Feature levels.
    pub(crate) options_need_level(needed, level) =
        "samplers, ControlNets and upscaling need a cluster of feature level {needed}, and this \
         one is at {level}";
    pub(crate) feature_level_too_low(level) =
        "the cluster is at feature level {level}, which is too low for this request";
    pub(crate) input_images_need_level(needed, level) =
        "guidance or an input image needs a cluster of feature level {needed}, and this one is at \
         {level}";
    pub(crate) loras_need_level(needed, level) =
        "a LoRA needs a cluster of feature level {needed}, and this one is at {level}";
    pub(crate) feature_level_rises() =
        "the level rises automatically once every member is running, and all members and workers \
         support it: in a new cluster, retry in a few seconds; otherwise start, upgrade or remove \
         those that `atelier doctor` names";

    // Drills.
    pub(crate) node_muted() = "this node is muted for a drill; use another node";
    pub(crate) mute_out_of_range(duration_s, delay_ms, duration_max, delay_max) =
        "a mute of {duration_s} s after {delay_ms} ms: expected 1 to {duration_max} s, after at \
         most {delay_max} ms";
    pub(crate) mute_wrong_node(node) =
        "node {node} received the mute but is not a target; send it to each target's own address";
    pub(crate) mute_unknown_node(node) = "node {node} is not a member, so it cannot be muted";
    pub(crate) mute_without_quorum(voters, quorum) =
        "the drill would leave no quorum: it needs {quorum} live voters and would have {voters}; \
         start the missing voters, or place them so that no site has a majority";
    pub(crate) mute_without_engine() =
        "the drill would leave no ready engine; start or undrain a worker outside the target";
    pub(crate) mute_during_rollout() =
        "a drill cannot start during a rollout; wait until the rollout ends";

    // Capacity.
    pub(crate) queue_full(limit) = "the queue is full: its limit is {limit}; retry later";
    pub(crate) queue_bytes_full(bytes, limit) =
        "unfinished jobs use {bytes} bytes, and the limit is {limit}; retry later";
    pub(crate) too_many_tenants(limit) =
        "the queue has jobs of {limit} tenants, which is the limit; retry when one of them has \
         none left";
    pub(crate) tenant_full(limit) =
        "the tenant has {limit} unfinished jobs, which is its quota; retry later";
    pub(crate) key_jobs_limit(limit, seconds) =
        "the API key has reached its limit of jobs a minute, which is {limit}; retry in {seconds} s";
    pub(crate) key_images_limit(limit, seconds) =
        "the job would exceed the API key's limit of images a day, {limit}; request fewer images, \
         or retry after midnight UTC, in {seconds} s";
    pub(crate) too_many_proposals() = "too many writes are waiting for the Raft log; retry later";
    pub(crate) response_budget_full(limit_kib) =
        "this node is already sending {limit_kib} KiB of responses, which is its limit; retry \
         later";
    pub(crate) response_too_slow() =
        "response aborted: the client read too slowly while the server was under load; retry";
    pub(crate) image_workers_busy(limit, per_client) =
        "this node processes {limit} images at a time, {per_client} per client; retry in a moment";
    pub(crate) too_many_jobs_in_stream(count, max) =
        "{count} jobs in a stream, expected at most {max}; open another";
    pub(crate) too_many_awaited_jobs(limit) =
        "clients of this node already wait for {limit} jobs, which is the limit; use another \
         node, or retry later";

    // Availability.
    pub(crate) no_leader() =
        "no leader is known: an election is in progress, or a majority of the voters is down or \
         unreachable; retry, and run `atelier doctor` if this persists";
    pub(crate) links_too_slow(round_trip_ms, heartbeat_ms, election_ms_min, election_ms_max, lease_ms) =
        "no leader lasts, because a round trip between the voters takes up to {round_trip_ms} ms; on \
         every node, set raft.heartbeat_ms = {heartbeat_ms}, raft.election_ms_min = \
         {election_ms_min}, raft.election_ms_max = {election_ms_max} and jobs.lease_ms to at least \
         {lease_ms}, and restart it";
    pub(crate) leader_timeout() =
        "no leader accepted the request in time: an election is in progress, or a majority of the \
         voters is down or unreachable; retry, and run `atelier doctor` if this persists";
    pub(crate) leader_unavailable(reason) =
        "the leader did not handle the request: {reason}; retry";
    pub(crate) leadership_unconfirmed(reason) =
        "this node could not confirm that it is still the leader: {reason}";
    pub(crate) read_without_leader(node, applied) =
        "node {node} has no leader, so its state, up to log entry {applied}, may be stale";
    pub(crate) read_without_quorum(node, applied) =
        "node {node} cannot reach a leader that has a quorum, so its state, up to log entry \
         {applied}, may be stale";
    pub(crate) stale_read_hint() =
        "use another node, or allow a stale read: ?stale=1 over HTTP, --stale in `atelier`, the \
         metadata atelier-stale over gRPC";
    pub(crate) node_lagging(applied, needed) =
        "this node has applied the log up to entry {applied}, not yet {needed}; retry, or use \
         another node";
    pub(crate) node_shutting_down() = "this node is shutting down; use another node";
    pub(crate) node_stopped(reason) = "this node no longer accepts writes: {reason}";
    pub(crate) outcome_unknown(operation, reason) =
        "{operation}: the outcome is unknown: {reason}; retry with the same id";
    pub(crate) committed_not_applied(operation, index, applied) =
        "{operation}: committed as log entry {index}, but this node has applied only up to \
         {applied}; read the result from another node";
    pub(crate) internal_error(reason) = "internal error: {reason}";

    // Jobs.
    pub(crate) job_not_found(job) =
        "no job {job}; it was never accepted, or it is past its retention";
    pub(crate) job_unknown() = "no such job; it was never accepted, or it is past its retention";
    pub(crate) job_lookup_without_leader(job) =
        "job {job} is not known on this node, and the leader is unreachable; use another node";
    pub(crate) job_lookup_lagging(job) =
        "job {job} is not known on this node, which lags behind the leader; use another node";
    pub(crate) job_ended() = "the job has ended";
    pub(crate) job_not_queued() = "the job is not waiting in the queue";
    pub(crate) job_not_failed(job, phase) =
        "job {job} is {phase}, and only a failed job, or one whose image is lost, can be retried";
    pub(crate) served_not_retried(job) =
        "job {job} is a request to a served model, and its body is not stored; send the request \
         again";
    pub(crate) retry_purged(job, retry) =
        "job {job} was already retried as {retry}, which has ended and was purged; submit a new \
         job";
    pub(crate) key_job_deleted(job) =
        "this request repeats job {job}, which has ended and was deleted; to run it again, use a \
         new idempotency key and job id";
    pub(crate) idempotency_conflict(job) =
        "this idempotency key or job id was used for another request, job {job}; repeat that \
         request unchanged, or use a new key or id. Once that job is purged, a changed default \
         also counts as another request";
    pub(crate) lease_ended(token) = "the lease has ended; the newest token of this job is {token}";
    pub(crate) queue_paused() = "the queue is paused; resume it first";

    // Images and artifacts.
    pub(crate) artifact_not_found(digest) = "no node has the artifact {digest}";
    pub(crate) image_lost(digest) =
        "the image {digest} is lost: no node has a copy; retry its job to generate it again";
    pub(crate) archived_image_unreadable(digest, reason) =
        "cannot read the kept image {digest}: {reason}";
    pub(crate) disk_reserve_reached() =
        "this node's disk is nearly full, and the rest is reserved for the log; free some space, \
         or use another node";
    pub(crate) disks_full() =
        "no node has disk space for results; free some, or add a node";
    pub(crate) disk_share_reached() =
        "the disks are nearly full, and the rest is reserved for tenants that have stored less; \
         delete some of your jobs, or free some space";
    pub(crate) image_store_full(used_mb, limit_mb) =
        "this node's image store is full ({used_mb} of {limit_mb} MB) and can evict no \
         image; raise jobs.image_store_mb_max, or wait until jobs are in object storage or \
         purged";
    pub(crate) artifact_unavailable(digest, unresponsive) =
        "no reachable node has the artifact {digest}; unresponsive nodes: {unresponsive}";
    pub(crate) input_image_not_found(field, digest) =
        "{field}: no node has the artifact {digest}; upload it first with POST /api/v1/artifacts \
         or gRPC's PutArtifact";
    pub(crate) image_empty() = "image: expected a PNG, JPEG or WebP, got nothing";
    pub(crate) image_format_unknown(bytes) =
        "image: expected a PNG, JPEG or WebP, got {bytes} bytes of an unknown format";
    pub(crate) image_format_unsupported(format) =
        "image: expected a PNG, JPEG or WebP, got {format}; convert it first";
    pub(crate) image_corrupt(reason) = "image: the file cannot be read: {reason}";
    pub(crate) image_size_out_of_range(width, height, min, max) =
        "image: {width}x{height} pixels, expected {min} to {max} a side; resize it first";
    pub(crate) image_too_many_pixels(width, height, megapixels) =
        "image: {width}x{height} pixels, expected at most {megapixels} megapixels, or half as many \
         with 16 bits a channel; resize it first";
    pub(crate) image_too_large(max) =
        "image: expected at most {max} bytes, got more; send a smaller one";
    pub(crate) image_not_stored(reason) =
        "the image could not be stored: {reason}; send it to another node";
    pub(crate) image_upload_timeout(seconds, bytes) =
        "image: no data arrived for {seconds} s after {bytes} bytes; send it again";
    pub(crate) mask_not_transparent() =
        "expected transparent pixels in the area to repaint, got none; make that area \
         transparent, or leave the mask out";

    // Model versions.
    pub(crate) variant_needs_level(needed, level) =
        "choosing a version's variant needs a cluster of feature level {needed}, and this one is \
         at {level}";
    pub(crate) variant_origin_unknown(got) =
        "variant_origin is \"{got}\", expected setting, schedule, file_name, guess or nothing";
    pub(crate) registry_needs_level(needed, level) =
        "managing model versions and LoRAs needs a cluster of feature level {needed}, and this \
         one is at {level}";
    pub(crate) pin_needs_level(needed, level) =
        "the nodes have different model versions; selecting one needs a cluster of feature level \
         {needed}, and this one is at {level}";
    pub(crate) model_not_registered(name, available) =
        "no model version is called \"{name}\"; the registry has {available}";
    pub(crate) model_none_registered(name) =
        "no model version is called \"{name}\"; no node has loaded a model yet, so retry once one \
         has";
    pub(crate) model_unknown() = "no such model version; `atelier model list` shows them";
    pub(crate) model_version_unknown(name, active) =
        "no model version is called \"{name}\"; the active one is {active}: use it, or leave the \
         version out";
    pub(crate) model_version_inactive(version, active) =
        "model version {version} is not active; submit a job with {active}, which is, or without \
         a version";
    pub(crate) model_version_not_loaded(version) =
        "no node has loaded model version {version}; `atelier model status` shows the loaded ones";
    pub(crate) model_name_taken() =
        "another model version has this name; choose a new name, or remove that version first";
    pub(crate) model_registered() =
        "these files are already registered under another name; `atelier model list` shows it";
    pub(crate) model_registered_as(name) =
        "these files are already registered as {name}; use that name";
    pub(crate) too_many_models(limit) =
        "the registry has {limit} model versions, which is the limit; remove one with `atelier \
         model remove`";
    pub(crate) model_in_use() =
        "the model version is active, or is being rolled out; roll out another version or roll \
         back first";
    pub(crate) model_already_active(name) =
        "{name} is already the active version; `atelier model list` shows the others";
    pub(crate) model_pinned() =
        "the active model version is pinned; change it with `atelier model rollout NAME`";
    pub(crate) no_active_model() =
        "no node has loaded a model yet; start one with --model, and wait until it is ready";
    pub(crate) node_model_ineligible() = "the node's model version may not run this job";

    // Rollouts.
    pub(crate) share_out_of_range(value) = "share_percent {value}: expected 0 to 100";
    pub(crate) soak_out_of_range(value, max) =
        "soak_s {value}: expected at most {max}; for longer, use a manual rollout";
    pub(crate) rollout_in_progress() =
        "a rollout is in progress; wait until it ends, or abort it with `atelier model rollback`";
    pub(crate) rollout_with_mixed_versions() =
        "a rollout needs one version on all nodes; run `atelier config set \
         models.allow_mixed=false` first";
    pub(crate) rollout_needs_jobs(count) =
        "with a share of 0 the candidate gets no jobs, but models.canary_jobs_min is {count}; raise \
         the share, or promote manually";
    pub(crate) rollout_disk_fault(node, reason) =
        "node {node} cannot store this version: {reason}; free disk space there, then retry";
    pub(crate) rollout_none() =
        "there has been no rollout; start one with `atelier model rollout NAME`";
    pub(crate) rollout_not_current(number, current) =
        "rollout {number} is not the latest one, which is {current}; check `atelier model \
         status`, then retry";
    pub(crate) rollout_phase_changed() =
        "the rollout has moved to another phase; check `atelier model status`, then retry";
    pub(crate) rollout_not_in_canary() =
        "the candidate has not passed its probes yet; wait for the canary phase, which `atelier \
         model status --watch` shows";
    pub(crate) rollout_rolled_back() =
        "the rollout was rolled back; `atelier model status` shows why, and `atelier model \
         rollout NAME` starts another";
    pub(crate) rollout_already_reverted() =
        "the last rollout was itself a rollback; to change the version again, run `atelier model \
         rollout NAME`";
    pub(crate) rollout_superseded() =
        "another version was adopted after the last rollout; to change the version, run `atelier \
         model rollout NAME`";
    pub(crate) previous_model_removed() =
        "the previous version was removed; add it again, then run `atelier model rollout NAME`";

    // Uploads and the LoRA registry.
    pub(crate) no_model_store() = "this node stores no model files; use another node";
    pub(crate) upload_not_begun() =
        "the upload of this file was not begun on this node, or the node has restarted; begin it \
         again";
    pub(crate) piece_damaged() =
        "the piece does not match its hash: the file changed while it was read, or the piece was \
         damaged in transit; add the file again";
    pub(crate) upload_incomplete() =
        "this node does not have every file; upload them to it first, which resumes where it \
         stopped";
    pub(crate) files_not_stored(reason) = "this node cannot store the files: {reason}";
    pub(crate) files_unavailable(reason) = "this node could not fetch the files: {reason}";
    pub(crate) lora_too_large(bytes, max) =
        "a file of the LoRA has {bytes} bytes, expected at most {max}; add a whole model with \
         `atelier model add`";
    pub(crate) lora_not_safetensors() =
        "the LoRA is not a safetensors file; download it again, or convert it to safetensors";
    pub(crate) header_too_large(bytes, max) =
        "the file's safetensors header has {bytes} bytes, expected at most {max}; save the file \
         with less metadata";
    pub(crate) header_too_many_values(values, max) =
        "the file's safetensors header has {values} JSON values, expected at most {max}; save the \
         file with less metadata or fewer tensors";
    pub(crate) lora_without_tensors() =
        "the file has no LoRA tensors, such as lora_A or lora_down; check that it is the right \
         file";
    pub(crate) lora_truncated(bytes, expected) =
        "the LoRA is truncated: it has {bytes} of {expected} bytes; download it again";
    pub(crate) lora_is_controlnet() =
        "the file is a ControlNet; add it with `atelier controlnet add NAME FILE`";
    pub(crate) controlnet_too_large(bytes, max) =
        "the ControlNet has {bytes} bytes, expected at most {max}; add a whole model with \
         `atelier model add`";
    pub(crate) controlnet_not_safetensors() =
        "the ControlNet is not a safetensors file or a GGUF file; download it again, or convert it";
    pub(crate) controlnet_without_tensors(tensor) =
        "the file is not a ControlNet for Z-Image: it lacks the tensor {tensor}; use a \
         Z-Image-Turbo-Fun-Controlnet file: Union 1.0, 2.0, 2.1 or lite, or Tile";
    pub(crate) controlnet_truncated(bytes, expected) =
        "the ControlNet is truncated: it has {bytes} of {expected} bytes; download it again";
    pub(crate) adapter_is_git_lfs() =
        "the file is a git-lfs pointer, not the weights; run `git lfs pull` in its repository";
    pub(crate) adapter_is_archive() =
        "the file is a zip archive or a PyTorch pickle; unpack it, or convert it to safetensors";
    pub(crate) adapter_is_model(key) =
        "the file is a whole model or a part of one (it has the key {key}); add a model with \
         `atelier model add`";
    pub(crate) adapter_other_family(family, key) =
        "the file was made for another model family, such as {family} (it has the key {key}); use \
         a file for Z-Image";
    pub(crate) adapter_kind_unsupported(kind, key) =
        "the file is an adapter of the kind {kind} (it has the key {key}), which is not \
         supported; use a LoRA, LoKr, LoHa or DoRA, or merge it into the model";
    pub(crate) adapter_unusable(reason) =
        "the file cannot be used: {reason}";
    pub(crate) adapter_needs_level(needed, level) =
        "LoHa, DoRA, diff tensors, the name attention.wo and GGUF ControlNets need a cluster of \
         feature level {needed}, and this one is at {level}";
    pub(crate) lora_mixed_kinds(first, second, layer) =
        "the file has both {first} and {second} tensors for {layer}, and no rule says how they \
         combine; save them as two files";
    pub(crate) lora_other_model(layer) =
        "the LoRA changes none of the model's layers, its first one is {layer}; use one that was \
         made for this model";
    pub(crate) lora_unmatched(key, count) =
        "the LoRA's {key} matches no layer of the model (unmatched layers: {count}), and a LoRA \
         is never applied in part; use one made for this model, or remove those keys";
    pub(crate) lora_other_shape(layer, shape, expected) =
        "the LoRA changes {layer} with shape {shape}, and the model's has shape {expected}; use \
         one that was made for this model";
    pub(crate) controlnet_is_lora() =
        "the file is a LoRA, not a ControlNet; add it with `atelier lora add NAME FILE`";
    pub(crate) controlnet_other_model(what, value, expected) =
        "the ControlNet's {what} is {value}, expected {expected}; use one that was made for this \
         model";
    pub(crate) lora_not_registered(name) =
        "no LoRA is registered as \"{name}\"; `atelier lora list` shows the names, and a file in \
         a node's loras/ folder is removed by deleting it";
    pub(crate) too_many_registered_loras(limit) =
        "the registry has {limit} LoRAs, which is the limit; remove one with `atelier lora \
         remove`";

    // Regions.
    pub(crate) regions_need_level(needed, level) =
        "managing regions needs a cluster of feature level {needed}, and this one is at {level}";
    pub(crate) region_unknown(region, known) =
        "no member is in region \"{region}\"; the regions are: {known}";
    pub(crate) region_none_labelled(region) =
        "no member is in region \"{region}\" or in any other; set each member's region with \
         `atelier member label ID region=NAME`";
    pub(crate) region_no_primary() =
        "no region is primary; choose one with `atelier region set-primary NAME`";
    pub(crate) region_unhealthy(region) =
        "region {region} is not healthy: it has no live worker in rotation with a ready engine";
    pub(crate) region_slow(region) =
        "region {region} is not healthy: all its workers take too long to accept requests";
    pub(crate) region_wait_hint() = "start or resume its workers, then retry";
    pub(crate) region_force_hint() = "start or resume its workers, or add --force";

    // API keys and anonymous access.
    pub(crate) keys_need_level(needed, level) =
        "API keys need a cluster of feature level {needed}, and this one is at {level}";
    pub(crate) admin_key_pending(needed) =
        "the key in auth.admin_key is not stored yet, which needs feature level {needed}; start \
         every member with the current version, then retry";
    pub(crate) key_name_invalid(name, max) =
        "name \"{name}\": expected 1 to {max} letters, digits or .-_@, beginning with a letter or \
         a digit";
    pub(crate) key_role_unknown(role) =
        "role \"{role}\": expected generate, view, operate, admin or worker";
    pub(crate) worker_keys_need_level(needed, level) =
        "worker tokens need a cluster of feature level {needed}, and this one is at {level}";
    pub(crate) worker_key_has_tenant() =
        "a worker key has no tenant, because its workers run the jobs of all tenants; omit the \
         tenant";
    pub(crate) key_fingerprint_invalid() =
        "fingerprint: expected ID:HASH, of 16 and 64 hexadecimal digits; never send the key itself";
    pub(crate) key_expiry_too_late(value, max) =
        "expires_in_s {value}: expected at most {max}, or 0 for a key that never expires";
    pub(crate) key_name_taken(name) =
        "a key named {name} exists already; choose another name, or revoke it first";
    pub(crate) key_not_found(name) =
        "no key is named \"{name}\"; `atelier key list` shows the keys";
    pub(crate) too_many_keys(limit) =
        "the cluster has {limit} keys, which is the limit; revoke unused ones";
    pub(crate) permanent_admin_needed() =
        "a closed cluster needs an admin key that does not expire; create one with `atelier key \
         create NAME --role admin`";
    pub(crate) anonymous_level_unknown(level) =
        "anonymous access \"{level}\": expected admin, generate or none";
    pub(crate) closing_needs_admin_key() =
        "this request has no admin key, so the change would lock you out; set ATELIER_API_KEY to \
         an admin key";
    pub(crate) member_without_token(node) =
        "node {node} has no cluster_token; set the same one on every node and restart it";
    pub(crate) member_token_differs(node) =
        "node {node} has another cluster_token than the node that handles this request; set the \
         same one on every node";
    pub(crate) member_token_unchecked(node, reason) =
        "the cluster_token of node {node} could not be checked ({reason}); start, upgrade or \
         remove that node";

    // Settings.
    pub(crate) settings_version_conflict(version) =
        "the settings have been changed since you read them, and their version is now {version}; \
         read them again, then retry";
    pub(crate) settings_contended() =
        "other clients keep changing the settings; retry with the version that you expect";

    // Members and maintenance.
    pub(crate) member_not_found(node) = "no member {node}; `atelier member list` shows the members";
    pub(crate) member_is_worker(node) =
        "node {node} is an ephemeral worker, which takes no part in Raft; it can only be drained, \
         labelled or removed";
    pub(crate) node_not_registered() = "no such node is registered";
    pub(crate) node_restarted(incarnation) =
        "the node has restarted, and its incarnation is now {incarnation}";
    pub(crate) node_slots_full() = "every slot of the node is in use";
    pub(crate) node_draining() = "the node is being drained; resume it first";
    pub(crate) too_many_nodes(limit) =
        "the cluster has {limit} nodes, which is the limit; remove one first";
    pub(crate) usage_needs_level(needed, level) =
        "usage is counted from feature level {needed} on, and this cluster is at {level}";
    pub(crate) usage_day_invalid(field, got) =
        "{field}: expected a date such as 2026-12-01, or for since a number of days such as 30d, \
         got {got}";
    pub(crate) usage_range_empty(since, until) =
        "since ({since}) is after until ({until}); until defaults to today";
    pub(crate) usage_of_other_tenant(tenant) =
        "this API key may read only the usage of its own tenant, {tenant}";
    pub(crate) address_in_use(node, address) =
        "node {node} listens at {address}; remove it first, or use another address";
    pub(crate) address_in_use_by_live_node(node, address) =
        "node {node} is still running at {address}; stop it first, or use another address";
    pub(crate) address_is_loopback(address) =
        "the members cannot reach a new node at the loopback address {address}; give it a \
         reachable one with --advertise";
    pub(crate) join_token_wrong() = "this is not the cluster's token";
    pub(crate) two_voters() =
        "there would be two voters, and the failure of either would stop the cluster; use one or \
         three, or while resizing set accept_two_voters (--accept-two-voters in a current \
         `atelier`)";
    pub(crate) membership_change_refused(reason) = "{reason}";
    pub(crate) membership_change_unknown(reason) = "{reason}";
    pub(crate) membership_change_unanswered() =
        "the leader received the change but did not respond, so it may have been made; check \
         `atelier member list` before you retry";
    pub(crate) transfer_refused(reason) = "leadership was not transferred: {reason}";
    pub(crate) hand_over_in_progress(node, percent) =
        "the staying members are still copying the data of node {node} ({percent}%)";
    pub(crate) images_still_copying(node) =
        "node {node} stays until its images are copied; retry to continue";
    pub(crate) images_only_on_node(count, node) =
        "at least {count} images are stored only on node {node}";
    pub(crate) images_not_listed(node, reason) =
        "it is unknown which images only node {node} stores ({reason})";
    pub(crate) hand_over_awaits_replacement(node) =
        "the replacement, node {node}, cannot store data yet, and no other member can; start it \
         and retry";
    pub(crate) hand_over_incomplete(node, names) =
        "node {node} was not removed, because the staying members lack {names}";
    pub(crate) hand_over_more(count) = "they lack {count} more";
    pub(crate) hand_over_failed(cause) =
        "copying failed ({cause}); correct that and retry, or add --force to accept the loss";
    pub(crate) hand_over_node_unresponsive(node) =
        "node {node} does not respond; start it and retry, or add --force to accept the loss";
    pub(crate) inventory_busy() = "other inventory reports are in progress; retry later";
    pub(crate) snapshot_failed(reason) = "{reason}";
    pub(crate) archive_backlog_full(limit) =
        "the kept jobs that await their copy are at the limit of {limit}; repair the object storage (see \
         `atelier doctor`), raise archive.backlog_max, or submit without keep";
    pub(crate) setting_needs_level(needed, level) =
        "this setting needs feature level {needed}, but the cluster is at level {level}";
    pub(crate) keep_needs_level(needed, level) =
        "keeping results needs feature level {needed}, but the cluster is at level {level}";
    pub(crate) erase_needs_level(needed, level) =
        "erasing needs feature level {needed}, but the cluster is at level {level}; upgrade every \
         node and worker";
    pub(crate) erase_other_tenant(job, tenant) =
        "job {job} belongs to the tenant {tenant}; name that one, or none";
    pub(crate) erase_needs_tenant(job) =
        "job {job} is unknown, or its record is damaged; to erase what is left of it, name its tenant too";
    pub(crate) archive_on_other_nodes() =
        "this node has no object storage, so it cannot look for kept results; ask another node, or \
         set storage.url on this one";
    pub(crate) keep_needs_storage() =
        "this node has no object storage to keep results in; set storage.url on every node";
    pub(crate) stars_need_level(needed, level) =
        "without storage.url, keeping results needs feature level {needed}, but the cluster is at \
         level {level}";
    pub(crate) tenant_stars_full(setting, limit) =
        "the tenant's kept jobs are at their limit: {setting} is {limit}; stop keeping some \
         (`atelier job keep --undo`), or ask an operator to raise the setting";
    pub(crate) cluster_stars_full(setting, limit) =
        "the kept jobs of all tenants are at their limit: {setting} is {limit}; stop keeping \
         some (`atelier job keep --undo`), or ask an operator to raise the setting or set storage.url";
    pub(crate) star_records_full(limit) =
        "the prompts and parameters of all kept jobs are at their limit of {limit} MB; stop \
         keeping some (`atelier job keep --undo`), or ask an operator to set storage.url";
    pub(crate) stars_fill_image_store(limit) =
        "kept jobs may take {limit} MB, which is half of this node's jobs.image_store_mb_max; \
         stop keeping some (`atelier job keep --undo`), or ask an operator to raise that limit";
    pub(crate) star_needs_result(width, height) =
        "without object storage, a job with images of {width}x{height} can be kept only once \
         their size in bytes is known; submit it without keep, and keep it when it has succeeded";
    pub(crate) keep_without_result(job, phase) =
        "job {job} has no results to keep: its phase is {phase}";
    pub(crate) archive_unavailable(reason) = "cannot read the kept results: {reason}";
    pub(crate) archive_damaged(object) =
        "the kept object {object} is missing or damaged; restore it in the object storage";
    pub(crate) backup_failed(reason) = "{reason}";
    pub(crate) mark_not_kept(index) =
        "this node no longer keeps the state at log entry {index}; place another mark";
}
