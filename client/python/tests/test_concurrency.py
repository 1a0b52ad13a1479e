"""Many calls at once, in tasks, threads and gevent's greenlets."""

import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from time import monotonic

import httpx
import pytest

import atelier_client as atelier
from layout import ROOT, SMALL, Cluster, eventually
from relay import Relay

Start = Callable[[str], subprocess.Popen[str]]

GEVENT = "from gevent import monkey; monkey.patch_all(); import gevent"
PRELUDE = """
import asyncio, os, resource, socket, sys, time
from concurrent.futures import ThreadPoolExecutor
from atelier_client import AsyncClient, Client

client, tag = Client(), sys.argv[1]

def generate(**options):
    return client.generate(tag, width=64, height=64, steps=2, **options).phase

def assert_no_loop():
    # What Django checks before each database query.
    assert asyncio._get_running_loop() is None
"""


@pytest.fixture
def start(cluster: Cluster, tag: str) -> Iterator[Start]:
    """Starts a program, which has as many file descriptors as most shells allow."""

    def start(code: str) -> subprocess.Popen[str]:
        limit = "resource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024))"
        program = "\n".join([GEVENT if "gevent" in code else "", PRELUDE, limit, code])
        environment = {**cluster.environment(), "PYTHONPATH": str(ROOT / "client/python/src")}
        pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
        command = [sys.executable, "-c", program, tag]
        started.append(subprocess.Popen(command, env=environment, text=True, **pipes))
        return started[-1]

    started: list[subprocess.Popen[str]] = []
    yield start
    for process in started:
        process.kill()


@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "wait_for_all",
    [
        "asyncio.run(in_tasks())",
        "list(ThreadPoolExecutor(len(ids)).map(wait, ids))",
        "[it.get() for it in [gevent.spawn(wait, it) for it in ids]]",
    ],
    ids=["tasks", "threads", "greenlets"],
)
def test_a_thousand_waits_finish(
    cluster: Cluster, client: atelier.Client, start: Start, tag: str, wait_for_all: str
) -> None:
    # The waits share ten jobs and download nothing, which would take most of the time.
    code = f"""
async def in_tasks():
    async with AsyncClient() as client:
        return await asyncio.gather(*(client.wait(it, download=False) for it in ids))

def wait(job_id):
    return client.wait(job_id, download=False)

# The application's own files leave no descriptor for each wait.
files = [open(os.devnull) for _ in range(500)]
ids = input().split()
print(*(job.id for job in {wait_for_all} if job.images))
"""
    with cluster.paused():
        ids = [client.submit(tag, **SMALL).id for _ in range(10)] * 100
        process = start(code)
        print(*ids, file=process.stdin, flush=True)
        eventually(lambda: len(list(Path(f"/proc/{process.pid}/fd").iterdir())) > 564)

    out, errors = process.communicate()
    assert not errors, errors
    assert out.split() == ids


def test_a_wait_without_a_stream_sees_its_job_end(
    cluster: Cluster, relay: Callable[[], Relay], tag: str
) -> None:
    proxy = relay()
    with ThreadPoolExecutor(65) as pool, cluster.client(proxy.url) as client, cluster.paused():
        first, last = client.submit(tag, **SMALL), client.submit(tag, **SMALL)
        streaming = [pool.submit(client.wait, first) for _ in range(64)]
        eventually(lambda: len(proxy.sent("/events")) >= 64)

        polling = pool.submit(client.wait, last)
        eventually(lambda: proxy.sent(last.id))
        client.cancel(last)
        assert isinstance(polling.exception(), atelier.JobCancelledError)
        assert not proxy.sent(f"{last.id}/events")

        client.cancel(first)
        assert {type(it.exception()) for it in streaming} == {atelier.JobCancelledError}
        with pytest.raises(atelier.JobCancelledError):
            client.wait(last)
        assert proxy.sent(f"{last.id}/events"), "the streams are free again"


def test_polling_uses_none_of_a_streams_retry_timeout(
    cluster: Cluster, relay: Callable[..., Relay], monkeypatch: pytest.MonkeyPatch, tag: str
) -> None:
    faults = [httpx.Response(502)]
    proxy = relay()
    flaky = relay("/events", lambda forward: faults.pop() if faults else forward())
    client, other = cluster.client(proxy.url), cluster.client(flaky.url)
    with ThreadPoolExecutor(65) as pool, client, other:
        with cluster.paused():
            first, last = client.submit(tag, **SMALL), client.submit(tag, **SMALL)
            for _ in range(64):
                pool.submit(client.wait, first)
            eventually(lambda: len(proxy.sent("/events")) >= 64)
            polling = pool.submit(other.wait, last)
            eventually(lambda: flaky.sent(last.id))

            monkeypatch.setattr("atelier_client._retry.monotonic", lambda: monotonic() + 3600)
            client.cancel(first)
            eventually(lambda: not faults)
        assert polling.result().phase == "succeeded"


def test_greenlets_run_while_others_wait_and_see_no_event_loop(
    cluster: Cluster, start: Start, tag: str
) -> None:
    code = """
calls = [gevent.spawn(generate) for _ in range(5)]
gevent.socket.wait_read(0)
assert_no_loop()
print(any(it.ready() for it in calls), flush=True)
print(*(it.get() for it in calls))
client.close()
assert_no_loop()
"""
    with cluster.paused():
        process = start(code)
        eventually(lambda: len(cluster.jobs(tag)) == 5)
        print(file=process.stdin, flush=True)
        assert process.stdout.readline() == "False\n"
    assert process.communicate() == (" ".join(["succeeded"] * 5) + "\n", "")


def test_a_forked_gevent_worker_generates_and_sees_no_event_loop(start: Start) -> None:
    code = """
generate()
child = gevent.fork()
phase = gevent.spawn(generate).get()
assert_no_loop()
if child:
    assert os.waitpid(child, 0)[1] == 0
print(phase)
"""
    assert start(code).communicate() == ("succeeded\nsucceeded\n", "")


def test_an_input_may_come_from_a_gevent_socket(start: Start) -> None:
    code = """
png = client.generate(tag, width=64, height=64, steps=1).images[0].bytes
sender, receiver = socket.socketpair()
gevent.spawn_later(0.1, lambda: (sender.sendall(png), sender.close()))
print(generate(image=receiver.makefile("rb"), strength=0.5))
"""
    assert start(code).communicate() == ("succeeded\n", "")


@pytest.mark.parametrize(
    ("code", "status"),
    [
        ("gevent.sleep(); generate()", -signal.SIGTERM),
        ("it = gevent.spawn(generate); gevent.signal_handler(15, it.kill); it.join()", 0),
    ],
    ids=["SIGTERM", "kill"],
)
def test_ending_a_greenlet_cancels_its_job(
    cluster: Cluster, start: Start, tag: str, code: str, status: int
) -> None:
    with cluster.paused():
        process = start(code)
        eventually(lambda: cluster.jobs(tag))
        process.terminate()
        assert (process.wait(), process.stderr.read()) == (status, "")
        assert [job.phase for job in cluster.jobs(tag)] == ["cancelled"]
