//! The gRPC service `atelier.client.v1.Inventory`: translates each request to an operation.

use super::rows::rpcs;
use crate::Gateway;
use atelier_proto::client::v1::inventory_server::Inventory;

impl Inventory for Gateway {
    rpcs! { |self, context, request|
        get_inventory(GetInventoryRequest) -> InventoryReport =
            self.inventory.read_inventory(context, request);
    }
}
