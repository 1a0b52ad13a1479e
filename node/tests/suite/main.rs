//! The daemon as its operators and clients meet it: real processes, files and sockets, and what ends them.
//!
//! One program, since each would be linked with the client library and the support by itself.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

mod allocator;
mod backup;
mod backup_choice;
mod begin_from;
mod bucket_models;
mod builds;
mod cancel;
mod cards;
mod clock;
mod cpu_fallback;
mod demo;
mod deployed_workers;
mod disk_failures;
mod doctor;
mod drills;
mod editing;
mod end_to_end;
mod engines;
mod entrance;
mod expired_uploads;
mod findings;
mod hub;
mod identity;
mod imports;
mod inpainting;
mod inventory;
mod job_commands;
mod keys;
mod kills;
mod kubernetes;
mod labels;
mod limits;
mod load;
mod logs;
mod loras;
mod mock_hub;
mod model_files;
mod monitoring;
mod operations;
mod pool_worker;
mod pools;
mod power_cut;
mod preload;
mod preview;
mod production;
mod queue;
mod region_commands;
mod region_loss;
mod released;
mod request_cost;
mod resends;
mod resume;
mod review;
mod rollout;
mod self_test;
mod served;
mod single_node;
mod sites;
mod slow_link;
mod slow_worker;
mod steady;
mod storage;
mod tls;
mod too_large;
mod traces;
mod upgrade;
mod vanished;
mod variants;
mod versions;
mod warnings;

use atelier_testing::support;
