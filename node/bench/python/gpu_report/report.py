"""Runs the checklist of docs/guides/gpu.md for `make gpu-report`, and writes one Markdown file.

A check that fails does not stop the others. Exits with 1 if any failed.
"""

import argparse
import base64
import datetime
import sys
import tempfile
import traceback
from collections.abc import Callable
from pathlib import Path

import engine_checks
import node_checks
from harness import FAILED, NOT_RUN, PASSED, Harness, Result, block, run

Check = Callable[[Harness], Result]


def unload_driver(_: Harness) -> Result:
    return Result(NOT_RUN, "It needs root and would end every program that uses the GPU.")


# Numbered as in docs/guides/gpu.md.
CHECKLIST: list[tuple[str, Check]] = [
    ("1. Kernels", engine_checks.kernels),
    ("1. Parity", engine_checks.parity),
    ("2. An image", engine_checks.image),
    ("2. An image in INT8", engine_checks.int8),
    ("2. The weights' sanity check", engine_checks.sanity),
    ("3. Determinism", engine_checks.determinism),
    ("3. Speed in BF16 and INT8, beside diffusers", engine_checks.speed),
    ("4. The plan, stage by stage", engine_checks.footprint),
    ("4. The plan, in INT8", engine_checks.int8_footprint),
    ("4. The plan, for a whole image", engine_checks.peak),
    ("5. Loading", engine_checks.loading),
    ("6. Profile", engine_checks.profile),
    ("7. Requests that may not fit", engine_checks.refusals),
    ("7. A killed engine", node_checks.killed_engine),
    ("7. An unloaded driver", unload_driver),
    ("8. Several GPUs", node_checks.several_gpus),
]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--model", type=Path, required=True)
    parser.add_argument("--programs", type=Path, required=True, help="has examples/draw")
    parser.add_argument("--output", type=Path, required=True)
    parser.add_argument("--emulated", action="store_true")
    parser.add_argument("--generated", action="store_true", help="the model has random weights")
    parser.add_argument("--edge", type=int, default=1024, help="of the model's images, in pixels")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as scratch:
        harness = Harness(
            arguments.model, arguments.programs, Path(scratch), arguments.emulated, arguments.edge
        )
        harness.is_generated = arguments.generated
        results = {title: attempt(title, check, harness) for title, check in CHECKLIST}
        arguments.output.write_text(markdown(harness, results))
    print(f"{tally(results)}\nwrote {arguments.output}")
    sys.exit(any(result.verdict == FAILED for result in results.values()))


def attempt(title: str, check: Check, harness: Harness) -> Result:
    print(f"{title}: ", end="", flush=True)
    try:
        result = check(harness)
    except Exception as error:  # noqa: BLE001 - whatever stops a check belongs in the report
        summary = str(error).partition("\n")[0]
        result = Result(FAILED, f"The check stopped: {summary}", block(traceback.format_exc()))
    print(f"{result.verdict}. {result.summary}", flush=True)
    return result


def tally(results: dict[str, Result]) -> str:
    verdicts = [result.verdict for result in results.values()]
    return ", ".join(f"{verdicts.count(it)} {it}" for it in (PASSED, FAILED, NOT_RUN)) + "."


def markdown(harness: Harness, results: dict[str, Result]) -> str:
    commit = run(["git", "describe", "--always", "--dirty"]).output.strip()
    lines = ["# GPU report", "", f"{datetime.date.today()}, commit {commit}. {tally(results)}", ""]
    if harness.is_emulated:
        lines += [
            "**There is no GPU here. The checks ran on the emulator, and nothing was timed.**",
            "The emulator cannot compute a full-size model, so only the toy generated images.",
        ]
    else:
        query = "--query-gpu=name,memory.total,compute_cap,driver_version"
        gpus = run(["nvidia-smi", query, "--format=csv"]).output
        lines += [f"Model: `{harness.model}`.", "", block(gpus)]
    lines += ["", "| Item | Verdict | Result |", "|---|---|---|"]
    for title, result in results.items():
        verdict = f"**{FAILED}**" if result.verdict == FAILED else result.verdict
        lines.append(f"| {title} | {verdict} | {result.summary.replace('|', '/')} |")
    # The images are embedded, at the end, so that the report is one file and stays readable.
    embedded = []
    for title, result in results.items():
        if result.details or result.images:
            lines += ["", f"## {title}", "", result.details]
        for caption, path in result.images.items():
            lines += ["", f"{caption}:", "", f"![{caption}][{path.stem}]"]
            data = base64.b64encode(path.read_bytes()).decode()
            embedded.append(f"[{path.stem}]: data:image/png;base64,{data}")
    return "\n".join([*lines, "", *embedded, ""])


if __name__ == "__main__":
    main()
