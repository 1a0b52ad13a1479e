//! Fuzzes the containers of PNG, JPEG and WebP, and the generation parameters in them. No pixel is
//! decoded, because the decoders are not ours.

#![no_main]
#![expect(dead_code, reason = "only the parsers of the included modules are called")]

#[path = "../../../node/imaging/src"]
mod imaging {
    pub(crate) mod container;
    pub(crate) mod error;
    pub(crate) mod format;
}
#[path = "../../../node/api/src/image_parameters"]
mod image_parameters {
    mod comfyui;
    pub(crate) mod invariants;
    mod other_tools;
    mod reader;
    mod recipe;
}
#[allow(unfulfilled_lint_expectations, reason = "only the serving crates disallow methods")]
#[path = "../../../node/api/src/json.rs"]
mod json;

// The reader uses the API's catalog of messages. These stand-ins save compiling that crate.
#[macro_export]
macro_rules! message_catalog {
    ($($visibility:vis $code:ident($($arg:ident),*) = $text:literal;)*) => {$(
        pub(crate) fn $code($($arg: impl std::fmt::Display),*) -> String {
            format!($text $(, $arg = $arg)*)
        }
    )*};
}
#[path = "../../../node/api/src/messages"]
mod messages {
    pub(crate) mod image_parameters;
    pub(crate) type Message = String;
}

use imaging::container;
use imaging::error::Error;

fn check_container(file: &[u8]) {
    let Ok(format) = imaging::format::detect(file) else { return };
    let _ = container::webp::check_frame(file, (16, 16));
    if let Ok(parts) = container::split(file, format) {
        assert!(parts.pixels.len() <= file.len() && parts.exif.len() <= file.len());
    }
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| atelier_fuzz::within_memory(bytes, |bytes| {
    check_container(bytes);
    image_parameters::invariants::check(bytes);
}));
