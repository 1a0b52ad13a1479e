//! The tests of the simulation, and of the source tree, as one program so that they are linked once.

mod architecture;
mod busy;
mod checkers;
mod cluster;
mod codes;
mod command_line;
mod consensus;
mod core_rig;
mod features;
mod fleet;
mod greedy;
mod legacy;
mod linear;
mod mutants;
mod operations;
mod pools;
mod ports;
mod process;
mod raft;
mod rollouts;
mod sameness;
mod seeds;
mod shrink;
mod sites;
mod tidy;
mod wire;
