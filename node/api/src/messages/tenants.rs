//! The refusals that keep one tenant from using up what all share.

crate::message_catalog! {
    // Limits of keys and tenants.
    pub(crate) job_exceeds_key_limit(images, limit) =
        "the job has {images} images, and the API key may request {limit} a day; request fewer \
         images, or ask an admin to raise the limit with `atelier key limit`";
    pub(crate) upload_limit_reached(size_mb, used_mb, limit_mb) =
        "the input takes {size_mb} MB as stored, and the tenant's inputs already take {used_mb} \
         of its {limit_mb} MB on this node; wait until its jobs succeed or unused uploads expire \
         (15 minutes; also those of deleted jobs). An admin can raise uploads.tenant_mb_max or \
         give the node more space";
    pub(crate) upload_exceeds_limit(size_mb, limit_mb) =
        "the input takes {size_mb} MB as stored, and a tenant's inputs may take {limit_mb} MB on \
         this node; send a smaller one. The limit is uploads.tenant_mb_max, and at most a quarter \
         of jobs.image_store_mb_max or the disk";
    pub(crate) upload_no_space(size_mb) =
        "this node has too little free space for an input of {size_mb} MB; retry later, use \
         another node, or ask an admin to raise jobs.image_store_mb_max or free disk space";
}
