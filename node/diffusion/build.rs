//! Builds nothing. Cargo reports the build dependency on cudarc as unused unless a script names it.

#[cfg(feature = "cuda")]
use cudarc as _;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
}
