"""The HTTP routes, each at the root and under `/api`."""

import itertools
import json
import re
import sys
import time
import uuid
from pathlib import Path

from aiohttp import web

from . import Json, jobs
from .executor import Executor
from .folders import Folders
from .nodes import CLASSES
from .pixels import converted, with_alpha_of
from .prompt import Prompt
from .sockets import Sockets
from .validation import Refused, error, validate

UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
BAD_ID = error(
    "invalid_prompt_id",
    "prompt_id must be a valid UUID",
    "prompt_id must be a UUID string in canonical lowercase hyphenated form; "
    "omit it to let the server generate one",
)
FEATURES = {
    "supports_preview_metadata": True,
    "supports_model_type_tags": True,
    "max_upload_size": 100 << 20,
    "extension": {"manager": {"supports_v4": True}},
    "node_replacements": True,
    "assets": False,
}


class Routes:
    def __init__(self, folders: Folders, sockets: Sockets, executor: Executor, version: str):
        self.folders = folders
        self.sockets = sockets
        self.executor = executor
        self.version = version
        self.numbers = itertools.count()

    def application(self) -> web.Application:
        application = web.Application(client_max_size=100 << 20)
        for root in ["", "/api"]:
            application.add_routes(
                [
                    web.get(root + "/ws", self.socket),
                    web.get(root + "/system_stats", self.system_stats),
                    web.get(root + "/object_info{_:/?}{name:[^/]*}", self.object_info),
                    web.get(root + "/models{_:/?}{folder:[^/]*}", self.models),
                    web.get(root + "/prompt", self.remaining),
                    web.post(root + "/prompt", self.submit),
                    web.get(root + "/queue", self.queue),
                    web.post(root + "/queue", self.delete_pending),
                    web.post(root + "/interrupt", self.interrupt),
                    web.get(root + "/history{_:/?}{id:[^/]*}", self.history),
                    web.post(root + "/history", self.delete_history),
                    web.post(root + "/upload/{what:image|mask}", self.upload),
                    web.get(root + "/features", self.features),
                    web.get(root + "/embeddings", self.embeddings),
                    web.get(root + "/api/jobs", self.list_jobs),
                    web.get(root + "/api/jobs/{id}", self.job),
                    web.post(root + "/api/jobs/{id}/cancel", self.cancel_job),
                    web.get(root + "/view", self.view),
                ]
            )
        return application

    async def socket(self, request: web.Request) -> web.StreamResponse:
        return await self.sockets.accept(request, self.executor.status())

    async def system_stats(self, _: web.Request) -> web.Response:
        system = {"os": sys.platform, "comfyui_version": self.version, "argv": sys.argv}
        sizes = ["vram_total", "vram_free", "torch_vram_total", "torch_vram_free"]
        device = {"name": "cpu", "type": "cpu", "index": None} | dict.fromkeys(sizes, 1 << 34)
        return web.json_response({"system": system, "devices": [device]})

    async def object_info(self, request: web.Request) -> web.Response:
        names = [name for name in CLASSES if request.match_info["name"] in ("", name)]
        return web.json_response({it: CLASSES[it].describe(it, self.folders) for it in names})

    async def models(self, request: web.Request) -> web.Response:
        lists = {"checkpoints": self.folders.models(), "loras": [], "embeddings": [], "vae": []}
        if (folder := request.match_info["folder"]) and folder not in lists:
            raise web.HTTPNotFound
        return web.json_response(lists[folder] if folder else list(lists))

    async def features(self, _: web.Request) -> web.Response:
        return web.json_response(FEATURES)

    async def embeddings(self, _: web.Request) -> web.Response:
        return web.json_response([])

    async def remaining(self, _: web.Request) -> web.Response:
        return web.json_response(self.executor.status())

    async def submit(self, request: web.Request) -> web.Response:
        try:
            return web.json_response(self.enqueue(await request.json()))
        except Refused as refusal:
            return web.json_response(refusal.body, status=400)

    def enqueue(self, body: Json) -> Json:
        number = next(self.numbers)
        if "prompt" not in body:
            raise Refused(error("no_prompt", "No prompt provided", "No prompt provided"))
        # An id that is in use is accepted, and runs again.
        id = str(uuid.uuid4() if body.get("prompt_id") is None else body["prompt_id"])
        if not UUID.fullmatch(id):
            raise Refused(BAD_ID)
        graph, extra_data = body["prompt"], body.get("extra_data", {})
        targets, node_errors = validate(graph, body.get("partial_execution_targets"), self.folders)
        for secret in ["api_key_comfy_org", "auth_token_comfy_org"]:
            extra_data.pop(secret, None)
        if "client_id" in body:
            extra_data["client_id"] = body["client_id"]
        extra_data["create_time"] = int(time.time() * 1000)
        prompt = Prompt(self.folders, self.sockets, number, id, graph, extra_data, targets)
        self.executor.set_pending([*self.executor.pending, prompt])
        return {"prompt_id": id, "number": number, "node_errors": node_errors}

    async def queue(self, _: web.Request) -> web.Response:
        lists = {"queue_running": self.executor.running, "queue_pending": self.executor.pending}
        return web.json_response({key: [it.item() for it in lists[key]] for key in lists})

    async def delete_pending(self, request: web.Request) -> web.Response:
        body = await request.json()
        kept = [it for it in self.executor.pending if it.id not in body.get("delete", [])]
        if body.get("clear") or len(kept) < len(self.executor.pending):
            self.executor.set_pending([] if body.get("clear") else kept)
        return web.Response()

    async def interrupt(self, request: web.Request) -> web.Response:
        body = await request.json() if await request.read() else {}
        for prompt in self.executor.running:
            prompt.is_interrupted |= body.get("prompt_id") in (None, "", prompt.id)
        return web.Response()

    async def history(self, request: web.Request) -> web.Response:
        history, id = self.executor.history, request.match_info["id"]
        ids = [it for it in history if id in ("", it)]
        skipped = max(0, len(ids) - int(request.query.get("max_items", len(ids))))
        return web.json_response({it: history[it] for it in ids[skipped:]})

    async def delete_history(self, request: web.Request) -> web.Response:
        body, history = await request.json(), self.executor.history
        for id in list(history) if body.get("clear") else body.get("delete", []):
            history.pop(id, None)
        return web.Response()

    def unfinished_jobs(self) -> list[Json]:
        running = [jobs.unfinished(it, "in_progress") for it in self.executor.running]
        return running + [jobs.unfinished(it, "pending") for it in self.executor.pending]

    async def list_jobs(self, request: web.Request) -> web.Response:
        query = request.query
        found = self.unfinished_jobs() + [*map(jobs.finished, self.executor.history.values())]
        if "status" in query:
            found = [it for it in found if it["status"] in query["status"].split(",")]
        if "workflow_id" in query:
            found = [it for it in found if it.get("workflow_id") == query["workflow_id"]]
        found.sort(key=lambda it: it["create_time"], reverse=query.get("sort_order") != "asc")

        offset = max(0, int(query.get("offset", 0)))
        limit = int(query["limit"]) if "limit" in query else None
        page = found[offset:][:limit]
        has_more = offset + len(page) < len(found)
        pagination = {"offset": offset, "limit": limit, "total": len(found), "has_more": has_more}
        return web.json_response({"jobs": page, "pagination": pagination})

    async def job(self, request: web.Request) -> web.Response:
        id = request.match_info["id"]
        if id in self.executor.history:
            return web.json_response(jobs.detailed(self.executor.history[id]))
        if job := next((it for it in self.unfinished_jobs() if it["id"] == id), None):
            return web.json_response(job)
        return web.json_response({"error": "Job not found"}, status=404)

    async def cancel_job(self, request: web.Request) -> web.Response:
        id, executor = request.match_info["id"], self.executor
        is_unfinished = any(it["id"] == id for it in self.unfinished_jobs())
        for prompt in executor.running:
            prompt.is_interrupted |= prompt.id == id
        if any(it.id == id for it in executor.pending):
            executor.set_pending([it for it in executor.pending if it.id != id])
        return web.json_response({"cancelled": is_unfinished})

    async def upload(self, request: web.Request) -> web.Response:
        form = await request.post()
        if not isinstance(image := form.get("image"), web.FileField):
            raise web.HTTPBadRequest
        kind, subfolder = str(form.get("type", "input")), str(form.get("subfolder", ""))
        wanted = file = self.path(kind, subfolder, image.filename)
        content, copies = image.file.read(), itertools.count(1)
        if form.get("overwrite") not in ("true", "1"):
            while file.exists() and file.read_bytes() != content:
                file = wanted.with_stem(f"{wanted.stem} ({next(copies)})")
        file.parent.mkdir(parents=True, exist_ok=True)
        if request.match_info["what"] == "image":
            file.write_bytes(content)
        elif (original := self.referenced(json.loads(str(form["original_ref"])))).is_file():
            # Without the original, a real server also reports a name and writes nothing.
            file.write_bytes(with_alpha_of(content, original))
        return web.json_response({"name": file.name, "subfolder": subfolder, "type": kind})

    async def view(self, request: web.Request) -> web.StreamResponse:
        file = self.referenced(dict(request.query))
        if not file.is_file():
            raise web.HTTPNotFound
        channel, preview = request.query.get("channel", ""), request.query.get("preview")
        if preview is None and channel not in ("rgb", "a"):
            return web.FileResponse(file)
        content, kind = converted(file, channel, preview)
        return web.Response(body=content, content_type=f"image/{kind}")

    def referenced(self, reference: Json) -> Path:
        """Returns the file of a `filename`, `subfolder` and `type`. `NAME [TYPE]` goes first."""
        name, kind = reference.get("filename", ""), reference.get("type", "output")
        if match := re.fullmatch(r"(.*) \[(input|output|temp)\]", name):
            name, kind = match.groups()
        return self.path(kind, reference.get("subfolder", ""), Path(name).name)

    def path(self, kind: str, subfolder: str, name: str) -> Path:
        try:
            return self.folders.path(kind, subfolder, name)
        except ValueError:
            raise web.HTTPBadRequest from None
