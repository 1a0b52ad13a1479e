"""The node classes: some of ComfyUI's own, and mirrors of `custom_nodes/atelier_test_nodes.py`."""

import asyncio
import itertools
import json
import random
import string
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

from PIL import Image

from . import Json
from .folders import Folders
from .pixels import Pixels, preview
from .prompt import ExecutorDied, NodeFailed, Prompt

# A node's function returns its outputs. That of an output node returns what clients are shown.
Function = Callable[..., Awaitable[Any]]


@dataclass(frozen=True)
class NodeClass:
    run: Function
    outputs: list[str]
    is_output: bool
    # The type and options of each input. A function in place of the type lists files.
    declared: dict[str, list[Any]]

    def inputs(self, folders: Folders) -> dict[str, list[Any]]:
        return {
            name: [kind(folders) if callable(kind) else kind, *options]
            for name, (kind, *options) in self.declared.items()
        }

    def describe(self, name: str, folders: Folders) -> Json:
        groups: Json = {"required": self.inputs(folders)}
        if name in ("SaveImage", "PreviewImage"):
            groups["hidden"] = {"prompt": "PROMPT", "extra_pnginfo": "EXTRA_PNGINFO"}
        return {
            "input": groups,
            "input_order": {group: list(inputs) for group, inputs in groups.items()},
            "output": self.outputs,
            "output_is_list": [False] * len(self.outputs),
            "output_name": self.outputs,
            "name": name,
            "display_name": name,
            "description": "",
            "python_module": python_module(name),
            "category": "testing",
            "output_node": self.is_output,
        }


def python_module(name: str) -> str:
    if name.startswith("Test") or name == "SaveImageWebsocket":
        return "custom_nodes.atelier_test_nodes"
    return f"comfy_extras.nodes_{EXTRAS[name]}" if name in EXTRAS else "nodes"


CLASSES: dict[str, NodeClass] = {}
EXTRAS = {"MaskToImage": "mask", "PreviewAny": "preview_any", "PrimitiveString": "primitive"}
# These run in every prompt.
UNCACHED = {"TestFail", "SaveImageWebsocket", "TestSendWithMarker"}

IMAGE = ["IMAGE"]
EDGE = ["INT", {"default": 512, "min": 1, "max": 16384, "step": 1}]
BATCH = ["INT", {"default": 1, "min": 1, "max": 4096}]
COLOR = ["INT", {"default": 0, "min": 0, "max": 0xFFFFFF, "step": 1, "display": "color"}]
PREFIX = ["STRING", {"default": "ComfyUI"}]
SECONDS = ["FLOAT", {"min": 0.0, "max": 3600.0}]
STEPS = ["INT", {"min": 0, "max": 10000}]
SIZE = ["INT", {"min": 24, "max": 1 << 31}]
FAULT = ["COMBO", {"options": ["raise", "out_of_memory", "kill_executor", "lose_prompt"]}]
OUT_OF_MEMORY = (
    "Allocation on device\nThis error means you ran out of memory on your GPU.\n\nTIPS: If the "
    "workflow worked before you might have accidentally set the batch_size to a large number."
)


def node(
    name: str, outputs: str, is_output: bool = False, **inputs: list[Any]
) -> Callable[[Function], None]:
    return lambda run: CLASSES.update({name: NodeClass(run, outputs.split(), is_output, inputs)})


@node("EmptyImage", "IMAGE", width=EDGE, height=EDGE, batch_size=BATCH, color=COLOR)
async def empty(_: Prompt, width: int, height: int, batch_size: int, color: int) -> list[Pixels]:
    return [Pixels(Image.new("RGB", (width, height), f"#{color:06x}"), batch_size)]


@node("LoadImage", "IMAGE MASK", image=[Folders.images, {"image_upload": True}])
async def load(prompt: Prompt, image: str) -> list[Pixels]:
    with Image.open(prompt.folders.named(image)) as file:
        colors = Pixels(file.convert("RGB"))
        if not file.has_transparency_data:
            return [colors, Pixels(Image.new("L", (64, 64)))]
        return [colors, Pixels(file.convert("RGBA").getchannel("A")).inverted()]


@node("ImageInvert", "IMAGE", image=IMAGE)
async def invert(_: Prompt, image: Pixels) -> list[Pixels]:
    return [image.inverted()]


@node("MaskToImage", "IMAGE", mask=["MASK", {}])
async def mask_to_image(_: Prompt, mask: Pixels) -> list[Pixels]:
    return [mask]


@node("SaveImage", "IMAGE", True, images=["IMAGE", {}], filename_prefix=PREFIX)
async def save(prompt: Prompt, images: Pixels, filename_prefix: str) -> Json:
    return save_batch(prompt, images, "output", filename_prefix)


