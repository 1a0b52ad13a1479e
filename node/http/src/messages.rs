//! The errors that only the HTTP APIs return.
//!
//! Codes and argument names are stable. `node/ui/src/texts/codes/` translates each code.

atelier_api::message_catalog! {
    // Capacity and timeouts.
    pub(crate) too_many_requests(limit) =
        "this node has {limit} open requests, which is its limit; use another node, or retry \
         later";
    pub(crate) response_too_large_now(limit_kib, kib) =
        "this node is already sending {limit_kib} KiB of responses, which is its limit, and this \
         one has {kib}; the images are kept: GET /api/v1/jobs, or retry in a moment";
    pub(crate) too_many_uploads(limit_mib) =
        "this node is already receiving {limit_mib} MiB of requests, which is its limit; use \
         another node, or retry later";
    pub(crate) body_timeout(seconds) = "the request body did not arrive within {seconds} s";
    pub(crate) body_stalled(seconds, bytes) =
        "no data arrived for {seconds} s after {bytes} bytes of the request body";

    // Served models.
    pub(crate) served_model_down(model, seconds) =
        "no worker of \"{model}\" has been available for {seconds} s; check `atelier cluster \
         status`, or retry later";
    pub(crate) response_interrupted(reason) =
        "the response was interrupted and cannot be continued: {reason}; send the request again";
    pub(crate) response_incomplete(job) =
        "job {job} ended before its response was complete; send the request again";
    pub(crate) response_deadline_passed(job) =
        "job {job} did not finish before its deadline; raise deadline_s, or retry later";
    pub(crate) response_node_stopped() =
        "this node shut down before the response was complete; send the request to another node";
    pub(crate) response_too_large(max) =
        "the response is longer than {max} bytes; split the input, or lower max_tokens";

    // The request's form.
    pub(crate) headers_too_large(max, bytes) =
        "headers: expected at most {max} bytes, got {bytes}; send fewer cookies, and put long \
         values in the body";
    pub(crate) body_too_large(max, bytes) =
        "body: expected at most {max} bytes, got {bytes}; send less";
    pub(crate) body_incomplete(bytes, reason) =
        "body: the connection broke after {bytes} bytes: {reason}; send it again";
    pub(crate) body_compressed(encoding) =
        "body: Content-Encoding {encoding} is not supported; send it uncompressed";
    pub(crate) json_required(content_type) =
        "Content-Type: expected application/json, got {content_type}; send a JSON body, even if \
         it is an empty object";
    pub(crate) multipart_required(content_type) =
        "content-type: expected multipart/form-data or application/json, got \"{content_type}\"";
    pub(crate) edit_image_missing(field) =
        "{field}: expected an input image, got none; send it as a file, or in JSON as \
         images[0].image_url";
    pub(crate) edit_images_several(field, count) =
        "{field}: expected one image, got {count}; send one";
    pub(crate) data_url_required(field) =
        "{field}: expected image_url with a data: URL in base64; this server fetches no URLs and \
         has no file ids";
    pub(crate) edit_field_ignored(field) =
        "{field} was ignored; send requests with an input image to /v1/images/edits";
    pub(crate) size_field_ignored(field) =
        "{field} was ignored: another field sets a different size, or its value is not supported; \
         send only size, such as 1024x768";
    pub(crate) openai_option_ignored(field) = "{field} was ignored: this model has no such option";
    pub(crate) guidance_scale_ignored() =
        "guidance_scale was ignored: it must be positive, and needs a model that uses guidance";
    pub(crate) negative_prompt_unguided() =
        "negative_prompt was ignored: it needs guidance, which is off or which this model does \
         not use";
    pub(crate) range_not_satisfiable(bytes, range) =
        "Range: expected a part of {bytes} bytes, got \"{range}\"";
    pub(crate) path_not_found(path) = "no path {path}; GET /openapi.json lists the API's paths";
    pub(crate) method_not_allowed(method) =
        "{method} is not allowed for this path; GET /openapi.json lists the methods";
    pub(crate) cross_site() =
        "cross-site requests from browsers are rejected; to allow this page, add its origin to \
         listen.cors_origins in the configuration of each node";
    pub(crate) unknown_host(host) =
        "the web UI was opened with the host name {host}, which is not trusted because of DNS \
         rebinding; add it to listen.hosts in the configuration of each node, or use a node's IP \
         address";

    // stable-diffusion-webui. Most are warnings about one field.
    pub(crate) scripts_ignored() = "not used: there are no scripts, such as ControlNet";
    pub(crate) styles_ignored() = "not used: no styles are stored; put them in the prompt";
    pub(crate) feature_ignored() = "not used: this feature is not supported";
    pub(crate) schedule_ignored() = "not used: the model has its own noise schedule";
    pub(crate) noise_option_ignored() = "not used: the noise depends only on the seed and the size";
    pub(crate) settings_ignored(names) = "not used: {names} cannot be changed";
    pub(crate) sampler_replaced(requested, used) =
        "{requested} requested, {used} used, the model's own";
    pub(crate) checkpoint_replaced(requested, used) =
        "{requested} requested, {used} used, which the cluster serves";
    pub(crate) upscaler_replaced(requested) =
        "{requested} requested, Lanczos used, the only upscaler";
    pub(crate) steps_reduced(requested, max) =
        "{requested} requested, {max} used, which is the limit";
    pub(crate) cfg_scale_ignored(scale) = "{scale} requested, not used: the model has no guidance";
    pub(crate) negative_prompt_ignored() = "not used: guidance is off, or the model has none";
    pub(crate) prompt_weights_ignored() =
        "emphasis by (...) or [...] has no effect: the model has no token weights";
    pub(crate) prompt_schedule_ignored() =
        "[a:b:step] and [a|b] were replaced by one of their texts: all steps use one prompt";
    pub(crate) prompt_break_ignored() =
        "BREAK was replaced by a comma: the prompt is encoded as a whole";
    pub(crate) prompt_and_ignored() = "AND is read as a word: prompts cannot be combined";
    pub(crate) prompt_hypernetwork_ignored() =
        "<hypernet:...> was removed: hypernetworks are not supported";
    pub(crate) first_init_image_used(count) = "the first of {count} used";
    pub(crate) init_image_profile_ignored() =
        "its ICC profile could not be applied; colours are read as sRGB";
    pub(crate) init_image_scaled_down(width, height) =
        "scaled down to {width}x{height}, which is the size of the result";
    pub(crate) latent_resize_replaced() = "3 requested, 0 used: pixels are resized, not latents";
    pub(crate) latent_fill_replaced(requested) =
        "{requested} requested, 0 used: the area is filled with the colours around it; set \
         denoising_strength to 1 to start from noise";
    pub(crate) empty_mask_ignored() =
        "the mask selects nothing, so the whole image was regenerated; paint the area white on \
         black";
    pub(crate) empty_mask_changes_nothing() =
        "the mask selects nothing, so the input image is returned; paint the area white on black";
    pub(crate) hires_pass_missing(image) = "image {image} was scaled up without a second pass";
    pub(crate) request_interrupted() =
        "by the client: these are the finished images, or a preview if there are none";
    pub(crate) images_skipped(images) =
        "by the client: image {images}; a preview is returned if no image is left";
    pub(crate) images_unfinished(reason) = "some images are missing: {reason}";
    pub(crate) generated_image_unreadable(reason) = "a generated image could not be read: {reason}";

    // Jobs and models.
    pub(crate) job_still_running(job, seconds) =
        "job {job} has not ended within {seconds} s and continues: GET /api/v1/jobs/{job}";
    pub(crate) job_cancelled(job, reason) =
        "job {job} was cancelled: {reason}; to run it again, use another Idempotency-Key or none";
    pub(crate) job_version_retired(job, active) =
        "job {job} was cancelled: the model version that it names was replaced by {active} \
         before it ran; submit a new job that names that version, or none";
    pub(crate) job_failed(job, reason) = "job {job} failed: {reason}";
    pub(crate) key_cancelled_too_often(count) =
        "{count} jobs with this Idempotency-Key were cancelled because their client disconnected; \
         use a new key and a longer timeout, or submit without waiting: POST /api/v1/jobs";
    pub(crate) image_index_not_found(job, phase, count, index) =
        "job {job} is {phase} and has {count} images, so none of index {index}";
    pub(crate) init_image_missing() = "Init image not found";
    pub(crate) model_not_found(model, available) = "no model \"{model}\"; available: {available}";
    pub(crate) model_version_not_found(version, model, available) =
        "no version \"{version}\" of \"{model}\"; available: {available}";
    pub(crate) not_implemented(path) =
        "{path}: upscaling and interrogation are not supported; use /sdapi/v1/txt2img or \
         /sdapi/v1/img2img";
}
