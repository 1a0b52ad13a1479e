"""With the real tokenizer, a prompt in any script gives the image that diffusers gives."""

import io
import shutil
from collections.abc import Iterator
from pathlib import Path

import cluster
import numpy as np
import pytest
import real_tokenizer
import torch
from diffusers import ZImagePipeline
from PIL import Image
from safetensors.torch import load_file, save_file
from vae_model import TOY, write_config

ROWS = 151_936
SEED, EDGE, STEPS = 7, 64, 2
PROMPTS = {
    "english": "A cat's 12 foxes, in 1984",
    "chinese": "一只戴着红色围巾的橘猫，招牌上写着“欢迎光临”",
    "japanese_and_korean": "桜の下のねこ, 벚꽃 아래 고양이",
    "arabic": "قطة على خلفية زرقاء",
    "cyrillic_and_devanagari": "Кошка на синем фоне, नीली बिल्ली",
    "emoji": "👩‍👩‍👧 🇨🇳 a cat 🐈",
    "combining_accents": "cafe\u0301 cre\u0300me, Vie\u0323\u0302t",
    "white_space": "a  cat\n\n\tand\u00a0a\u3000dog",
    "over_512_tokens": "猫，" * 200 + "a dog, " * 150,
}


@pytest.fixture(scope="module")
def model(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The toy, with the real tokenizer and a random embedding for each of its tokens."""
    model = tmp_path_factory.mktemp("tokenizer") / "model"
    shutil.copytree(TOY, model, ignore=shutil.ignore_patterns("tokenizer"))
    real_tokenizer.write(model / "tokenizer")

    weights = load_file(TOY / "text_encoder/model.safetensors")
    toy = weights["model.embed_tokens.weight"]
    random = torch.randn(ROWS, toy.shape[1], generator=torch.Generator().manual_seed(0))
    weights["model.embed_tokens.weight"] = (random * toy.float().std()).to(toy.dtype)
    save_file(weights, model / "text_encoder/model.safetensors", {"format": "pt"})
    config = "text_encoder/config.json"
    write_config(TOY / config, model / config, vocab_size=ROWS)
    return model


@pytest.fixture(scope="module")
def reference(model: Path) -> ZImagePipeline:
    pipeline = ZImagePipeline.from_pretrained(model, dtype=torch.float32)
    pipeline.set_progress_bar_config(disable=True)
    return pipeline


@pytest.fixture(scope="module")
def node(programs: Path, model: Path) -> Iterator[cluster.Endpoint]:
    with cluster.single_node(programs, model) as node:
        yield node


def expected(reference: ZImagePipeline, prompt: str) -> np.ndarray:
    settings = {"height": EDGE, "width": EDGE, "num_inference_steps": STEPS, "guidance_scale": 0}
    generator = torch.Generator().manual_seed(SEED)
    return np.asarray(reference(prompt, generator=generator, **settings).images[0], dtype=int)


@pytest.mark.parametrize("prompt", PROMPTS.values(), ids=PROMPTS.keys())
def test_a_prompt_gives_the_image_of_diffusers(
    node: cluster.Endpoint, reference: ZImagePipeline, prompt: str
) -> None:
    job = node.submit(prompt=prompt, seed=SEED, width=EDGE, height=EDGE, steps=STEPS, noise="torch")
    list(node.events(job))
    with node.request(f"/api/v1/jobs/{job}/images/0") as response:
        image = np.asarray(Image.open(io.BytesIO(response.read())), dtype=int)

    difference = np.abs(image - expected(reference, prompt)).max()
    from_shortened = np.abs(image - expected(reference, prompt[: len(prompt) // 3])).max()
    print(f"{difference} of 255 from diffusers, and {from_shortened} from a shortened prompt")
    assert difference <= 1
    assert from_shortened > 4
