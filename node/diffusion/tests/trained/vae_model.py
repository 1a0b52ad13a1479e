"""Builds a model around Stable Diffusion's VAE, whose blocks are those of Z-Image's.

Its denoising steps change nothing, so img2img returns decode(encode(image)).
"""

import json
import shutil
from pathlib import Path
from typing import Any

import torch
from diffusers import AutoencoderKL
from safetensors.torch import load_file, save_file

TOY = Path(__file__).parents[2] / "toy/model"
PUBLISHED_CONFIG = Path(__file__).parents[2] / "src/config/published/vae.json"
WEIGHTS = "diffusion_pytorch_model.safetensors"
LATENT_CHANNELS = 16
# The lower end of the range to which the encoder's log-variance is clamped.
LOG_VARIANCE_MIN = -30.0


def write(vae: AutoencoderKL, model: Path) -> None:
    shutil.copytree(TOY, model)
    save_file(converted_weights(vae), model / "vae" / WEIGHTS)
    # A small default size, so that loading needs less memory than any image of the tests.
    scaling = {"scaling_factor": vae.config.scaling_factor, "shift_factor": 0.0}
    write_config(PUBLISHED_CONFIG, model / "vae/config.json", sample_size=128, **scaling)

    # The velocity is zero, and every sigma below 1 is too small to add noise.
    transformer = load_file(TOY / "transformer" / WEIGHTS)
    for part in ("weight", "bias"):
        name = f"all_final_layer.2-1.linear.{part}"
        transformer[name] = torch.zeros_like(transformer[name])
    save_file(transformer, model / "transformer" / WEIGHTS)
    scheduler = "scheduler/scheduler_config.json"
    write_config(TOY / scheduler, model / scheduler, shift=1e-7)


def converted_weights(vae: AutoencoderKL) -> dict[str, torch.Tensor]:
    """Removes the two 1x1 convolutions around the latents, and pads 4 latent channels to 16.

    All three layers between the encoder's last activation and the decoder are linear, so they
    combine into one.
    """
    channels, last = vae.config.latent_channels, vae.encoder.conv_out
    kernel, bias = last.weight.double().flatten(1), last.bias.double()
    for pointwise in (vae.quant_conv, vae.post_quant_conv):
        # The first rows are the mean; the others are the log-variance.
        matrix = pointwise.weight.double().flatten(1)[:channels]
        kernel, bias = matrix @ kernel, matrix @ bias + pointwise.bias[:channels]

    weights = vae.encoder.state_dict(prefix="encoder.") | vae.decoder.state_dict(prefix="decoder.")
    kernel = kernel.float().unflatten(1, last.weight.shape[1:])
    log_variance = torch.full([LATENT_CHANNELS], LOG_VARIANCE_MIN)
    return weights | {
        "encoder.conv_out.weight": padded(kernel, 0, 2 * LATENT_CHANNELS),
        "encoder.conv_out.bias": torch.cat(
            [padded(bias.float(), 0, LATENT_CHANNELS), log_variance]
        ),
        "decoder.conv_in.weight": padded(weights["decoder.conv_in.weight"], 1, LATENT_CHANNELS),
    }


def padded(tensor: torch.Tensor, axis: int, length: int) -> torch.Tensor:
    shape = list(tensor.shape)
    shape[axis] = length - shape[axis]
    return torch.cat([tensor, tensor.new_zeros(shape)], axis)


def write_config(source: Path, destination: Path, **changes: Any) -> None:
    destination.write_text(json.dumps(json.loads(source.read_text()) | changes))
