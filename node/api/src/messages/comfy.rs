//! The errors of ComfyUI's API.

crate::message_catalog! {
    // ComfyUI's prompts.
    pub(crate) prompt_id_invalid(max) =
        "prompt_id: expected 1 to {max} bytes; send a UUID, or leave it out";
    pub(crate) prompt_id_taken(id) =
        "the prompt_id {id} was used with another workflow, client_id or pool; send a new id, or \
         leave it out";
    pub(crate) prompt_id_deleted(id) =
        "the prompt {id} was accepted earlier and has been deleted; send a new prompt_id, or leave \
         it out";
    pub(crate) prompt_of_other_client(job) =
        "the prompt was submitted with another key, from another address or through another API; \
         nothing was changed. Use `atelier job` with the job id {job}";
    pub(crate) prompt_job_deleted(job) =
        "job {job} was deleted before its result was read; submit the workflow again";
    pub comfy_file_not_found(name) =
        "no file is called \"{name}\"; use a name from /history or /upload/image. Files are \
         deleted with their job";
    pub(crate) upload_name_ignored(original, name) =
        "the workflow names \"{original}\", but that upload is called {name}; put the name that \
         /upload/image returns into the workflow";
    pub(crate) upload_expired(name) =
        "the upload \"{name}\" was erased, or has made room for the tenant's newer ones; upload it \
         again. An admin can raise uploads.tenant_mb_max";
    pub(crate) file_only_downloadable(limit) =
        "the file has more than {limit} bytes, so it can only be downloaded; use a smaller one";
    pub(crate) masked_too_large(limit) =
        "as a PNG with its mask, the image has more than {limit} bytes; scale the original down";
    pub(crate) mask_of_other_size(mask, image) =
        "the mask has {mask} pixels, and its original {image}; send a mask of the same size";
    pub(crate) socket_follows_too_many(limit) =
        "this node, which follows at most {limit} jobs for its clients, can follow no more for \
         this one; poll /history instead, or use another node";
}
