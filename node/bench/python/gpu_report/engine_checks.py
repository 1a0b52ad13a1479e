"""The items of the checklist that need only the engine."""

import re
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path

import pixels
from harness import (
    FAILED,
    NOT_RUN,
    PASSED,
    ROOT,
    TOY,
    Harness,
    Result,
    Run,
    block,
    run,
    used_gpu_bytes,
    verdict,
)

CARD = ROOT / "node/scripts/card"
# The mean difference between the GPU's and the CPU's image, of 255.
DIFFERENCE_MAX = 2.0
LOADING_BYTES_MAX = 2 << 30
NOT_TIMED = Result(NOT_RUN, "Nothing was timed: the emulator says nothing of speed.")
NEEDS_GPU = Result(NOT_RUN, "It needs a real GPU.")


def kernels(_: Harness) -> Result:
    tests = run([CARD, "kernels"])
    counts = re.findall(r"(\d+) passed; (\d+) failed", tests.output)
    passed, failed = (sum(int(count[i]) for count in counts) for i in (0, 1))
    summary = f"{passed} tests passed and {failed} failed, with and without cuBLAS and cuDNN."
    return Result(verdict(tests.status == 0 and passed > 0), summary, block(tests.output))


def parity(harness: Harness) -> Result:
    summary = "The golden tensors, in F32 and BF16"
    if harness.is_emulated:
        golden = ROOT / "node/diffusion/tests/golden"
        compared = run([harness.programs / "parity", golden, harness.scratch / "parity", "cuda"])
        summary += ", with cuBLAS and cuDNN. `make card` also runs without them."
    else:
        compared = run([CARD, "parity"])
        summary += ", with and without cuBLAS and cuDNN."
    return Result(verdict(compared.status == 0), summary, block(compared.output))


def generate_toy(harness: Harness, name: str, backend: str) -> Run:
    steps = 2 if harness.is_emulated else 8
    return run(harness.draw_command(TOY, name, 128, "--backend", backend, "--steps", steps))


def image(harness: Harness) -> Result:
    engine_class = generate_toy(harness, "cuda", "cuda").json()["class"]
    generate_toy(harness, "cpu", "cpu").checked()
    images = {"GPU": harness.scratch / "cuda.png", "CPU": harness.scratch / "cpu.png"}
    difference = pixels.mean_difference(*images.values())
    summary = (
        f"The toy's image differs from the CPU's by {difference:.2f} of 255;"
        f" the limit is {DIFFERENCE_MAX}."
    )
    return Result(verdict(difference < DIFFERENCE_MAX), summary, f"Class `{engine_class}`.", images)


def determinism(harness: Harness) -> Result:
    model, edge, steps = (TOY, 64, 1) if harness.is_emulated else (harness.model, harness.edge, 8)
    flags = ["--backend", "cuda", "--steps", steps, "--repeat", 2]
    command = harness.draw_command(model, "repeated", edge, *flags)
    digests = {digest for _ in range(2) for digest in run(command).json()["digests"]}
    summary = f"Four images of one seed, from two processes, have {len(digests)} digest(s)."
    images = {} if harness.is_emulated else {"The model's image": harness.scratch / "repeated.png"}
    return Result(verdict(len(digests) == 1), summary, images=images)


def int8(harness: Harness) -> Result:
    model, edge, steps = (TOY, 128, 2) if harness.is_emulated else (harness.model, harness.edge, 8)

    def generate(name: str, *flags: object) -> Run:
        flags = ("--backend", "cuda", "--steps", steps, *flags)
        return run(harness.draw_command(model, name, edge, *flags))

    # A GPU too small for BF16 chooses Q8_0.
    usual = generate("usual").json()["class"].split("/")[1].removeprefix("cuda-").upper()
    generated = generate("int8", "--precision", "int8")
    if generated.status == 1 and "the model needs" in generated.output:
        return Result(NOT_RUN, "The model does not fit in INT8.", block(generated.output))
    engine_class = generated.json()["class"]
    if "/cuda-int8" not in engine_class:
        summary = f"The engine did not use INT8; its class is `{engine_class}`."
        return Result(FAILED, summary, block(generated.output))
    paths = [harness.scratch / f"{name}.png" for name in ("usual", "int8")]
    summary = (
        f"The startup check of INT8 passed. Its image differs from that in {usual} by"
        f" {pixels.mean_difference(*paths):.2f} of 255; there is no limit, so compare the two."
    )
    images = {f"The image in {usual}": paths[0], "The image in INT8": paths[1]}
    return Result(PASSED, summary, f"Class `{engine_class}`.", images)


