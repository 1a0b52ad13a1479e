"""Explains unknown options: misspellings, and the names that diffusers and the webui use."""

import numbers
import re
from collections.abc import Mapping
from typing import Any

from ._models import Options

_UNSUPPORTED = "Atelier has no equivalent, so leave it out"
_SAMPLERS = "with a name from client.capabilities().samplers, such as 'dpmpp_2m' for DPM++ 2M"
# These count the prompt's own prediction as 1, and `guidance` counts it as 0.
_CFG_NAMES = ("cfg", "cfg_scale", "true_cfg_scale")

# Names, separated by spaces, and the advice for them. After a final `=`, the value is added.
_ADVICE = {
    " ".join(_CFG_NAMES): "use guidance=, which is the CFG scale minus 1; for Turbo, leave it out",
    "guidance_scale": (
        "use guidance=, with the value for diffusers' Z-Image pipelines, which is the CFG scale "
        "minus 1; for Turbo, leave it out"
    ),
    "num_inference_steps inference_steps num_steps n_steps sampling_steps": "use steps=",
    "num_images num_images_per_prompt num_outputs num_samples n_images n": "use count=",
    "batch_size batch_count n_iter": "use count=, which is batch_size times n_iter",
    "images": "use count= for the number of results, or image= for one input image",
    "generator": "use seed=N with noise='torch' for torch.Generator('cpu').manual_seed(N)",
    "noise_seed random_seed manual_seed": "use seed=",
    "size resolution image_size aspect_ratio": "use width= and height=, in pixels",
    "negative negative_prompts neg_prompt": "use negative_prompt=, with one string",
    "prompts": "use client.map(prompts)",
    "model model_name checkpoint sd_model_checkpoint": "use model_version=",
    "pool": "use model_version= for an openai-images pool, or client.run_workflow for ComfyUI",
    "lora lora_name lora_scale lora_weight lora_weights adapter_names adapter_weights": (
        "use loras={'NAME': WEIGHT}, with names from client.capabilities().loras"
    ),
    "cross_attention_kwargs joint_attention_kwargs": "for a LoRA, use loras={'NAME': WEIGHT}",
    "sampler_name sampler_index sample_method": f"use sampler=, {_SAMPLERS}",
    "schedule schedule_type": "use scheduler=, with a name from client.capabilities().schedulers",
    "sigmas timesteps": "steps=, scheduler= and shift= choose the schedule",
    "flow_shift": "use shift=",
    "randn_source rng": "use noise='torch' for the generator of the CPU",
    "init_image input_image source_image": "use image=",
    "init_images": "use image=, with one image instead of a list",
    "mask_image image_mask inpaint_mask": "use mask=",
    "inpainting_mask_invert invert_mask": "invert the mask itself: its light areas are regenerated",
    "inpaint_full_res only_masked inpaint_area": (
        "use mask_area='masked' for True (only masked), and leave it out for the whole image"
    ),
    "inpaint_full_res_padding padding_mask_crop": "use mask_area='masked' with mask_padding=",
    "mask_blur_x mask_blur_y blur_factor mask_feather": "use mask_blur=",
    "outpaint outpainting": (
        "use outpaint_left=, outpaint_top=, outpaint_right= and outpaint_bottom=, in pixels"
    ),
    "denoising_strength": (
        "use strength= with the same value for img2img, or upscale_strength= for the hires fix"
    ),
    "controlnet controlnet_model control_model": (
        "use control='NAME', with a name from client.capabilities().controlnets"
    ),
    "control_scale control_weight control_strength control_context_scale conditioning_scale "
    "controlnet_scale controlnet_strength controlnet_conditioning_scale": (
        "put the scale after the ControlNet's name, as in control='NAME:0.8'"
    ),
    "controlnet_image controlnet_conditioning_image": "use control_image=",
    "control_guidance_start guidance_start start_percent": "use control_start=",
    "control_guidance_end guidance_end end_percent": "use control_end=",
    "module preprocessor": "use control_preprocess='canny', or pass a finished map",
    "threshold_a low_threshold": "use canny_low=",
    "threshold_b high_threshold": "use canny_high=",
    "alwayson_scripts controlnet_units": (
        "for a ControlNet, use control_image= with control='NAME:SCALE'"
    ),
    "enable_hr hires_fix": "use upscale=, with a factor such as 2",
    "hr_scale upscale_factor upscale_by": "use upscale=",
    "hr_resize_x hr_resize_y": "use upscale_width= and upscale_height=, in pixels",
    "hr_second_pass_steps": "use upscale_steps=",
    "hr_sampler_name": f"use upscale_sampler=, {_SAMPLERS}",
    "hr_scheduler": "use upscale_scheduler=",
    "upscale_denoise hr_denoising_strength": "use upscale_strength=",
    "hr_upscaler upscaler": "leave it out: a second pass always enlarges with Lanczos",
    "resize_mode": "leave it out: an input image is scaled, and cropped at its centre",
    "output_type return_dict": "leave it out, and use job.images[0].pil(), .bytes or .save(path)",
    "callback callback_on_step_end callback_steps": "iterate over client.watch(job) for the steps",
    "webhook_url callback_url": "use webhook=",
    "wait": "client.generate waits for the job, and client.submit does not",
    "timeout": "pass it to client.generate or client.wait; deadline_s= ends the job itself",
    "progress download": "pass it to client.generate, client.wait or client.map",
    "deadline": "use deadline_s=, in seconds",
    "max_runtime": "use max_runtime_s=, in seconds",
    "cfg_normalization cfg_truncation clip_skip eta guess_mode guidance_rescale control_mode "
    "hr_prompt hr_negative_prompt inpainting_fill ip_adapter_image latents max_sequence_length "
    "negative_prompt_2 negative_prompt_embeds override_settings prompt_2 prompt_embeds "
    "refiner_checkpoint restore_faces s_noise styles subseed subseed_strength tiling": _UNSUPPORTED,
}
FOREIGN = {name: advice for names, advice in _ADVICE.items() for name in names.split()}


