//! ComfyUI's graphs, as changes to its template for Turbo.

use super::{GRAPH, Imported, embed, imported, messages, png_with, refusal, reply};
use serde_json::{Value, json};

const SQUARE: (u32, u32) = (128, 128);

fn sampler(changes: &Value) -> Value {
    let mut inputs = json!({
        "seed": 7, "steps": 8, "cfg": 1.0, "sampler_name": "euler", "scheduler": "simple",
        "denoise": 1.0, "model": ["shift", 0], "positive": ["text", 0], "negative": ["zero", 0],
        "latent_image": ["latent", 0],
    });
    changes.as_object().into_iter().flatten().for_each(|(name, it)| inputs[name] = it.clone());
    inputs
}

/// In `changes`, `[class, inputs]` sets a node, and an object updates a node's inputs.
fn graph(changes: &Value) -> String {
    let template = json!({
        "unet": ["UNETLoader", { "unet_name": "z_image_turbo_bf16.safetensors" }],
        "clip": ["CLIPLoader", {}],
        "shift": ["ModelSamplingAuraFlow", { "shift": 3.0, "model": ["unet", 0] }],
        "text": ["CLIPTextEncode", { "text": "a cat", "clip": ["clip", 0] }],
        "zero": ["ConditioningZeroOut", { "conditioning": ["text", 0] }],
        "latent": ["EmptySD3LatentImage", { "width": 128, "height": 128, "batch_size": 1 }],
        "sampler": ["KSampler", sampler(&Value::Null)],
        "decode": ["VAEDecode", { "samples": ["sampler", 0] }],
        "save": ["SaveImage", { "images": ["decode", 0] }],
    });
    let mut nodes = json!({});
    for (id, change) in [&template, changes].into_iter().filter_map(Value::as_object).flatten() {
        match change.as_object() {
            Some(inputs) => inputs.iter().for_each(|(it, to)| nodes[id]["inputs"][it] = to.clone()),
            None => nodes[id] = json!({ "class_type": change[0], "inputs": change[1] }),
        }
    }
    nodes.to_string()
}

fn import(size: (u32, u32), changes: &Value) -> Imported {
    imported(&png_with(size, GRAPH, &graph(changes)))
}

/// Adds a second pass, which starts from the node `larger`.
fn with_second_pass(second: &Value, mut changes: Value) -> Value {
    let mut inputs = sampler(second);
    (inputs["denoise"], inputs["latent_image"]) = (json!(0.4), json!(["larger", 0]));
    changes["second"] = json!(["KSampler", inputs]);
    changes["last"] = json!(["VAEDecode", { "samples": ["second", 0] }]);
    changes["save"] = json!({ "images": ["last", 0] });
    changes
}

#[test]
fn the_template_is_imported_without_a_warning() {
    let found = import(SQUARE, &json!({ "sampler": { "seed": u64::MAX } }));
    let expected =
        json!({ "sampler": "euler", "scheduler": "simple", "shift": 3.0, "noise": "torch" });
    assert_eq!((&found.options, found.codes()), (&expected, Vec::new()));
    assert_eq!((found.size(), found.image.steps, found.image.seed), (SQUARE, 8, u64::MAX));
}

#[test]
fn another_vae_is_named() {
    let codes = |file: &str| {
        let vae = json!(["VAELoader", { "vae_name": file }]);
        import(SQUARE, &json!({ "vae": vae, "decode": { "vae": ["vae", 0] } })).codes().join(" ")
    };
    assert_eq!(
        ["flux/ae.safetensors", "UltraFlux.safetensors"].map(codes),
        ["", "import_settings_lost"]
    );
}

#[test]
fn a_prompt_reaches_the_model_as_in_comfyui() {
    let prompt = |text: &str| import(SQUARE, &json!({ "text": { "text": text } })).image.prompt;
    let texts = [
        "a cat. ",
        "a cat\n",
        "a (cat:1.3), (blue), [small] BREAK <lora:ink:1>",
        "a\nNegative prompt: b\nSteps: 1, Sampler: c, Seed: 2",
    ];
    assert_eq!(texts.map(prompt), texts);
    assert_eq!(prompt("a \\(cat\\)"), "a (cat)");
}

