//! The warnings about parts of a request that are not applied as sent.
//!
//! Codes and argument names are stable. `node/ui/src/texts/codes/` translates each code.

crate::message_catalog! {
    // Warnings about input images and masks.
    pub(crate) image_cropped(from, to, percent) =
        "the input image of {from} was cropped at its centre to fit {to}, which cuts off \
         {percent}%; omit the size to keep all of it";
    pub(crate) color_profile_ignored() =
        "the input image's colour profile is CMYK, damaged or above 4 MiB and was not applied, so \
         colours may differ; convert the image to sRGB first";
    pub(crate) mask_stretched(mask, image) =
        "the mask of {mask} was stretched over the input image of {image}; send a mask with the \
         image's aspect ratio";
    pub(crate) control_image_blank() =
        "the control image has only one colour; draw a map in light colours on black, or use canny";
    pub(crate) control_image_dark() =
        "the control image is nearly black, so it steers little; stretch a depth map to the whole \
         range from black to white";
    pub(crate) control_image_flat(levels) =
        "the control image spans only {levels} of 255 levels, so it steers little; raise its \
         contrast";
    pub(crate) input_image_unused(field, value, steps, max, needed) =
        "the input image has no effect: with {field} {value}, all {steps} steps run from pure \
         noise; use at most {max} with {needed} steps";
    pub(crate) input_image_reduced(size) =
        "the input image was scaled down to {size} when it was uploaded, and the result is based \
         on that; crop it to at most 26 megapixels and 48 MB as a PNG";
    pub(crate) input_image_resized(from, to) =
        "the input image of {from} was scaled to {to}, which also changes the pixels outside the \
         mask; only the built-in model keeps any size, without an upscale and from feature level 26";
    pub(crate) transparency_dropped() =
        "the input image's transparent areas became white, because results are opaque; put the \
         image on the background that you want, or cut the result out again";
    pub(crate) mask_may_be_inverted() =
        "the mask's opaque area was regenerated, but it looks like an image with an erased hole; \
         to regenerate the hole, invert the mask or set mask_channel to transparency, or to \
         opacity to accept this";
    pub(crate) mask_has_colors() =
        "the mask has colours and no black background, and its light areas were regenerated; \
         paint the area white on black";
    pub(crate) mask_without_alpha() =
        "the mask has no transparency, so its light areas were regenerated instead; erase the \
         area, or choose another mask_channel";
    pub(crate) mask_rounded() =
        "the mask's grey areas were rounded to black and white; set mask_mode to soft to blend \
         them, or to hard to accept this";
    pub(crate) mask_empty() =
        "the mask selects nothing within the output, so nothing is regenerated; paint the area \
         to regenerate white on black";
    pub(crate) strength_below_one_step(strength, steps, needed) =
        "strength {strength} is less than one of {steps} steps, and one whole step runs, so the \
         image changes more than requested; this strength needs {needed} steps";

    // Warnings about workflows.
    pub(crate) workflow_credential_removed(field) =
        "{field} was removed from extra_data, so that it reaches no backup; paid API nodes need \
         engine.comfy_org_key_file on the pool's workers";
    pub(crate) workflow_option_ignored(field) =
        "{field} was ignored: a workflow takes its models, prompts and seeds from its graph";

    // Warnings about models and pools.
    pub(crate) model_replaced(name) =
        "the model \"{name}\" is not an image model of this cluster, so the built-in one was used; \
         GET /v1/models lists the names";
    pub(crate) pool_field_ignored(field) =
        "{field} was ignored: it is not sent to a pool's servers";
    pub(crate) pool_prompt_uninterpreted() =
        "the pool's server gets the text as it is: weights, LoRA tags and other prompt syntax are \
         not interpreted here";

    // Warnings about prompts and options.
    pub(crate) field_unknown(field) = "{field} was ignored: it is not supported, or another field overrides it";
    pub(crate) guidance_on_distilled_model() =
        "guidance was applied, but this model is distilled: it takes twice as long and usually \
         spoils the image; leave guidance out";
    pub(crate) steps_on_distilled_model(steps, usual) =
        "the job has {steps} steps, but this model is distilled for {usual}: more take longer and \
         rarely improve the image; set the steps to {usual}";
    pub(crate) guidance_scale_ignored() =
        "guidance_scale was ignored: it must be positive, and needs a model that uses guidance";
    pub(crate) negative_prompt_unguided() =
        "negative_prompt was ignored: it needs guidance, which is off or which this model does \
         not use";
    pub(crate) cfg_scale_ignored(scale) = "{scale} requested, not used: the model has no guidance";
    pub(crate) negative_prompt_ignored() = "not used: guidance is off, or the model has none";
    pub(crate) prompt_weights_ignored() =
        "emphasis by (...) or [...] has no effect: the model has no token weights";
    pub(crate) prompt_schedule_ignored() =
        "[a:b:step] and [a|b] were replaced by one of their texts: all steps use one prompt";
    pub(crate) prompt_break_ignored() =
        "BREAK was replaced by a comma: the prompt is encoded as a whole";
    pub(crate) prompt_and_ignored() = "AND is read as a word: prompts cannot be combined";
    pub(crate) prompt_hypernetwork_ignored() =
        "<hypernet:...> was removed: hypernetworks are not supported";
    pub(crate) prompt_more_tags_ignored() =
        "further tags or arguments in the prompt have no effect; remove the reported ones to see \
         them";
    pub(crate) prompt_tag_removed(tag) = "{tag} was removed from the prompt: it is not supported";
    pub(crate) prompt_syntax_read_as_words(syntax) =
        "{syntax} is read as words: this syntax is not supported";
    pub(crate) prompt_extra_args_ignored(names) =
        "<sd_cpp_extra_args>: {names} not used: not supported, or set by a field of the request";
    pub(crate) lora_second_weight_ignored(name, weight) =
        "the LoRA {name} has one weight for the whole model, and {weight} was used; the tag's \
         weight for the text encoder was ignored";
    pub(crate) lora_argument_ignored(name, argument) =
        "the LoRA {name} takes only a weight; {argument} was ignored";
    pub(crate) lora_in_negative_prompt(name) =
        "the LoRA {name} was ignored: its tag belongs in the prompt";
    pub(crate) sampling_needs_upgrade() =
        "Euler and the default schedule and noise were used: not every node is upgraded, or the job \
         is that of an earlier request with this idempotency key";
    pub(crate) first_pass_skipped() =
        "steps, sampler and scheduler were not used: without a strength, the input image is only \
         upscaled; set upscale_steps, upscale_sampler and upscale_scheduler instead";
    pub(crate) upscale_stretches(from, to) =
        "the upscale stretches {from} to {to}; use a factor to keep the aspect ratio";
    pub(crate) control_has_no_step() =
        "the ControlNet has no effect: no step that is run lies between control_start and control_end";
    pub(crate) upload_name_is_text(input, node, name) =
        "the input {input} of node {node} is text, so \"{name}\" there does not mean the upload of \
         that name; to load the upload, name it in the loader's own input";
    pub(crate) upload_name_assumed(input, node, name) =
        "no server of the pool has described the class of node {node} yet, so \"{name}\" in its \
         input {input} means the file of that name; if it is text, submit again once a worker is ready";
    pub(crate) upload_overwritten(name) =
        "the upload \"{name}\" was overwritten before any job had used its earlier content, and this \
         job has the newest; give each file its own name, or set comfy.upload_names=content";
    pub(crate) lora_repeated(name) = "the LoRA {name} is named several times, and its weights add up";
}
