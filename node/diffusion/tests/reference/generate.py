"""Writes the golden files for samplers, schedules, upscaling and ControlNet.

    pip install -r node/diffusion/toy/requirements.txt scipy
    cargo build --workspace --bin checkpoint
    python node/diffusion/tests/reference/generate.py target/debug/checkpoint

ControlNets need a deeper model than the golden one. It is not stored: this script and `parity` both
generate it, so the files must be written again when the generator's values change.
"""

import argparse
import json
import subprocess
import tempfile
from pathlib import Path
from typing import Any

import controlnet
import numpy as np
import samplers
import torch
from diffusers import ZImagePipeline
from PIL import Image
from runs import Case, Reference
from safetensors.torch import save_file

GOLDEN = Path(__file__).parent.parent / "golden"

# The seed is above 2^32, of which torch uses only the low half. The image has 6 tokens and 26 pads.
CALL: Case = {
    "prompt": "a red fox",
    "width": 48,
    "height": 32,
    "steps": 5,
    "seed": 2**40 + 42,
    "sampler": "euler",
    "scheduler": "linear",
    "shift": 3.0,
}
# The negative prompt is padded to more tokens than the prompt.
GUIDED = {"guidance_scale": 1.5, "negative_prompt": "blurry, dark, low quality, out of focus"}
UPSCALE = {"width": 80, "height": 48, "steps": 3, "strength": 0.33}
UPSCALE_SDE = {**UPSCALE, "sampler": "dpmpp_2m_sde", "scheduler": "beta"}
UPSCALE_GIVEN = {**UPSCALE_SDE, "skips_first_pass": True}
SCHEDULE_STEPS = [*range(1, 51), 151, 400]

SAMPLING: dict[str, Case] = {
    **{name: {"sampler": name} for name in samplers.SAMPLERS},
    **{name: {"sampler": "res_multistep", "scheduler": name} for name in samplers.SCHEDULERS[1:]},
    "shift": {"shift": 6.0},
    "shift_sde": {"sampler": "dpmpp_2m_sde", "scheduler": "sgm_uniform", "shift": 1.5},
    "guided": {"sampler": "dpmpp_2m", **GUIDED},
    "img2img": {"strength": 0.6},
    "img2img_sde": {"strength": 0.8, "sampler": "dpmpp_2m_sde"},
    "upscale": {"upscale": UPSCALE_SDE},
    "upscale_given": {"strength": 1.0, "upscale": UPSCALE_GIVEN},
}

LITE = {"layout": "lite", "scale": 0.75}
CONTROL: dict[str, Case] = {
    **{name: {"control": {**LITE, "layout": name}, "steps": 2} for name in controlnet.LAYOUTS},
    "guided": {"control": LITE, "steps": 2, **GUIDED},
    "range": {"control": {**LITE, "start": 0.25, "end": 0.75}, "steps": 4},
    "inpaint": {
        "control": {**LITE, "has_image": False},
        "steps": 2,
        "strength": 1.0,
        "has_mask": True,
    },
    "together": {
        "control": LITE,
        "sampler": "dpmpp_2m",
        "strength": 0.6,
        "has_mask": True,
        **GUIDED,
    },
    "tile": {"strength": 1.0, "upscale": {**UPSCALE_GIVEN, "control": {**LITE, "end": 0.5}}},
}

MODEL = [
    *(f"transformer.{one}" for one in ["dim=64", "n_heads=4", "n_kv_heads=4", "n_layers=6"]),
    *(f"transformer.{one}" for one in ["axes_dims=[4, 6, 6]", "cap_feat_dim=48"]),
    *(f"text_encoder.{one}" for one in ["hidden_size=48", "intermediate_size=112", "head_dim=16"]),
    *(f"text_encoder.{one}" for one in ["num_attention_heads=4", "num_key_value_heads=2"]),
    *(f"text_encoder.{one}" for one in ["num_hidden_layers=2", "max_window_layers=2"]),
    *(f"text_encoder.{one}" for one in ["vocab_size=320", "bos_token_id=294", "eos_token_id=296"]),
    *(f"vae.{one}" for one in ["block_out_channels=[8, 16, 24, 24]", "norm_num_groups=4"]),
]


