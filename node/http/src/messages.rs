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
        "content-type: expected multipart/form-data, got \"{content_type}\"";
    pub(crate) range_not_satisfiable(bytes, range) =
        "Range: expected a part of {bytes} bytes, got \"{range}\"";
    pub(crate) path_not_found(path) = "no path {path}; GET /openapi.json lists the API's paths";
    pub(crate) method_not_allowed(method) =
        "{method} is not allowed for this path; GET /openapi.json lists the methods";
    pub(crate) cross_site() =
        "cross-site requests from browsers are rejected; use this node's own web UI, or a client \
         that is not a browser";
    pub(crate) unknown_host(host) =
        "the web UI was opened with the host name {host}, which is not trusted because of DNS \
         rebinding; add it to listen.hosts in the configuration of each node, or use a node's IP \
         address";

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
