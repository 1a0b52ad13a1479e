//! Workflows in ComfyUI's API format that need no model.
//!
//! Node `1` is the source and node `9` the output. Node `2`, if any, is between them. A `color` is
//! `0xRRGGBB`. The server caches the previous workflow's nodes, so vary it to make them run again.

use serde_json::{Value, json};

/// The width and height of the images that start from a `color`.
pub const EDGE: u32 = 16;

/// What the node `TestFail` does.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// Raises a `RuntimeError` that says "the test node failed".
    Raise,
    /// Raises a `torch.OutOfMemoryError`.
    OutOfMemory,
    /// Ends the executor's thread. Routes still respond, but nothing runs until a restart.
    KillExecutor,
    /// Lets the prompt finish, with all its events, but keeps it out of the history.
    LosePrompt,
}

/// Saves one image of `color`.
#[must_use]
pub fn plain(color: u32) -> Value {
    json!({"1": empty(color), "9": save("1")})
}

/// Saves `count` images of `color` from one node.
#[must_use]
pub fn batch(color: u32, count: u32) -> Value {
    let mut workflow = plain(color);
    workflow["1"]["inputs"]["batch_size"] = count.into();
    workflow
}

/// Takes `seconds`, in `steps` with progress and JPEG previews, in the class `TestSleep`.
///
/// With 0 steps it sends no events and ignores interrupts.
#[must_use]
pub fn sleeping(color: u32, seconds: f64, steps: u32) -> Value {
    through(color, "TestSleep", json!({"seconds": seconds, "steps": steps}))
}

/// Causes a fault on every server.
#[must_use]
pub fn failing(color: u32, fault: Fault) -> Value {
    let fault = match fault {
        Fault::Raise => "raise",
        Fault::OutOfMemory => "out_of_memory",
        Fault::KillExecutor => "kill_executor",
        Fault::LosePrompt => "lose_prompt",
    };
    through(color, "TestFail", json!({"fault": fault, "always": true}))
}

/// Causes a fault only after [`set_faulty`](super::ComfyUi::set_faulty), and otherwise succeeds.
#[must_use]
pub fn failing_if_faulty(color: u32, fault: Fault) -> Value {
    let mut workflow = failing(color, fault);
    workflow["2"]["inputs"]["always"] = false.into();
    workflow
}

/// Is valid only on a server that has the checkpoint `model`.
#[must_use]
pub fn needing_model(color: u32, model: &str) -> Value {
    through(color, "TestLoadModel", json!({"ckpt_name": model}))
}

/// Adds the output `8`, which saves node `1` before node `2` runs, and even if that is invalid.
#[must_use]
pub fn with_second_output(mut workflow: Value) -> Value {
    workflow["8"] = save("1");
    workflow
}

/// Saves the inverse of the input image `name`, with the class `ImageInvert`.
///
/// Use RGB or RGBA PNGs. A real server decodes others with FFmpeg, to slightly different pixels.
#[must_use]
pub fn inverting(name: &str) -> Value {
    json!({"1": load(name), "2": node("ImageInvert", json!({"image": ["1", 0]})), "9": save("2")})
}

/// Saves the mask of the input image `name`, which is the inverse of its alpha.
#[must_use]
pub fn masking(name: &str) -> Value {
    json!({"1": load(name), "2": node("MaskToImage", json!({"mask": ["1", 1]})), "9": save("2")})
}

/// Outputs one image of the type `temp`.
#[must_use]
pub fn previewing(color: u32) -> Value {
    json!({"1": empty(color), "9": node("PreviewImage", json!({"images": ["1", 0]}))})
}

/// Outputs `{"text": [text]}` and no file.
#[must_use]
pub fn text(text: &str) -> Value {
    let source = node("PrimitiveString", json!({"value": text}));
    json!({"1": source, "9": node("PreviewAny", json!({"source": ["1", 0]}))})
}

/// Outputs a file of `bytes`, at least 24, that begins as an MP4 does.
#[must_use]
pub fn video(bytes: u32) -> Value {
    let inputs = json!({"images": ["1", 0], "filename_prefix": "video/test", "size": bytes});
    json!({"1": empty(0), "9": node("TestSaveVideo", inputs)})
}

fn through(color: u32, class: &str, mut inputs: Value) -> Value {
    inputs["images"] = json!(["1", 0]);
    json!({"1": empty(color), "2": node(class, inputs), "9": save("2")})
}

fn empty(color: u32) -> Value {
    node("EmptyImage", json!({"width": EDGE, "height": EDGE, "batch_size": 1, "color": color}))
}

fn load(name: &str) -> Value {
    node("LoadImage", json!({"image": name}))
}

fn save(source: &str) -> Value {
    node("SaveImage", json!({"images": [source, 0], "filename_prefix": "test"}))
}

fn node(class: &str, inputs: Value) -> Value {
    json!({"class_type": class, "inputs": inputs})
}
