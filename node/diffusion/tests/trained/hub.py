"""Downloads the trained models. As a script, exits with 77 if the hub does not serve them."""

import sys
from pathlib import Path

from huggingface_hub import hf_hub_download
from huggingface_hub.errors import HfHubHTTPError, LocalEntryNotFoundError

VAE = "stabilityai/sd-vae-ft-mse"
LANGUAGE_MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
FILES = {
    VAE: ["config.json", "diffusion_pytorch_model.safetensors"],
    LANGUAGE_MODEL: ["config.json", "model.safetensors", "tokenizer.json"],
}


def cached(repository: str) -> Path:
    """Returns the directory of a model that this script has downloaded, without a request."""
    return Path(hf_hub_download(repository, "config.json", local_files_only=True)).parent


if __name__ == "__main__":
    try:
        for repository, names in FILES.items():
            for name in names:
                hf_hub_download(repository, name)
    except (HfHubHTTPError, LocalEntryNotFoundError) as error:
        print(f"cannot download {repository}: {error}", file=sys.stderr)
        sys.exit(77)
