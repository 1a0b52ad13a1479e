//! The services that a [`Gateway`](crate::Gateway) composes.
//!
//! Each holds only the parts of the node and the other services that it uses. None knows the gateway.

pub use crate::adapters::Adapters;
pub use crate::admission::Admission;
pub use crate::archive::Archive;
pub use crate::auth::Access;
pub use crate::backups::Backups;
pub use crate::comfy::Comfy;
pub use crate::comfy::catalog::PoolCatalogs;
pub use crate::diagnostics::Diagnostics;
pub use crate::image_parameters::import::Imports;
pub use crate::input_images::Inputs;
pub use crate::inventory::Inventory;
pub use crate::jobs::Jobs;
pub use crate::members::Members;
pub use crate::models::Models;
pub use crate::mute::Muting;
pub use crate::pools::Pools;
pub use crate::regions::Regions;
pub use crate::replica::Replica;
pub use crate::requests::Requests;
pub use crate::resolver::Resolver;
pub use crate::results::Results;
pub use crate::served::Served;
pub use crate::settings::Settings;
pub use crate::submissions::Submissions;
pub use crate::usage::Usage;
pub use crate::webhooks::Webhooks;
