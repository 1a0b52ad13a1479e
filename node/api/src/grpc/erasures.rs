//! The gRPC service `atelier.client.v1.Erasures`: translates each request to an operation.

use super::rows::rpcs;
use crate::Gateway;
use atelier_proto::client::v1::erasures_server::Erasures;

impl Erasures for Gateway {
    rpcs! { |self, context, request|
        erase(EraseRequest) -> EraseReply =
            self.erasures.erase(context, request);
        list_erasures(ListErasuresRequest) -> ListErasuresReply =
            self.erasures.list(context);
    }
}
