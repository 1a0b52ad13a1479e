//! The gRPC services `Fleet` and `WorkerTokens`: translates each request to an operation.

use super::rows::rpcs;
use crate::Gateway;
use atelier_proto::client::v1::fleet_server::Fleet;
use atelier_proto::client::v1::worker_tokens_server::WorkerTokens;

impl Fleet for Gateway {
    rpcs! { |self, context, request|
        get_scaling(GetScalingRequest) -> Scaling =
            self.usage.read_scaling(context);
        get_usage(GetUsageRequest) -> GetUsageReply =
            self.usage.read_usage(context, request);
    }
}

impl WorkerTokens for Gateway {
    rpcs! { |self, context, request|
        get_worker_access(GetWorkerAccessRequest) -> WorkerAccess =
            self.access.read_worker_access(context);
    }
}
