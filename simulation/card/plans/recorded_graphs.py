"""Reads the graphs that the emulator records with CARD_GRAPHS. Numbers are from cudnn_graph.h."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

TENSOR = 17
TENSOR_DIMENSIONS = 902
TENSOR_UNIQUE_ID = 906
OPERATIONS = {10: "convolution", 41: "attention"}


@dataclass(frozen=True)
class Attribute:
    name: int
    type: int
    value_bytes: int
    values: tuple[int | Descriptor, ...]
    """Descriptors, or the bits of any other type."""


@dataclass(frozen=True)
class Descriptor:
    """A cuDNN descriptor. The root of a recorded graph is its heuristics query."""

    kind: int
    attributes: tuple[Attribute, ...]

    def walk(self) -> Iterator[Descriptor]:
        yield self
        for attribute in self.attributes:
            for value in attribute.values:
                if isinstance(value, Descriptor):
                    yield from value.walk()

    def numbers(self, name: int) -> list[int]:
        values = next(one.values for one in self.attributes if one.name == name)
        return [value for value in values if isinstance(value, int)]


def read_graphs(path: Path) -> list[Descriptor]:
    """Returns the distinct graphs of a recording, in order."""
    lines = dict.fromkeys(path.read_text().splitlines())
    return [json.loads(line, object_hook=decode) for line in lines]


def decode(fields: dict[str, Any]) -> Attribute | Descriptor:
    if "kind" in fields:
        return Descriptor(fields["kind"], tuple(fields["attributes"]))
    return Attribute(fields["name"], fields["type"], fields["bytes"], tuple(fields["values"]))


def operation(graph: Descriptor) -> str:
    return next(OPERATIONS[one.kind] for one in graph.walk() if one.kind in OPERATIONS)


def describe(graph: Descriptor) -> str:
    """Returns the operation with the shapes of its first two operands and of its output."""
    shapes = {
        tensor.numbers(TENSOR_UNIQUE_ID)[0]: "x".join(map(str, tensor.numbers(TENSOR_DIMENSIONS)))
        for tensor in graph.walk()
        if tensor.kind == TENSOR
    }
    return f"{operation(graph)} {shapes[1]}, {shapes[2]} -> {shapes[4]}"
