"""Checks and times Atelier on this machine's GPU, and writes the results as they come.

A part that fails or hangs does not stop the others. Exits with 1 if any failed.
"""

import argparse
import datetime
import os
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from typing import NamedTuple

import engine_checks
import kernel_profile
import node_checks
import peers
import timings
from harness import (
    FAILED,
    NOT_RUN,
    PASSED,
    Harness,
    Result,
    block,
    heading,
    query_gpus,
    row,
)


class Part(NamedTuple):
    check: Callable[[Harness], Result]
    limit_s: float
    needs_model: bool = True


# As in docs/guides/gpu.md.
PARTS = {
    "kernels": Part(engine_checks.kernels, 300, needs_model=False),
    "parity": Part(engine_checks.parity, 300, needs_model=False),
    "toy": Part(engine_checks.toy_image, 180, needs_model=False),
    "main": Part(partial(node_checks.main_job, precision="auto"), 480),
    "main-int8": Part(partial(node_checks.main_job, precision="int8"), 480),
    "requests": Part(partial(timings.requests, precision="auto", with_kinds=True), 600),
    "profile": Part(partial(kernel_profile.profile, precision="auto"), 240),
    "model": Part(engine_checks.whole_model, 240),
    "plan": Part(engine_checks.plan, 300, needs_model=False),
    "refusals": Part(engine_checks.refusals, 300),
    "engine-kill": Part(node_checks.killed_engine, 180, needs_model=False),
    "gpus": Part(node_checks.several_gpus, 900),
    "plain": Part(partial(timings.requests, precision="auto", with_kinds=False), 420),
    "libraries": Part(peers.libraries, 120, needs_model=False),
    "eager": Part(partial(peers.diffusers, mode="eager"), 420),
    "compiled": Part(partial(peers.diffusers, mode="compiled"), 900),
    "plain-int8": Part(partial(timings.requests, precision="int8", with_kinds=False), 420),
    "profile-int8": Part(partial(kernel_profile.profile, precision="int8"), 240),
}
NAMES = list(PARTS)
SELECTIONS = {
    "default": NAMES[: NAMES.index("plain")],
    "compare": ["plain", "libraries", "eager", "compiled"],
    "int8": ["plain-int8", "profile-int8"],
}
# What the generated model takes on disk, with a cluster's copies of a ControlNet.
DISK_BYTES = 42 * 10**9


# The result of each part that has ended, and its seconds.
Results = dict[str, tuple[Result, float]]


class TimeLimit(BaseException):
    """Ends a part. It is no `Exception`, so that only `attempt` catches it."""


class Interruption(BaseException):
    """Ends the report, which unwinds so that no node outlives it. It holds the signal's number."""


def main() -> None:
    arguments = parse_arguments()
    for stop in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(stop, interrupt)

    try:
        output = new_folder(arguments.output)
        with prepared(arguments, output) as harness:
            results = run_parts(harness, arguments, output)
    except Interruption as interruption:
        print(f"interrupted; the results so far are in {arguments.output}", file=sys.stderr)
        sys.exit(128 + interruption.args[0])
    except OSError as error:
        sys.exit(f"error: {error}")

    print(f"{tally(results)}\nwrote {output / 'report.md'}")
    sys.exit(any(result.verdict == FAILED for result, _ in results.values()))


def interrupt(number: int, _: object) -> None:
    raise Interruption(number)


def new_folder(parent: Path) -> Path:
    """Makes the folder of this run's results, so that no earlier ones are replaced."""
    parent.mkdir(parents=True, exist_ok=True)
    folder = Path(tempfile.mkdtemp(prefix=time.strftime("%Y%m%d-%H%M%S-"), dir=parent))
    (folder / "logs/setup").mkdir(parents=True)
    return folder