#[test]
fn value_nodes_are_evaluated_and_a_switch_hides_its_other_branch() {
    let found = import(
        (1368, 768),
        &json!({
            "name": ["PrimitiveStringMultiline", { "value": "  a DOG " }],
            "trim": ["StringTrim", { "string": ["name", 0], "mode": "Both" }],
            "lower": ["CaseConverter", { "string": ["trim", 0], "mode": "lowercase" }],
            "cat": ["StringReplace", { "string": ["lower", 0], "find": "dog", "replace": "cat" }],
            "when": ["StringSubstring", { "string": "at nightfall", "start": 0, "end": -4 }],
            "join": ["StringConcatenate", { "string_a": ["cat", 0], "string_b": ["when", 0], "delimiter": ", " }],
            "format": ["StringFormat", { "f_string": "{a} {{{b}}}", "values.a": ["join", 0], "values.b": 2 }],
            "enhance": ["TextGenerate", { "prompt": "more" }],
            "off": ["ComfyNotNode", { "value": true }],
            "switch": ["ComfySwitchNode", { "switch": ["off", 0], "on_true": ["enhance", 0], "on_false": ["format", 0] }],
            "route": ["Reroute", { "": ["switch", 0] }],
            "text": { "text": ["route", 0] },
            "size": ["ResolutionSelector", { "aspect_ratio": "16:9 (Widescreen)", "megapixels": 1, "multiple": 8 }],
            "latent": { "width": ["size", 0], "height": ["size", 1] },
        }),
    );
    assert_eq!((found.image.prompt.as_str(), found.size()), ("a cat, at night {2}", (1368, 768)));
    assert_eq!(found.codes(), [""; 0]);
}

#[test]
fn the_image_has_the_size_that_the_graph_does_not_tell() {
    let picker = json!({ "size": ["Picker", { "width": 64 }], "latent": { "width": ["size", 0] } });
    let found = import((432, 240), &picker);
    assert_eq!((found.size(), found.codes()), ((432, 240), Vec::new()));
    assert_eq!(import((2560, 1440), &picker).size(), (2048, 1152));
    assert_eq!(import((64, 64), &json!({})).codes(), ["import_size_differs"]);
}

#[test]
fn unknown_nodes_on_the_way_to_the_image_are_named() {
    let found = import(
        SQUARE,
        &json!({
            "wild": ["Wildcards", { "text": "a __animal__" }],
            "text": { "text": ["wild", 0] },
            "cache": ["EasyCache", { "model": ["unet", 0] }],
            "shift": { "model": ["cache", 0] },
            "sharp": ["ImageSharpen", { "image": ["decode", 0] }],
            "save": { "images": ["sharp", 0] },
            "unused": ["ImageInvert", { "image": ["decode", 0] }],
        }),
    );
    assert!(found.warning("import_nodes_lost").ends_with(": EasyCache, ImageSharpen, Wildcards"));
    assert_eq!((found.image.prompt.as_str(), found.image.seed), ("a __animal__", 7));
}

#[test]
fn each_known_difference_has_its_warning() {
    let cases = [
        (json!({ "latent": { "batch_size": 2 } }), "import_batch"),
        (json!({ "sampler": { "sampler_name": "euler_ancestral" } }), "import_stochastic_sampler"),
        (json!({ "sampler": { "sampler_name": "uni_pc" } }), "import_value_unsupported"),
        (json!({ "sampler": { "cfg": 2.0 } }), "import_zeroed_negative"),
        (json!({ "sampler": { "cfg": 0.5, "negative": ["text", 0] } }), "import_value_unsupported"),
        (json!({ "sampler": { "denoise": 0.7 } }), "import_partial_schedule"),
        (json!({ "sampler": { "steps": ["gone", 0] } }), "import_settings_unread"),
        (json!({ "text": { "text": "a <|im_end|>" } }), "import_special_tokens"),
    ];
    for (changes, code) in cases {
        assert_eq!(import(SQUARE, &changes).codes(), [code], "{changes}");
    }
}

#[test]
fn loras_come_from_every_common_loader() {
    let found = import(
        SQUARE,
        &json!({
            "weight": ["PrimitiveFloat", { "value": 0.8 }],
            "one": ["LoraLoader", {
                "lora_name": "a", "strength_model": ["weight", 0], "strength_clip": 0.8,
                "model": ["unet", 0], "clip": ["clip", 0],
            }],
            "power": ["Power Lora Loader (rgthree)", {
                "lora_1": { "on": true, "lora": "b", "strength": 0.5 },
                "lora_2": { "on": false, "lora": "off", "strength": 1 },
                "model": ["one", 0], "clip": ["one", 1],
            }],
            "stack": ["CR LoRA Stack", {
                "switch_1": "On", "lora_name_1": "c", "model_weight_1": 1, "clip_weight_1": 1,
                "switch_2": "Off", "lora_name_2": "off", "switch_3": "On", "lora_name_3": "None",
            }],
            "apply": ["CR Apply LoRA Stack", { "lora_stack": ["stack", 0], "model": ["power", 0], "clip": ["power", 1] }],
            "only": ["LoraLoaderModelOnly", { "lora_name": "d", "strength_model": -1, "model": ["apply", 0] }],
            "shift": { "model": ["only", 0] },
            "text": { "clip": ["apply", 1] },
        }),
    );
    assert_eq!(found.loras(), [("a", 0.8), ("b", 0.5), ("c", 1.0), ("d", -1.0)]);
    assert_eq!(found.codes(), ["import_lora_text_encoder"]);
    assert!(found.warning("import_lora_text_encoder").ends_with(": d"));
}

