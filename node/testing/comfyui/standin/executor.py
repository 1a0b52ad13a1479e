"""The queue, the history and the cache. Prompts run one at a time."""

import asyncio
import hashlib
import json
import traceback
import uuid
from graphlib import TopologicalSorter
from typing import Any

from . import Json
from .folders import Folders
from .nodes import CLASSES, UNCACHED
from .prompt import ExecutorDied, Interrupted, NodeFailed, Prompt
from .sockets import Sockets

# How long the history stays empty after the verdict's event. A real server's gap is rarely seen.
HISTORY_DELAY_S = 0.02


class Executor:
    def __init__(self, folders: Folders, sockets: Sockets) -> None:
        self.folders = folders
        self.sockets = sockets
        self.pending: list[Prompt] = []
        self.running: list[Prompt] = []
        self.history: Json = {}
        # What each node of the latest prompt returned, by the key of `cache_keys`.
        self.cache: Json = {}
        self.has_changed = asyncio.Event()

    def status(self) -> Json:
        return {"exec_info": {"queue_remaining": len(self.pending) + len(self.running)}}

    def set_pending(self, prompts: list[Prompt]) -> None:
        self.pending = prompts
        self.has_changed.set()
        self.sockets.send(None, "status", {"status": self.status()})

    async def run(self) -> None:
        """Returns only when a node kills the executor. Its prompt then runs forever."""
        while True:
            while not self.pending:
                self.has_changed.clear()
                await self.has_changed.wait()
            prompt = self.pending[0]
            self.running = [prompt]
            self.set_pending(self.pending[1:])
            try:
                await self.execute(prompt)
            except ExecutorDied:
                return
            await asyncio.sleep(HISTORY_DELAY_S)
            if not prompt.is_lost:
                self.history[prompt.id] = prompt.history_entry()
            self.running = []
            self.set_pending(self.pending)
            prompt.send("executing", node=None)

    async def execute(self, prompt: Prompt) -> None:
        prompt.announce("execution_start")
        order = execution_order(prompt)
        keys = cache_keys(prompt, order)
        self.cache = {key: self.cache[key] for key in keys.values() if key in self.cache}
        prompt.announce("execution_cached", nodes=[id for id in order if keys[id] in self.cache])
        executed: list[str] = []
        for id in order:
            class_type = prompt.graph[id]["class_type"]
            if keys[id] not in self.cache:
                where = {"node_id": id, "node_type": class_type, "executed": executed}
                try:
                    self.cache[keys[id]] = await self.evaluate(prompt, id, keys)
                except Interrupted:
                    return prompt.announce("execution_interrupted", **where)
                except Exception as error:  # noqa: BLE001
                    return prompt.announce("execution_error", **where, **describe(error))
                executed.append(id)
            if CLASSES[class_type].is_output and self.cache[keys[id]]:
                # From the cache, these can name files that have been deleted or replaced since.
                prompt.outputs[id] = self.cache[keys[id]]
                prompt.send("executed", node=id, display_node=id, output=prompt.outputs[id])
        prompt.announce("execution_success")

    async def evaluate(self, prompt: Prompt, id: str, keys: dict[str, str]) -> Any:
        node = prompt.graph[id]
        node_class = CLASSES[node["class_type"]]
        inputs = {name: node["inputs"][name] for name in node_class.declared}
        for name, (source, slot) in links(node).items():
            inputs[name] = self.cache[keys[source]][slot]
        prompt.current_node = id
        prompt.send("progress_state", nodes={id: {"value": 0, "max": 1, "state": "running"}})
        prompt.send("executing", node=id, display_node=id)
        prompt.raise_if_interrupted()
        return await node_class.run(prompt, **inputs)


def links(node: Json) -> Json:
    inputs = {name: node["inputs"][name] for name in CLASSES[node["class_type"]].declared}
    return {name: value for name, value in inputs.items() if isinstance(value, list)}


def execution_order(prompt: Prompt) -> list[str]:
    """Returns the nodes that the targets need. An output comes as soon as its inputs are ready."""
    sources: dict[str, list[str]] = {}
    unvisited = list(prompt.targets)
    while unvisited:
        if (id := unvisited.pop()) not in sources:
            sources[id] = [source for source, _ in links(prompt.graph[id]).values()]
            unvisited += sources[id]
    sorter = TopologicalSorter(sources)
    sorter.prepare()
    order: list[str] = []
    ready: list[str] = []
    while ready := sorted([*ready, *sorter.get_ready()], key=lambda id: id not in prompt.targets):
        order.append(ready.pop(0))
        sorter.done(order[-1])
    return order


def cache_keys(prompt: Prompt, order: list[str]) -> dict[str, str]:
    """Returns for each node a digest of its inputs, undeclared ones included, and its sources."""
    keys: dict[str, str] = {}
    for id in order:
        node = prompt.graph[id]
        sources = {name: [keys[source], slot] for name, (source, slot) in links(node).items()}
        inputs = json.dumps([node["class_type"], node["inputs"] | sources], sort_keys=True)
        digest = hashlib.sha256(inputs.encode())
        if node["class_type"] == "LoadImage":
            file = prompt.folders.named(node["inputs"]["image"])
            digest.update(file.read_bytes() if file.is_file() else b"")
        keys[id] = uuid.uuid4().hex if node["class_type"] in UNCACHED else digest.hexdigest()
    return keys


def describe(error: Exception) -> Json:
    is_named = isinstance(error, NodeFailed)
    kind, message = error.args if is_named else (type(error).__name__, f"{error}\n")
    return {
        "exception_message": message,
        "exception_type": kind,
        "traceback": traceback.format_tb(error.__traceback__),
        "current_inputs": {},
        "current_outputs": [],
    }
