//! Reads whole files, and checks the request that they yield.

mod comfyui;

use super::reader::{GRAPH, INVOKEAI, VALUES_MAX, too_large};
use super::{ImageParameters, ReusedParameters, read, read_text, request};
use crate::messages::{Message, image_parameters as messages};
use atelier_prompt::embed::{self, KEYWORD};
use atelier_prompt::json::DEPTH_MAX;
use atelier_prompt::{infotext, options};
use atelier_proto::client::v1 as wire;
use serde_json::{Value, json};

const TURBO: &str = "z-image-turbo@0123456789ab";

/// A request, with its prompts as the model reads them and its options by name.
#[derive(Debug)]
struct Imported {
    image: wire::TextToImage,
    options: Value,
    needs: Vec<String>,
    warnings: Vec<wire::Warning>,
}

impl Imported {
    fn of(found: ImageParameters) -> Option<Imported> {
        let pairs = ReusedParameters::of(&found.text);
        let reply = request::of(found, &pairs, pairs.is_guided_for(TURBO));
        let mut image = reply.text_to_image?;
        let negative = image.guidance.as_mut().map(|it| &mut it.negative_prompt);
        for text in negative.into_iter().chain([&mut image.prompt]) {
            *text = atelier_prompt::parse(text).expect("valid syntax").text;
        }
        let options = options::values(&image).into_iter().collect();
        Some(Imported { image, options, needs: reply.needs, warnings: reply.warnings })
    }

    fn codes(&self) -> Vec<&str> {
        self.warnings.iter().map(|warning| warning.code.as_str()).collect()
    }

    /// Returns the text of a warning that must be there.
    fn warning(&self, code: &str) -> &str {
        let found = self.warnings.iter().find(|warning| warning.code == code);
        &found.unwrap_or_else(|| panic!("no {code} in {:?}", self.warnings)).message
    }

    fn loras(&self) -> Vec<(&str, f64)> {
        self.image.loras.iter().map(|lora| (lora.name.as_str(), lora.weight)).collect()
    }

    fn size(&self) -> (u32, u32) {
        (self.image.width, self.image.height)
    }
}

fn imported(file: &[u8]) -> Imported {
    Imported::of(read(file).expect("within the limits")).expect("parameters")
}

fn pasted(text: &str) -> Imported {
    Imported::of(read_text(text).expect("within the limits")).expect("parameters")
}

fn refusal(keyword: &str, text: &str) -> Message {
    read(&png_with((64, 64), keyword, text)).expect_err("above a limit")
}

/// A PNG without pixels.
fn png_with((width, height): (u32, u32), keyword: &str, text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = png::Encoder::new(&mut bytes, width, height).write_header().expect("a header");
    let mut chunk = png::text_metadata::ITXtChunk::new(keyword, text);
    chunk.compressed = true;
    writer.write_text_chunk(&chunk).expect("a text");
    drop(writer);
    bytes
}

#[test]
fn a_text_and_a_size_are_read_back_in_any_script_and_format() {
    let image = image::RgbImage::new(96, 80);
    let plain = atelier_imaging::to_png(&image);
    for prompt in ["a cat", "a café, at night", "蓝色背景上的猫"] {
        let text = format!("{prompt}\nSteps: 2, Sampler: Euler, Seed: 7");
        let (png, exif) = (embed::in_png(&plain, &text), Some(embed::as_exif(&text)));
        assert_eq!(crate::input_images::read(&png).expect("an image"), image);
        let jpeg = atelier_imaging::to_jpeg(&image, 90, exif.clone());
        for file in [png, jpeg, atelier_imaging::to_webp(&image, exif)] {
            let found = imported(&file);
            assert_eq!((found.image.prompt.as_str(), found.size()), (prompt, (96, 80)));
        }
    }
    let screenshot = atelier_imaging::to_jpeg(&image, 90, Some(embed::as_exif("Screenshot")));
    for file in [&plain[..], b"no image", &screenshot] {
        assert!(Imported::of(read(file).expect("within the limits")).is_none());
    }
}

