"""The trained VAE encodes and decodes a photograph as PyTorch does."""

import subprocess
from pathlib import Path

import photograph
import pytest
from diffusers import AutoencoderKL
from PIL import Image

# Several strips, the last of them shorter.
SIZE = (416, 272)


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return photograph.write(tmp_path_factory.mktemp("photograph") / "source.png", SIZE)


@pytest.fixture(scope="module")
def expected(vae: AutoencoderKL, source: Path) -> Image.Image:
    return photograph.round_trip(vae, source)


@pytest.mark.parametrize("flags", [["--whole"], []], ids=["whole", "strips"])
def test_a_round_trip_matches_pytorch(
    programs: Path,
    model_with_vae: Path,
    source: Path,
    expected: Image.Image,
    tmp_path: Path,
    flags: list[str],
) -> None:
    output = tmp_path / "output.png"
    arguments = [model_with_vae, "--round-trip", source, "--output", output, *flags]

    subprocess.run([programs / "examples/vae_cost", *arguments], check=True, timeout=1200)

    photograph.assert_within_one_level(Image.open(output), expected)