#[test]
fn a_controlnet_brings_its_canny() {
    let found = import(
        SQUARE,
        &json!({
            "photo": ["LoadImage", {}],
            "edges": ["Canny", { "low_threshold": 0.1, "high_threshold": 0.32, "image": ["photo", 0] }],
            "patch": ["ModelPatchLoader", { "name": "union.safetensors" }],
            "control": ["QwenImageDiffsynthControlnet", {
                "strength": 0.8, "model": ["unet", 0], "model_patch": ["patch", 0], "image": ["edges", 0],
            }],
            "shift": { "model": ["control", 0] },
        }),
    );
    let values = ["control", "control_preprocess", "canny_low", "canny_high"];
    let values = Value::from_iter(values.map(|name| found.options[name].clone()));
    assert_eq!(values, json!(["union:0.8", "canny", 26, 82]));
    assert_eq!(found.codes(), ["import_controlnet_differs", "import_canny_differs"]);
    assert_eq!(found.needs, ["control_image"]);
}

#[test]
fn denoise_runs_the_same_part_of_the_same_schedule() {
    let img2img = |steps: u32, denoise: f64| {
        let found = import(
            SQUARE,
            &json!({
                "photo": ["LoadImage", {}],
                "latent": ["VAEEncode", { "pixels": ["photo", 0] }],
                "sampler": { "steps": steps, "denoise": denoise },
            }),
        );
        assert_eq!(found.codes(), [""; 0]);
        let strength = found.image.source.as_ref().map(|source| source.strength);
        (found.image.steps, strength, found.options["denoise"].as_f64())
    };
    assert_eq!(img2img(5, 0.33), (15, Some(0.3), None));
    assert_eq!(img2img(8, 0.15), (8, Some(0.0), Some(0.15)));
    assert_eq!(img2img(8, 1.0), (8, None, None));
}

#[test]
fn samplers_that_share_a_schedule_are_one_pass() {
    let pair = |start: u32, name: &str| {
        let first = json!({
            "seed": null, "noise_seed": 5, "add_noise": "enable", "start_at_step": 0,
            "end_at_step": 3, "return_with_leftover_noise": "enable", "sampler_name": name,
        });
        let second = json!({
            "seed": null, "noise_seed": 0, "add_noise": "disable", "start_at_step": start,
            "end_at_step": 10_000, "return_with_leftover_noise": "disable", "sampler_name": name,
            "latent_image": ["first", 0],
        });
        let [first, second] = [first, second].map(|it| json!(["KSamplerAdvanced", sampler(&it)]));
        import(SQUARE, &json!({ "first": first, "sampler": second }))
    };
    let found = pair(3, "euler");
    assert_eq!((found.image.seed, found.image.steps, found.codes()), (5, 8, Vec::new()));
    assert_eq!(found.image.upscale, None);
    assert_eq!(pair(5, "euler").codes(), ["import_partial_schedule"]);
    assert_eq!(pair(3, "res_multistep").codes(), ["import_sampler_restarted"]);
}

#[test]
fn a_second_pass_is_an_upscale() {
    let pixels = json!({
        "scale": ["ImageScaleBy", { "image": ["decode", 0], "upscale_method": "lanczos", "scale_by": 1.5 }],
        "larger": ["VAEEncode", { "pixels": ["scale", 0] }],
        "early": ["SaveImage", { "images": ["decode", 0] }],
    });
    let changes = with_second_pass(&json!({ "steps": 4 }), pixels);
    let found = import((192, 192), &changes);
    let upscale = found.image.upscale.clone().expect("a second pass");
    assert_eq!(
        (found.size(), upscale.width, upscale.steps, upscale.strength),
        (SQUARE, 192, 4, 0.4)
    );
    assert_eq!((found.codes(), found.needs.len()), (Vec::new(), 0));
    assert_eq!(import(SQUARE, &changes).image.upscale, None, "the size tells the outputs apart");

    let latents =
        json!({ "larger": ["LatentUpscaleBy", { "samples": ["sampler", 0], "scale_by": 1.5 }] });
    let found = import((192, 192), &with_second_pass(&json!({ "seed": 8 }), latents));
    assert_eq!(found.codes(), ["import_passes_differ", "import_latent_pass"]);

    let model = json!({
        "loader": ["UpscaleModelLoader", { "model_name": "4x.pth" }],
        "scale": ["ImageUpscaleWithModel", { "image": ["decode", 0], "upscale_model": ["loader", 0] }],
        "larger": ["VAEEncode", { "pixels": ["scale", 0] }],
    });
    let found = import((512, 512), &with_second_pass(&Value::Null, model));
    assert_eq!(found.options["upscale_width"], 512);
    assert!(found.warning("import_upscaler_replaced").contains("4x.pth"));
}

