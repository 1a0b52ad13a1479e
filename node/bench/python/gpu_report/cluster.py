"""A private cluster on loopback, and a client of its HTTP API."""

import http.client
import itertools
import json
import os
import re
import select
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness import KILL_TIMEOUT_S, Harness, Size, kill

Json = dict[str, Any]

JSON = "application/json"
SEED = 7
# Numbers the prompts, so that none comes from an engine's cache.
PROMPTS = itertools.count(1)


@dataclass
class Generated:
    job: Json
    # The first image.
    png: bytes
    # From the POST to the downloaded PNG.
    seconds: float

    def equals(self, other: "Generated") -> bool:
        digests = [[image["digest"] for image in it.job["images"]] for it in (self, other)]
        return self.png == other.png and digests[0] == digests[1]


class Cluster:
    """Nodes 1 to `engines` generate images. Clients talk to the last node."""

    def __init__(
        self,
        harness: Harness,
        nodes: int,
        engines: int,
        flags: Sequence[object],
        variables: dict[str, str],
    ) -> None:
        self.harness, self.engines, self.flags, self.variables = harness, engines, flags, variables
        self.directory = Path(tempfile.mkdtemp(dir=harness.scratch))
        ports = iter(free_ports(2 * nodes))
        self.http_ports = {node: next(ports) for node in range(1, nodes + 1)}
        self.grpc_ports = {node: next(ports) for node in range(1, nodes + 1)}
        self.gateway = nodes
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.logs: dict[int, Path] = {}
        self.started_at = time.perf_counter()

    def start(self, node: int) -> None:
        peers = ",".join(f"{it}=http://127.0.0.1:{port}" for it, port in self.grpc_ports.items())
        command: list[object] = [self.harness.program("atelierd"), "start", "--node", node]
        command += ["--peers", peers, "--data", self.directory / str(node)]
        command += ["--http", f"127.0.0.1:{self.http_ports[node]}"]
        command += ["--grpc", f"127.0.0.1:{self.grpc_ports[node]}"]
        command += self.flags if node <= self.engines else ["--no-engine"]

        # Compiled kernels outlive the cluster, so that only the first one waits for them.
        cache = self.harness.scratch / f"cache-{node}"
        caches = {"XDG_CACHE_HOME": str(cache), "CUDA_CACHE_PATH": str(cache / "driver")}
        with self.harness.open_log(f"node-{node}") as log:
            self.processes[node] = self.harness.start(command, log, {**caches, **self.variables})
        self.logs[node] = Path(log.name)

    def kill(self, node: int) -> None:
        """Kills a node and its engines with SIGKILL."""
        engines = self.engine_pids(node)
        kill(self.processes.pop(node))
        # An engine has a process group of its own, and holds its memory until its threads end.
        deadline = time.monotonic() + KILL_TIMEOUT_S
        for pid in engines:
            with suppress(OSError):
                os.kill(pid, signal.SIGKILL)
                while len(os.listdir(f"/proc/{pid}/task")) > 1 and time.monotonic() < deadline:
                    time.sleep(0.01)

    def engine_pids(self, node: int) -> list[int]:
        parent, children = f"\nPPid:\t{self.processes[node].pid}\n", []
        for pid in filter(str.isdigit, os.listdir("/proc")):
            with suppress(OSError):
                if parent in Path("/proc", pid, "status").read_text(errors="replace"):
                    children.append(int(pid))
        return children

    def check_nodes(self) -> None:
        for node, process in list(self.processes.items()):
            if process.poll() is not None:
                raise RuntimeError(f"node {node} ended with status {process.returncode}")

    def wait_for_engines(self, each: int = 1) -> None:
        """Waits until the nodes have so many engines, and the cluster gives jobs to all of them."""

        def is_ready() -> bool:
            logs = [self.logs[node].read_text() for node in range(1, self.engines + 1)]
            # A node would try again and again.
            if failure := re.search("(engine did not start|engine is unfit).*", "".join(logs)):
                raise RuntimeError(failure[0])
            if any(log.count("engine ready") < each for log in logs):
                return False
            with suppress(OSError):
                return self.has_every_feature() and len(self.classes()) == self.engines
            return False

        while not is_ready():
            self.check_nodes()
            time.sleep(0.01)

    def has_every_feature(self) -> bool:
        """A new cluster takes jobs before it has raised its level, but does not record their leases."""
        cluster = self.json("GET", "/api/v1/cluster")
        return cluster["features"] >= max(member["features"] for member in cluster["members"])

    def classes(self) -> list[str]:
        """Returns the determinism class of each node that takes jobs."""
        members = self.json("GET", "/api/v1/cluster")["members"]
        return [it["engine"] for it in members if it["alive"] and it["slots"] and it["engine"]]

    def request(self, method: str, path: str, body: Json | bytes | None = None) -> bytes:
        connection = http.client.HTTPConnection("127.0.0.1", self.http_ports[self.gateway])
        with closing(connection):
            if isinstance(body, dict):
                connection.request(method, path, json.dumps(body), {"Content-Type": JSON})
            else:
                connection.request(method, path, body)
            # A job whose only worker has died would wait for ever.
            while not select.select([connection.sock], [], [], 1)[0]:
                self.check_nodes()
            response = connection.getresponse()
            content = response.read()
        if response.status >= 300:
            raise OSError(f"{method} {path} got {response.status}: {content.decode()}")
        return content

    def json(self, method: str, path: str, body: Json | bytes | None = None) -> Json:
        return json.loads(self.request(method, path, body))

    def cli(self, *words: object) -> None:
        endpoint = f"http://127.0.0.1:{self.grpc_ports[self.gateway]}"
        self.harness.run(
            [self.harness.program("atelier"), *words, "--endpoints", endpoint]
        ).checked()

    def submit(self, size: Size, **fields: object) -> Json:
        """Submits a job, with a new prompt unless `fields` has one."""
        usual = {"prompt": new_prompt(), "seed": SEED, "width": size[0], "height": size[1]}
        return self.json("POST", "/api/v1/jobs", {**usual, **fields})

    def generate(self, size: Size, **fields: object) -> Generated:
        begun = time.perf_counter()
        return self.download(self.submit(size, wait=True, **fields), begun)

    def follow(self, job: Json) -> Iterator[Json]:
        """Yields the data of a job's events, until it has ended."""
        connection = http.client.HTTPConnection("127.0.0.1", self.http_ports[self.gateway])
        with closing(connection):
            connection.request("GET", f"/api/v1/jobs/{job['id']}/events")
            for line in connection.getresponse():
                if line.startswith(b"data:"):
                    yield json.loads(line.removeprefix(b"data:"))

    def download(self, job: Json, begun: float) -> Generated:
        if job["phase"] != "succeeded":
            raise RuntimeError(f"a job is {job['phase']}: {job['error']}\n{json.dumps(job)}")
        png = self.request("GET", job["images"][0]["url"])
        return Generated(job, png, time.perf_counter() - begun)


@contextmanager
def running(
    harness: Harness,
    *flags: object,
    nodes: int = 3,
    engines: int = 1,
    model: Path | None = None,
    devices: str = "cuda:0",
    variables: dict[str, str] | None = None,
) -> Iterator[Cluster]:
    """Starts a cluster. Beside the emulator, which is too slow for jobs, its engines use the CPU."""
    backend = ["cpu"] if harness.is_emulated else ["cuda", "--device", devices]
    flags = ("--model", model or harness.model(), "--backend", *backend, *flags)
    cluster = Cluster(harness, nodes, engines, flags, variables or {})
    try:
        for node in range(1, nodes + 1):
            cluster.start(node)
        yield cluster
    finally:
        for node in list(cluster.processes):
            cluster.kill(node)
        shutil.rmtree(cluster.directory, ignore_errors=True)


def new_prompt() -> str:
    return f"a cat on a blue background, number {next(PROMPTS)}"


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        listeners = [
            stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)
        ]
        return [listener.getsockname()[1] for listener in listeners]
