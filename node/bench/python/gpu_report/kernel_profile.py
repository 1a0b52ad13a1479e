"""Each kernel's time and the GPU's idle share while jobs wait, as CUPTI records them."""

import sys
import time
from collections import Counter
from pathlib import Path
from typing import NamedTuple

from cluster import running
from harness import FAILED, NEEDS_GPU, NOT_RUN, PASSED, Harness, Result, heading, row
from timings import CLIENTS, under_load

DURATION_S = 4
# Longer than the period at which trace.c writes its records.
FLUSH_S = 0.6
ROWS = 24
GAP_ROWS = 8
NAME_LENGTH_MAX = 90


class Record(NamedTuple):
    """A kernel or a copy, with its times in Unix nanoseconds."""

    start: int
    end: int
    name: str


def profile(harness: Harness, precision: str) -> Result:
    if harness.is_emulated:
        return NEEDS_GPU
    cupti = find_cupti()
    if cupti is None:
        return Result(NOT_RUN, "It needs CUPTI, which PyTorch brings: `pip install torch`.")

    trace = harness.logs / "trace.tsv"
    variables = {
        "CUPTI_LIBRARY": str(cupti),
        "CUDA_INJECTION64_PATH": str(harness.program("trace.so")),
        "KERNEL_TRACE": str(trace),
    }
    with running(harness, "--precision", precision, variables=variables) as cluster:
        cluster.wait_for_engines()
        cluster.generate(harness.sizes[0])
        ends = under_load(cluster, DURATION_S)
        time.sleep(FLUSH_S)

    # The last image arrives when the GPU has nothing more to do.
    ends.pop()
    records = [it for it in read(trace) if ends[0] <= it.start < ends[-1]]
    if not records:
        return Result(FAILED, f"`{cupti}` recorded no kernel.")
    return summarise(records, images=len(ends) - 1)


def find_cupti() -> Path | None:
    patterns = [(Path(folder), "nvidia/*/lib/libcupti.so.*") for folder in sys.path]
    patterns.append((Path("/usr/local"), "cuda/**/libcupti.so.*"))
    return next((path for folder, pattern in patterns for path in folder.glob(pattern)), None)


def read(trace: Path) -> list[Record]:
    # The engine was killed, perhaps within its last line.
    lines = [line.split("\t") for line in trace.read_text().split("\n")[:-1]]
    return sorted(Record(int(start), int(end), name) for start, end, name in lines)


def summarise(records: list[Record], images: int) -> Result:
    """Takes the records of so many images, in the order of their starts."""
    busy: Counter[str] = Counter()
    gaps: Counter[str] = Counter()
    busy_until, previous = records[0].start, ""
    for start, end, name in records:
        name = name[:NAME_LENGTH_MAX]
        busy[name] += end - start
        if start > busy_until:
            gaps[f"`{previous}` and `{name}`"] += start - busy_until
        busy_until, previous = max(busy_until, end), name

    span, launches = (
        busy_until - records[0].start,
        Counter(it.name[:NAME_LENGTH_MAX] for it in records),
    )

    def cost(nanoseconds: int) -> tuple[str, str]:
        return f"{nanoseconds / images / 1e6:.2f}", f"{100 * nanoseconds / span:.1f} %"

    lines = [heading("Kernel or copy", "Launches an image", "ms an image", "Share")]
    for name, spent in busy.most_common(ROWS):
        lines.append(row(f"`{name}`", f"{launches[name] / images:.0f}", *cost(spent)))
    lines += ["", heading("Idle between", "ms an image", "Share")]
    lines += [row(between, *cost(spent)) for between, spent in gaps.most_common(GAP_ROWS)]

    summary = (
        f"With {CLIENTS} clients, an image takes {span / images / 1e9:.3f} s in"
        f" {len(records) / images:.0f} launches, and the GPU is idle for {cost(gaps.total())[1]}."
    )
    return Result(PASSED, summary, "\n".join(lines))
