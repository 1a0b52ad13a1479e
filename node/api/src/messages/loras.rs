//! The errors of a LoRA that is uploaded in one request.

crate::message_catalog! {
    // Uploads of LoRAs over HTTP.
    pub(crate) lora_name_taken(name) =
        "a LoRA called \"{name}\" exists already; choose another name, or replace it with \
         replace=true";
    pub(crate) lora_uploads_busy(limit) =
        "this node is already receiving {limit} LoRAs, which is its limit; retry later";
    pub(crate) lora_upload_too_slow(seconds, bytes) =
        "the upload has stalled after {bytes} bytes in {seconds} s; upload the file \
         again, or use `atelier lora add`, which resumes";
    pub(crate) lora_upload_broken(bytes, expected) =
        "the upload ended after {bytes} of {expected} bytes; upload the file again";
}