#[test]
fn a_savers_text_gives_what_unknown_nodes_have_computed() {
    let text = "a fox\nSteps: 8, Sampler: Euler, Seed: 7";
    let both = |changes: Value| {
        imported(&embed::in_png(&png_with(SQUARE, GRAPH, &graph(&changes)).into(), text))
    };
    assert_eq!(both(json!({})).image.prompt, "a cat");
    let found = both(json!({ "wild": ["Wildcards", {}], "text": { "text": ["wild", 0] } }));
    assert_eq!((found.image.prompt.as_str(), &found.options["noise"]), ("a fox", &json!("torch")));
    assert_eq!(found.options["shift"], 3.0, "the rest still comes from the graph");
    assert_eq!(found.codes(), ["import_nodes_lost"]);
}

#[test]
fn a_savers_text_replaces_nothing_that_the_graph_states_and_a_placeholder_nothing_at_all() {
    let both = |changes: &Value, text: &str| {
        let file = embed::in_png(&png_with(SQUARE, GRAPH, &graph(changes)).into(), text);
        let image = imported(&file).image;
        (image.prompt, image.guidance.expect("a scale").negative_prompt, image.seed)
    };
    let stated = json!({
        "cache": ["EasyCache", { "model": ["unet", 0] }],
        "shift": { "model": ["cache", 0] },
        "zero": ["CLIPTextEncode", { "text": "blurry" }],
        "sampler": { "cfg": 2 },
    });
    let mut guessed = stated.clone();
    guessed["wild"] = json!(["Wildcards", { "text": "a cat", "seed": 7 }]);
    guessed["text"] = json!({ "text": ["wild", 0] });
    guessed["zero"] = json!(["OtherEncoder", { "text": "blurry" }]);
    guessed["sampler"]["seed"] = json!(["wild", 1]);

    let wired = "a fox\nNegative prompt: dark\nSteps: 20, Sampler: Euler, Seed: 9";
    let half_wired = "a fox\nNegative prompt: unknown\nSteps: 20, Sampler: Euler, Seed: 0";
    let unwired = half_wired.replace("a fox", "unknown");
    let own = ("a cat".to_owned(), "blurry".to_owned(), 7);
    assert_eq!(both(&stated, wired), own);
    assert_eq!(both(&guessed, &unwired), own);
    assert_eq!(both(&guessed, half_wired), ("a fox".to_owned(), "blurry".to_owned(), 7));
    assert_eq!(both(&guessed, wired), ("a fox".to_owned(), "dark".to_owned(), 9));
}

#[test]
fn a_prompt_is_given_as_it_was_typed() {
    for text in ["a cat. ", "\na (big) cat\n", "{\"tags\": [\"cat\"]}\n"] {
        let changes = json!({
            "text": { "text": text },
            "sampler": { "cfg": 2, "negative": ["text", 0] },
        });
        let image = reply(&png_with(SQUARE, GRAPH, &graph(&changes))).text_to_image;
        let image = image.expect("parameters");
        assert_eq!([image.prompt, image.guidance.expect("a scale").negative_prompt], [text; 2]);
    }
}

#[test]
fn a_graph_is_read_from_a_comment_in_the_first_directory_without_an_encoding() {
    let comment = format!("{{\"prompt\": {}, \"workflow\": {{}}}}", graph(&json!({})));
    let length = (comment.len() as u32).to_be_bytes();
    let entry = [&b"\0\x01\x92\x86\0\x02"[..], &length, &[0, 0, 0, 26]].concat();
    let exif = [&b"MM\0\x2a\0\0\0\x08"[..], &entry, &[0; 4], comment.as_bytes()].concat();
    let found =
        imported(&atelier_imaging::to_jpeg(&image::RgbImage::new(128, 128), 90, Some(exif)));
    assert_eq!((found.image.prompt.as_str(), found.codes()), ("a cat", Vec::new()));
}

