"""The yardstick for the CPU engine: the rate of PyTorch's libraries on the same products."""

import math
import time
from collections.abc import Callable
from typing import Any

import torch

RUNS = 3
# A type whose small product is this many times slower than F32's has no fast path.
SLOW = 3.0

# Prepares `x Wᵀ` from F32 factors; what it returns computes the product once.
Prepare = Callable[[torch.Tensor, torch.Tensor], Callable[[], object]]


def best_seconds(work: Callable[[], object], runs: int = RUNS) -> float:
    times = []
    for _ in range(runs):
        begun = time.perf_counter()
        work()
        times.append(time.perf_counter() - begun)
    return min(times)


def _float(dtype: torch.dtype) -> Prepare:
    def prepare(x: torch.Tensor, weight: torch.Tensor) -> Callable[[], object]:
        x, weight = x.to(dtype), weight.to(dtype)
        return lambda: torch.nn.functional.linear(x, weight)

    return prepare


def _onednn_float(x: torch.Tensor, weight: torch.Tensor) -> Callable[[], object]:
    """PyTorch's own F32 product is MKL's, which may be the slower one on AMD's processors."""
    packed = torch.ops.mkldnn._reorder_linear_weight(weight, len(x))
    return lambda: torch.ops.mkldnn._linear_pointwise(x, packed, None, "none", [], "")


def _int_mm(x: torch.Tensor, weight: torch.Tensor) -> Callable[[], object]:
    x, weight = (20 * x).to(torch.int8), (20 * weight).to(torch.int8)
    return lambda: torch._int_mm(x, weight.T)


def _quantized_linear(x: torch.Tensor, weight: torch.Tensor) -> Callable[[], object]:
    """Reaches oneDNN's INT8 kernels on processors where `torch._int_mm` does not."""
    packed = torch.ops.onednn.qlinear_prepack((20 * weight).to(torch.int8), list(x.shape))
    x = (20 * x + 128).to(torch.uint8)
    scales, zeros = torch.ones(len(weight)), torch.zeros(len(weight), dtype=torch.int32)
    return lambda: torch.ops.onednn.qlinear_pointwise(
        x, 1.0, 0, packed, scales, zeros, None, 1.0, 0, torch.float32, "none", [], ""
    )


KINDS: dict[str, Prepare] = {
    "F32 (MKL)": _float(torch.float32),
    "F32 (oneDNN)": _onednn_float,
    "BF16": _float(torch.bfloat16),
    "INT8 (_int_mm)": _int_mm,
    "INT8 (qlinear)": _quantized_linear,
}


def _seconds(prepare: Prepare, tokens: int, shape: tuple[int, int]) -> float:
    product = prepare(torch.randn(tokens, shape[1]), torch.randn(shape))
    product()
    return best_seconds(product)


def has_fast_path(kind: str) -> bool:
    own, plain = (_seconds(KINDS[name], 256, (2048, 2048)) for name in (kind, "F32 (MKL)"))
    return own < SLOW * plain


def _shapes(config: dict[str, Any]) -> list[tuple[int, int]]:
    """Returns `(out, in)` of a block's q|k|v, out, w1|w3 and w2."""
    dim, inner = config["dim"], config["dim"] * 8 // 3
    return [(3 * dim, dim), (dim, dim), (2 * inner, dim), (dim, inner)]


def rates(config: dict[str, Any], tokens: int) -> dict[str, float]:
    """Returns the operations a second of each type that has a fast path."""
    shapes = _shapes(config)
    operations = 2 * tokens * sum(map(math.prod, shapes))
    return {
        kind: operations / sum(_seconds(prepare, tokens, shape) for shape in shapes)
        for kind, prepare in KINDS.items()
        if has_fast_path(kind)
    }


def step_operations(config: dict[str, Any], image: int, caption: int) -> int:
    """Counts the blocks' products and attention for so many tokens; a multiply-add is two."""
    weights = sum(map(math.prod, _shapes(config)))
    stacks = [(config["n_refiner_layers"], image), (config["n_layers"], image + caption)]
    return sum(layers * 2 * n * (weights + 2 * n * config["dim"]) for layers, n in stacks)
