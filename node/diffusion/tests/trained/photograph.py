"""A photograph, and what PyTorch's VAE makes of it."""

from importlib import resources
from pathlib import Path

import numpy as np
from diffusers import AutoencoderKL
from diffusers.image_processor import VaeImageProcessor
from PIL import Image


def write(path: Path, size: tuple[int, int]) -> Path:
    """Writes a rocket launch, whose smooth sky shows any seam."""
    with Image.open(resources.files("skimage") / "data/rocket.jpg") as original:
        # Without its colour profile, which only Atelier would apply.
        original.resize(size, Image.Resampling.LANCZOS).save(path, icc_profile=None)
    return path


def round_trip(vae: AutoencoderKL, path: Path) -> Image.Image:
    """Returns decode(encode(image).mean), computed at once in float32."""
    processor = VaeImageProcessor()
    latents = vae.encode(processor.preprocess(Image.open(path))).latent_dist.mean
    return processor.postprocess(vae.decode(latents).sample)[0]


def assert_within_one_level(image: Image.Image, expected: Image.Image) -> None:
    assert image.size == expected.size
    difference = np.abs(np.asarray(image, int) - np.asarray(expected, int))
    share = np.count_nonzero(difference) / difference.size
    print(
        f"largest difference from PyTorch: {difference.max()} of 255; {share:.4%} of values differ"
    )
    assert difference.max() <= 1
