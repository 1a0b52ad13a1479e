"""An accepted prompt: what it asks for, what it has produced, and its events."""

import time
from dataclasses import dataclass, field
from typing import Any

from . import Json
from .folders import Folders
from .sockets import Sockets


class Interrupted(Exception):
    pass


class NodeFailed(Exception):
    """Stands for an exception of a library that is not installed: its type's name and its text."""


class ExecutorDied(BaseException):
    pass


@dataclass
class Prompt:
    folders: Folders
    sockets: Sockets
    number: int
    id: str
    graph: Json
    extra_data: Json
    targets: list[str]
    current_node: str = ""
    outputs: Json = field(default_factory=dict)
    messages: list[tuple[str, Json]] = field(default_factory=list)
    is_interrupted: bool = False
    is_lost: bool = False

    @property
    def client(self) -> str | None:
        return self.extra_data.get("client_id")

    def item(self) -> list[Any]:
        return [self.number, self.id, self.graph, self.extra_data, self.targets]

    def history_entry(self) -> Json:
        completed = self.messages[-1][0] == "execution_success"
        verdict = {"status_str": "success" if completed else "error", "completed": completed}
        status = verdict | {"messages": self.messages}
        meta = {
            id: {"node_id": id, "display_node": id, "parent_node": None, "real_node_id": id}
            for id in self.outputs
        }
        return {"prompt": self.item(), "outputs": self.outputs, "status": status, "meta": meta}

    def send(self, kind: str, **data: Any) -> None:
        """Sends an event to the prompt's client. Without one, only progress is sent, to all."""
        if self.client is not None or kind == "progress":
            self.sockets.send(self.client, kind, data | {"prompt_id": self.id})

    def announce(self, kind: str, **data: Any) -> None:
        """Sends an event that the history keeps too."""
        data |= {"prompt_id": self.id, "timestamp": int(time.time() * 1000)}
        self.messages.append((kind, data))
        self.send(kind, **data)

    def report_progress(self, value: int, most: int, image: bytes) -> None:
        self.raise_if_interrupted()
        self.send("progress", value=value, max=most, node=self.current_node)
        self.sockets.send_image(self.client, image)

    def raise_if_interrupted(self) -> None:
        if self.is_interrupted:
            raise Interrupted
