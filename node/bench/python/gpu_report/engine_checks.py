"""The parts that need only the engine."""

import math
import re
from contextlib import ExitStack
from pathlib import Path

import pixels
from harness import NOT_RUN, Harness, Result, Run, block, gpu_bytes, verdict

PROMPT = "a cat on a blue background"
# Values of ATELIER_CUDA_WITHOUT, and the tests that cannot pass then: INT8 needs cuBLAS.
LIBRARIES = {"": [], "cublas,cudnn": ["int8::", "streaming::transformer::"]}
# The tests that configure the emulator, and those that take it longest.
EMULATOR_TESTS, SLOW_TESTS = ["startup::"], ["of_the_cpu", "latents"]
RERUNS_MAX = 3
# The mean difference between the GPU's and the CPU's image, of 255.
DIFFERENCE_MAX = 2.0
LOADING_BYTES_MAX = 2 << 30


def with_and_without_libraries(harness: Harness, commands: dict[str, list[object]]) -> list[Run]:
    """Runs a command for each key of `LIBRARIES`, all at once."""
    with ExitStack() as stack:
        waits = [
            stack.enter_context(harness.started(command, variables(harness, without)))
            for without, command in commands.items()
        ]
        return [wait() for wait in waits]


def variables(harness: Harness, without: str) -> dict[str, str]:
    # A kernel cache serves one process at a time.
    cache = harness.scratch / f"cache-without-{without}"
    return {"ATELIER_CUDA_WITHOUT": without, "XDG_CACHE_HOME": str(cache)}


def kernels(harness: Harness) -> Result:
    skipped = EMULATOR_TESTS + (SLOW_TESTS if harness.is_emulated else [])
    commands = {
        without: [*harness.on_gpu("card-tests"), *(f"--skip={it}" for it in skipped + impossible)]
        for without, impossible in LIBRARIES.items()
    }
    runs = with_and_without_libraries(harness, commands)

    passed, failed = 0, 0
    for without, tests in zip(commands, runs, strict=True):
        passed += len(re.findall(r"^test \S+ \.\.\. ok$", tests.output, re.MULTILINE))
        names = re.findall(r"^test (\S+) \.\.\. FAILED$", tests.output, re.MULTILINE)
        failed += len(names)
        if tests.status != 0:
            harness.note(f"Libraries left out: {without or 'none'}.\n\n{block(tests.output)}\n")
        for name in names[:RERUNS_MAX]:
            debug(harness, name, [*harness.on_gpu("card-tests"), "--exact", name], without)
        # A fault on the GPU ends the process, and with it the output of all running tests.
        if tests.status < 0:
            failed += 1
            debug(harness, "all", commands[without], without)

    summary = f"{passed} tests passed and {failed} failed, with and without cuBLAS and cuDNN."
    return Result(verdict(passed > 0 and all(tests.status == 0 for tests in runs)), summary)


def debug(harness: Harness, name: str, tests: list[object], without: str) -> None:
    """Runs tests again so that a fault shows at its test and kernel, and keeps the kernels' source."""
    source = harness.logs / f"kernels-{name.replace('::', '-')}-without-{without}.log"
    debugging = {
        "ATELIER_CUDA_WITHOUT": without,
        "CUDA_LAUNCH_BLOCKING": "1",
        "CUBECL_DEBUG_LOG": str(source),
        # Only a kernel that is compiled is logged.
        "XDG_CACHE_HOME": str(harness.scratch / source.name),
    }
    again = harness.run([*tests, "--test-threads=1", "--nocapture"], debugging)
    harness.note(f"`{name}` again; the kernels are in `{source.name}`.\n\n{block(again.output)}\n")


