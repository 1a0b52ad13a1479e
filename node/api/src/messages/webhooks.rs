//! The errors about webhooks.

crate::message_catalog! {
    // Webhooks.
    pub(crate) webhooks_need_level(needed, level) =
        "webhooks need feature level {needed}, but the cluster is at level {level}";
    pub(crate) webhooks_need_token() =
        "webhooks are signed with a secret that derives from the cluster token, and this node has \
         none; set cluster_token on every node";
    pub(crate) webhook_not_allowed() =
        "webhook: the URL is not under an entry of the setting webhooks.allow; ask an operator to \
         add its scheme, host, port and path";
    pub(crate) tenant_webhooks_full() =
        "the tenant has as many undelivered webhooks as webhooks.tenant_pending_max allows; check \
         the receiver, and retry later";
    pub(crate) cluster_webhooks_full() =
        "the cluster is at its limit of undelivered webhooks; retry later, or tell an operator";
    pub(crate) webhook_missing(job) = "job {job} was submitted without a webhook";
    pub(crate) webhook_not_due(job) =
        "job {job} has not ended yet; its webhook is delivered when it ends";
}
