//! The permission that each HTTP route and each RPC requires.
//!
//! A request without a row never reaches a handler. To add a route or an RPC, add its row.

use crate::Permission::{self, Admin, Any, Generate, Node, Open, Operate, View};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The routes that accept a signed URL.
const SIGNED: [&str; 7] = [
    "GET /api/v1/jobs/{id}/workflow",
    "GET /api/v1/jobs/{id}/outputs",
    "GET /api/v1/jobs/{id}/outputs/{index}",
    "GET /api/v1/jobs/{id}/images/{index}",
    "GET /api/v1/artifacts/{digest}",
    "GET /api/v1/jobs/{id}/events",
    "GET /api/v1/events",
];
/// The open routes that verify a key if there is one.
const WHO_AM_I: [&str; 2] = ["GET /api/v1/auth/whoami", "/atelier.client.v1.Auth/WhoAmI"];

/// The admin actions that matter most without a quorum. They show and change no replicated data.
const WITHOUT_QUORUM: [&str; 5] = [
    "/atelier.client.v1.Atelier/BackUp",
    "/atelier.client.v1.Atelier/TakeSnapshot",
    "/atelier.client.v1.Backups/StartBackup",
    "/atelier.client.v1.Backups/WaitBackup",
    "/atelier.client.v1.Regions/Unmute",
];

/// One row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rule {
    /// An HTTP method and route, or the path of an RPC.
    pub route: &'static str,
    /// What it requires.
    pub permission: Permission,
}

impl Rule {
    /// Finds the rule for a method and a route as the router writes it. HEAD counts as GET.
    pub fn of_http(method: &str, route: &str) -> Option<Rule> {
        let method = if method == "HEAD" { "GET" } else { method };
        let of_comfy = || {
            let route = route.strip_prefix("/pools/{pool}").unwrap_or(route);
            let rule = INDEX.get(&(method, route.strip_prefix("/api").unwrap_or(route)));
            rule.filter(|rule| COMFY.iter().any(|(route, _)| *route == rule.route))
        };
        INDEX.get(&(method, route)).or_else(of_comfy).copied()
    }

    /// Finds the rule for a path `/package.Service/Method`.
    pub fn of_rpc(path: &str) -> Option<Rule> {
        INDEX.get(&("", path)).copied()
    }

    /// Whether a signed URL may replace the key.
    pub fn accepts_signature(self) -> bool {
        SIGNED.contains(&self.route)
    }

    /// Whether API keys are not even verified, so that a stale key cannot fail a probe.
    pub fn ignores_keys(self) -> bool {
        self.permission == Node || (self.permission == Open && !WHO_AM_I.contains(&self.route))
    }

    /// Whether a node that may have missed a revocation serves it, so that an operator can diagnose.
    pub(crate) fn works_without_quorum(self) -> bool {
        matches!(self.permission, Open | Any | View) || WITHOUT_QUORUM.contains(&self.route)
    }

    /// Whether it requires the node credential even in an open cluster.
    pub(crate) fn is_recovery(self) -> bool {
        self.route == "/atelier.client.v1.Auth/RecoverAdmin"
    }
}

/// By method and route; the method of an RPC is empty.
static INDEX: LazyLock<BTreeMap<(&str, &str), Rule>> = LazyLock::new(|| {
    let entry = |&(route, permission): &(&'static str, Permission)| {
        (route.split_once(' ').unwrap_or(("", route)), Rule { route, permission })
    };
    HTTP.iter().chain(COMFY).chain(RPCS).map(entry).collect()
});

