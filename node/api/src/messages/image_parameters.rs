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
