"""The parts that time diffusers and NVIDIA's libraries beside Atelier's plain requests."""

import importlib.util
import statistics
import sys
from pathlib import Path

from harness import (
    FAILED,
    NEEDS_GPU,
    NOT_RUN,
    PASSED,
    Harness,
    Result,
    Size,
    block,
    heading,
    named,
    row,
)

HERE = Path(__file__).parent


def diffusers(harness: Harness, mode: str) -> Result:
    if harness.is_emulated:
        return NEEDS_GPU
    if not importlib.util.find_spec("diffusers"):
        return Result(
            NOT_RUN, "It needs diffusers: `pip install diffusers transformers accelerate`."
        )
    if not (harness.model() / "model_index.json").exists():
        return Result(NOT_RUN, "It needs a model in diffusers' own layout.")

    sizes = [f"{width}x{height}" for width, height in harness.sizes]
    timed = harness.run([sys.executable, HERE / "time_diffusers.py", harness.model(), mode, *sizes])
    if not timed.objects():
        return Result(FAILED, "diffusers generated no image.", block(timed.output))

    setup, *results = timed.objects()
    harness.note(f"{setup['versions']}. Loading took {setup['load_s']:.1f} s.\n")
    harness.note(heading("Size", "First, s", "Median of the next, s", "Atelier's time over it"))
    medians: dict[Size, float] = {}
    for size, result in zip(harness.sizes, results, strict=False):
        first, *others = result["seconds"]
        medians[size] = statistics.median(others)
        ratio = over(harness, size, medians[size])
        harness.note(row(named(size), f"{first:.3f}", f"{medians[size]:.3f}", ratio))
    if timed.status != 0:
        return Result(FAILED, "diffusers did not finish.", block(timed.output))

    usual = harness.sizes[0]
    summary = (
        f"{named(usual)} takes {medians[usual]:.3f} s, from the prompt to pixels in its own process."
        f" Atelier's whole request over that: {over(harness, usual, medians[usual])}."
    )
    return Result(PASSED, summary)


def libraries(harness: Harness) -> Result:
    if harness.is_emulated:
        return NEEDS_GPU
    if not importlib.util.find_spec("torch"):
        return Result(NOT_RUN, "It needs PyTorch: `pip install torch`.")

    usual = harness.sizes[0]
    timed = harness.run([sys.executable, HERE / "time_libraries.py", harness.edge])
    harness.note(heading("Operation", "ms a block", "10¹² operations a second", "ms an image"))
    image_s = {}
    for result in timed.objects():
        name, spent = result["name"], sum(result["seconds"])
        image_s[name] = spent * result["blocks"]
        each = " + ".join(f"{1000 * it:.3f}" for it in result["seconds"])
        rate = result["operations"] / spent / 1e12
        harness.note(row(name, each, f"{rate:.0f}", f"{1000 * image_s[name]:.0f}"))
    timed.checked()

    floor = image_s["Products, BF16"] + image_s["Attention, BF16"]
    summary = (
        f"The products and the attention of {named(usual)} alone take {floor:.3f} s in BF16."
        f" Atelier's whole request over that: {over(harness, usual, floor)}."
    )
    return Result(PASSED, summary)


def over(harness: Harness, size: Size, seconds: float) -> str:
    ours = harness.seconds.get(size)
    return f"{ours / seconds:.2f}" if ours else "not measured"