const HTTP: &[(&str, Permission)] = &[
    // Probes, the web UI (`/` stands for its files too) and the sign-in check.
    ("GET /", Open),
    ("GET /health", Open),
    ("GET /livez", Open),
    ("GET /readyz", Open),
    ("GET /startupz", Open),
    ("GET /entrancez", Open),
    ("GET /entrancez/active", Open),
    ("GET /v2/health/live", Open),
    ("GET /v2/health/ready", Open),
    ("GET /v2/models/{model}/ready", Open),
    ("GET /v2/models/{model}/versions/{version}/ready", Open),
    ("GET /api/v1/auth/whoami", Open),
    ("OPTIONS /", Open),
    // What clients read when they connect.
    ("GET /openapi.json", Any),
    ("GET /api/v1/models", Any),
    ("GET /api/v1/loras", Any),
    ("GET /api/v1/capabilities", Any),
    ("GET /v1/models", Any),
    ("GET /v1/models/{model}", Any),
    ("GET /v2", Any),
    ("GET /v2/models/{model}", Any),
    ("GET /v2/models/{model}/versions/{version}", Any),
    ("GET /internal/ping", Any),
    ("GET /sdapi/v1/options", Any),
    ("GET /sdapi/v1/sd-models", Any),
    ("GET /sdapi/v1/samplers", Any),
    ("GET /sdapi/v1/schedulers", Any),
    ("GET /sdapi/v1/upscalers", Any),
    ("GET /sdapi/v1/scripts", Any),
    ("GET /sdapi/v1/embeddings", Any),
    ("GET /sdapi/v1/cmd-flags", Any),
    ("GET /sdapi/v1/sd-vae", Any),
    ("GET /sdapi/v1/latent-upscale-modes", Any),
    ("GET /sdapi/v1/loras", Any),
    ("GET /controlnet/version", Any),
    ("GET /controlnet/model_list", Any),
    ("GET /controlnet/module_list", Any),
    ("GET /controlnet/control_types", Any),
    ("GET /controlnet/settings", Any),
    ("GET /sdapi/v1/hypernetworks", Any),
    ("GET /sdapi/v1/face-restorers", Any),
    ("GET /sdapi/v1/realesrgan-models", Any),
    ("GET /sdapi/v1/prompt-styles", Any),
    ("GET /sdapi/v1/script-info", Any),
    ("GET /sdapi/v1/extensions", Any),
    ("GET /sdapi/v1/sd-modules", Any),
    // Jobs and images. The operations confine a caller to its tenant.
    ("GET /api/v1/jobs", Generate),
    ("GET /api/v1/kept", Generate),
    ("GET /api/v1/jobs/{id}", Generate),
    ("GET /api/v1/jobs/{id}/events", Generate),
    ("GET /api/v1/jobs/{id}/images/{index}", Generate),
    ("GET /api/v1/jobs/{id}/workflow", Generate),
    ("GET /api/v1/jobs/{id}/outputs", Generate),
    ("GET /api/v1/jobs/{id}/outputs/{index}", Generate),
    ("GET /api/v1/events", Generate),
    ("GET /api/v1/artifacts/{digest}", Generate),
    ("GET /sdapi/v1/progress", Generate),
    ("GET /internal/pendingTasks", Generate),
    ("DELETE /api/v1/jobs/{id}", Generate),
    ("POST /api/v1/jobs", Generate),
    ("POST /api/v1/jobs/delete", Generate),
    ("POST /api/v1/jobs/{id}/cancel", Generate),
    ("POST /api/v1/jobs/{id}/keep", Generate),
    ("DELETE /api/v1/jobs/{id}/keep", Generate),
    ("POST /api/v1/jobs/{id}/retry", Generate),
    ("POST /api/v1/jobs/{id}/redeliver", Generate),
    ("GET /api/v1/webhooks/secret", Generate),
    ("POST /api/v1/artifacts", Generate),
    ("POST /api/v1/artifacts/{digest}/edges", Generate),
    ("POST /api/v1/parameters", Generate),
    ("POST /api/v1/inputs", Generate),
    ("POST /api/v1/workflows", Generate),
    ("POST /mcp", Generate),
    ("POST /v1/images/generations", Generate),
    ("POST /v1/images/edits", Generate),
    ("POST /v1/chat/completions", Generate),
    ("POST /v1/completions", Generate),
    ("POST /v1/embeddings", Generate),
    ("POST /v1/audio/speech", Generate),
    ("POST /v2/models/{model}/infer", Generate),
    ("POST /v2/models/{model}/versions/{version}/infer", Generate),
    ("POST /internal/progress", Generate),
    ("POST /sdapi/v1/txt2img", Generate),
    ("POST /sdapi/v1/img2img", Generate),
    ("POST /sdapi/v1/extra-single-image", Generate),
    ("POST /sdapi/v1/extra-batch-images", Generate),
    ("POST /sdapi/v1/interrogate", Generate),
    ("POST /sdapi/v1/png-info", Generate),
    ("POST /sdapi/v1/interrupt", Generate),
    ("POST /sdapi/v1/skip", Generate),
    // These change no setting of the cluster.
    ("POST /sdapi/v1/options", Generate),
    ("POST /sdapi/v1/refresh-checkpoints", Generate),
    ("POST /sdapi/v1/refresh-vae", Generate),
    ("POST /sdapi/v1/refresh-loras", Generate),
    // The operations confine a caller to its tenant, and need a current policy.
    ("GET /api/v1/pools", Any),
    ("GET /api/v1/usage", Any),
    // The cluster's status.
    ("GET /metrics", View),
    ("GET /api/v1/cluster", View),
    ("GET /api/v1/queue", View),
    ("GET /api/v1/regions", View),
    ("GET /api/v1/config", View),
    ("GET /api/v1/config/history", View),
    ("GET /api/v1/trail", View),
    ("GET /api/v1/backups", View),
    ("GET /api/v1/findings", View),
    ("GET /api/v1/inventory", View),
    ("GET /api/v1/scaling", View),
    ("GET /sdapi/v1/memory", View),
    // Routine maintenance.
    ("POST /api/v1/queue/pause", Operate),
    ("POST /api/v1/queue/resume", Operate),
    ("POST /api/v1/members/{node}/drain", Operate),
    ("POST /api/v1/members/{node}/resume", Operate),
    ("POST /api/v1/cluster/transfer-leader", Operate),
    // Settings, models and keys.
    ("PATCH /api/v1/config", Admin),
    ("POST /api/v1/models/rollout", Admin),
    ("POST /api/v1/models/promote", Admin),
    ("POST /api/v1/models/rollback", Admin),
    ("POST /api/v1/loras/check", Admin),
    ("POST /api/v1/loras/upload", Admin),
    ("PUT /api/v1/pools/{pool}", Admin),
    ("DELETE /api/v1/pools/{pool}", Admin),
    ("POST /api/v1/backups", Admin),
    ("POST /api/v1/keys", Admin),
    ("GET /api/v1/keys", Admin),
    ("DELETE /api/v1/keys/{name}", Admin),
];

