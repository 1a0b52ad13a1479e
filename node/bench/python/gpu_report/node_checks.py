"""The parts that kill nodes and engines, and the one that selects GPUs."""

import os
import signal
import time
from collections.abc import Callable
from pathlib import Path

from cluster import Cluster, Generated, Json, running
from harness import (
    FAILED,
    NEEDS_GPU,
    NOT_RUN,
    Harness,
    Result,
    gpu_bytes,
    heading,
    row,
    verdict,
)
from timings import seconds_per_image

# "An orange cat sits on a windowsill in an old town, with falling snow and red lanterns outside."
PROMPT = "一只橘猫坐在古镇的窗台上，窗外飘着雪，挂着红灯笼"
# Of all steps of the job.
KILLED_AFTER_SHARE = 3 / 8
# What two engines in BF16 take.
TWO_ENGINES_BYTES = 60 * 10**9
# A CUDA context alone takes more than this.
ENGINE_BYTES_MIN = 100 << 20


def main_job(harness: Harness, precision: str) -> Result:
    """Runs one job undisturbed, then kills its worker midway: without checkpoints, and with them."""
    # With one engine, the job waits until its worker has started again.
    has_room = harness.is_emulated or sum(gpu_bytes("free")[:1]) >= TWO_ENGINES_BYTES
    engines = 2 if has_room else 1
    size, fields = harness.sizes[0], job_fields(harness, harness.model())

    with running(harness, "--precision", precision, engines=engines) as cluster:
        cluster.wait_for_engines()
        first_start_s = time.perf_counter() - cluster.started_at
        classes = set(cluster.classes())
        harness.note(f"{engines} of three nodes have an engine: `{'`, `'.join(classes)}`.")
        if precision == "int8" and not all("-int8" in it for it in classes):
            return Result(FAILED, "The engines do not compute in INT8; their log says why.")

        expected = cluster.generate(size, **fields)
        runs = {"Worker killed": with_killed_worker(cluster, fields)}

    # Fast steps get no checkpoints by default.
    flags = ["--precision", precision, "--set", "jobs.checkpoint_steps=1"]
    with running(harness, *flags, engines=engines) as cluster:
        cluster.wait_for_engines()
        second_start_s = time.perf_counter() - cluster.started_at
        runs[f"Worker killed, `{flags[-1]}`"] = last = with_killed_worker(cluster, fields)

    harness.note(
        f"They were ready after {first_start_s:.1f} s, and again {second_start_s:.1f} s.\n"
    )
    harness.note(heading("Job", "Seconds", "Nodes", "Resumed after step", "Same bytes"))
    harness.note(row("Undisturbed", f"{expected.seconds:.2f}", expected.job["node"], "", ""))
    for name, run in runs.items():
        nodes = ", ".join(str(lease["node"]) for lease in leases(run.job))
        is_same = "yes" if run.equals(expected) else "**no**"
        harness.note(row(name, f"{run.seconds:.2f}", nodes, resumed_step(run.job), is_same))

    images = {"The undisturbed image": harness.logs / "expected.png"}
    images["The undisturbed image"].write_bytes(expected.png)
    others = [run.png for run in runs.values() if not run.equals(expected)]
    for number, png in enumerate(others):
        (harness.logs / f"other-{number}.png").write_bytes(png)

    step = resumed_step(last.job)
    summary = (
        f"{len(others)} of {len(runs)} runs with a killed worker gave other bytes."
        f" With checkpoints, the job {f'resumed after step {step}' if step else 'did not resume'}."
    )
    return Result(verdict(not others and step > 0), summary, images=images)


def job_fields(harness: Harness, model: Path) -> Json:
    """Returns a job that is still running when the signal arrives, however fast its steps are."""
    is_toy = model == harness.toy
    # A step of a full-size model takes a CPU up to a minute.
    steps = (8 if is_toy else 4) if harness.is_emulated else 16
    return {"prompt": PROMPT, "steps": steps, "count": 16 if is_toy else 1}


def with_killed_worker(cluster: Cluster, fields: Json) -> Generated:
    def kill(node: int) -> None:
        cluster.kill(node)
        if cluster.engines == 1:
            cluster.start(node)

    return disturbed(cluster, fields, kill)


def disturbed(cluster: Cluster, fields: Json, disturb: Callable[[int], None]) -> Generated:
    """Runs a job, and passes its worker to `disturb` midway."""
    begun = time.perf_counter()
    job, is_disturbed = cluster.submit(cluster.harness.sizes[0], **fields), False
    for event in cluster.follow(job):
        job, progress = event["job"], event["progress"] or {}
        if is_disturbed or progress.get("stage") != "denoise":
            continue
        done = progress["image"] * job["steps"] + progress["step"]
        if done >= KILLED_AFTER_SHARE * job["steps"] * job["count"]:
            disturb(job["node"])
            is_disturbed = True

    generated = cluster.download(cluster.json("GET", f"/api/v1/jobs/{job['id']}"), begun)
    if len(leases(generated.job)) < 2:
        raise RuntimeError("the job ended before its worker could be killed")
    return generated


def leases(job: Json) -> list[Json]:
    return job.get("lease_history") or [{"node": job["node"]}]


def resumed_step(job: Json) -> int:
    lease = leases(job)[-1]
    return lease.get("resumed_image", 0) * job["steps"] + lease.get("resumed_step", 0)


def killed_engine(harness: Harness) -> Result:
    fields = job_fields(harness, harness.toy)
    with running(harness, nodes=1, model=harness.toy) as cluster:
        cluster.wait_for_engines()
        expected = cluster.generate(harness.sizes[0], **fields)
        [engine] = cluster.engine_pids(1)
        generated = disturbed(cluster, fields, lambda _: os.kill(engine, signal.SIGKILL))
        has_survived = cluster.processes[1].poll() is None

    is_same = generated.equals(expected)
    summary = (
        f"The node {'survived' if has_survived else 'ended'}, and the toy's job gave"
        f" {'the same' if is_same else 'another'} image."
    )
    return Result(verdict(has_survived and is_same), summary)


def several_gpus(harness: Harness) -> Result:
    if harness.is_emulated:
        return NEEDS_GPU
    idle = gpu_bytes("used")
    if len(idle) < 2 or "CUDA_VISIBLE_DEVICES" in os.environ:
        return Result(NOT_RUN, "It needs two GPUs or more, and CUDA_VISIBLE_DEVICES unset.")

    cases: list[tuple[str, str, dict[str, str], list[int]]] = [
        ("`--device auto`", "auto", {}, list(range(len(idle)))),
        ("`--device cuda:1`", "cuda:1", {}, [1]),
        ("`CUDA_VISIBLE_DEVICES=1`", "auto", {"CUDA_VISIBLE_DEVICES": "1"}, [1]),
    ]
    harness.note(heading("Node", "GPUs expected", "GPUs in use", "Engines", "Seconds an image"))
    holds = True
    for name, devices, variables, expected in cases:
        with running(harness, nodes=1, devices=devices, variables=variables) as cluster:
            cluster.wait_for_engines(len(expected))
            now = gpu_bytes("used")
            used = [gpu for gpu, before in enumerate(idle) if now[gpu] - before > ENGINE_BYTES_MIN]
            engines = len(cluster.engine_pids(1))
            seconds = seconds_per_image(cluster, harness.load_s, clients=4 * len(expected))
        holds &= used == expected and engines == len(expected)
        harness.note(row(name, expected, used, engines, f"{seconds:.3f}"))
    return Result(
        verdict(holds), f"Three ways to select among {len(idle)} GPUs, an engine on each."
    )
