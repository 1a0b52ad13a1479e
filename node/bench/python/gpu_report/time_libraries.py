"""Times NVIDIA's libraries, through PyTorch, on one block of the published model.

Takes the image's edge in pixels, and prints a line of JSON for each operation.
"""

import json
import sys
import time
from collections.abc import Callable
from functools import partial

import torch
from torch.nn.attention import SDPBackend, sdpa_kernel

HEADS, HEAD_DIM, HIDDEN = 30, 128, 10_240
WIDTH = HEADS * HEAD_DIM
# Inputs and outputs of a block's linear layers.
LAYERS = [(WIDTH, 3 * WIDTH), (WIDTH, WIDTH), (WIDTH, 2 * HIDDEN), (HIDDEN, WIDTH)]
PROMPT_TOKENS = 32
# Of an image: 8 steps of 30 main blocks and 2 of the noise refiner.
BLOCKS = 8 * 32
# Long enough for the GPU's power limit to take effect.
DURATION_S = 0.5

Call = Callable[[], object]


def main() -> None:
    tokens = (int(sys.argv[1]) // 16) ** 2 + PROMPT_TOKENS
    formats: dict[str, Callable[[torch.Tensor, torch.Tensor], Call]] = {"BF16": bf16, "INT8": int8}
    if torch.cuda.get_device_capability() >= (9, 0):
        formats["FP8 with row scales"] = partial(fp8, is_fast=False)
        formats["FP8 with row scales and fast sums"] = partial(fp8, is_fast=True)

    operations = 2 * tokens * sum(d_in * d_out for d_in, d_out in LAYERS)
    for name, product in formats.items():
        calls = (product(normal(tokens, d_in), normal(d_out, d_in)) for d_in, d_out in LAYERS)
        report(f"Products, {name}", operations, [seconds(call) for call in calls])

    heads = [normal(1, tokens, HEADS, HEAD_DIM).bfloat16().transpose(1, 2) for _ in "qkv"]
    with sdpa_kernel(SDPBackend.CUDNN_ATTENTION):
        spent = seconds(partial(torch.nn.functional.scaled_dot_product_attention, *heads))
    report("Attention, BF16", 4 * tokens * tokens * WIDTH, [spent])


def normal(*shape: int) -> torch.Tensor:
    return torch.randn(shape, device="cuda")


def bf16(x: torch.Tensor, weight: torch.Tensor) -> Call:
    return partial(torch.mm, x.bfloat16(), weight.bfloat16().T)


def int8(x: torch.Tensor, weight: torch.Tensor) -> Call:
    x, weight = ((32 * it).round().clamp(-127, 127).to(torch.int8) for it in (x, weight))
    return partial(torch._int_mm, x, weight.T)


def fp8(x: torch.Tensor, weight: torch.Tensor, is_fast: bool) -> Call:
    scales = [normal(len(x), 1), normal(1, len(weight))]
    x, weight = ((64 * it).to(torch.float8_e4m3fn) for it in (x, weight))
    options = {"out_dtype": torch.bfloat16, "use_fast_accum": is_fast}
    return partial(torch._scaled_mm, x, weight.T, *scales, **options)


def seconds(call: Call) -> float:
    """Returns the mean time of a call in a loop that keeps the GPU busy."""
    call()
    torch.cuda.synchronize()
    begun, calls = time.perf_counter(), 0
    while time.perf_counter() - begun < DURATION_S:
        for _ in range(100):
            call()
        torch.cuda.synchronize()
        calls += 100
    return (time.perf_counter() - begun) / calls


def report(name: str, operations: int, times: list[float]) -> None:
    line = {"name": name, "operations": operations, "seconds": times, "blocks": BLOCKS}
    print(json.dumps(line), flush=True)


if __name__ == "__main__":
    main()
