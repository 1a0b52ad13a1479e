//! Fuzzes the containers of PNG, JPEG and WebP, and the generation parameters in them. No pixel is
//! decoded, because the decoders are not ours.

#![no_main]
#![expect(dead_code, reason = "only the parsers of the included modules are called")]
#![expect(clippy::unit_arg, reason = "the stand-in for a message is the unit type")]

#[path = "../../../node/imaging/src"]
mod imaging {
    pub(crate) mod container;
    pub(crate) mod error;
    pub(crate) mod format;
}
#[path = "../../../node/api/src/image_parameters"]
mod image_parameters {
    pub(crate) mod invariants;
    mod reader;
}

// The reader words its refusals with the API's messages. These stand-ins save compiling that crate.
mod messages {
    pub(crate) type Message = ();
    pub(crate) mod image_parameters {
        pub(crate) fn image_text_too_long(_: &str, _: usize) {}
        pub(crate) fn image_json_too_large(_: &str, _: usize, _: usize) {}
        pub(crate) fn infotext_too_large(_: usize, _: usize) {}
    }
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