def sanity(harness: Harness) -> Result:
    decoded = harness.scratch / "round_trip.png"
    flags = ["--backend", "cuda", "--steps", 1, "--sanity-image", decoded]
    model = TOY if harness.is_emulated else harness.model
    check = run(harness.draw_command(model, "sanity", 64, *flags)).json()["sanity"]

    summary = (
        f"One step points back to the test image with a cosine of {check['direction']:.2f},"
        f" and the VAE returns it with {check['round_trip_db']:.1f} dB."
    )
    images = {"The test image after the VAE": decoded} if decoded.exists() else {}
    if not (check["suspects_transformer"] or check["suspects_vae"]):
        return Result(PASSED, summary, images=images)

    summary += " A node would warn, as it must for generated weights."
    is_generated = not harness.is_emulated and harness.is_generated
    return Result(verdict(is_generated), summary, images=images)


def speed(harness: Harness) -> Result:
    if harness.is_emulated:
        return NOT_TIMED
    edges = [harness.edge, harness.edge // 2, harness.edge * 2]
    command = [sys.executable, ROOT / "node/bench/python/card.py", harness.model, "--json"]
    command += ["--draw", harness.programs / "examples/draw"]
    measured = run([*command, "--pictures", 30, "--edges", *edges]).json()
    table, ratio = measured["text"], measured["ratio"]
    if measured["crashes"] or measured["digests"] != 1:
        summary = "The engine failed, did not use INT8 when asked, or gave two images for one seed."
        return Result(FAILED, summary, table)
    speed_up = measured["int8"]
    of_int8 = (
        f"INT8 denoises {speed_up:.2f} × as fast as BF16." if speed_up else "INT8 does not fit."
    )
    if ratio is None:
        summary = (
            f"{of_int8} Only Atelier was timed. diffusers needs enough memory, a model in its own"
            " layout, and `pip install -r node/diffusion/toy/requirements.txt`."
        )
        return Result(NOT_RUN, summary, table)
    summary = f"An image takes {ratio:.2f} × the time of eager diffusers; the limit is 1."
    return Result(verdict(ratio <= 1), f"{summary} {of_int8}", table)


def footprint(harness: Harness, choices: Sequence[str] = ("bf16", "q8_0", "q4_k_m")) -> Result:
    """Measures the first of these weights that fits."""
    gpu = {"CARD_GIB": "15.5", "CARD_USED_MB": "450"} if harness.is_emulated else {}
    for weights in choices:
        alone = [harness.programs / "examples/footprint", "--weights", weights]
        command = alone if harness.is_emulated else [CARD, "gpus"]
        measured = run(command, {**gpu, "CARD_WEIGHTS": weights})
        if "the model needs" not in measured.output:
            break
    where = "an emulated 16 GB GPU" if harness.is_emulated else "this GPU"
    summary = f"The memory of each stage at full size in {weights}, on {where}, beside the plan."
    return Result(verdict(measured.status == 0), summary, block(measured.output))


def int8_footprint(harness: Harness) -> Result:
    result = footprint(harness, ["int8"])
    if "the model needs" in result.details:
        return Result(NOT_RUN, "The model does not fit in INT8.", result.details)
    return result


def planned_bytes(output: str, row: str) -> float:
    """Reads a row of the memory plan that `draw` prints; 0 if there is none."""
    found = re.search(rf"^{row}", output, re.MULTILINE)
    return float(found[1]) * 1e9 if found else 0


def peak(harness: Harness) -> Result:
    if harness.is_emulated:
        return NEEDS_GPU
    samples = [sum(used_gpu_bytes())]
    command = harness.draw_command(harness.model, "peak", harness.edge, "--backend", "cuda")
    output = run(command, poll=lambda: samples.append(sum(used_gpu_bytes()))).checked().output
    taken, planned = max(samples) - samples[0], planned_bytes(output, r"device +([\d.]+) GB")
    if taken == 0:
        return Result(NOT_RUN, "nvidia-smi does not report this GPU's memory.")
    summary = f"The peak is {taken / 1e9:.2f} GB; the plan has {planned / 1e9:.2f} GB."
    return Result(verdict(taken <= planned), summary, block(output))


def loading(harness: Harness) -> Result:
    if harness.is_emulated:
        return NEEDS_GPU

    def load(model: Path) -> Run:
        flags = ["--backend", "cuda", "--steps", 1]
        return run(harness.draw_command(model, "loaded", 128, *flags)).checked()

    toy, model = load(TOY), load(harness.model)
    added = model.resident_bytes_max - toy.resident_bytes_max
    limit = LOADING_BYTES_MAX + planned_bytes(model.output, r"text encoder +([\d.]+) GB +host")
    summary = (
        f"The model takes {added / 1e9:.2f} GB more host memory than the toy;"
        f" the limit is {limit / 1e9:.2f} GB."
    )
    return Result(verdict(added < limit), summary)


def profile(harness: Harness) -> Result:
    if harness.is_emulated:
        return NOT_TIMED
    if not shutil.which("nsys"):
        return Result(NOT_RUN, "`nsys` (Nsight Systems) is not installed.")
    trace, flags = harness.scratch / "profile.nsys-rep", ["--backend", "cuda", "--repeat", 3]
    draw = harness.draw_command(harness.model, "profiled", harness.edge, *flags)
    run(["nsys", "profile", "--trace", "cuda", "--output", trace, *draw]).checked()
    table = run(["nsys", "stats", "--report", "cuda_gpu_kern_sum", trace]).checked().output
    longest = "\n".join(line[:200] for line in table.splitlines()[:40])
    if not re.search(r"^ *\d+[.,]\d +[\d,.]+ +[\d,.]+ ", table, re.MULTILINE):
        return Result(FAILED, "`nsys` recorded no kernel.", block(longest))
    return Result(PASSED, "The time of each kernel was recorded; it has no limit.", block(longest))


def refusals(harness: Harness) -> Result:
    model = TOY if harness.is_emulated else harness.model
    # With the memory in GiB of an emulated GPU that is too small for the toy to do it.
    cases = {
        "2048×2048 with guidance": (2048, ["--guidance", "4"], "1.1"),
        "`--text-encoder device`": (harness.edge, ["--text-encoder", "device"], "0.8"),
    }
    outcomes, outputs, holds = [], [], True
    for name, (edge, flags, gib) in cases.items():
        command = harness.draw_command(model, "large", edge, "--backend", "cuda", "--steps", 1)
        small = {"CARD_GIB": gib} if harness.is_emulated else {}
        tried = run([*command, *flags], {"RUST_BACKTRACE": "0", **small})
        is_refused = tried.status == 1 and re.search(r"needs [\d.]+ GB", tried.output) is not None
        outcome = "is refused" if is_refused else "runs" if tried.status == 0 else "fails"
        holds &= is_refused if harness.is_emulated else outcome != "fails"
        outcomes.append(f"{name} {outcome}")
        outputs.append(block(tried.output))
    where = ", on emulated GPUs of about 1 GB" if harness.is_emulated else ""
    summary = f"{'; '.join(outcomes)}{where}. A refusal is the expected error."
    return Result(verdict(holds), summary, "\n\n".join(outputs))
