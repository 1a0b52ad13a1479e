"""Decides which outputs of a graph can run, with ComfyUI's errors for the others."""

from collections.abc import Iterator
from typing import Any

from . import Json
from .folders import Folders
from .nodes import CLASSES

CONVERSIONS: Json = {"INT": int, "FLOAT": float, "STRING": str, "BOOLEAN": bool}


class Refused(Exception):
    """Carries the body of a response with status 400."""

    def __init__(self, error: Json, node_errors: Json | None = None) -> None:
        self.body = {"error": error, "node_errors": node_errors or {}}


def error(kind: str, message: str, details: str = "", **extra_info: Any) -> Json:
    return {"type": kind, "message": message, "details": details, "extra_info": extra_info}


def validate(graph: Json, wanted: list[str] | None, folders: Folders) -> tuple[list[str], Json]:
    """Returns the valid outputs and `node_errors`, and converts literals to their inputs' types.

    One valid output is enough: the others are skipped, and the prompt will report success.
    """
    for id, node in graph.items():
        check_class(id, node)
    outputs = [id for id, node in graph.items() if CLASSES[node["class_type"]].is_output]
    outputs = [id for id in outputs if wanted is None or id in wanted]
    if not outputs:
        raise Refused(error("prompt_no_outputs", "Prompt has no outputs"))
    node_errors: Json = {}
    valid = []
    for output in outputs:
        found: dict[str, list[Json]] = {}
        visit(graph, [output], folders, found)
        if not any(found.values()):
            valid.append(output)
        for id in filter(found.get, found):
            first = {
                "errors": found[id],
                "dependent_outputs": [],
                "class_type": graph[id]["class_type"],
            }
            node_errors.setdefault(id, first)["dependent_outputs"].append(output)
    if not valid:
        own = [it for id in outputs if id in node_errors for it in node_errors[id]["errors"]]
        details = "\n".join(f"{it['message']}: {it['details']}" for it in own)
        message = "Prompt outputs failed validation"
        raise Refused(error("prompt_outputs_failed_validation", message, details), node_errors)
    return valid, node_errors


def check_class(id: str, node: Json) -> None:
    # In the editor's format a "node" can be a number, which gives status 500 on a real server too.
    name = node["class_type"] if "class_type" in node else None
    if name in CLASSES:
        return
    title = name and node.get("_meta", {}).get("title", name)
    message = f"Node '{title}' not found. The custom node may not be installed."
    if name is None:
        message = f"Node 'ID #{id}' has no class_type. "
        message += "The workflow may be corrupted or a custom node is missing."
    about = {"node_id": id, "class_type": name, "node_title": title}
    raise Refused(error("missing_node_type", message, f"Node ID '#{id}'", **about))


def visit(graph: Json, path: list[str], folders: Folders, found: dict[str, list[Json]]) -> None:
    """Adds to `found` the errors of the last node of `path`, and of the nodes that it needs."""
    id = path[-1]
    if id in path[:-1]:
        cycle = path[path.index(id) :]
        details = " -> ".join(f"{it} ({graph[it]['class_type']})" for it in cycle)
        about = {"node_id": id, "cycle_nodes": cycle[:-1]}
        found[id].append(error("dependency_cycle", "Dependency cycle detected", details, **about))
    if id in found:
        return
    found[id] = []
    given = graph[id].get("inputs", {})
    for name, (kind, *options) in CLASSES[graph[id]["class_type"]].inputs(folders).items():
        config = [kind, *(options or [{}])]
        if name not in given:
            message = "Required input is missing"
            found[id].append(error("required_input_missing", message, name, input_name=name))
        elif not isinstance(given[name], list):
            found[id] += literal_errors(given, name, config, folders)
        elif errors := list(link_errors(graph, given[name], name, config)):
            found[id] += errors
        else:
            visit(graph, [*path, given[name][0]], folders, found)


def link_errors(graph: Json, link: list[Any], name: str, config: list[Any]) -> Iterator[Json]:
    about: Json = {"input_name": name, "input_config": config}
    if len(link) != 2:
        message = "Bad linked input, must be a length-2 list of [node_id, slot_index]"
        yield error("bad_linked_input", message, name, **about, received_value=link)
        return
    try:
        kind = CLASSES[graph[link[0]]["class_type"]].outputs[link[1]]
    except (LookupError, TypeError) as cause:
        about = {"exception_type": type(cause).__name__, "traceback": []}
        message = "Exception when validating node"
        yield error("exception_during_validation", message, str(cause), **about)
        return
    if config[0] not in ("*", kind):
        details = f"{name}, received_type({kind}) mismatch input_type({config[0]})"
        about |= {"received_type": kind, "linked_node": link}
        message = "Return type mismatch between linked nodes"
        yield error("return_type_mismatch", message, details, **about)


def literal_errors(given: Json, name: str, config: list[Any], folders: Folders) -> Iterator[Json]:
    (kind, options), value = config, given[name]
    about: Json = {"input_name": name, "input_config": config, "received_value": value}
    try:
        value = given[name] = CONVERSIONS.get(str(kind), lambda it: it)(value)
    except (TypeError, ValueError) as cause:
        message = f"Failed to convert an input value to a {kind} value"
        details = f"{name}, {value}, {cause}"
        yield error("invalid_input_type", message, details, **about, exception_message=str(cause))
        return
    choices = kind if isinstance(kind, list) else options.get("options")
    if "image_upload" in options:
        if not is_file(folders, value):
            message = "Custom validation failed for node"
            details = f"{name} - Invalid image file: {value}"
            yield error("custom_validation_failed", message, details, input_name=name)
    elif choices is not None and value not in choices:
        details = f"{name}: {value!r} not in {choices}"
        yield error("value_not_in_list", "Value not in list", details, **about)
    elif "min" in options and value < options["min"]:
        message = f"Value {value} smaller than min of {options['min']}"
        yield error("value_smaller_than_min", message, name, **about)
    elif "max" in options and value > options["max"]:
        message = f"Value {value} bigger than max of {options['max']}"
        yield error("value_bigger_than_max", message, name, **about)


def is_file(folders: Folders, name: Any) -> bool:
    try:
        return folders.named(str(name)).is_file()
    except ValueError:
        return False
