"""Fixtures of the checks on trained weights. Run them with `.ci/trained`."""

import os
from pathlib import Path

import hub
import pytest
import torch
import vae_model
from diffusers import AutoencoderKL

pytest.register_assert_rewrite("photograph")
torch.set_grad_enabled(False)
torch.set_num_threads(1)


@pytest.fixture(scope="session")
def programs() -> Path:
    return Path(os.environ["ATELIER_PROGRAMS"])


@pytest.fixture(scope="session")
def vae() -> AutoencoderKL:
    """The unconverted VAE, so that a comparison with it also checks the conversion."""
    return AutoencoderKL.from_pretrained(hub.cached(hub.VAE))


@pytest.fixture(scope="session")
def model_with_vae(vae: AutoencoderKL, tmp_path_factory: pytest.TempPathFactory) -> Path:
    model = tmp_path_factory.mktemp("vae") / "model"
    vae_model.write(vae, model)
    return model
