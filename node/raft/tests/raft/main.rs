//! Raft over real sockets and real disks.

mod changes;
mod cluster;
mod damage;
mod emptied;
mod harness;
mod kill;
mod moved;
mod ports;
mod power;
mod slow_link;
mod stall;
mod start;
mod store;
mod writer;