#[test]
fn a_text_above_a_limit_is_reported() {
    let long = "x".repeat(infotext::BYTES_MAX + 1);
    assert_eq!(read(&png_with((1, 1), KEYWORD, &long[1..])).expect("a text").text, long[1..]);
    assert_eq!(refusal(KEYWORD, &long), too_large());
    assert_eq!(refusal(KEYWORD, &"k: 1, ".repeat(infotext::PAIRS_MAX + 1)), too_large());
    let swarm = json!({ "sui_image_params": { "prompt": long } });
    assert_eq!(refusal(KEYWORD, &swarm.to_string()), too_large());
    assert_eq!(refusal(GRAPH, &long.repeat(4)), messages::image_text_too_long(GRAPH, 1 << 20));
    for value in ["0,".repeat(VALUES_MAX), "[".repeat(DEPTH_MAX)] {
        let expected = messages::image_json_too_large(GRAPH, VALUES_MAX, DEPTH_MAX);
        assert_eq!(refusal(GRAPH, &format!("{{\"1\":[{value}0]}}")), expected);
    }
}

#[test]
fn a_long_graph_beside_the_parameters_is_only_a_warning() {
    let file = embed::in_png(&png_with((1, 1), GRAPH, &"x".repeat(2 << 20)).into(), "a cat");
    let found = read(&file).expect("parameters");
    assert_eq!(found.text, "a cat");
    assert_eq!(found.warnings, [messages::image_text_too_long(GRAPH, 1 << 20)]);
}

#[test]
fn our_own_text_gives_its_job_back() {
    let prompts =
        ["a cat ", "a (cat:1.3)\n", "a\nNegative prompt: b\nSteps: 1, Seed: 2, Size: 3x4"];
    for prompt in prompts {
        let mut job = wire::TextToImage {
            prompt: prompt.to_owned(),
            guidance: Some(wire::Guidance { scale: 3.3, negative_prompt: format!(" {prompt}") }),
            loras: vec![wire::Lora { name: "ink".to_owned(), weight: 0.8, files: None }],
            ..wire::TextToImage { width: 96, height: 64, steps: 9, images: 1, ..Default::default() }
        };
        job.seed = u64::MAX;
        let options = "sampler=lcm scheduler=beta shift=4.5 noise=torch control=union:0.5 \
            control_end=0.5 upscale_width=192 upscale_height=128 upscale_strength=0.4 \
            upscale_steps=3 upscale_sampler=euler upscale_scheduler=simple upscale_control=tile:1";
        for (name, text) in options.split(' ').filter_map(|pair| pair.split_once('=')) {
            options::set(&mut job, name, text).expect("valid");
        }
        let found = pasted(&infotext::write(&job, 0, (192, 128), TURBO, std::iter::empty()));
        assert_eq!((&found.image, found.codes()), (&job, Vec::new()));
        assert_eq!(found.needs, ["control_image"]);
    }
}

#[test]
fn what_a_job_cannot_have_is_fitted_or_named() {
    let found = pasted(
        "a fox\nNegative prompt: blurry\nSteps: 150, Sampler: DPM++ 2M Karras, CFG scale: 7, \
         Seed: -1, Size: 2560x1440, Clip skip: 2, ADetailer model: face.pt, RNG: cpu",
    );
    assert_eq!((found.size(), found.image.steps), ((2048, 1152), 50));
    assert_eq!(found.options, json!({ "sampler": "dpmpp_2m", "noise": "torch" }));
    assert_eq!(found.image.guidance, Some(wire::Guidance::default()));
    assert!(found.warning("import_size_scaled").contains("2560x1440"));
    assert!(found.warning("import_steps_reduced").contains("150"));
    assert!(found.warning("import_guidance_ignored").contains('7'));
    assert!(found.warning("import_value_unsupported").contains("Karras"));
    assert!(found.warning("import_settings_lost").ends_with("ADetailer model, Clip skip"));
}