class File:
    """The tensors of a golden file, and their entries in the manifest."""

    def __init__(self) -> None:
        self.tensors: dict[str, torch.Tensor] = {}
        self.entries: dict[str, Case] = {}

    def put(self, name: str, tensor: torch.Tensor, tolerance: float | None) -> None:
        self.tensors[name] = tensor.contiguous()
        self.entries[name] = (
            {"role": "input"} if tolerance is None else {"role": "output", "atol": tolerance}
        )

    def run(self, reference: Reference, cases: dict[str, Case]) -> None:
        for name, image in reference.images.items():
            self.put(name, torch.tensor(np.array(image)), None)
        for name, case in cases.items():
            latents = reference.run({**CALL, **case})
            # One level of difference in the 8-bit image between the passes moves the second one.
            is_rounded = "upscale" in case and not case["upscale"].get("skips_first_pass")
            self.put(f"{name}.final_latents", latents.flatten(), 2e-2 if is_rounded else 5e-4)
            # The engine restores the pixels outside a mask, and diffusers does not.
            if not case.get("has_mask"):
                self.put(f"{name}.image_u8", torch.tensor(np.array(reference.decode(latents))), 1.0)

    def save(self, name: str, description: Case) -> None:
        save_file(self.tensors, GOLDEN / name)
        path = GOLDEN / "manifest.json"
        manifest = json.loads(path.read_text())
        manifest["files"][name] = {**description, "call": CALL, "tensors": self.entries}
        path.write_text(json.dumps(manifest, indent=2, ensure_ascii=False) + "\n")


def input_images() -> dict[str, Image.Image]:
    y, x = np.mgrid[: CALL["height"], : CALL["width"]]
    planes: dict[str, Any] = {
        "source": [5 * x, 255 - 8 * y, 255 * ((x // 6 + y // 5) % 2)],
        "control": 3 * [255 * (abs(np.hypot(x - 20, y - 14) - 10) < 1.5)],
        # Its edges are not on multiples of 8.
        "mask": 3 * [255 * ((11 < x) & (x < 37) & (y > 5))],
    }
    return {
        name: Image.fromarray(np.stack(rgb, 2).astype(np.uint8)) for name, rgb in planes.items()
    }


def write_sampling() -> None:
    file = File()
    for name in samplers.SCHEDULERS:
        sigmas = [s for steps in SCHEDULE_STEPS for s in samplers.schedule(name, steps, 3.0)]
        file.put(f"{name}.sigmas", torch.tensor(sigmas, dtype=torch.float32), 3e-7)
    pipeline = ZImagePipeline.from_pretrained(GOLDEN / "pipeline", dtype=torch.float32)
    file.run(Reference(pipeline, {}, input_images()), SAMPLING)
    what = "schedules, and whole runs from the seed alone with each sampler, in float32"
    file.save("sampling.safetensors", {"what": what, "steps": SCHEDULE_STEPS, "cases": SAMPLING})


def write_control(checkpoint: Path, folder: Path) -> None:
    model = folder / "model"
    settings = [f"--set={setting}" for setting in MODEL]
    subprocess.run([checkpoint, "generate", model, *settings], check=True)
    pipeline, nets = ZImagePipeline.from_pretrained(model, dtype=torch.float32), {}
    for layout in controlnet.LAYOUTS:
        arguments = [str(folder / layout), f"--layout={layout}", f"--model={model}"]
        subprocess.run([checkpoint, "generate-controlnet", *arguments], check=True)
        nets[layout] = controlnet.load(folder / layout, layout, pipeline.transformer)
    file = File()
    file.run(Reference(pipeline, nets, input_images()), CONTROL)
    what = "whole runs with each ControlNet layout on a generated model, in float32"
    file.save("control.safetensors", {"what": what, "model": MODEL, "cases": CONTROL})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("checkpoint", type=Path, help="the program that generates models")
    checkpoint = parser.parse_args().checkpoint
    torch.set_num_threads(1)
    with torch.no_grad(), tempfile.TemporaryDirectory() as folder:
        write_sampling()
        write_control(checkpoint, Path(folder))


if __name__ == "__main__":
    main()
