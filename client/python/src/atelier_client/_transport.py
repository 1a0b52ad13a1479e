"""Sends requests to the configured URLs, and nowhere else. Runs on the background loop."""

import asyncio
import os
import ssl
import weakref
from collections import defaultdict
from collections.abc import AsyncIterator, Coroutine
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager, suppress
from typing import Any

import httpx

from ._errors import AtelierError, UnavailableError
from ._failures import from_response
from ._retry import Attempts, Nodes
from ._runtime import clean_up

# Further requests of a client wait for their turn. Event streams do not count.
_REQUESTS_MAX = 32
# httpcore counts busy connections as idle, so this includes the streams of waits.
_IDLE_CONNECTIONS_MAX = 128
_INTERRUPT_DELAY_S_MAX = 10.0
_SMALL_BODY_BYTES_MAX = 32 * 1024
# A node refuses an upload that falls so far behind this rate.
_UPLOAD_BYTES_PER_S_MIN = 4096
_UPLOAD_LAG_S_MAX = 300.0
_PROBE_PAUSE_S = 1.0
_JSON = "application/json"


class Transport:
    def __init__(self, nodes: Nodes, headers: httpx.Headers, tls: ssl.SSLContext) -> None:
        self.nodes = nodes
        self._headers = headers
        self._tls = tls
        self._idle_max = _IDLE_CONNECTIONS_MAX
        # By process id: a forked child must neither use nor close its parent's connections.
        pools: dict[int, httpx.AsyncClient] = {}
        self._pools = pools
        self._turns = defaultdict[int, asyncio.Semaphore](lambda: asyncio.Semaphore(_REQUESTS_MAX))
        weakref.finalize(self, clean_up, lambda: _close(pools)).atexit = False

    async def request(
        self,
        method: str,
        path: str,
        expect: str = _JSON,
        *,
        waits_if_full: bool = False,
        **options: Any,
    ) -> Any:
        """Sends an idempotent request until a node serves it, and returns the JSON or bytes."""
        writes = method != "GET"
        if writes and not self.nodes.is_verified:
            # A write to a wrong port would be reported as an unknown outcome.
            await self.request("GET", "/capabilities")
        attempts = None
        while True:
            async with self._turns[os.getpid()]:
                # Only now, so that the wait for the first turn uses none of the retry timeout.
                attempts = attempts or Attempts(
                    self.nodes, writes=writes, waits_if_full=waits_if_full
                )
                attempt = _read(self.open(attempts, method, path, expect, **options), expect)
                try:
                    return await (_uninterrupted(attempt) if writes else attempt)
                except (AtelierError, httpx.RequestError) as failure:
                    pause = attempts.failed(failure)
            await asyncio.sleep(pause)

    async def read_current(self, path: str) -> Any:
        """Asks every node once, and returns the first JSON that is not `stale`, or `None`."""

        async def read(url: str) -> Any:
            attempts = Attempts(Nodes([url], retry_timeout=0))
            with suppress(AtelierError, httpx.RequestError):
                return await _read(self.open(attempts, "GET", path, _JSON), _JSON)
            return None

        tasks = [asyncio.create_task(read(url)) for url in self.nodes.urls]
        try:
            for response in asyncio.as_completed(tasks):
                if (data := await response) and not data.get("stale"):
                    return data
            return None
        finally:
            for task in tasks:
                task.cancel()

    @asynccontextmanager
    async def open(
        self, attempts: Attempts, method: str, path: str, expect: str, **options: Any
    ) -> AsyncIterator[httpx.Response]:
        """Makes one attempt, and yields its response before the body is read."""
        url = f"{attempts.url}/api/v1{path}"
        request = self._pool().build_request(method, url, timeout=attempts.timeout, **options)
        is_large = len(request.content) > _SMALL_BODY_BYTES_MAX
        sent = self._upload(attempts, request) if is_large else self._send(request)

        async with aclosing(await sent) as response:
            media_type = response.headers.get("Content-Type", "")
            if not response.is_success or not media_type.startswith(expect):
                await response.aread()
                raise from_response(response)
            self.nodes.is_verified = True
            yield response

    async def _send(self, request: httpx.Request) -> httpx.Response:
        return await self._pool().send(request, stream=True)

    async def _upload(self, attempts: Attempts, request: httpx.Request) -> httpx.Response:
        """Sends a large body, for as long as its node responds to other requests.

        Buffers hide the progress from the sender, so it is the node that ends a stalled upload.
        """
        longest_s = _UPLOAD_LAG_S_MAX + len(request.content) / _UPLOAD_BYTES_PER_S_MIN
        request.extensions["timeout"].update(read=longest_s, write=longest_s)

        upload = asyncio.create_task(self._send(request))
        watchdog = asyncio.create_task(self._until_unresponsive(attempts))
        try:
            await asyncio.wait([upload, watchdog], return_when=asyncio.FIRST_COMPLETED)
            if upload.done():
                return upload.result()
            raise httpx.ReadTimeout("the node has stopped responding", request=request)
        finally:
            upload.cancel()
            watchdog.cancel()

    async def _until_unresponsive(self, attempts: Attempts) -> None:
        timeout = httpx.Timeout(attempts.timeout.read)
        with suppress(httpx.TimeoutException):
            while True:
                await asyncio.sleep(_PROBE_PAUSE_S)
                # The upload notices a node that has closed its connections by itself.
                with suppress(httpx.NetworkError, httpx.ProtocolError, httpx.ProxyError):
                    await self._pool().get(f"{attempts.url}/livez", timeout=timeout)

    async def close(self) -> None:
        """Closes the connections. Later requests, such as an image's, leave none open."""
        self._idle_max = 0
        await _close(self._pools)

    def _pool(self) -> httpx.AsyncClient:
        if os.getpid() not in self._pools:
            # Each watch holds a connection, so with a limit they could starve a cancellation.
            limits = httpx.Limits(max_connections=None, max_keepalive_connections=self._idle_max)
            self._pools[os.getpid()] = httpx.AsyncClient(
                headers=self._headers, verify=self._tls, limits=limits, follow_redirects=False
            )
        return self._pools[os.getpid()]


async def _read(request: AbstractAsyncContextManager[httpx.Response], expect: str) -> Any:
    async with request as response:
        content = await response.aread()
    try:
        return response.json() if expect == _JSON else content
    except ValueError:
        raise UnavailableError("the response is incomplete or not JSON") from None


async def _uninterrupted(attempt: Coroutine[Any, Any, Any]) -> Any:
    """Delays a cancellation, so that cancelling a job cannot overtake its submission."""
    task = asyncio.create_task(attempt)
    try:
        await asyncio.wait([task])
    except asyncio.CancelledError:
        with suppress(AtelierError, httpx.RequestError, asyncio.TimeoutError):
            await asyncio.wait_for(task, _INTERRUPT_DELAY_S_MAX)
        raise
    return task.result()


async def _close(pools: dict[int, httpx.AsyncClient]) -> None:
    if pool := pools.pop(os.getpid(), None):
        await pool.aclose()