#[test]
fn a_hires_fix_inherits_from_the_first_pass_and_needs_no_input_image() {
    let text = "a fox\nSteps: 9, Sampler: LCM, Seed: 1, Size: 128x64, Denoising strength: 0.5";
    assert_eq!(pasted(text).needs, ["image"]);
    let found = pasted(&format!("{text}, Hires upscale: 1.5, Hires upscaler: Latent"));
    let expected = json!({
        "sampler": "lcm", "noise": "philox", "upscale_width": 192, "upscale_height": 96,
        "upscale_strength": 0.5, "upscale_steps": 9, "upscale_sampler": "lcm",
        "upscale_scheduler": "linear",
    });
    assert_eq!((&found.options, found.needs.len()), (&expected, 0));
    assert_eq!(found.codes(), ["import_upscaler_replaced"]);
    let two_jobs = pasted(&format!("{text}, Hires resize: 256x128, Hires upscaler: Lanczos"));
    assert_eq!(two_jobs.codes(), ["import_two_jobs"]);
    let only = text.replace("0.5", "0") + ", Hires resize: 256x128, Hires denoising strength: 0.3";
    assert!(options::skips_first_pass(&pasted(&only).image));
}

#[test]
fn swarmui_lists_each_lora_once() {
    let swarm = json!({ "sui_image_params": {
        "prompt": "a cat <lora:oil.safetensors:2>", "seed": 7, "steps": 8, "cfgscale": 1,
        "loras": ["oil", "ink", "ink"], "loraweights": ["2", "0.8"], "refinerupscale": 2,
    } });
    let found = imported(&png_with((64, 128), KEYWORD, &swarm.to_string()));
    assert_eq!(found.loras(), [("oil.safetensors", 2.0), ("ink", 0.8)]);
    assert_eq!((found.size(), &found.options["noise"]), ((64, 128), &json!("torch")));
    assert!(found.warning("import_settings_lost").ends_with(": refinerupscale"));
}

#[test]
fn invokeai_is_translated() {
    let metadata = json!({
        "generation_mode": "z_image_inpaint", "positive_prompt": "a (cat) ", "seed": 7, "steps": 9,
        "cfg_scale": 1, "scheduler": "heun", "width": 128, "height": 64, "strength": 0.7,
        "model": { "name": "Z-Image Turbo" }, "z_image_seed_variance_enabled": true,
        "loras": [{ "model": { "name": "ink" }, "weight": 0.75 }], "controlnets": [],
    });
    let found = imported(&png_with((512, 512), INVOKEAI, &metadata.to_string()));
    assert_eq!((found.image.prompt.as_str(), found.size()), ("a (cat) ", (128, 64)));
    assert_eq!((found.loras(), found.image.seed), (vec![("ink", 0.75)], 7));
    assert_eq!(found.needs, ["image", "mask"]);
    assert!(found.warning("import_settings_lost").ends_with(": z_image_seed_variance_enabled"));
    assert!(found.warning("import_value_unsupported").contains("heun"));
}

#[test]
fn stable_diffusion_cpp_is_translated_from_each_of_its_formats() {
    let text = |sampler: &str, json: &str| {
        format!(
            "猫 & <lora:ink:0.8>\nSteps: 8, CFG scale: 1.000000, Guidance: 3.500000, Eta: inf, \
             Seed: 42, Size: 128x64, Model: , RNG: cpu, Sampler: {sampler}, TE: qwen.gguf, \
             Unet: z.gguf, Version: stable-diffusion.cpp{json}"
        )
    };
    let old = text("euler discrete", "");
    let latin: String = old.bytes().map(char::from).collect();
    let segment = [b"parameters\0", old.as_bytes(), b"\0"].concat();
    let length = (segment.len() as u16 + 2).to_be_bytes();
    let jpeg = [&b"\xff\xd8\xff\xfe"[..], &length, &segment].concat();
    let xml = old.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    let xmp = format!("<x><sdcpp:parameters>{xml}</sdcpp:parameters></x>");
    let length = (xmp.len() as u32).to_le_bytes();
    let webp = [&b"RIFF\0\0\0\0WEBPXMP "[..], &length, xmp.as_bytes()].concat();
    for file in [png_with((128, 64), KEYWORD, &latin), jpeg, webp] {
        let found = imported(&file);
        assert_eq!((found.image.prompt.as_str(), found.loras()), ("猫 &", vec![("ink", 0.8)]));
        assert_eq!(found.options, json!({ "sampler": "euler", "noise": "torch" }));
        assert_eq!(found.codes(), ["import_tool_differs"]);
    }
    let json = json!({ "prompt": { "positive": "a cat " }, "sampling": { "flow_shift": 2.5 } });
    let found = pasted(&text("euler_a simple", &format!(", SDCPP: {json}")));
    let expected = json!({ "sampler": "euler_ancestral", "scheduler": "simple", "shift": 2.5, "noise": "torch" });
    assert_eq!((found.image.prompt.as_str(), &found.options), ("a cat ", &expected));
    assert_eq!(found.codes(), ["import_stochastic_sampler", "import_tool_differs"]);
}

