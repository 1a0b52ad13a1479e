//! The gRPC service `atelier.client.v1.Regions`: translates each request to an operation.

use super::rows::rpcs;
use crate::Gateway;
use atelier_proto::client::v1::regions_server::Regions;

impl Regions for Gateway {
    rpcs! { |self, context, request|
        get_regions(GetRegionsRequest) -> RegionsReply =
            self.regions.read_regions(context);
        set_primary_region(SetPrimaryRegionRequest) -> RegionsReply =
            self.regions.set_primary(context, request);
        switch_region(SwitchRegionRequest) -> RegionsReply =
            self.regions.switch_active_region(context, request);
        mute(MuteRequest) -> MuteReply =
            self.muting.mute(context, request);
        unmute(UnmuteRequest) -> UnmuteReply =
            self.muting.unmute(context);
        record_drill(RecordDrillRequest) -> RegionsReply =
            self.regions.record_drill_result(context, request);
    }
}
