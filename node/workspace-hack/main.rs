//! Never built: a package needs a target. `Cargo.toml` explains what this one is for.

fn main() {}