/// Returns the reply as it is sent.
fn reply(file: &[u8]) -> wire::ImportedParameters {
    let found = read(file).expect("within the limits");
    let pairs = ReusedParameters::of(&found.text);
    request::of(found, &pairs, true)
}

/// A JPEG with this UserComment in little-endian EXIF.
fn jpeg_with(comment: &[u8]) -> Vec<u8> {
    let directory = |tag: u16, kind: u16, count: u32, offset: u32| {
        let entry = [1, tag, kind].map(u16::to_le_bytes).concat();
        [entry, [count, offset, 0].map(u32::to_le_bytes).concat()].concat()
    };
    let (first, second) =
        (directory(0x8769, 4, 1, 26), directory(0x9286, 7, comment.len() as u32, 44));
    let exif = [&b"II*\0\x08\0\0\0"[..], &first, &second, comment].concat();
    atelier_imaging::to_jpeg(&image::RgbImage::new(128, 128), 90, Some(exif)).to_vec()
}

fn unicode(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    b"UNICODE\0".iter().copied().chain(text.encode_utf16().flat_map(bytes)).collect()
}

#[test]
fn civitais_comment_is_read_in_either_byte_order() {
    let text = "一只狐狸\nSteps: 8, Seed: 7, Size: 64x64, Created Date: 2026-01-04T01:27:21Z, \
                Civitai resources: [{\"type\":\"lora\",\"weight\":1}], Civitai metadata: {}";
    for bytes in [u16::to_be_bytes, u16::to_le_bytes] {
        let found = imported(&jpeg_with(&unicode(text, bytes)));
        assert_eq!((found.image.prompt.as_str(), found.image.seed), ("一只狐狸", 7));
        assert!(found.warning("import_settings_lost").ends_with("imported: Civitai resources"));
    }
}

#[test]
fn civitais_upscale_gives_the_parameters_of_its_original() {
    let extra = json!({ "prompt": "a fox", "seed": 7, "width": 64, "height": 96, "clipSkip": 2 });
    let graph = json!({ "1": { "class_type": "SaveImage" }, "extraMetadata": extra.to_string() });
    let found = imported(&jpeg_with(&unicode(&graph.to_string(), u16::to_be_bytes)));
    assert_eq!(
        (found.image.prompt.as_str(), found.image.seed, found.size()),
        ("a fox", 7, (64, 96))
    );
    assert!(found.warning("import_settings_lost").ends_with(": clipSkip"));
}

#[test]
fn metadata_that_is_not_read_is_told_from_none() {
    let reason = |file: &[u8]| {
        let reply = reply(file);
        assert_eq!(reply.text_to_image, None);
        String::from_iter(reply.warnings.into_iter().map(|warning| warning.code))
    };
    let json = r#"{"prompt": "a fox", "steps": 30, "seed": 7}"#;
    for (keyword, text) in [(KEYWORD, json), ("Comment", json), (GRAPH, "a fox")] {
        assert_eq!(reason(&png_with((64, 64), keyword, text)), "import_format_unknown");
    }
    assert_eq!(reason(&jpeg_with(json.as_bytes())), "import_format_unknown");

    let unwired = "unknown\nSteps: 20, Seed: 0, Size: 512x512, Version: ComfyUI";
    assert_eq!(reason(&png_with((64, 64), KEYWORD, unwired)), "import_only_placeholders");

    assert_eq!(reason(&png_with((64, 64), "Comment", "Created with GIMP")), "");
    assert_eq!(reason(&jpeg_with(b"ASCII\0\0\0Screenshot")), "");
}