/// ComfyUI's routes. Each row also holds under `/api`, `/pools/{pool}` and `/pools/{pool}/api`.
const COMFY: &[(&str, Permission)] = &[
    ("GET /prompt", Generate),
    ("POST /prompt", Generate),
    ("GET /queue", Generate),
    ("POST /queue", Generate),
    ("GET /history", Generate),
    ("GET /history/{prompt_id}", Generate),
    ("POST /history", Generate),
    ("POST /interrupt", Generate),
    ("GET /view", Generate),
    ("POST /upload/image", Generate),
    ("POST /upload/mask", Generate),
    ("GET /jobs", Generate),
    ("GET /jobs/{prompt_id}", Generate),
    ("POST /jobs/{prompt_id}/cancel", Generate),
    ("POST /jobs/cancel", Generate),
    ("POST /free", Generate),
    ("GET /embeddings", Generate),
    ("GET /extensions", Generate),
    ("GET /features", Generate),
    ("GET /object_info", Generate),
    ("GET /object_info/{node_class}", Generate),
    ("GET /models", Generate),
    ("GET /models/{folder}", Generate),
    ("GET /system_stats", Generate),
    ("GET /ws", Generate),
];

const RPCS: &[(&str, Permission)] = &[
    ("/grpc.health.v1.Health/Check", Open),
    ("/grpc.health.v1.Health/Watch", Open),
    ("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", Any),
    ("/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", Any),
    ("/inference.GRPCInferenceService/ServerLive", Open),
    ("/inference.GRPCInferenceService/ServerReady", Open),
    ("/inference.GRPCInferenceService/ModelReady", Open),
    ("/inference.GRPCInferenceService/ServerMetadata", Any),
    ("/inference.GRPCInferenceService/ModelMetadata", Any),
    ("/inference.GRPCInferenceService/ModelInfer", Generate),
    // The client library finds nodes and the leader with these two.
    ("/atelier.client.v1.Atelier/Status", Any),
    ("/atelier.client.v1.Atelier/ListMembers", Any),
    ("/atelier.client.v1.Atelier/Submit", Generate),
    ("/atelier.client.v1.Atelier/SubmitBatch", Generate),
    ("/atelier.client.v1.Atelier/Watch", Generate),
    ("/atelier.client.v1.Atelier/Await", Generate),
    ("/atelier.client.v1.Atelier/GetJob", Generate),
    ("/atelier.client.v1.Atelier/ListJobs", Generate),
    ("/atelier.client.v1.Atelier/CancelJob", Generate),
    ("/atelier.client.v1.Atelier/RetryJob", Generate),
    ("/atelier.client.v1.Atelier/KeepJob", Generate),
    ("/atelier.client.v1.Atelier/GetArtifact", Generate),
    ("/atelier.client.v1.Atelier/PutArtifact", Generate),
    ("/atelier.client.v1.Atelier/QueueStats", View),
    ("/atelier.client.v1.Atelier/GetSettings", View),
    ("/atelier.client.v1.Atelier/SettingsHistory", View),
    ("/atelier.client.v1.Atelier/DigestAt", View),
    ("/atelier.client.v1.Atelier/Trail", View),
    ("/atelier.client.v1.Atelier/Examine", View),
    ("/atelier.client.v1.Atelier/TransferLeader", Operate),
    ("/atelier.client.v1.Atelier/TakeSnapshot", Operate),
    ("/atelier.client.v1.Atelier/PlaceMark", Operate),
    // The handlers of these two require `Admin` for anything but pausing and draining.
    ("/atelier.client.v1.Atelier/SetSettings", Operate),
    ("/atelier.client.v1.Atelier/SetMember", Operate),
    ("/atelier.client.v1.Atelier/PurgeJobs", Admin),
    ("/atelier.client.v1.Atelier/BackUp", Admin),
    ("/atelier.client.v1.Atelier/AddMember", Admin),
    ("/atelier.client.v1.Atelier/PromoteMember", Admin),
    ("/atelier.client.v1.Atelier/DemoteMember", Admin),
    ("/atelier.client.v1.Atelier/ReplaceMember", Admin),
    ("/atelier.client.v1.Atelier/RemoveMember", Admin),
    ("/atelier.client.v1.Backups/StartBackup", Admin),
    ("/atelier.client.v1.Backups/WaitBackup", Admin),
    ("/atelier.client.v1.Backups/ListBackups", View),
    ("/atelier.client.v1.Fleet/GetScaling", View),
    ("/atelier.client.v1.Fleet/GetUsage", Any),
    ("/atelier.client.v1.WorkerTokens/GetWorkerAccess", Admin),
    ("/atelier.client.v1.Jobs/SearchJobs", Generate),
    ("/atelier.client.v1.Jobs/ListKeptJobs", Generate),
    // Its handler requires `Admin` of a caller without a tenant, and for another tenant's jobs.
    ("/atelier.client.v1.Jobs/DeleteJobs", Generate),
    ("/atelier.client.v1.Jobs/GetWebhookSecret", Generate),
    ("/atelier.client.v1.Jobs/RedeliverWebhook", Generate),
    ("/atelier.client.v1.Erasures/Erase", Admin),
    ("/atelier.client.v1.Erasures/ListErasures", Admin),
    ("/atelier.client.v1.Imports/ImportParameters", Generate),
    ("/atelier.client.v1.Pools/ListPools", Any),
    ("/atelier.client.v1.Pools/AddPool", Admin),
    ("/atelier.client.v1.Pools/RemovePool", Admin),
    ("/atelier.client.v1.Pools/GetPoolScaling", View),
    ("/atelier.client.v1.Pools/PutInput", Generate),
    ("/atelier.client.v1.Pools/SubmitWorkflow", Generate),
    ("/atelier.client.v1.Inventory/GetInventory", View),
    ("/atelier.client.v1.Models/GetModels", Any),
    ("/atelier.client.v1.Models/ListLoras", Any),
    ("/atelier.client.v1.Models/AdoptModel", Admin),
    ("/atelier.client.v1.Models/BeginUpload", Admin),
    ("/atelier.client.v1.Models/PutPiece", Admin),
    ("/atelier.client.v1.Models/AddModel", Admin),
    ("/atelier.client.v1.Models/RemoveModel", Admin),
    ("/atelier.client.v1.Models/StartRollout", Admin),
    ("/atelier.client.v1.Models/PromoteRollout", Admin),
    ("/atelier.client.v1.Models/RollBack", Admin),
    ("/atelier.client.v1.Models/AddLora", Admin),
    ("/atelier.client.v1.Models/RemoveLora", Admin),
    ("/atelier.client.v1.ControlNets/ListControlNets", Any),
    ("/atelier.client.v1.ControlNets/AddControlNet", Admin),
    ("/atelier.client.v1.ControlNets/RemoveControlNet", Admin),
    ("/atelier.client.v1.Regions/GetRegions", View),
    ("/atelier.client.v1.Regions/SetPrimaryRegion", Admin),
    ("/atelier.client.v1.Regions/SwitchRegion", Admin),
    ("/atelier.client.v1.Regions/Mute", Admin),
    ("/atelier.client.v1.Regions/Unmute", Admin),
    ("/atelier.client.v1.Regions/RecordDrill", Admin),
    ("/atelier.client.v1.Auth/WhoAmI", Open),
    ("/atelier.client.v1.Auth/ListKeys", Admin),
    ("/atelier.client.v1.Auth/CreateKey", Admin),
    ("/atelier.client.v1.Auth/RevokeKey", Admin),
    ("/atelier.client.v1.Auth/SetAnonymous", Admin),
    ("/atelier.client.v1.Auth/RecoverAdmin", Node),
    // The request contains the cluster token, which the handler checks.
    ("/atelier.peer.v1.Peer/Join", Open),
    ("/atelier.peer.v1.Peer/Propose", Node),
    ("/atelier.peer.v1.Peer/Beat", Node),
    ("/atelier.peer.v1.Peer/WatchProgress", Node),
    ("/atelier.peer.v1.Peer/PutArtifact", Node),
    ("/atelier.peer.v1.Peer/GetArtifact", Node),
    ("/atelier.peer.v1.Peer/PutCheckpoint", Node),
    ("/atelier.peer.v1.Peer/FetchCheckpoint", Node),
    ("/atelier.peer.v1.Peer/Inherit", Node),
    ("/atelier.peer.v1.Peer/Entrust", Node),
    ("/atelier.peer.v1.Peer/ChangeMembers", Node),
    ("/atelier.peer.v1.Peer/Liveness", Node),
    ("/atelier.peer.v1.Peer/Greet", Node),
    ("/atelier.peer.v1.Raft/Vote", Node),
    ("/atelier.peer.v1.Raft/PreVote", Node),
    ("/atelier.peer.v1.Raft/Append", Node),
    ("/atelier.peer.v1.Raft/Heartbeat", Node),
    ("/atelier.peer.v1.Raft/InstallSnapshot", Node),
    ("/atelier.peer.v1.Raft/TransferLeader", Node),
    ("/atelier.peer.v1.Raft/Disk", Node),
    ("/atelier.peer.v1.Files/GetOutline", Node),
    ("/atelier.peer.v1.Files/GetPiece", Node),
    ("/atelier.peer.v1.Files/Replicate", Node),
    ("/atelier.peer.v1.Files/GetTransfer", Node),
    ("/atelier.peer.v1.Files/ListLibrary", Node),
    ("/atelier.peer.v1.Files/ImportLora", Node),
    ("/atelier.peer.v1.Files/ReadLora", Node),
    ("/atelier.peer.v1.Inventory/FindArtifacts", Node),
    ("/atelier.peer.v1.Credentials/Inspect", Node),
    ("/atelier.peer.v1.Relay/Attach", Node),
    // The service checks a worker key or the node credential itself, before it reads the body.
    ("/atelier.peer.v1.Workers/Enroll", Open),
    ("/atelier.peer.v1.Workers/Attach", Open),
    ("/atelier.peer.v1.Workers/Report", Open),
    ("/atelier.peer.v1.Workers/PutImage", Open),
    ("/atelier.peer.v1.Workers/GetImage", Open),
    ("/atelier.peer.v1.Workers/SaveCheckpoint", Open),
    ("/atelier.peer.v1.Workers/LoadCheckpoint", Open),
    ("/atelier.peer.v1.Workers/GetFileOutline", Open),
    ("/atelier.peer.v1.Workers/GetFilePiece", Open),
    ("/atelier.peer.v1.Workers/BeginFile", Open),
    ("/atelier.peer.v1.Workers/PutFilePiece", Open),
    ("/atelier.peer.v1.Workers/FinishFiles", Open),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_route_has_two_rows() {
        assert_eq!(INDEX.len(), HTTP.len() + COMFY.len() + RPCS.len());
    }

    #[test]
    fn only_the_rows_of_comfyui_hold_under_its_prefixes() {
        for prefix in ["/api", "/pools/{pool}", "/pools/{pool}/api"] {
            let of = |route| Rule::of_http("GET", &format!("{prefix}{route}")).map(|it| it.route);
            assert_eq!((of("/queue"), of("/health")), (Some("GET /queue"), None));
        }
    }
}
