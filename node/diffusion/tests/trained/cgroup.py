"""Memory cgroups for child processes. As a script, exits with 77 if none can be created."""

import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

EXIT_TIMEOUT_S = 60


@dataclass(frozen=True)
class Controller:
    """The file names of one version of the memory controller."""

    limit: str
    peak: str
    events: str
    no_swap: str


V1 = Controller(
    "memory.limit_in_bytes", "memory.max_usage_in_bytes", "memory.oom_control", "memory.swappiness"
)
V2 = Controller("memory.max", "memory.peak", "memory.events", "memory.swap.max")


@dataclass(frozen=True)
class Cgroup:
    path: Path
    controller: Controller

    def command(self, *arguments: str | Path) -> list[str | Path]:
        """Returns a command that joins the group before the program starts, under the same pid."""
        return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', self.path / "cgroup.procs", *arguments]

    def set_limit(self, limit_bytes: int) -> None:
        (self.path / self.controller.limit).write_text(str(limit_bytes))

    def peak_bytes(self) -> int:
        """Includes the page cache."""
        return int((self.path / self.controller.peak).read_text())

    def oom_kills(self) -> int:
        lines = (self.path / self.controller.events).read_text().splitlines()
        return int(dict(line.split() for line in lines)["oom_kill"])

    def remove(self) -> None:
        """Waits for the last process, since an engine exits shortly after its node."""
        deadline = time.monotonic() + EXIT_TIMEOUT_S
        while (self.path / "cgroup.procs").read_text() and time.monotonic() < deadline:
            time.sleep(0.1)
        self.path.rmdir()


@contextlib.contextmanager
def limited(name: str, limit_bytes: int) -> Iterator[Cgroup]:
    """Creates a group with a memory limit and without swap."""
    parent, controller = find_parent()
    group = Cgroup(parent / f"atelier-{os.getpid()}-{name}", controller)
    group.path.mkdir()
    try:
        group.set_limit(limit_bytes)
        if (no_swap := group.path / controller.no_swap).exists():
            no_swap.write_text("0")
        yield group
    finally:
        group.remove()


def find_parent() -> tuple[Path, Controller]:
    lines = Path("/proc/self/cgroup").read_text().splitlines()
    own = {names: path.lstrip("/") for _, names, path in (line.split(":", 2) for line in lines)}
    if "memory" in own:
        return Path("/sys/fs/cgroup/memory", own["memory"]), V1
    # In version 2, a group with processes cannot limit its children, so the new one is a sibling.
    return Path("/sys/fs/cgroup", Path(own.get("", "")).parent), V2


if __name__ == "__main__":
    try:
        with limited("probe", 100_000_000) as group:
            subprocess.run(group.command("true"), check=True)
            group.peak_bytes()
    except (OSError, subprocess.CalledProcessError) as error:
        print(f"cannot use a memory cgroup: {error}", file=sys.stderr)
        sys.exit(77)
