//! The model from outside. One program, since each would compile the whole model for the CPU again.

mod acceptance;
mod control;
mod determinism;
mod errors;
mod formats;
mod instruction_sets;
mod int8;
mod layout;
mod loading;
mod loras;
mod outliers;
mod parity;
mod precision;
mod preview;
mod requests;
mod runs;
mod sampling;
mod sanity;
mod sources;
mod strips;
mod support;
mod synthetic;
mod upscale;
mod variants;
