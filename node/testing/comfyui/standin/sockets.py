"""The WebSockets of the clients, and the one ordered stream of events to them."""

import asyncio
import contextlib
import json
import struct
import uuid

from aiohttp import web

from . import Json


class Sockets:
    def __init__(self) -> None:
        self.by_client: dict[str, web.WebSocketResponse] = {}
        self.outbox: asyncio.Queue[tuple[str | None, str | bytes]] = asyncio.Queue()

    async def accept(self, request: web.Request, status: Json) -> web.WebSocketResponse:
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        client = request.query.get("clientId") or uuid.uuid4().hex
        self.by_client[client] = socket
        self.send(client, "status", {"status": status, "sid": client})
        try:
            async for _ in socket:
                pass
        finally:
            # This also silences a newer socket with the same id.
            self.by_client.pop(client, None)
        return socket

    def send(self, client: str | None, kind: str, data: Json) -> None:
        """Sends an event to one client, or with `None` to all."""
        self.outbox.put_nowait((client, json.dumps({"type": kind, "data": data})))

    def send_image(self, client: str | None, image: bytes) -> None:
        """Sends a binary frame: the event type 1, the format (1 is JPEG, 2 is PNG), the image."""
        header = struct.pack(">II", 1, 2 if image.startswith(b"\x89PNG") else 1)
        self.outbox.put_nowait((client, header + image))

    async def deliver(self) -> None:
        while True:
            client, frame = await self.outbox.get()
            for socket in [it for id, it in self.by_client.items() if client in (None, id)]:
                with contextlib.suppress(ConnectionError):
                    if isinstance(frame, str):
                        await socket.send_str(frame)
                    else:
                        await socket.send_bytes(frame)
