"""Times whole requests at the client, through three nodes of which one has an engine."""

import statistics
import time
from concurrent.futures import ThreadPoolExecutor

import pixels
from cluster import Cluster, Generated, Json, new_prompt, running
from harness import PASSED, Harness, Result, Size, heading, named, row

CLIENTS = 4
# Requests that follow the first of their kind: so many, unless they take longer than this together.
REPEATS, REPEATS_S = 7, 2.5


def requests(harness: Harness, precision: str, with_kinds: bool) -> Result:
    usual = harness.sizes[0]
    with running(harness, "--precision", precision) as cluster:
        cluster.wait_for_engines()
        first = cluster.generate(usual)
        startup = time.perf_counter() - cluster.started_at
        harness.note(f"Class `{cluster.classes()[0]}`.")
        harness.note(f"The first image came {startup:.1f} s after the start.\n")
        harness.note(heading("Request", "First, s", "Median of the next, s", "Of it in the engine"))

        medians = {usual: measure(cluster, named(usual), usual, {}, first.seconds)}
        loaded = seconds_per_image(cluster, harness.load_s)
        harness.note(row(f"{named(usual)}, {CLIENTS} clients", "", f"{loaded:.3f} an image", ""))
        medians |= {size: measure(cluster, named(size), size, {}) for size in harness.sizes[1:]}
        if precision == "auto":
            harness.seconds = medians

        for name, fields in kinds(cluster, first.png).items() if with_kinds else []:
            measure(cluster, name, usual, fields)

    summary = (
        f"{named(usual)} takes {medians[usual]:.3f} s, and {loaded:.3f} s an image with"
        f" {CLIENTS} clients. The first image came after {startup:.1f} s."
    )
    return Result(PASSED, summary)


def kinds(cluster: Cluster, png: bytes) -> dict[str, Json]:
    """Gives the cluster the files that each kind of job needs, and returns its fields."""
    harness = cluster.harness
    for kind in ("lora", "controlnet"):
        file = cluster.directory / f"{kind}.safetensors"
        generate = [harness.program("checkpoint"), f"generate-{kind}", file]
        harness.run([*generate, "--model", harness.model()]).checked()
        cluster.cli(kind, "add", f"generated-{kind}", file)

    image, mask = (
        cluster.json("POST", "/api/v1/artifacts", file)["digest"]
        for file in (png, pixels.right_half(harness.edge))
    )
    return {
        "A prompt of 100 words": {"prompt": "a cat on a blue background, " * 17},
        "img2img at 0.6": {"image": image, "strength": 0.6},
        "Inpainting": {"image": image, "mask": mask, "strength": 1},
        "Guidance": {"guidance": 3, "negative_prompt": "blurry"},
        "A LoRA of rank 32": {"loras": [{"name": "generated-lora", "weight": 0.8}]},
        "A lite ControlNet": {"control": "generated-controlnet", "control_image": image},
        "Upscaling by 1.5": {"upscale": 1.5},
    }


def measure(
    cluster: Cluster, name: str, size: Size, fields: Json, first_s: float | None = None
) -> float:
    """Adds the row of a kind of request, and returns its median."""

    def generate() -> Generated:
        prompt = fields.get("prompt", "") + new_prompt()
        return cluster.generate(size, **{**fields, "prompt": prompt})

    first_s = first_s or generate().seconds
    runs = [generate()]
    while len(runs) < REPEATS and sum(run.seconds for run in runs) < REPEATS_S:
        runs.append(generate())

    whole = statistics.median(run.seconds for run in runs)
    # Not every finished job has the engine's time.
    engine_ms = [run.job["engine_ms"] for run in runs if "engine_ms" in run.job]
    in_engine = f"{statistics.median(engine_ms) / 1000:.3f}" if engine_ms else ""
    cluster.harness.note(row(name, f"{first_s:.3f}", f"{whole:.3f}", in_engine))
    return whole


def seconds_per_image(cluster: Cluster, duration_s: float, clients: int = CLIENTS) -> float:
    ends = under_load(cluster, duration_s, clients)
    return (ends[-1] - ends[0]) / 1e9 / (len(ends) - 1)


def under_load(cluster: Cluster, duration_s: float, clients: int = CLIENTS) -> list[int]:
    """Keeps the cluster busy, and returns when each image arrived, in Unix nanoseconds."""
    deadline = time.monotonic() + duration_s

    def client() -> list[int]:
        ends: list[int] = []
        while not ends or time.monotonic() < deadline:
            cluster.generate(cluster.harness.sizes[0])
            ends.append(time.time_ns())
        return ends

    # Not in a `with`, which would wait for the clients of a cluster that hangs.
    pool = ThreadPoolExecutor(clients)
    futures = [pool.submit(client) for _ in range(clients)]
    pool.shutdown(wait=False)
    return sorted(end for future in futures for end in future.result())