def parity(harness: Harness) -> Result:
    # The emulator takes a quarter of an hour without the libraries; `make card` does that.
    cases = [""] if harness.is_emulated else list(LIBRARIES)
    computed = {without: harness.scratch / f"computed-without-{without}" for without in cases}
    commands = {it: [*harness.on_gpu("parity"), "golden", computed[it], "cuda"] for it in cases}
    runs = with_and_without_libraries(harness, commands)

    compared = 0
    for without, run in zip(cases, runs, strict=True):
        lines = run.output.splitlines()
        others = [line for line in lines if not line.startswith("pass")]
        compared += len(lines) - len(others)
        if run.status != 0:
            harness.note(f"Libraries left out: {without or 'none'}.\n")
            harness.note(block("\n".join(others)))

    libraries = "with" if harness.is_emulated else "with and without"
    summary = f"{compared} golden tensors agree, in F32 and BF16, {libraries} cuBLAS and cuDNN."
    return Result(verdict(all(run.status == 0 for run in runs)), summary)


def draw(harness: Harness, model: Path, output: Path, edge: int, *flags: object) -> list[object]:
    """Returns the command that generates an image without a node."""
    command = [*harness.on_gpu("draw"), "--model", model, "--json", "--prompt", PROMPT]
    return [*command, "--seed", 7, "--width", edge, "--height", edge, "-o", output, *flags]


def toy_image(harness: Harness) -> Result:
    steps = 2 if harness.is_emulated else 8
    images, differences, holds = {}, [], True
    for precision, on_cpu in (("bf16", "f32"), ("int8", "int8")):
        paths = {
            backend: harness.logs / f"{backend}-{precision}.png" for backend in ("cuda", "cpu")
        }
        for backend, asked in (("cpu", on_cpu), ("cuda", precision)):
            flags = ["--backend", backend, "--precision", asked, "--steps", steps]
            command = draw(harness, harness.toy, paths[backend], 128, *flags)
            engine_class = harness.run(command, variables(harness, "")).json()["class"]
        harness.note(f"- Class `{engine_class}`")

        difference = pixels.mean_difference(*paths.values())
        holds &= f"/cuda-{precision}" in engine_class and difference < DIFFERENCE_MAX
        differences.append(f"{difference:.2f} in {precision.upper()}")
        images[f"The GPU's image in {precision.upper()}"] = paths["cuda"]

    summary = (
        f"The toy's image differs from the CPU's by {' and '.join(differences)}, of 255;"
        f" the limit is {DIFFERENCE_MAX}."
    )
    return Result(verdict(holds), summary, images=images)


def whole_model(harness: Harness) -> Result:
    """Checks the weights' sanity, the peak on the GPU and the host's memory, with one load."""
    decoded, cache = harness.logs / "round-trip.png", variables(harness, "")
    model, edge = (harness.toy, 64) if harness.is_emulated else (harness.model(), harness.edge)
    flags = ["--backend", "cuda", "--steps", 1 if harness.is_emulated else 8]
    command = draw(harness, model, harness.scratch / "model.png", edge, *flags)
    command += ["--sanity-image", decoded]
    if harness.is_emulated:
        is_sane = check_sanity(harness, harness.run(command), is_generated=False)
        return Result(verdict(is_sane), "The toy's sanity check. Memory needs a real GPU.")

    used = [sum(gpu_bytes("used"))]
    generated = harness.run(command, cache, lambda: used.append(sum(gpu_bytes("used"))))
    is_sane = check_sanity(harness, generated, harness.is_generated)

    taken, planned = max(used) - used[0], planned_bytes(generated, r"device +([\d.]+) GB")
    harness.note(f"- The GPU's peak is {taken / 1e9:.2f} GB; the plan has {planned / 1e9:.2f} GB.")

    toy = harness.run(draw(harness, harness.toy, harness.scratch / "toy.png", 128, *flags), cache)
    added = generated.resident_bytes_max - toy.checked().resident_bytes_max
    streamed = planned_bytes(generated, r"text encoder +([\d.]+) GB +host")
    limit = LOADING_BYTES_MAX + streamed
    harness.note(
        f"- The model takes {added / 1e9:.2f} GB more host memory than the toy;"
        f" the limit is {limit / 1e9:.2f} GB.\n"
    )

    # Streamed layers fill what the plan leaves. Far less than planned is a wrong measurement,
    # unless nvidia-smi reports no memory at all, as for an integrated GPU.
    is_as_planned = not any(used) or planned / 2 < taken <= (math.inf if streamed else planned)
    checks = {"the sanity check": is_sane, "the peak": is_as_planned, "loading": added < limit}
    wrong = [name for name, holds in checks.items() if not holds]
    summary = f"Wrong: {', '.join(wrong)}." if wrong else "Sanity, the GPU's peak and host memory."
    images = {"The test image after the VAE": decoded} if decoded.exists() else {}
    return Result(verdict(not wrong), summary, block(generated.output), images)


