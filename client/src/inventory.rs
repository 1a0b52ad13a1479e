//! The report of which members store the files and images that the cluster needs.

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::inventory_client::InventoryClient;
use atelier_proto::line::Line;

use crate::budget::Kind;
use crate::client::Client;
use crate::convert::operations;
use crate::error::Error;
use crate::service::{Service, if_implemented};
use crate::types::{Finding, NodeId};

/// What an [`Inventory`] covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum InventoryScope {
    /// Model versions, LoRAs and ControlNets. This is cheap.
    Registered,
    /// Also the images and files of all jobs.
    All,
    /// Everything, as if this member were gone.
    Without(NodeId),
}

/// The copies of what the cluster needs, as the members report them now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Inventory {
    /// Every registered item, and at most 100 others that are not safe; worst first.
    pub items: Vec<InventoryItem>,
    /// The items with too few copies or in one region only, listed or not.
    pub short: u64,
    /// The items that no responding member has, listed or not.
    pub missing: u64,
    /// The storing members that did not respond. Their copies are not counted.
    pub unresponsive: Vec<NodeId>,
    /// False if the time ran out before everything was checked.
    pub complete: bool,
    /// What `atelier doctor` shows; only for [`InventoryScope::All`].
    pub findings: Vec<Finding>,
}

/// A model version, a LoRA, a ControlNet, or the images or files of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InventoryItem {
    /// `model`, `lora`, `controlnet`, `job_file`, `input`, `result` or `probe`; more may be added.
    pub kind: String,
    /// Its name, or the id of its job.
    pub name: String,
    /// Its kind and name in English, such as `LoRA ink`.
    pub description: String,
    /// Whether an operator added it by name.
    pub registered: bool,
    /// The permanent members that have all of its files.
    pub holders: Vec<NodeId>,
    /// The copies of its rarest file.
    pub copies: u32,
    /// The copies that it should have.
    pub wanted: u32,
    /// Whether those suffice.
    pub condition: CopyCondition,
}

/// Whether an item has enough copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CopyCondition {
    /// It has.
    Safe,
    /// They are all in one region, although the cluster has several.
    OneRegion,
    /// It has fewer than it should.
    TooFew,
    /// No responding member has it.
    Missing,
    /// A condition that this client does not know.
    Unknown,
}

impl Inventory {
    /// Returns the holders of a listed item.
    pub fn holders(&self, kind: &str, name: &str) -> Option<&[NodeId]> {
        let item = self.items.iter().find(|item| item.kind == kind && item.name == name)?;
        Some(&item.holders)
    }
}

impl Client {
    /// Asks the members what they store; `None` if the responding node is too old for that.
    ///
    /// The node needs no leader, and uses up to half of an attempt's timeout.
    ///
    /// # Errors
    /// - [`Error::NotFound`]: the scope names a node that is no member.
    /// - [`Error::Full`]: other reports were in progress until the deadline.
    /// - [`Error::denial`]: a key with the role `generate` may not read it.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn inventory(&self, scope: InventoryScope) -> Result<Option<Inventory>, Error> {
        let request = wire::GetInventoryRequest {
            registered_only: scope == InventoryScope::Registered,
            without_node: if let InventoryScope::Without(node) = scope { node } else { 0 },
        };
        let service = Service::new(InventoryClient::new);
        let send = async |rpc: &mut InventoryClient<Line>, request| {
            if_implemented(rpc.get_inventory(request).await)
        };
        self.call(Kind::Local, &service, send, request).await?.map(from_wire).transpose()
    }
}

fn from_wire(report: wire::InventoryReport) -> Result<Inventory, Error> {
    Ok(Inventory {
        items: report.items.into_iter().map(item_from_wire).collect(),
        short: report.short,
        missing: report.missing,
        unresponsive: report.unresponsive,
        complete: report.complete,
        findings: report.findings.into_iter().map(operations::finding).collect::<Result<_, _>>()?,
    })
}

fn item_from_wire(item: wire::InventoryItem) -> InventoryItem {
    use wire::inventory_item::Condition;
    let condition = match item.condition() {
        Condition::Safe => CopyCondition::Safe,
        Condition::OneRegion => CopyCondition::OneRegion,
        Condition::TooFew => CopyCondition::TooFew,
        Condition::Missing => CopyCondition::Missing,
        Condition::Unspecified => CopyCondition::Unknown,
    };
    let wire::InventoryItem {
        kind, name, description, registered, holders, copies, wanted, ..
    } = item;
    InventoryItem { kind, name, description, registered, holders, copies, wanted, condition }
}
