"""Plans recorded graphs in the real cuDNN, for a GPU that is only described.

Since 9.8, cuDNN accepts a device's properties in place of a handle. The rule that chooses among the
candidates must be that of node/diffusion/src/kernels/cuda/cudnn/graph.rs. Numbers are from
cudnn_graph.h. Descriptors are never destroyed, because the process is short-lived.
"""

import ctypes
import json
from collections.abc import Mapping
from enum import IntEnum
from typing import Any

from recorded_graphs import Attribute, Descriptor

CANDIDATES_MAX = 16
WORKSPACE_BYTES_MAX = 32 << 20
NOTES_MAX = 32
# Reduced-precision reduction, and nondeterminism.
INEXACT_NOTES = {2, 4}


class Kind(IntEnum):
    ENGINE = 2
    CONFIG = 3
    PLAN = 5
    DEVICE = 38


class Type(IntEnum):
    HANDLE = 0
    INT64 = 3
    NUMERICAL_NOTE = 11
    DESCRIPTOR = 15
    CHAR = 24


class Name(IntEnum):
    HEURISTICS_RESULTS = 202
    HEURISTICS_DEVICE = 204
    CONFIG_ENGINE = 300
    PLAN_CONFIG = 401
    PLAN_WORKSPACE_BYTES = 402
    PLAN_DEVICE = 407
    ENGINE_INDEX = 1301
    ENGINE_NOTES = 1303
    DEVICE_JSON = 2702


class CudnnError(Exception):
    def __init__(self, status: int, message: str) -> None:
        super().__init__(f"status {status}: {message}")
        # A lack of memory and a failed execution are errors for the engine too.
        self.is_refusal = status not in (4003, 4004) and status < 5000


class NoPlan(Exception):
    """No candidate is acceptable. The message has the reason for each."""


class Planner:
    def __init__(self, device_properties: Mapping[str, object]) -> None:
        self.library = ctypes.CDLL("libcudnn.so.9")
        text = json.dumps(device_properties).encode() + b"\0"
        self.device = self.create(
            Kind.DEVICE, Attribute(Name.DEVICE_JSON, Type.CHAR, 1, tuple(text))
        )

    def choose_engine(self, graph: Descriptor) -> int:
        """Returns the index of the cuDNN engine that would run a graph, or raises NoPlan."""
        reasons = []
        for config in self.candidates(graph):
            engine = self.blank(Kind.ENGINE)
            self.get(config, Name.CONFIG_ENGINE, Type.DESCRIPTOR, [engine])
            [index] = self.get(engine, Name.ENGINE_INDEX, Type.INT64, [0])
            reason = self.objection(config, engine)
            if reason is None:
                return index
            reasons.append(f"engine {index}: {reason}")
        raise NoPlan("; ".join(dict.fromkeys(reasons)) or "there are no candidates")

    def candidates(self, graph: Descriptor) -> list[int]:
        device = link(Name.HEURISTICS_DEVICE, self.device)
        configs = [self.blank(Kind.CONFIG) for _ in range(CANDIDATES_MAX)]
        try:
            heuristics = self.create(graph.kind, *graph.attributes, device)
            return self.get(heuristics, Name.HEURISTICS_RESULTS, Type.DESCRIPTOR, configs)
        except CudnnError as error:
            raise NoPlan(str(error)) from error

    def objection(self, config: int, engine: int) -> str | None:
        """Returns why a candidate is skipped, if it is."""
        links = link(Name.PLAN_CONFIG, config), link(Name.PLAN_DEVICE, self.device)
        try:
            plan = self.create(Kind.PLAN, *links)
        except CudnnError as error:
            if not error.is_refusal:
                raise
            return str(error)
        [workspace_bytes] = self.get(plan, Name.PLAN_WORKSPACE_BYTES, Type.INT64, [0])
        if workspace_bytes > WORKSPACE_BYTES_MAX:
            return f"it needs a workspace of {workspace_bytes} bytes"
        notes = self.get(engine, Name.ENGINE_NOTES, Type.NUMERICAL_NOTE, [0] * NOTES_MAX)
        return "it is inexact" if INEXACT_NOTES.intersection(notes) else None

    def create(self, kind: int, *attributes: Attribute) -> int:
        """Returns the address of a finalised descriptor. Nested descriptors are created first."""
        descriptor = self.blank(kind)
        for attribute in attributes:
            if attribute.type == Type.HANDLE:
                continue
            values = [
                value if isinstance(value, int) else self.create(value.kind, *value.attributes)
                for value in attribute.values
            ]
            data = b"".join(value.to_bytes(attribute.value_bytes, "little") for value in values)
            address, count = ctypes.c_void_p(descriptor), ctypes.c_int64(len(values))
            self.call("SetAttribute", address, attribute.name, attribute.type, count, data)
        self.call("Finalize", ctypes.c_void_p(descriptor))
        return descriptor

    def blank(self, kind: int) -> int:
        address = ctypes.c_size_t()
        self.call("CreateDescriptor", kind, ctypes.byref(address))
        return address.value

    def get(self, descriptor: int, name: Name, kind: Type, slots: list[int]) -> list[int]:
        """Returns an attribute's values. `slots` has a zero or a blank descriptor for each."""
        element = ctypes.c_uint32 if kind == Type.NUMERICAL_NOTE else ctypes.c_uint64
        values, count = (element * len(slots))(*slots), ctypes.c_int64()
        address, capacity = ctypes.c_void_p(descriptor), ctypes.c_int64(len(slots))
        self.call("GetAttribute", address, name, kind, capacity, ctypes.byref(count), values)
        return list(values)[: count.value]

    def call(self, function: str, *arguments: Any) -> None:
        status = self.library[f"cudnnBackend{function}"](*arguments)
        if status != 0:
            message = ctypes.create_string_buffer(256)
            self.library.cudnnGetLastErrorString(message, ctypes.c_size_t(len(message)))
            raise CudnnError(status, message.value.decode(errors="replace"))


def link(name: Name, descriptor: int) -> Attribute:
    return Attribute(name, Type.DESCRIPTOR, 8, (descriptor,))
