"""Nodes on loopback: a single one, or three that each have their own memory cgroup."""

import contextlib
import json
import os
import socket
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from http.client import HTTPResponse
from pathlib import Path
from typing import Any

import cgroup

NODES = (1, 2, 3)
# Below the ephemeral ports, so that no outgoing connection takes one before its node starts.
PORTS = range(29500, 29600)
TIMEOUT_S = 1200
# On a busy machine a node may be slow, and only the killed one may lose its job.
SETTINGS = ["jobs.checkpoint_steps=1", "jobs.lease_ms=15000", f"engine.silence_ms={TIMEOUT_S}000"]


@dataclass(frozen=True)
class Endpoint:
    process: subprocess.Popen[bytes]
    http_port: int

    def request(self, path: str, body: bytes | None = None, **headers: str) -> HTTPResponse:
        request = urllib.request.Request(f"http://127.0.0.1:{self.http_port}{path}", body, headers)
        without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        return without_proxy.open(request, timeout=TIMEOUT_S)

    def submit(self, **job: Any) -> str:
        headers = {"Content-Type": "application/json"}
        with self.request("/api/v1/jobs", json.dumps(job).encode(), **headers) as response:
            return json.load(response)["id"]

    def events(self, job: str) -> Iterator[dict[str, Any]]:
        """Yields a job's server-sent events until it has finished."""
        deadline = time.monotonic() + TIMEOUT_S
        with self.request(f"/api/v1/jobs/{job}/events") as response:
            for line in response:
                assert time.monotonic() < deadline, "the job did not finish"
                if line.startswith(b"data:"):
                    yield json.loads(line.removeprefix(b"data:"))

    def wait_until_ready(self) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            with contextlib.suppress(OSError), self.request("/readyz"):
                return
            assert self.process.poll() is None, "the node exited; see its log"
            assert time.monotonic() < deadline, "the node did not become ready; see its log"
            time.sleep(0.5)


@dataclass(frozen=True)
class Node(Endpoint):
    memory: cgroup.Cgroup


@contextlib.contextmanager
def single_node(programs: Path, model: Path) -> Iterator[Endpoint]:
    """Yields a cluster of one node, once its engine is ready. Its data is beside the model."""
    port = next(free_http_ports())
    command = [programs / "atelierd", "start", f"--model={model}", "--backend=cpu"]
    command += [f"--http=127.0.0.1:{port}", f"--grpc=127.0.0.1:{port + 1}"]
    command += [f"--data={model.parent / 'data'}", "--log=warn"]
    with subprocess.Popen(command, env=node_environment()) as process:
        try:
            node = Endpoint(process, port)
            node.wait_until_ready()
            yield node
        finally:
            process.kill()


@contextlib.contextmanager
def start(
    programs: Path, model: Path, directory: Path, limit_bytes: int
) -> Iterator[dict[int, Node]]:
    """Yields the nodes by id, once their engines are ready. Their logs are in `directory`."""
    http = dict(zip(NODES, free_http_ports()))
    urls = [f"http://127.0.0.1:{port + 1}" for port in http.values()]
    environment = node_environment()
    # Each thread has scratch memory, so a limit holds only for a known number of them.
    environment["RAYON_NUM_THREADS"] = "2"
    init = [programs / "atelier", "cluster", "init", "trained", *urls]
    subprocess.run(init, cwd=directory, env=environment, check=True, stdout=subprocess.DEVNULL)

    with contextlib.ExitStack() as stack:
        nodes = {}
        for number in NODES:
            memory = stack.enter_context(cgroup.limited(f"node-{number}", limit_bytes))
            log = stack.enter_context((directory / f"node-{number}.log").open("w"))
            command = memory.command(
                programs / "atelierd",
                "start",
                f"--config=peer-{number}.toml",
                f"--model={model}",
                "--precision=f32",
                "--set=engine.backend=cpu",
                *(f"--set={setting}" for setting in SETTINGS),
            )
            process = subprocess.Popen(
                command, cwd=directory, env=environment, stdout=log, stderr=log
            )
            stack.enter_context(process)
            stack.callback(process.kill)
            nodes[number] = Node(process, http[number], memory)
        for node in nodes.values():
            node.wait_until_ready()
        yield nodes


def node_environment() -> dict[str, str]:
    """A node would take the caller's ATELIER_ variables as settings."""
    return {key: value for key, value in os.environ.items() if "ATELIER_" not in key}


def free_http_ports() -> Iterator[int]:
    """A node serves HTTP one port below gRPC."""
    return (port for port in PORTS[::2] if is_free(port) and is_free(port + 1))


def is_free(port: int) -> bool:
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True