def check_names(options: Mapping[str, Any], known: type = Options) -> None:
    """Raises a `TypeError` with a line for each option that `known` does not have."""
    lines = [
        f"unknown option {name!r}; {_hint(str(name), value, known)}"
        for name, value in options.items()
        if name not in known.__annotations__
    ]
    if lines:
        raise TypeError("\n".join(lines))


def _hint(name: str, value: object, known: type) -> str:
    meant = _closest(name, [*known.__annotations__, *Options.__annotations__])
    if meant in known.__annotations__:
        return f"did you mean {meant!r}?"
    if meant is None:
        return f"see atelier_client.{known.__name__}"
    if known is not Options:
        return f"see atelier_client.{known.__name__}, and change a workflow's values with set="
    if meant in _CFG_NAMES and isinstance(value, numbers.Real) and float(value) >= 1:
        return FOREIGN[meant].replace("guidance=", f"guidance={float(value) - 1:g}")
    if FOREIGN[meant].endswith("="):
        return FOREIGN[meant] + (str(value) if isinstance(value, numbers.Real) else "...")
    return FOREIGN[meant]


def _closest(name: str, options: list[str]) -> str | None:
    """Finds a name that differs only by a slip. One that merely looks similar would mislead."""
    typed = _letters(name)
    # Another first letter makes another word, as in `weight` and `height`.
    near = (it for it in (*options, *FOREIGN) if it[0] == typed[:1])
    slips = {it: _distance(typed, _letters(it)) for it in near}
    allowed = (it for it, count in slips.items() if count <= _slips_max(typed, it, options))
    return min(allowed, key=slips.__getitem__, default=None)


def _slips_max(typed: str, candidate: str, options: list[str]) -> int:
    # `image_2` is a second image, and `mode` is not `model`.
    if typed[-1].isdigit() or len(candidate) < (4 if candidate in options else 8):
        return 0
    return 1 if len(_letters(candidate)) < 12 else 2


def _letters(name: str) -> str:
    return re.sub("[-_ ]", "", name.lower())


def _distance(one: str, other: str) -> int:
    """Counts the letters that are added, dropped, replaced or swapped with their neighbour."""
    rows = [list(range(len(other) + 1))]
    for i, letter in enumerate(one):
        row = [i + 1]
        for j, wanted in enumerate(other):
            cost = min(row[j] + 1, rows[i][j + 1] + 1, rows[i][j] + (letter != wanted))
            if i and j and (letter, one[i - 1]) == (other[j - 1], wanted):
                cost = min(cost, rows[i - 1][j - 1] + 1)
            row.append(cost)
        rows.append(row)
    return rows[-1][-1]
