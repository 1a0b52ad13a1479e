"""What the parts share: the kit's files, their results, and how they run programs."""

import json
import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Any

PASSED, FAILED, NOT_RUN = "passed", "failed", "not run"
BLOCK_LINES_MAX = 60
BLOCK_COLUMNS_MAX = 500
# A process that is stuck in the driver may outlive SIGKILL, and must not hold up the report.
KILL_TIMEOUT_S = 10

# Width and height in pixels.
Size = tuple[int, int]


@dataclass
class Result:
    verdict: str
    summary: str
    # Markdown.
    details: str = ""
    # PNG files by their captions.
    images: dict[str, Path] = field(default_factory=dict)


NEEDS_GPU = Result(NOT_RUN, "It needs a real GPU.")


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

    def objects(self) -> list[dict[str, Any]]:
        """Parses the lines that are JSON objects."""
        return [json.loads(line) for line in self.output.splitlines() if line.startswith("{")]

    def json(self) -> dict[str, Any]:
        return self.checked().objects()[-1]


@dataclass
class Harness:
    kit: Path
    # Is deleted at the end.
    scratch: Path
    is_emulated: bool
    edge: int
    # Seconds for which several clients keep a cluster busy.
    load_s: float
    # Returns the model's directory, and waits if it is being generated.
    model: Callable[[], Path]
    # Whether the model has random weights.
    is_generated: bool
    # The current part's folder, which keeps the output of every program.
    logs: Path = Path()
    # What the current part has found so far, in Markdown. It survives a failure.
    notes: list[str] = field(default_factory=list)
    # The median seconds of Atelier's plain requests in BF16.
    seconds: dict[Size, float] = field(default_factory=dict)

    @property
    def toy(self) -> Path:
        return self.kit / "toy/model"

    @property
    def sizes(self) -> list[Size]:
        """Returns the usual size, half of it, a portrait and twice the size."""
        edge = self.edge
        portrait = (edge * 13 // 256 * 16, edge * 19 // 256 * 16)
        return [(edge, edge), (edge // 2, edge // 2), portrait, (2 * edge, 2 * edge)]

    def program(self, name: str) -> Path:
        return self.kit / "bin" / name

    def on_gpu(self, name: str) -> list[object]:
        """Returns the command that runs a program with the libraries that a node would choose."""
        search = [] if self.is_emulated else [self.program("with_cuda")]
        return [*search, self.program(name)]

    def note(self, line: str) -> None:
        self.notes.append(line)
        print(f"  {line}", flush=True)

    def open_log(self, name: str) -> IO[str]:
        return tempfile.NamedTemporaryFile(
            "w+", errors="replace", prefix=f"{name}-", suffix=".log", dir=self.logs, delete=False
        )

    def start(
        self, command: Sequence[object], log: IO[str], variables: dict[str, str] | None = None
    ) -> subprocess.Popen[bytes]:
        """Starts a program in the kit's folder, as a process group of its own."""
        # The user's settings could make a node join another cluster.
        kept = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith("ATELIER_") or name == "ATELIER_CUDA_WITHOUT"
        }
        words = [str(word) for word in command]
        print(
            "$", *(f"{k}={v}" for k, v in (variables or {}).items()), *words, file=log, flush=True
        )
        return subprocess.Popen(
            words,
            env={**kept, **(variables or {})},
            cwd=self.kit,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )

    def run(
        self,
        command: Sequence[object],
        variables: dict[str, str] | None = None,
        poll: Callable[[], None] = lambda: None,
    ) -> Run:
        """Runs a program to its end, and calls `poll` meanwhile."""
        with self.started(command, variables) as wait:
            return wait(poll)

    @contextmanager
    def started(
        self, command: Sequence[object], variables: dict[str, str] | None = None
    ) -> Iterator[Callable[..., Run]]:
        """Starts a program, and gives the function that waits for it. Leaving kills it."""
        with self.open_log("program") as log:
            child = self.start(command, log, variables)

            def wait(poll: Callable[[], None] = lambda: None) -> Run:
                while not (ended := os.wait4(child.pid, os.WNOHANG))[0]:
                    poll()
                    time.sleep(0.05)
                child.returncode = os.waitstatus_to_exitcode(ended[1])
                log.seek(0)
                return Run(child.returncode, log.read(), ended[2].ru_maxrss << 10)

            try:
                yield wait
            finally:
                kill(child)


def kill(process: subprocess.Popen[bytes]) -> None:
    """Kills a process of `Harness.start` with its children."""
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    with suppress(subprocess.TimeoutExpired):
        process.wait(KILL_TIMEOUT_S)


def verdict(holds: bool) -> str:
    return PASSED if holds else FAILED


def block(text: str) -> str:
    """Formats the end of a program's output as a code block."""
    lines = [line[:BLOCK_COLUMNS_MAX] for line in text.strip().splitlines()[-BLOCK_LINES_MAX:]]
    return "\n".join(["````", *lines, "````"])


def row(*cells: object) -> str:
    return f"| {' | '.join(str(cell).replace('|', '/') for cell in cells)} |"


def heading(*titles: str) -> str:
    """Formats the first two lines of a table."""
    return f"{row(*titles)}\n{'|---' * len(titles)}|"


def named(size: Size) -> str:
    return f"{size[0]}×{size[1]}"


def query_gpus(fields: Iterable[str]) -> list[str]:
    """Returns a line of nvidia-smi for each GPU."""
    query = ["nvidia-smi", f"--query-gpu={','.join(fields)}", "--format=csv,noheader,nounits"]
    answer = subprocess.run(query, capture_output=True, text=True, timeout=60, check=False)
    if answer.returncode != 0:
        raise OSError(f"nvidia-smi failed: {(answer.stdout + answer.stderr).strip()}")
    return answer.stdout.splitlines()


def gpu_bytes(kind: str) -> list[int]:
    """Returns the `used` or `free` memory of each GPU; empty if nvidia-smi does not report it."""
    mebibytes = query_gpus([f"memory.{kind}"])
    return [int(it) << 20 for it in mebibytes] if all(map(str.isdigit, mebibytes)) else []
