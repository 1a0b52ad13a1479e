//! The inventory of stored files and images.

use super::wire;
use atelier_json::{list, responses};

string_enum! { InventoryCondition from wire::inventory_item::Condition {
    Safe, OneRegion, TooFew, Missing, Unspecified,
} }

responses! {
    Inventory(report: &wire::InventoryReport) {
        /// Every registered item, and at most 100 others that are not safe; worst first
        items: Vec<InventoryItem> = list(&report.items, InventoryItem::new),
        /// Items with too few copies or in one region only, listed or not
        short: u64,
        /// Items that no responding member has, listed or not
        missing: u64,
        /// Storing members that did not respond; their copies are not counted
        unresponsive: Vec<u64>,
        /// false: the time ran out before everything was checked
        complete: bool,
    };

    InventoryItem(item: &wire::InventoryItem) {
        /// model, lora, controlnet, job_file, input, result or probe; more may be added
        kind: String,
        /// Its name, or the id of its job
        name: String,
        /// Whether an operator added it by name
        registered: bool,
        /// The permanent members that have all of its files
        holders: Vec<u64>,
        /// Of its rarest file
        copies: u32,
        wanted: u32,
        condition: InventoryCondition = item.condition().into(),
    };
}
