"""The quantised CPU kernels are accurate on a trained language model's activations.

These have outliers ten thousand times the median, which random weights do not produce.
"""

import copy
import json
import shutil
import subprocess
from pathlib import Path

import hub
import probe
import pytest
import text_encoder
import torch
from gguf import GGMLQuantizationType as Format
from tokenizers import Tokenizer
from transformers import LlamaModel, PreTrainedModel, Qwen3Model
from vae_model import TOY

PROMPT = (
    "An old fisherman mends a green net on a wooden pier at dawn. Gulls circle above three small "
    'boats, and a painted sign reads "Harbour 12". Thin fog, warm light, shallow depth of field.'
)
EDGE = 128
MIDDLE_LAYER = 15
# Relative errors of the velocity. In F32 only the order of the sums differs from PyTorch's.
F32_ERROR_MAX = 1e-4
# For each format: the error that the kernels may add, and that of the rounded weights themselves.
# Kernels for AMX and VNNI requantise the weights, and add about twice the error of those for AVX2.
ERRORS_MAX = {Format.Q8_0: (0.02, 0.05), Format.Q6_K: (0.06, 0.15), Format.Q4_K: (0.06, 0.5)}
# The error of INT8 weights and activations, over that of FP8 weights with exact activations.
INT8_RATIO_MAX = 0.6


@pytest.fixture(scope="module")
def source() -> Path:
    return hub.cached(hub.LANGUAGE_MODEL)


@pytest.fixture(scope="module")
def tokens(source: Path) -> torch.Tensor:
    chat = f"<|im_start|>user\n{PROMPT}<|im_end|>\n<|im_start|>assistant\n"
    return torch.tensor([Tokenizer.from_file(str(source / "tokenizer.json")).encode(chat).ids])


@pytest.fixture(scope="module")
def llama(source: Path) -> LlamaModel:
    return LlamaModel.from_pretrained(source, dtype=torch.float32)


@pytest.fixture(scope="module")
def qwen(llama: LlamaModel) -> Qwen3Model:
    return text_encoder.as_qwen3(llama)


def test_the_conversion_keeps_the_trained_activations(
    llama: LlamaModel, qwen: Qwen3Model, tokens: torch.Tensor
) -> None:
    expected = embeddings(llama, tokens)
    converted = embeddings(qwen, tokens)[:, : llama.config.hidden_size]

    error = max(map(relative_error, converted, expected))
    middle = qwen(tokens, output_hidden_states=True).hidden_states[MIDDLE_LAYER]
    sizes = middle[..., : llama.config.hidden_size].abs()
    largest, median = sizes.max(), sizes.median()
    print(f"error of a token: {error:.1e}; largest activation {largest:.0f}, median {median:.1f}")
    assert error < F32_ERROR_MAX
    assert largest > 1000 * median


@pytest.mark.parametrize("matrix_format", ERRORS_MAX, ids=lambda one: one.name)
def test_quantised_kernels_add_little_error(
    programs: Path,
    source: Path,
    qwen: Qwen3Model,
    tokens: torch.Tensor,
    tmp_path: Path,
    matrix_format: Format,
) -> None:
    model, quantised = tmp_path / "model", copy.deepcopy(qwen)
    write_vae_and_tokenizer(source, model)
    text_encoder.write_quantised(quantised, matrix_format, model / "text_encoder")
    transformer = probe.build(qwen.config.hidden_size)
    transformer.save_pretrained(model / "transformer")

    noise, in_f32, _ = step(programs, model, "f32")
    # In this precision the engine keeps quantised matrices as they are stored.
    _, packed, engine_class = step(programs, model, "bf16")

    expected = probe.velocity(transformer, noise, embeddings(quantised, tokens))
    unrounded = probe.velocity(transformer, noise, embeddings(qwen, tokens))
    f32_error, kernel_error = relative_error(in_f32, expected), relative_error(packed, expected)
    weight_error = relative_error(expected, unrounded)
    print(f"errors: F32 {f32_error:.1e}, kernels {kernel_error:.4f}, weights {weight_error:.4f}")
    kernel_error_max, weight_error_max = ERRORS_MAX[matrix_format]
    assert f32_error < F32_ERROR_MAX
    assert kernel_error < kernel_error_max
    # AVX-512 without VNNI multiplies Q8_0 in F32, which is as fast there.
    uses_f32 = matrix_format == Format.Q8_0 and "-avx512-q4+q5+q6+f32/" in engine_class
    assert (kernel_error < F32_ERROR_MAX) == uses_f32, "other kernels ran than expected"
    assert weight_error < weight_error_max, "the quantiser is wrong"
    assert weight_error > weight_error_max / 4, "the probe hides errors of the embeddings"


def test_int8_has_less_error_than_fp8_weights(
    programs: Path, source: Path, qwen: Qwen3Model, tokens: torch.Tensor, tmp_path: Path
) -> None:
    model, in_fp8 = tmp_path / "model", copy.deepcopy(qwen)
    write_vae_and_tokenizer(source, model)
    text_encoder.write_quantised(copy.deepcopy(qwen), Format.F32, model / "text_encoder")
    transformer = probe.build(qwen.config.hidden_size, head_width=12)
    transformer.save_pretrained(model / "transformer")
    text_encoder.round_to_fp8(in_fp8)

    noise, in_int8, _ = step(programs, model, "int8")

    exact = probe.velocity(transformer, noise, embeddings(qwen, tokens))
    fp8_error = relative_error(
        probe.velocity(transformer, noise, embeddings(in_fp8, tokens)), exact
    )
    int8_error = relative_error(in_int8, exact)
    print(f"errors: INT8 {int8_error:.4f}, FP8 {fp8_error:.4f}, ratio {int8_error / fp8_error:.2f}")
    assert int8_error <= INT8_RATIO_MAX * fp8_error
    assert int8_error > fp8_error / 10, "the INT8 kernels did not run"


def write_vae_and_tokenizer(source: Path, model: Path) -> None:
    replaced = shutil.ignore_patterns("text_encoder", "tokenizer", "transformer")
    shutil.copytree(TOY, model, ignore=replaced)
    (model / "tokenizer").mkdir()
    shutil.copy(source / "tokenizer.json", model / "tokenizer")


def embeddings(model: PreTrainedModel, tokens: torch.Tensor) -> torch.Tensor:
    """Z-Image takes the output of the last layer but one."""
    return model(tokens, output_hidden_states=True).hidden_states[-2][0]


def step(programs: Path, model: Path, precision: str) -> tuple[torch.Tensor, torch.Tensor, str]:
    """Returns the engine's noise, its velocity and its determinism class."""
    command = [programs / "examples/stages", model, precision, PROMPT, str(EDGE), "--runs=1"]
    report = json.loads(subprocess.check_output(command, timeout=600))
    print(report["class"])
    noise = torch.tensor(report["before"])
    return noise, torch.tensor(report["after"]) - noise, report["class"]


def relative_error(got: torch.Tensor, expected: torch.Tensor) -> float:
    return float(torch.dist(got, expected) / expected.norm())
