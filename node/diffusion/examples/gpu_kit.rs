//! The GPU kit's programs as one, which acts as the program whose name it is started under.
//!
//! Each of them contains the whole engine, so apart they would not fit into the kit.

#[path = "../src/bin/checkpoint/main.rs"]
mod checkpoint;
#[path = "draw.rs"]
mod draw;
#[path = "footprint.rs"]
mod footprint;
#[path = "../src/bin/parity/main.rs"]
mod parity;

use std::path::PathBuf;
use std::process::{ExitCode, Termination};

fn main() -> ExitCode {
    let program = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    match program.file_name().and_then(|name| name.to_str()) {
        Some("checkpoint") => checkpoint::main(),
        Some("draw") => draw::main().report(),
        Some("footprint") => footprint::main().report(),
        Some("parity") => parity::main(),
        _ => {
            eprintln!("usage: link to this program as checkpoint, draw, footprint or parity");
            ExitCode::from(2)
        }
    }
}
