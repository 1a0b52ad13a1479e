//! The errors and warnings about the generation parameters of an existing image.

crate::message_catalog! {
    // Reading an image's parameters.
    pub(crate) image_text_too_long(keyword, max) =
        "the image's \"{keyword}\" text has more than {max} bytes and was not read; enter the \
         parameters by hand";
    pub(crate) image_json_too_large(keyword, values_max, depth_max) =
        "the image's \"{keyword}\" text has more than {values_max} JSON values or {depth_max} \
         levels and was not read; enter the parameters by hand";
    pub(crate) infotext_too_large(bytes_max, pairs_max) =
        "the generation parameters have more than {bytes_max} bytes or {pairs_max} pairs; send \
         only the prompts and the settings that you need";
    pub(crate) image_graph_too_large() =
        "the image's ComfyUI graph takes too long to evaluate, or yields too much text, and was \
         not read; enter the parameters by hand";

    // Warnings about what an import loses.
    pub(crate) import_format_unknown() =
        "the image's metadata has an unknown format; enter the parameters by hand";
    pub(crate) import_only_placeholders() =
        "the node that saved the image wrote only placeholders; import a PNG with the graph";
    pub(crate) import_nodes_lost(names) =
        "these nodes of the graph shaped the image, and their effect was not imported: {names}";
    pub(crate) import_settings_lost(names) =
        "these settings of the image have no equivalent and were not imported: {names}";
    pub(crate) import_settings_unread(names) =
        "these settings could not be read from the image; enter them by hand: {names}";
    pub(crate) import_value_unsupported(name, value) =
        "\"{name}: {value}\" is not supported and was not imported, so the image will differ";
    pub(crate) import_steps_reduced(steps, max) =
        "{steps} steps were reduced to {max}, which is the limit, so the image will differ";
    pub(crate) import_size_scaled(from, to, min, max) =
        "the size {from} was scaled to {to}, since a side has {min} to {max} pixels; the seed \
         gives another image at this size";
    pub(crate) import_size_differs(own, used) =
        "the file has {own} pixels, but was generated at {used}, which is the imported size";
    pub(crate) import_guidance_ignored(scale) =
        "the CFG scale of {scale} and the negative prompt were not imported: this model is \
         distilled, and uses no guidance";
    pub(crate) import_output_ambiguous() =
        "the graph saves several images, and the file does not say which one it is; the one with \
         the most processing was imported";
    pub(crate) import_batch(count) =
        "the image is one of a batch of {count}, and only the first can be reproduced: ComfyUI \
         takes the noise of a whole batch from one seed";
    pub(crate) import_stochastic_sampler(name) =
        "the sampler {name} adds noise at each step, which every tool generates differently, so \
         the image will differ";
    pub(crate) import_sampler_restarted(name) =
        "two nodes share one schedule, which restarts the sampler {name} between them; here it \
         runs through, so details will differ";
    pub(crate) import_partial_schedule() =
        "a sampler skipped steps or noise in a way that a job cannot; the whole schedule is run, \
         so the image will differ";
    pub(crate) import_zeroed_negative() =
        "the graph uses guidance with a zeroed negative (ConditioningZeroOut); an empty negative \
         prompt is used instead, so the image will differ";
    pub(crate) import_special_tokens() =
        "the prompt has special tokens such as <think>, which ComfyUI reads as tokens and Atelier \
         as text, so the image will differ";
    pub(crate) import_lora_text_encoder(names) =
        "the graph gives the text encoder another weight than the model for these LoRAs, and a \
         job has one weight; the image differs only if a file has text-encoder layers: {names}";
    pub(crate) import_controlnet_differs() =
        "ComfyUI hides the prompt from a ControlNet's layers and Atelier does not, so the image \
         will differ";
    pub(crate) import_canny_differs() =
        "ComfyUI's Canny blurs differently and finds other edges; adjust the thresholds, or use \
         its edge map without a preprocessor";
    pub(crate) import_inpainting_differs() =
        "the image was inpainted; ComfyUI scales and blends a mask differently, so the result \
         will differ at the mask's edge and outside it";
    pub(crate) import_latent_pass() =
        "a pass started from latents that were not decoded; here it starts from the image, \
         enlarged with Lanczos, so the result will differ";
    pub(crate) import_upscaler_replaced(names) =
        "the image was scaled with {names}; Lanczos is used instead, so details will differ";
    pub(crate) import_passes_differ(names) =
        "a later sampler had other settings than the first one, whose are used for both: {names}";
    pub(crate) import_two_jobs() =
        "the hires fix ran as a separate img2img job and is imported as an upscale, so the image \
         will differ";
    pub(crate) import_tool_differs(tool) =
        "{tool} computes its schedule and noise in its own way, so the seed may give another image";
    pub(crate) prompt_has_parameters() =
        "the prompt ends in a line of generation parameters, which the model reads as words and \
         which set nothing; remove the line, or import the parameters";

    // Warnings about reusing an image's parameters.
    pub checkpoint_replaced(requested, used) =
        "{requested} requested, {used} used, which the cluster serves";
    pub control_image_missing() =
        "the image was generated with a ControlNet; send its control image in a ControlNet unit";
    pub control_unit_differs() =
        "the ControlNet unit was used as it was sent, but the image had another model, weight, \
         range or preprocessor";
    pub controlnet_replaced(name) =
        "the ControlNet {name} has another file than the one that the image was generated with";
    pub lora_replaced(name) =
        "the LoRA {name} is not the file that the image was generated with";
}
