//! A ControlNet with random weights for the bundled model.

use crate::{Model, program};
use std::path::Path;
use std::process::Command;

/// Writes a ControlNet of a layout, such as `lite` or `2.1`, to a new file.
///
/// # Panics
/// If the file cannot be written.
pub fn write_controlnet(layout: &str, path: &Path) {
    let mut command = Command::new(program("checkpoint"));
    command.args(["generate-controlnet", "--layout", layout, "--model"]);
    let output = command.arg(Model::toy().path).arg(path).output().expect("the program starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