@node("PreviewImage", "IMAGE", True, images=IMAGE)
async def preview_image(prompt: Prompt, images: Pixels) -> Json:
    letters = "".join(random.choices(string.ascii_lowercase, k=5))
    return save_batch(prompt, images, "temp", f"ComfyUI_temp_{letters}")


def save_batch(prompt: Prompt, images: Pixels, kind: str, prefix: str) -> Json:
    png = images.png({"prompt": prompt.graph, **prompt.extra_data.get("extra_pnginfo", {})})
    return {"images": [prompt.folders.save(kind, prefix, "png", png) for _ in range(images.count)]}


@node("PrimitiveString", "STRING", value=["STRING", {"multiline": False}])
async def primitive_string(_: Prompt, value: str) -> list[str]:
    return [value]


@node("PreviewAny", "STRING", True, source=["*", {}])
async def preview_any(_: Prompt, source: Any) -> Json:
    return {"text": [json.dumps(source, indent=4) if isinstance(source, dict) else str(source)]}


@node("CheckpointLoaderSimple", "MODEL CLIP VAE", ckpt_name=[Folders.models, {}])
async def load_checkpoint(_: Prompt, ckpt_name: str) -> None:
    raise ValueError(f"{ckpt_name} is not a checkpoint")


@node("TestSleep", "IMAGE", images=IMAGE, seconds=SECONDS, steps=STEPS)
async def sleep(prompt: Prompt, images: Pixels, seconds: float, steps: int) -> list[Pixels]:
    for step in range(steps):
        await asyncio.sleep(seconds / steps)
        prompt.report_progress(step + 1, steps, preview())
    await asyncio.sleep(0 if steps else seconds)
    while prompt.folders.is_set("hold"):
        if steps:
            prompt.raise_if_interrupted()
        await asyncio.sleep(0.02)
    return [images]


@node("TestFail", "IMAGE", images=IMAGE, fault=FAULT, always=["BOOLEAN"])
async def fail(prompt: Prompt, images: Pixels, fault: str, always: bool) -> list[Pixels]:
    if not always and not prompt.folders.is_set("faulty"):
        return [images]
    if fault == "raise":
        raise RuntimeError("the test node failed")
    if fault == "out_of_memory":
        raise NodeFailed("torch.OutOfMemoryError", OUT_OF_MEMORY)
    if fault == "kill_executor":
        raise ExecutorDied
    prompt.is_lost = True
    return [images]


@node("TestLoadModel", "IMAGE", images=IMAGE, ckpt_name=[Folders.models])
async def load_model(_: Prompt, images: Pixels, ckpt_name: str) -> list[Pixels]:
    return [images]


@node("TestSaveVideo", "", True, images=IMAGE, filename_prefix=["STRING"], size=SIZE)
async def save_video(prompt: Prompt, images: Pixels, filename_prefix: str, size: int) -> Json:
    header = b"\0\0\0\x18ftypisom\0\0\2\0isommp41"
    file = prompt.folders.save("output", filename_prefix, "mp4", header)
    with prompt.folders.path("output", file["subfolder"], file["filename"]).open("r+b") as video:
        for offset in range(1 << 20, size, 1 << 20):
            video.seek(offset)
            video.write(offset.to_bytes(8, "big"))
        video.truncate(size)
    return {"images": [file], "animated": [True]}


@node("TestSaveWithoutFolders", "", True, images=IMAGE, filename_prefix=["STRING"])
async def save_without_folders(prompt: Prompt, images: Pixels, filename_prefix: str) -> Json:
    subfolder, _, stem = filename_prefix.rpartition("/")
    folder = prompt.folders.path("output", subfolder)
    names = (f"{stem}_{number:04}.png" for number in itertools.count(1))
    free = (name for name in names if not (folder / name).exists())
    files = []
    for name in itertools.islice(free, images.count if folder.is_dir() else 0):
        (folder / name).write_bytes(images.png({}))
        files.append({"filename": name, "subfolder": subfolder, "type": "output"})
    return {"images": files}


@node("SaveImageWebsocket", "", True, images=IMAGE)
async def send_to_socket(prompt: Prompt, images: Pixels) -> Json:
    for index in range(images.count):
        prompt.report_progress(index, images.count, images.png({}))
    return {}


@node("TestSendWithMarker", "", True, images=IMAGE)
async def send_with_marker(prompt: Prompt, images: Pixels) -> Json:
    for _ in range(images.count):
        prompt.sockets.send(prompt.client, "progress", {"value": 12345, "max": 12345})
        prompt.sockets.send_image(prompt.client, images.png({}))
    return {}
