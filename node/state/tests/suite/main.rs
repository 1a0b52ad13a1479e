//! The tests of the state machine, as one program so that they are linked once.

mod ageing;
mod archive;
mod auth;
mod blame;
mod erasure;
mod fleet;
mod level;
mod offers;
mod order;
mod pools;
mod properties;
mod regions;
mod registry;
mod requests;
mod scripts;
mod served;
mod setbacks;
mod snapshots;
mod space;
mod stars;
mod steps;
mod story;
mod warnings;
mod webhooks;
mod workers;
