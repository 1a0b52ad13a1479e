//! The errors that only the HTTP APIs return.
//!
//! Codes and argument names are stable. `node/ui/src/texts/codes/` translates each code.

pub use atelier_api::messages::{
    checkpoint_replaced, control_image_missing, control_unit_differs, controlnet_replaced,
    lora_replaced,
};

atelier_api::message_catalog! {
    // Capacity and timeouts.
    pub too_many_requests(limit) =
        "this node has {limit} open requests, which is its limit; use another node, or retry \
         later";
    pub response_too_large_now(limit_kib, kib) =
        "this node is already sending {limit_kib} KiB of responses, which is its limit, and this \
         one has {kib}; the images are kept: GET /api/v1/jobs, or retry in a moment";
    pub too_many_uploads(limit_mib) =
        "this node is already receiving {limit_mib} MiB of requests, which is its limit; use \
         another node, or retry later";
    pub body_timeout(seconds) = "the request body did not arrive within {seconds} s";
    pub body_stalled(seconds, bytes) =
        "no data arrived for {seconds} s after {bytes} bytes of the request body";

    // Served models.
    pub served_model_down(model, seconds) =
        "no worker of \"{model}\" has been available for {seconds} s; run `atelier doctor`, or \
         retry later";
    pub served_model_overloaded(model, detail) =
        "the servers of \"{model}\" are overloaded: {detail}; retry later";
    pub served_reference_down(model) =
        "the available workers of \"{model}\" have another model than its embeddings come from; \
         run `atelier doctor`, or retry later";
    pub response_interrupted(reason) =
        "the response was interrupted and cannot be continued: {reason}; send the request again";
    pub response_incomplete(job) =
        "job {job} ended before its response was complete; send the request again";
    pub response_deadline_passed(job) =
        "job {job} did not finish before its deadline; raise deadline_s, or retry later";
    pub response_node_stopped() =
        "this node shut down before the response was complete; send the request to another node";
    pub response_too_large(max) =
        "the response is longer than {max} bytes; split the input, or lower max_tokens";

    // ComfyUI's routes.
    pub comfy_route_unsupported(path) =
        "{path} is not served: Atelier has ComfyUI's API for running workflows, without the editor \
         and the routes of custom nodes. Open the editor on a ComfyUI server; Atelier's own API is \
         under /api/v1";
    pub comfy_free_unsupported() =
        "/free is not supported, because the servers of a pool are shared; send it to a server";
    pub comfy_mask_unsupported() =
        "/upload/mask is not supported; put the mask into the image's alpha channel, and send that \
         to /upload/image";
    pub comfy_job_not_found(id) = "the tenant has no prompt {id}; it may have been deleted";
    pub comfy_folder_not_found(folder) =
        "no server of the pool has the folder \"{folder}\"; GET /models lists the folders";
    pub websocket_required(reason) =
        "this route opens a WebSocket ({reason}); a proxy must pass on the headers Upgrade and \
         Connection";

    // The request's form.
    pub header_not_utf8(name) =
        "the header {name} is not valid UTF-8; encode it as UTF-8, not as Latin-1 or GBK";
    pub headers_too_large(max, bytes) =
        "headers: expected at most {max} bytes, got {bytes}; send fewer cookies, and put long \
         values in the body";
    pub body_too_large(max, bytes) =
        "body: expected at most {max} bytes, got {bytes}; send less";
    pub body_incomplete(bytes, reason) =
        "body: the connection broke after {bytes} bytes: {reason}; send it again";
    pub body_compressed(encoding) =
        "body: Content-Encoding {encoding} is not supported; send it uncompressed";
    pub bytes_required(content_type) =
        "Content-Type: expected application/octet-stream, got {content_type}; send the file \
         itself as the body";
    pub json_required(content_type) =
        "Content-Type: expected application/json, got {content_type}; send a JSON body, even if \
         it is an empty object";
    pub multipart_required(content_type) =
        "content-type: expected multipart/form-data or application/json, got \"{content_type}\"";
    pub edit_image_missing(field) =
        "{field}: expected an input image, got none; send it as a file, or in JSON as \
         images[0].image_url";
    pub edit_images_several(field, count) =
        "{field}: expected one image, got {count}; send one";
    pub data_url_required(field) =
        "{field}: expected image_url with a data: URL in base64; this server fetches no URLs and \
         has no file ids";
    pub range_not_satisfiable(bytes, range) =
        "Range: expected a part of {bytes} bytes, got \"{range}\"";
    pub path_not_found(path) = "no path {path}; GET /openapi.json lists the API's paths";
    pub method_not_allowed(method) =
        "{method} is not allowed for this path; GET /openapi.json lists the methods";
    pub cross_site() =
        "cross-site requests from browsers are rejected; to allow this page, add its origin to \
         listen.cors_origins in the configuration of each node; if it is this node's own page, make \
         the proxy pass the header Host with its port";
    pub unknown_host(host) =
        "this node was reached under the host name {host}, which is not trusted because of DNS \
         rebinding; add it to listen.hosts in the configuration of each node, or use a node's IP \
         address";

    // Warnings of the OpenAI API.
    pub edit_field_ignored(field) =
        "{field} was ignored; send requests with an input image to /v1/images/edits";
    pub size_field_ignored(field) =
        "{field} was ignored: another field sets a different size, or its value is not supported; \
         send only size, such as 1024x768";
    pub openai_option_ignored(field) = "{field} was ignored: this model has no such option";

    // Warnings of stable-diffusion-webui's API. Most are about one field.
    pub scripts_ignored() = "not used: there are no scripts other than ControlNet";
    pub control_option_ignored(name) = "ControlNet: {name} not used: it is not supported";
    pub control_without_model() = "ControlNet: an enabled unit was not used: it names no model";
    pub control_first_pass_only() =
        "the ControlNet was applied to the first pass only; for the second, add a unit with the \
         module tile_resample and no image";
    pub styles_ignored() = "not used: no styles are stored; put them in the prompt";
    pub feature_ignored() = "not used: this feature is not supported";
    pub schedule_ignored() = "not used: /sdapi/v1/schedulers lists the supported schedules";
    pub noise_option_ignored() = "not used: the noise depends only on the seed and the size";
    pub settings_ignored(names) = "not used: {names} cannot be changed";
    pub sampler_replaced(requested, used) =
        "{requested} requested, {used} used; /sdapi/v1/samplers lists the supported ones";
    pub input_image_missing() =
        "the image was generated from an input image; send that to /sdapi/v1/img2img, or to \
         /api/v1/jobs if it was also upscaled";
    pub upscaler_replaced(requested) =
        "{requested} requested, Lanczos used, the only upscaler";
    pub steps_reduced(requested, max) =
        "{requested} requested, {max} used, which is the limit";
    pub first_init_image_used(count) = "the first of {count} used";
    pub init_image_profile_ignored() =
        "its ICC profile could not be applied; colours are read as sRGB";
    pub init_image_scaled_down(width, height) =
        "scaled down to {width}x{height}, which is the size of the result";
    pub latent_resize_replaced() = "3 requested, 0 used: pixels are resized, not latents";
    pub latent_fill_replaced(requested) =
        "{requested} requested, 0 used: the area is filled with the colours around it; set \
         denoising_strength to 1 to start from noise";
    pub empty_mask_ignored() =
        "the mask selects nothing, so the whole image was regenerated; paint the area white on \
         black";
    pub empty_mask_changes_nothing() =
        "the mask selects nothing, so the input image is returned; paint the area white on black";
    pub hires_pass_missing(image) = "image {image} was scaled up without a second pass";
    pub request_interrupted() =
        "by the client: these are the finished images, or a preview if there are none";
    pub images_skipped(images) =
        "by the client: image {images}; a preview is returned if no image is left";
    pub images_unfinished(reason) = "some images are missing: {reason}";

    // Jobs and models.
    pub generated_image_unreadable(reason) = "a generated image could not be read: {reason}";
    pub job_cancelled(job, reason) =
        "job {job} was cancelled: {reason}; to run it again, use another Idempotency-Key or none";
    pub job_version_retired(job, active) =
        "job {job} was cancelled: the model version that it names was replaced by {active} \
         before it ran; submit a new job that names that version, or none";
    pub job_failed(job, reason) = "job {job} failed: {reason}";
    pub image_index_not_found(job, phase, count, index) =
        "job {job} is {phase} and has {count} images, so none of index {index}";
    pub init_image_missing() = "Init image not found";
    pub model_not_found(model, available) = "no model \"{model}\"; available: {available}";
    pub model_is_for_images(model) =
        "\"{model}\" is an image model; send its requests to /v1/images/generations";
    pub model_version_not_found(version, model, available) =
        "no version \"{version}\" of \"{model}\"; available: {available}";
    pub not_implemented(path) =
        "{path}: upscaling and interrogation are not supported; use /sdapi/v1/txt2img or \
         /sdapi/v1/img2img";
}
