"""Generates an image with diffusers' pipelines, from the settings of a case and its seed alone."""

from dataclasses import dataclass
from typing import Any
from unittest import mock

import controlnet
import numpy as np
import samplers
import torch
from diffusers import (
    ZImageControlNetInpaintPipeline,
    ZImageControlNetPipeline,
    ZImageImg2ImgPipeline,
    ZImagePipeline,
)
from diffusers.pipelines.z_image import pipeline_z_image_img2img
from PIL import Image

Case = dict[str, Any]

# The engine's purposes for the step noise of each pass.
FIRST_PURPOSE, UPSCALE_PURPOSE = 256, 512


@dataclass
class Reference:
    """A model with its ControlNets by layout, and the input images by name."""

    pipeline: ZImagePipeline
    nets: dict[str, Any]
    images: dict[str, Image.Image]

    def run(self, case: Case) -> torch.Tensor:
        """Returns the final latents."""
        upscale = case.get("upscale")
        if upscale is None:
            return self.first_pass(case)
        is_given = upscale.get("skips_first_pass")
        base = self.images["source"] if is_given else self.decode(self.first_pass(case))
        case = {**case, "control": None, **upscale}
        large = base.resize((case["width"], case["height"]), Image.Resampling.LANCZOS)
        whole = int(case["steps"] / case["strength"])
        sigmas = samplers.schedule(case["scheduler"], whole, case["shift"])[-case["steps"] - 1 :]
        latents = sigmas[0] * self.noise(case) + (1 - sigmas[0]) * self.encode(large)
        solver = self.solver(case, sigmas, UPSCALE_PURPOSE)
        return self.denoise(case, solver, 0, large, latents=latents)

    def first_pass(self, case: Case) -> torch.Tensor:
        steps, strength = case["steps"], case.get("strength")
        first = 0 if strength is None else int(steps - steps * strength)
        sigmas = samplers.schedule(case["scheduler"], steps, case["shift"])[first:]
        is_stock = (case["sampler"], case["scheduler"], case["shift"]) == ("euler", "linear", 3.0)
        if is_stock and strength is None:
            return self.denoise(case, self.pipeline.scheduler, 0, self.images["control"])
        if is_stock and "control" not in case:
            return self.stock_img2img(case)
        solver = self.solver(case, sigmas, FIRST_PURPOSE + first)
        if strength is None:
            return self.denoise(case, solver, 0, self.images["control"])
        noise, clean = self.noise(case), self.encode(self.images["source"])
        inputs: Case = {"latents": sigmas[0] * noise + (1 - sigmas[0]) * clean}
        if case.get("has_mask"):
            repaint = self.latent_mask()

            # The engine blends as diffusers' plain inpainting does; its ControlNet one does not.
            def blend(_pipeline: Any, step: int, _time: Any, state: Case) -> Case:
                known = sigmas[step + 1] * noise + (1 - sigmas[step + 1]) * clean
                return {"latents": torch.where(repaint, state["latents"], known)}

            inputs["callback_on_step_end"] = blend
        return self.denoise(case, solver, first, self.images["control"], **inputs)

    def stock_img2img(self, case: Case) -> torch.Tensor:
        """diffusers' own image-to-image, but from the encoder's mean, as in ComfyUI."""

        def mean(encoded: Any, **_: Any) -> torch.Tensor:
            return encoded.latent_dist.mode()

        pipeline = ZImageImg2ImgPipeline(**self.pipeline.components)
        with mock.patch.object(pipeline_z_image_img2img, "retrieve_latents", mean):
            return call(pipeline, case, image=self.images["source"], strength=case["strength"])

    def denoise(
        self, case: Case, scheduler: Any, first: int, image: Image.Image, **inputs: Any
    ) -> torch.Tensor:
        parts, control = {**self.pipeline.components, "scheduler": scheduler}, case.get("control")
        if control is None:
            return call(ZImagePipeline(**parts), case, **inputs)
        net, kind = self.nets[control["layout"]], ZImageControlNetPipeline
        if case.get("has_mask"):
            kind = ZImageControlNetInpaintPipeline
            inputs |= {"image": self.images["source"], "mask_image": self.images["mask"]}
        start, end = control.get("start", 0), control.get("end", 1)
        places = [step / case["steps"] for step in range(first, case["steps"])]
        scales = [control["scale"] if start <= place < end else 0.0 for place in places]

        def amend_condition(_module: Any, args: Any) -> None:
            # diffusers requires a control image, where VideoX-Fun takes zeros.
            if not control.get("has_image", True):
                args[3][:, :16] = 0
            # This channel is 1 where the source is kept.
            if case.get("has_mask"):
                args[3][:, 16] = ~self.latent_mask()

        with (
            net.register_forward_pre_hook(amend_condition),
            controlnet.steering(net, self.pipeline.transformer, scales),
        ):
            return call(kind(**parts, controlnet=net), case, control_image=image, **inputs)

    def solver(self, case: Case, sigmas: list[float], purpose: int) -> samplers.Solver:
        def noise(step: int, shape: torch.Size) -> torch.Tensor:
            return samplers.philox(case["seed"], purpose + step, shape)

        return samplers.Solver().prepare(case["sampler"], sigmas, case["shift"], noise)

    def noise(self, case: Case) -> torch.Tensor:
        shape = (1, 16, case["height"] // 8, case["width"] // 8)
        return torch.randn(shape, generator=torch.Generator().manual_seed(case["seed"]))

    def latent_mask(self) -> torch.Tensor:
        """A cell is repainted if any of its 8x8 pixels is; diffusers reads only the first."""
        pixels = torch.tensor(np.array(self.images["mask"])[None, :, :, 0] > 127)
        return torch.nn.functional.max_pool2d(pixels.float(), 8)[0].bool()

    def encode(self, image: Image.Image) -> torch.Tensor:
        vae = self.pipeline.vae
        mean = vae.encode(self.pipeline.image_processor.preprocess(image)).latent_dist.mode()
        return (mean - vae.config.shift_factor) * vae.config.scaling_factor

    def decode(self, latents: torch.Tensor) -> Image.Image:
        vae = self.pipeline.vae
        planes = vae.decode(latents / vae.config.scaling_factor + vae.config.shift_factor).sample
        return self.pipeline.image_processor.postprocess(planes)[0]


def call(pipeline: Any, case: Case, **inputs: Any) -> torch.Tensor:
    pipeline.set_progress_bar_config(disable=True)
    return pipeline(
        prompt=case["prompt"],
        negative_prompt=case.get("negative_prompt"),
        guidance_scale=case.get("guidance_scale", 0.0),
        width=case["width"],
        height=case["height"],
        num_inference_steps=case["steps"],
        generator=torch.Generator().manual_seed(case["seed"]),
        output_type="latent",
        **inputs,
    ).images