#[test]
fn a_graph_is_read_from_the_exif_data_of_a_webp() {
    let text = format!("prompt:{}\0", graph(&json!({})));
    let entry = [&b"\0\x01\x01\x10\0\x02"[..], &(text.len() as u32).to_be_bytes(), &[0, 0, 0, 26]];
    let exif = [&b"MM\0\x2a\0\0\0\x08"[..], &entry.concat(), &[0; 4], text.as_bytes()].concat();
    let found = imported(&atelier_imaging::to_webp(&image::RgbImage::new(128, 128), Some(exif)));
    assert_eq!((found.image.prompt.as_str(), found.codes()), ("a cat", Vec::new()));
}

#[test]
fn cycles_end_and_an_exploding_graph_is_refused() {
    let found = import(
        SQUARE,
        &json!({
            "loop": ["StringConcatenate", { "string_a": ["loop", 0], "string_b": ["loop", 0] }],
            "route": ["Reroute", { "": ["route", 0] }],
            "text": { "text": ["loop", 0], "clip": ["route", 0] },
            "shift": { "model": ["shift", 0] },
            "latent": { "samples": ["sampler", 0] },
        }),
    );
    assert!(found.warning("import_settings_unread").contains("prompt"));

    let mut changes =
        json!({ "0": ["PrimitiveString", { "value": "" }], "text": { "text": ["40", 0] } });
    for at in 1..=40 {
        let link = json!([(at - 1).to_string(), 0]);
        changes[at.to_string()] =
            json!(["StringConcatenate", { "string_a": link, "string_b": link }]);
    }
    assert_eq!(refusal(GRAPH, &graph(&changes)), messages::image_graph_too_large());
}

#[test]
fn a_graph_of_a_thousand_nodes_is_read_to_its_end() {
    let mut changes = json!({ "shift": { "model": ["0", 0] } });
    for at in 0..1000 {
        let (name, model) = (format!("l{at}"), json!([(at + 1).to_string(), 0]));
        let inputs = json!({ "lora_name": name, "strength_model": 1, "model": model });
        changes[at.to_string()] = json!(["LoraLoaderModelOnly", inputs]);
    }
    assert_eq!(import(SQUARE, &changes).loras().len(), 1000);
}

#[test]
fn a_stack_of_loras_that_many_nodes_share_is_refused() {
    let mut changes = json!({ "shift": { "model": ["0", 0] } });
    let mut entries = json!({});
    for at in 0..100 {
        entries[format!("lora_{at}")] = json!({ "on": true, "lora": "a", "strength": 1e308 });
        let model = json!([(at + 1).to_string(), 0]);
        let inputs = json!({ "lora_stack": ["power", 0], "model": model });
        changes[at.to_string()] = json!(["CR Apply LoRA Stack", inputs]);
    }
    changes["power"] = json!(["Power Lora Loader (rgthree)", entries]);
    assert_eq!(refusal(GRAPH, &graph(&changes)), messages::image_graph_too_large());
}

#[test]
fn a_mask_is_read_as_its_loader_reads_it_and_the_size_stays_open() {
    let read = |mask: Value, from: Value| {
        let changes = json!({
            "photo": ["LoadImage", { "image": "photo.png" }],
            "encode": ["VAEEncode", { "pixels": ["photo", 0] }],
            "mask": mask,
            "latent": ["SetLatentNoiseMask", { "samples": ["encode", 0], "mask": from }],
        });
        import(SQUARE, &changes)
    };
    let loader = |channel| json!(["LoadImageMask", { "image": "m.png", "channel": channel }]);
    let inverter = json!(["InvertMask", { "mask": ["photo", 1] }]);
    let of_image = json!(["ImageToMask", { "image": ["photo", 0], "channel": "blue" }]);
    for (mask, from, channel) in [
        (loader("red"), json!(["photo", 1]), "transparency"),
        (loader("alpha"), json!(["mask", 0]), "transparency"),
        (loader("green"), json!(["mask", 0]), "green"),
        (inverter, json!(["mask", 0]), "opacity"),
        (of_image, json!(["mask", 0]), "blue"),
    ] {
        let found = read(mask, from);
        assert_eq!((&found.options["mask_channel"], found.size()), (&json!(channel), (0, 0)));
        assert_eq!(found.codes(), ["import_inpainting_differs"], "{channel}");
    }

    let found = read(json!(["SegmentAnything", { "image": ["photo", 0] }]), json!(["mask", 0]));
    assert!(found.options["mask_channel"].is_null());
    assert!(found.warning("import_nodes_lost").contains("SegmentAnything"));
}
