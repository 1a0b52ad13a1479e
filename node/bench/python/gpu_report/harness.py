"""What the checks share: their result, and how they run programs and watch GPUs."""

import json
import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[4]
TOY = ROOT / "node/diffusion/toy/model"
PROMPT = "a cat on a blue background"
PASSED, FAILED, NOT_RUN = "passed", "failed", "not run"
# A program that runs longer is killed, so that a hung GPU still gets its report.
TIMEOUT_S = 2 * 3600
BLOCK_LINES_MAX = 80


@dataclass
class Result:
    verdict: str
    summary: str
    # Markdown.
    details: str = ""
    # PNG files by their captions.
    images: dict[str, Path] = field(default_factory=dict)


@dataclass
class Run:
    """A program that has ended."""

    status: int
    # Standard output and standard error.
    output: str
    resident_bytes_max: int

    def checked(self) -> "Run":
        if self.status != 0:
            raise RuntimeError(f"a program ended with status {self.status}\n{self.output}")
        return self

    def json(self) -> dict[str, Any]:
        """Parses the last line that is a JSON object."""
        lines = self.checked().output.splitlines()
        return json.loads([line for line in lines if line.startswith("{")][-1])


@dataclass
class Harness:
    model: Path
    programs: Path
    scratch: Path
    is_emulated: bool
    edge: int
    # Whether the model has random weights.
    is_generated: bool = False

    def draw_command(self, model: Path, name: str, edge: int, *flags: object) -> list[object]:
        """Returns the command that generates `name`.png in the scratch directory."""
        command: list[object] = [self.programs / "examples/draw", "--model", model, "--json"]
        command += ["--prompt", PROMPT, "--seed", 7, "--width", edge, "--height", edge, *flags]
        return [*command, "-o", self.scratch / f"{name}.png"]


def verdict(holds: bool) -> str:
    return PASSED if holds else FAILED


def block(text: str) -> str:
    """Formats the end of a program's output as a code block."""
    return "\n".join(["```", *text.strip().splitlines()[-BLOCK_LINES_MAX:], "```"])


def run(
    command: Sequence[object],
    variables: dict[str, str] | None = None,
    poll: Callable[[], None] = lambda: None,
) -> Run:
    """Runs a program to its end, and calls `poll` meanwhile."""
    words, environment = [str(word) for word in command], {**os.environ, **(variables or {})}
    deadline = time.monotonic() + TIMEOUT_S
    with tempfile.TemporaryFile("w+", errors="replace") as log:
        try:
            child = subprocess.Popen(words, env=environment, stdout=log, stderr=log)
        except FileNotFoundError:
            return Run(127, f"{words[0]} was not found", 0)
        while True:
            pid, status, usage = os.wait4(child.pid, os.WNOHANG)
            if pid != 0:
                break
            if time.monotonic() > deadline:
                child.kill()
            poll()
            time.sleep(0.05)
        child.returncode = os.waitstatus_to_exitcode(status)
        log.seek(0)
        return Run(child.returncode, log.read(), usage.ru_maxrss << 10)


def used_gpu_bytes() -> list[int]:
    """Returns the memory in use on each GPU; empty if nvidia-smi does not report it."""
    query = run(["nvidia-smi", "--query-gpu=memory.used", "--format=csv,noheader,nounits"])
    words = query.output.split()
    return [int(word) << 20 for word in words] if all(map(str.isdigit, words)) else []