def run_parts(harness: Harness, arguments: argparse.Namespace, output: Path) -> Results:
    header, results = describe(harness, arguments.model), Results()

    def write() -> None:
        (output / "report.md").write_text(markdown(header, results, arguments.parts, output))

    write()
    for name in arguments.parts:
        print(f"{name}:", flush=True)
        begun, result = time.monotonic(), Result(FAILED, "It was interrupted.")
        try:
            result = attempt(harness, PARTS[name], output / "logs" / name, arguments.time_scale)
        finally:
            details = "\n".join([*harness.notes, "", result.details]).strip()
            results[name] = (replace(result, details=details), time.monotonic() - begun)
            write()
        print(f"  {result.verdict} after {results[name][1]:.0f} s. {result.summary}", flush=True)
    return results


def absolute(path: str) -> Path:
    """Programs run in the kit's folder, where a relative path would name another file."""
    return Path(path).absolute()


def parse_arguments() -> argparse.Namespace:
    selections = (f"  {name}: {' '.join(parts)}" for name, parts in SELECTIONS.items())
    parser = argparse.ArgumentParser(
        prog="gpu-report",
        description=__doc__,
        epilog="\n".join(["selections and their parts:", *selections]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    option = parser.add_argument
    option("parts", nargs="*", metavar="PART", help="parts or selections [default: default]")
    option("--model", type=absolute, help="a model's directory [default: a generated one of 33 GB]")
    option(
        "--output",
        type=absolute,
        default="gpu-results",
        help="gets a new folder for each run [default: %(default)s]",
    )
    option("--scratch", type=absolute, help="the folder for temporary files [default: --output]")
    option("--edge", type=int, default=1024, help="of the usual image [default: %(default)s]")
    option("--load-seconds", type=float, default=10, help="of four clients [default: %(default)s]")
    option("--time-scale", type=float, default=1, help="multiplies each part's time limit")
    option("--emulated", action="store_true", help="for `make gpu-report` without a GPU")
    option("--kit", type=absolute, required=True, help=argparse.SUPPRESS)
    arguments = parser.parse_args()

    names = [
        name for word in arguments.parts or ["default"] for name in SELECTIONS.get(word, [word])
    ]
    arguments.parts = list(dict.fromkeys(names))
    for name in set(names) - set(PARTS):
        parser.error(f"there is no part {name}; see --help")
    if arguments.edge < 64 or arguments.edge % 32:
        parser.error(f"--edge is {arguments.edge}, expected a multiple of 32 from 64 on")
    for name in ("time_scale", "load_seconds"):
        if not 0 < getattr(arguments, name) <= 10_000:
            parser.error(f"--{name.replace('_', '-')} must be more than 0, and at most 10000")
    if arguments.model and not arguments.model.exists():
        parser.error(f"{arguments.model} does not exist")
    if not arguments.emulated and not shutil.which("nvidia-smi"):
        parser.error(
            "there is no nvidia-smi; install NVIDIA's driver, or use --gpus all in Docker."
            " Without a GPU, run `make gpu-report` in a checkout"
        )
    return arguments


@contextmanager
def prepared(arguments: argparse.Namespace, output: Path) -> Iterator[Harness]:
    """Makes the scratch folder, and starts to generate the model while the first parts run."""
    with ExitStack() as stack:
        parent = arguments.scratch or arguments.output
        parent.mkdir(parents=True, exist_ok=True)
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=parent)))
        given = arguments.model or (arguments.kit / "toy/model" if arguments.emulated else None)
        model = given or scratch / "model"
        harness = Harness(
            kit=arguments.kit,
            scratch=scratch,
            is_emulated=arguments.emulated,
            edge=arguments.edge,
            load_s=arguments.load_seconds,
            model=lambda: model,
            is_generated=given is None,
            logs=output / "logs/setup",
        )
        if given or not any(PARTS[name].needs_model for name in arguments.parts):
            yield harness
            return

        free = shutil.disk_usage(scratch).free
        if free < DISK_BYTES:
            sys.exit(
                f"error: the generated model needs {DISK_BYTES / 1e9:.0f} GB, and {parent} has"
                f" {free / 1e9:.0f} GB free; use --scratch or --model"
            )
        command = [harness.program("checkpoint"), "generate", "--outliers", model]
        wait = cache(stack.enter_context(harness.started(command)))

        def with_real_tokenizer() -> Path:
            wait().checked()
            shutil.rmtree(model / "tokenizer")
            shutil.copytree(harness.kit / "tokenizer", model / "tokenizer")
            return model

        harness.model = cache(with_real_tokenizer)
        yield harness