def check_sanity(harness: Harness, generated: Run, is_generated: bool) -> bool:
    check = generated.json()["sanity"]
    is_suspect = check["suspects_transformer"] or check["suspects_vae"]
    harness.note(
        f"- One step points back to the test image with a cosine of {check['direction']:.2f},"
        f" and the VAE returns it with {check['round_trip_db']:.1f} dB."
        + (" A node would warn, as it must for generated weights." if is_suspect else "")
    )
    return is_generated or not is_suspect


def planned_bytes(generated: Run, row: str) -> float:
    """Reads a row of the memory plan that `draw` prints; 0 if there is none."""
    found = re.search(rf"^{row}", generated.output, re.MULTILINE)
    return float(found[1]) * 1e9 if found else 0


def plan(harness: Harness) -> Result:
    """Measures each stage in INT8, and in the widest other weights that fit."""
    gpu = {"CARD_GIB": "15.5", "CARD_USED_MB": "450"} if harness.is_emulated else {}
    measured, holds = [], True
    for choices in (["bf16", "q8_0", "q4_k_m"], ["int8"]):
        for weights in choices:
            command = [*harness.on_gpu("footprint"), "--weights", weights]
            stages = harness.run(command, variables(harness, "") | gpu)
            if "the model needs" not in stages.output:
                harness.note(f"{block(stages.output)}\n")
                measured.append(weights.upper())
                holds &= stages.status == 0
                break
    if not measured:
        return Result(NOT_RUN, "The full-size model does not fit.")

    where = "an emulated 16 GB GPU" if harness.is_emulated else "this GPU"
    outcome = "Each stage keeps to its plan" if holds else "A stage fails or exceeds its plan"
    summary = f"{outcome}, in {' and '.join(measured)} on {where}."
    return Result(verdict(holds), summary)


def refusals(harness: Harness) -> Result:
    model = harness.toy if harness.is_emulated else harness.model()
    # With the memory in GiB of an emulated GPU that is too small for the toy to do it.
    cases = {
        "2048×2048 with guidance": (2048, ["--guidance", "4"], "1.1"),
        "`--text-encoder device`": (harness.edge, ["--text-encoder", "device"], "0.8"),
    }
    outcomes, holds = [], True
    for name, (edge, flags, gib) in cases.items():
        command = draw(harness, model, harness.scratch / "large.png", edge, *flags)
        small = {"CARD_GIB": gib} if harness.is_emulated else {}
        environment = {"RUST_BACKTRACE": "0", **variables(harness, ""), **small}
        tried = harness.run([*command, "--backend", "cuda", "--steps", 1], environment)

        is_refused = tried.status == 1 and re.search(r"needs [\d.]+ GB", tried.output) is not None
        outcome = "is refused" if is_refused else "runs" if tried.status == 0 else "fails"
        holds &= is_refused if harness.is_emulated else outcome != "fails"
        outcomes.append(f"{name} {outcome}")
        if outcome != "runs":
            harness.note(f"{block(tried.output)}\n")

    where = ", on emulated GPUs of about 1 GB" if harness.is_emulated else ""
    return Result(verdict(holds), f"{'; '.join(outcomes)}{where}. A refusal is the expected error.")
