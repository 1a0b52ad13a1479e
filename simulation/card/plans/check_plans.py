"""Checks that the real cuDNN plans the engine's graphs, with engines that the startup checks run.

A cuDNN engine is a family of kernels. cuDNN chooses one by the shapes and the GPU, so a startup
check at the wrong shapes proves nothing about a job. `make card` records the graphs and runs
this, with cuDNN, NVRTC and stub_driver.c on the library path. No GPU is used.
"""

import argparse
import sys
from pathlib import Path

from cudnn_planner import NoPlan, Planner
from gpu_properties import GPUS, Gpu
from recorded_graphs import OPERATIONS, Descriptor, describe, operation, read_graphs


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("startup", type=Path, help="the CARD_GRAPHS file of startup alone")
    parser.add_argument("jobs", type=Path, help="the CARD_GRAPHS file of jobs")
    parser.add_argument("--verbose", action="store_true", help="print the engine of each graph")
    arguments = parser.parse_args()
    startup, jobs = read_recording(arguments.startup), read_recording(arguments.jobs)
    failures = [failure for gpu in GPUS for failure in check(gpu, startup, jobs, arguments.verbose)]
    for failure in failures:
        print(f"FAILED: {failure}")
    return 1 if failures else 0


def read_recording(path: Path) -> list[Descriptor]:
    """Exits unless every operation was recorded, since the check would then pass vacuously."""
    graphs = read_graphs(path) if path.exists() else []
    if missing := set(OPERATIONS.values()) - set(map(operation, graphs)):
        sys.exit(f"{path} has no {' or '.join(sorted(missing))}; the engine did not use cuDNN")
    return graphs


def check(gpu: Gpu, startup: list[Descriptor], jobs: list[Descriptor], verbose: bool) -> list[str]:
    """Prints a summary for one GPU, and returns its failures."""
    planner, failures = Planner(gpu.properties()), []
    checked: dict[str, set[int]] = {name: set() for name in OPERATIONS.values()}
    graphs = list(dict.fromkeys(startup + jobs))
    for graph in graphs:
        label, engines = f"{gpu.name}, {describe(graph)}", checked[operation(graph)]
        try:
            engine = planner.choose_engine(graph)
        except NoPlan as error:
            failures.append(f"{label}: no plan ({error})")
            continue
        if verbose:
            print(f"{label}: engine {engine}{' at startup' if graph in startup else ''}")
        if graph in startup:
            engines.add(engine)
        elif engine not in engines:
            failures.append(f"{label}: no startup check runs engine {engine}")
    summary = ", ".join(f"{name} {sorted(engines)}" for name, engines in checked.items())
    print(f"{gpu.name}: {len(graphs)} graphs; engines checked at startup: {summary}", flush=True)
    return failures


if __name__ == "__main__":
    sys.exit(main())