def attempt(harness: Harness, part: Part, logs: Path, time_scale: float) -> Result:
    def expire(*_: object) -> None:
        raise TimeLimit

    logs.mkdir()
    harness.logs, harness.notes = logs, []
    limit_s = part.limit_s * time_scale
    signal.signal(signal.SIGALRM, expire)
    try:
        signal.setitimer(signal.ITIMER_REAL, limit_s)
        try:
            result = part.check(harness)
        finally:
            signal.setitimer(signal.ITIMER_REAL, 0)
    except TimeLimit:
        summary = f"It did not end within {limit_s:g} s; `--time-scale` allows more."
        result = Result(FAILED, summary, last_lines(logs))
    except Exception as error:  # noqa: BLE001 - whatever stops a part belongs in the report
        summary = "It stopped: " + str(error).partition("\n")[0]
        result = Result(FAILED, summary, f"{block(traceback.format_exc())}\n\n{last_lines(logs)}")
    return result


def last_lines(logs: Path) -> str:
    """Returns the end of the logs that were written last."""
    latest = sorted(logs.glob("*.log"), key=os.path.getmtime)[-3:]
    return "\n\n".join(f"`{it.name}`:\n\n{block(it.read_text(errors='replace'))}" for it in latest)


def describe(harness: Harness, model: Path | None) -> str:
    version = (harness.kit / "VERSION").read_text().strip()
    lines = [f"{datetime.date.today()}, Atelier {version}, {len(os.sched_getaffinity(0))} cores."]
    if harness.is_emulated:
        lines.append(
            "**There is no GPU here.** Kernels run on the emulator and nodes on the CPU, with"
            f" {f'`{model}`' if model else 'the toy'}. No time says anything of a GPU."
        )
        return "\n".join(lines)

    lines.append(f"Model: `{model}`." if model else "The model has generated weights.")
    gpus = query_gpus(["name", "memory.total", "compute_cap", "driver_version", "power.limit"])
    search = harness.run([harness.program("with_cuda"), "true"]).output.splitlines()[1:]
    columns = "GPU, MiB, compute capability, driver, watts:"
    return "\n".join([*lines, "", block("\n".join([columns, *gpus, "", *search]))])


def tally(results: Results) -> str:
    verdicts = [result.verdict for result, _ in results.values()]
    counts = ", ".join(f"{verdicts.count(it)} {it}" for it in (PASSED, FAILED, NOT_RUN))
    return f"{counts}, in {sum(seconds for _, seconds in results.values()):.0f} s."


def markdown(header: str, results: Results, parts: list[str], output: Path) -> str:
    lines = ["# GPU report", "", header, "", tally(results), ""]
    lines.append(heading("Part", "Verdict", "Seconds", "Result"))
    for name, (result, seconds) in results.items():
        verdict = f"**{FAILED}**" if result.verdict == FAILED else result.verdict
        lines.append(row(name, verdict, f"{seconds:.0f}", result.summary))
    lines += [row(name, "no result yet", "", "") for name in parts if name not in results]

    for name, (result, _) in results.items():
        if result.details or result.images:
            lines += ["", f"## {name}", "", result.details]
        for caption, path in result.images.items():
            lines += ["", f"{caption}:", "", f"![{caption}]({path.relative_to(output)})"]
    return "\n".join([*lines, ""])


if __name__ == "__main__":
    main()
