"""Follows a job's server-sent events across nodes. Runs on the background loop."""

import asyncio
import json
import os
from collections import defaultdict
from collections.abc import AsyncGenerator
from contextlib import aclosing
from time import monotonic
from typing import Any, get_args

import httpx

from ._errors import AtelierError, NotFoundError, UnavailableError
from ._models import EventType
from ._retry import Attempts
from ._transport import Transport

# A node that is cut off from the cluster still sends keep-alives, so a quiet stream is moved.
_QUIET_S_MAX = 15.0
_STAGES = {"encode": 0, "denoise": 1, "decode": 2}
_FINAL = {"succeeded": "completed", "failed": "failed", "cancelled": "cancelled"}
# A process commonly has 1,024 file descriptors, and a node serves 1,024 requests of one client.
_WAIT_STREAMS_MAX = 64
_POLLS_PER_S_MAX = 50

RawEvents = AsyncGenerator[tuple[str, Any], None]

# By process id, because a forked child has none of its parent's waits.
_streams = defaultdict[int, asyncio.Semaphore](lambda: asyncio.Semaphore(_WAIT_STREAMS_MAX))
_waits: set[object] = set()


class Watch:
    """Yields each event's name and data, in order and without repeats, up to the final one."""

    def __init__(self, transport: Transport, job_id: str, previews: bool) -> None:
        self._transport = transport
        self._path = f"/jobs/{job_id}"
        self._params = {"previews": True} if previews else {}
        self._attempts = Attempts(transport.nodes)
        self._headers: dict[str, str] = {}
        self._state: tuple[object, ...] = ()
        self._step: tuple[int, ...] = ()
        self._stage = ""

    async def polled_events(self) -> RawEvents:
        """Like `events`, but polls the job while the other waits of the process use every stream.

        The oldest wait gets the next stream, since its job is likely to run next.
        """
        streams = _streams[os.getpid()]
        turn = asyncio.create_task(streams.acquire())
        _waits.add(turn)
        try:
            await asyncio.wait([turn], timeout=0)
            has_stream = turn.done()
            while not has_stream:
                # One more poll after the turn has come saves a connection if the job has ended.
                has_stream = turn.done()
                job = await self._transport.request("GET", self._path)
                yield _FINAL.get(job["phase"], "queued"), {"job": job}
                if job["phase"] in _FINAL:
                    return
                await asyncio.wait([turn], timeout=len(_waits) / _POLLS_PER_S_MAX)

            # The retry timeout starts now, at the node that the client prefers by now.
            self._attempts = Attempts(self._transport.nodes)
            async with aclosing(self.events()) as events:
                async for event in events:
                    yield event
        finally:
            _waits.remove(turn)
            if not turn.cancel():
                streams.release()

    async def events(self) -> RawEvents:
        while True:
            try:
                async with aclosing(self._stream()) as stream:
                    async for name, data in stream:
                        yield name, data
                        if name in _FINAL.values():
                            return
                self._attempts.next_node()
            except NotFoundError:
                # A kept job that is only in object storage has no event stream.
                job = await self._transport.request("GET", self._path)
                if job["phase"] in _FINAL:
                    yield _FINAL[job["phase"]], {"job": job}
                    return
                await asyncio.sleep(self._attempts.failed(UnavailableError("the node is behind")))
            except (AtelierError, httpx.RequestError) as failure:
                await asyncio.sleep(self._attempts.failed(failure))

    async def _stream(self) -> RawEvents:
        """Reads from one node, and returns if it has been quiet for too long."""
        request = self._transport.open(
            self._attempts,
            "GET",
            f"{self._path}/events",
            "text/event-stream",
            params=self._params,
            headers=self._headers,
        )
        async with request as response, aclosing(_messages(response)) as messages:
            changed_at = monotonic()
            async for message in messages:
                name = message.get("event", "")
                if name == "lost":
                    raise UnavailableError(json.loads(message["data"])["message"])
                if name in get_args(EventType):
                    # The next node waits until it has applied this event's log index.
                    self._headers["Last-Event-ID"] = message["id"]
                    if self._advance(name, data := json.loads(message["data"])):
                        yield name, data
                        changed_at = monotonic()
                        self._attempts.reset()
                # What a node repeats on connecting does not show that the stream works.
                if monotonic() - changed_at > 1:
                    self._attempts.reset()
                if monotonic() - changed_at > _QUIET_S_MAX:
                    return
        raise UnavailableError("the event stream ended before the job")

    def _advance(self, name: str, data: Any) -> bool:
        """Records an event and returns whether it is new."""
        if name == "step":
            it = data["progress"]
            step = it["token"], it["image"], _STAGES.get(it["stage"], 1), it["step"]
            is_new = step > self._step
            if it["stage"].startswith("node:") and step[:1] == self._step[:1]:
                # The nodes of a workflow run in any order, and may count their steps repeatedly.
                is_new = (it["stage"], step) != (self._stage, self._step)
            if is_new:
                self._stage, self._step = it["stage"], step
        else:
            job = data["job"]
            state = job["phase"], job["token"], job["position"], job.get("waiting_reason")
            is_new, self._state = state != self._state, state
        return is_new


async def _messages(response: httpx.Response) -> AsyncGenerator[dict[str, str], None]:
    """Yields the fields of each complete message, including keep-alives."""
    fields: dict[str, str] = {}
    rest = b""
    # httpx's aiter_lines also splits at U+2028 and U+0085, which a prompt may contain.
    async for chunk in response.aiter_bytes():
        *lines, rest = (rest + chunk).split(b"\n")
        for line in lines:
            if text := line.rstrip(b"\r").decode():
                name, _, value = text.partition(":")
                fields[name] = value.removeprefix(" ")
            else:
                yield fields
                fields = {}
