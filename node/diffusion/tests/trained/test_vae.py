"""The trained VAE encodes and decodes a photograph as PyTorch does."""

import json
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


def test_the_sanity_check_does_not_suspect_the_vae(
    programs: Path, model_with_vae: Path, tmp_path: Path
) -> None:
    command = [programs / "examples/draw", "--model", model_with_vae, "--prompt", "", "--json"]
    command += ["--steps", "1", "-o", tmp_path / "image.png"]
    command += ["--sanity-image", tmp_path / "ball.png"]

    output = subprocess.run(command, check=True, capture_output=True, timeout=1200).stdout

    sanity = json.loads(output.splitlines()[-1])["sanity"]
    print(f"the round trip has {sanity['round_trip_db']:.1f} dB")
    assert not sanity["suspects_vae"]
    assert sanity["round_trip_db"] > 30
    assert sanity["suspects_transformer"], "this model's velocity is zero"
