import asyncio
import inspect
import secrets
import shutil
from contextlib import ExitStack, closing

import pytest

import layout
from atelier_client import AsyncClient
from relay import Relay


@pytest.fixture(scope="session")
def cluster():
    with layout.start() as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def clean_environment(monkeypatch):
    for name in ("ATELIER_URL", "ATELIER_API_KEY", "ATELIER_CA"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("no_proxy", "127.0.0.1,localhost")


@pytest.fixture
def tag():
    """A prompt that finds the jobs of one test."""
    return f"a cat {secrets.token_hex(4)}"


@pytest.fixture
def npm_folder(tmp_path):
    """A folder with the packages of clients/package.json."""
    packages = layout.TARGET / "tmp/npm/node_modules"
    if not shutil.which("node") or not packages.exists():
        pytest.skip("Node.js or its packages are missing; run .ci/setup")
    (tmp_path / "node_modules").symlink_to(packages)
    return tmp_path


@pytest.fixture
def client(cluster):
    with cluster.client(cluster.proxy) as client:
        yield client


@pytest.fixture(params=["sync", "async"])
def connect(request, cluster):
    """Runs a test with each kind of client."""
    with closing(asyncio.new_event_loop()) as loop, ExitStack() as stack:

        def connect(urls=cluster.proxy):
            if request.param == "sync":
                return stack.enter_context(cluster.client(urls))
            return stack.enter_context(closing(Awaited(cluster.client(urls, AsyncClient), loop)))

        yield connect


@pytest.fixture
def relay(cluster):
    with ExitStack() as stack:

        def start(on="", fault=None, upstream=cluster.http[0]):
            return stack.enter_context(closing(Relay(upstream, cluster.ca, on, fault)))

        yield start


class Awaited:
    """Runs the methods of an AsyncClient on an event loop."""

    def __init__(self, client, loop):
        self._client, self._run = client, loop.run_until_complete

    def __getattr__(self, name):
        def call(*args, **kwargs):
            result = getattr(self._client, name)(*args, **kwargs)
            return self._iterate(result) if inspect.isasyncgen(result) else self._run(result)

        return call

    def _iterate(self, items):
        try:
            while item := self._run(anext(items, None)):
                yield item
        finally:
            self._run(items.aclose())
