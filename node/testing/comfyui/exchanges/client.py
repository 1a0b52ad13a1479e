"""A client that writes down what it sends and receives, without what varies between runs."""

import asyncio
import hashlib
import io
import json
import re
import uuid
from typing import Any

import aiohttp
from PIL import Image

Json = dict[str, Any]

# Values of which only the type is recorded: they depend on the time, the machine or earlier runs.
VARYING = {"timestamp", "create_time", "number", "traceback", "current_inputs", "current_outputs"}
VARYING |= {"priority", "execution_start_time", "execution_end_time"}
# Lists that ComfyUI makes from sets.
UNORDERED = {"nodes", "executed", "dependent_outputs", "errors"}
# Prose for the editor.
PROSE = {"tooltip"}


class Client:
    """One case's connection. `lines` is its transcript, in JSON Lines."""

    def __init__(self, session: aiohttp.ClientSession, url: str) -> None:
        self.session = session
        self.url = url
        self.lines: list[str] = []
        # Keeps this run's files and cached nodes apart from those of earlier runs on the server.
        self.run = uuid.uuid4().hex
        self.prompt_ids: list[str] = []

    def note(self, **entry: Any) -> None:
        entry = {key: steady(value, key) for key, value in entry.items()}
        line = json.dumps(entry, separators=(",", ":")).replace(self.run, "RUN")
        for index, prompt_id in enumerate(self.prompt_ids):
            line = line.replace(prompt_id, f"ID{index}")
        line = re.sub(r"_temp_[a-z]{5}_\d+", "_temp_NAME", line)
        # ComfyUI sends some changes of its queue twice.
        if '"type":"status"' not in line or line != self.lines[-1]:
            self.lines.append(line)

    async def send(self, method: str, path: str, **options: Any) -> tuple[int, Any]:
        """Returns the status and the body, without recording them."""
        async with self.session.request(method, self.url + path, **options) as response:
            body = await response.read()
        if response.content_type == "application/json":
            return response.status, json.loads(body)
        return response.status, describe(body) if response.ok and body else None

    async def get(self, path: str) -> Any:
        status, reply = await self.send("GET", path)
        if path == "/queue":
            reply = {name: [steady_item(item) for item in items] for name, items in reply.items()}
        self.note(get=path, status=status, reply=reply)
        return reply

    async def post(self, path: str, body: Any) -> Any:
        status, reply = await self.send("POST", path, json=body)
        if reply and "prompt_id" in reply and reply["prompt_id"] not in self.prompt_ids:
            self.prompt_ids.append(reply["prompt_id"])
        self.note(post=path, body=body, status=status, reply=reply)
        return reply

    async def upload(self, name: str, content: bytes, what: str = "image", **fields: str) -> None:
        form = aiohttp.FormData(fields)
        form.add_field("image", content, filename=name)
        status, reply = await self.send("POST", f"/upload/{what}", data=form)
        key = "upload" if what == "image" else f"upload_{what}"
        self.note(**{key: name}, fields=fields, status=status, reply=reply)

    async def view_part(self, query: str, **headers: str) -> None:
        """Records a file that is no image, with the headers that give its size."""
        async with self.session.get(f"{self.url}/view?{query}", headers=headers) as response:
            names = ["Accept-Ranges", "Content-Length", "Content-Range", "Content-Type"]
            got = {name: response.headers.get(name) for name in names} if response.ok else {}
            reply = describe(await response.read())
        self.note(view=query, sent=headers, status=response.status, headers=got, reply=reply)

    async def view_preview(self, query: str) -> None:
        """Records a lossy image without its pixels, which depend on the encoder."""
        async with self.session.get(f"{self.url}/view?{query}") as response:
            image = Image.open(io.BytesIO(await response.read()))
        reply = {"format": image.format, "mode": image.mode, "size": image.size}
        self.note(view=query, status=response.status, type=response.content_type, reply=reply)

    async def set_flag(self, name: str, is_set: bool) -> None:
        """Sets or clears a flag of the test nodes."""
        await self.upload(name, b"1" * is_set, overwrite="true")

    async def submit(self, graph: Json, **more: Any) -> str:
        reply = await self.post("/prompt", {"prompt": graph, "client_id": self.run, **more})
        return str(reply["prompt_id"])

    async def connect(self) -> aiohttp.ClientWebSocketResponse:
        socket = await self.session.ws_connect(f"{self.url}/ws?clientId={self.run}")
        await self.listen(socket, "status")
        return socket

    async def listen(self, socket: aiohttp.ClientWebSocketResponse, kind: str, **data: Any) -> None:
        """Records events up to the first of type `kind` that has `data`."""
        while True:
            frame = (await socket.receive()).data
            if isinstance(frame, bytes):
                image = describe(frame[8:])
                is_exact = image["format"] == "PNG"
                self.note(binary=frame[:8].hex(), preview=image if is_exact else image["format"])
                if kind == "binary":
                    return
                continue
            event = json.loads(frame)
            # These repeat the others, and are throttled by time.
            if event["type"] != "progress_state":
                self.note(event=event)
            if event["type"] == kind and data.items() <= event["data"].items():
                return

    async def finish(self, socket: aiohttp.ClientWebSocketResponse, prompt_id: str) -> None:
        """Records the remaining events of a prompt, its history entry and its files."""
        await self.listen(socket, "executing", node=None, prompt_id=prompt_id)
        _, history = await self.send("GET", f"/history/{prompt_id}")
        for entry in history.values():
            entry["prompt"] = steady_item(entry["prompt"])
        self.note(get=f"/history/{prompt_id}", reply=history)
        for _, output in sorted(history.get(prompt_id, {}).get("outputs", {}).items()):
            for file in output.get("images", []):
                status, reply = await self.send("GET", "/view", params=file)
                self.note(view=file["filename"], status=status, reply=reply)

    async def execute(self, graph: Json, **more: Any) -> str:
        """Records a prompt from its submission to its files."""
        async with await self.connect() as socket:
            prompt_id = await self.submit(graph, **more)
            await self.finish(socket, prompt_id)
        return prompt_id

    async def until_in_history(self, prompt_id: str) -> None:
        while not (await self.send("GET", f"/history/{prompt_id}"))[1]:
            await asyncio.sleep(0.02)


def steady(value: Any, key: str = "") -> Any:
    if key in VARYING:
        return type(value).__name__
    if isinstance(value, dict):
        return {name: steady(value[name], name) for name in sorted(value.keys() - PROSE)}
    if isinstance(value, list):
        items = [steady(item) for item in value]
        return sorted(items, key=json.dumps) if key in UNORDERED else items
    return value


def steady_item(item: list[Any]) -> list[Any]:
    """Shortens a queue item, whose graph the transcript has already."""
    number, prompt_id, graph, extra_data, outputs, *more = item
    return [type(number).__name__, prompt_id, sorted(graph), extra_data, sorted(outputs), *more]


def describe(content: bytes) -> Json:
    """Describes an image by its pixels, since encoders differ, and another file by its bytes."""
    if not content.startswith((b"\x89PNG", b"\xff\xd8")):
        return {"bytes": len(content), "sha256": hashlib.sha256(content).hexdigest()[:16]}
    image = Image.open(io.BytesIO(content))
    pixels = hashlib.sha256(image.tobytes()).hexdigest()[:16]
    text = sorted(getattr(image, "text", {}))
    return {
        "format": image.format,
        "mode": image.mode,
        "size": image.size,
        "pixels": pixels,
        "text": text,
    }
