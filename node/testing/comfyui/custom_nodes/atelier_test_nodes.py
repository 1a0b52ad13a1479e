"""Custom nodes that cause faults in a real ComfyUI. The stand-in's `nodes.py` mirrors them.

Two flags steer them, so that one workflow can behave differently on two servers: `hold` keeps
`TestSleep` from ending, and `faulty` arms a conditional `TestFail`. A flag is set while the file of
its name in the `input` folder is not empty, so an upload can set or clear it.
"""

import os
import time
from pathlib import Path
from typing import Any, ClassVar

import comfy.model_management
import comfy.utils
import folder_paths
import nodes
import server
import torch
from PIL import Image

Json = dict[str, Any]


def is_set(flag: str) -> bool:
    file = Path(folder_paths.get_input_directory(), flag)
    return file.exists() and file.stat().st_size > 0


class Node:
    """Passes `images` through."""

    CATEGORY = "testing"
    FUNCTION = "run"
    RETURN_TYPES: tuple[str, ...] = ("IMAGE",)
    INPUTS: ClassVar[Json] = {}

    @classmethod
    def INPUT_TYPES(cls) -> Json:
        return {"required": {"images": ("IMAGE",), **cls.INPUTS}}


class TestSleep(Node):
    """Takes `seconds`. With 0 steps it reports no progress, and so ignores interrupts."""

    INPUTS: ClassVar[Json] = {
        "seconds": ("FLOAT", {"min": 0.0, "max": 3600.0}),
        "steps": ("INT", {"min": 0, "max": 10000}),
    }

    def run(self, images: Any, seconds: float, steps: int) -> tuple[Any]:
        progress = comfy.utils.ProgressBar(steps)
        for step in range(steps):
            time.sleep(seconds / steps)
            progress.update_absolute(step + 1, preview=("JPEG", Image.new("RGB", (8, 8)), None))
        time.sleep(0 if steps else seconds)
        while is_set("hold"):
            if steps:
                comfy.model_management.throw_exception_if_processing_interrupted()
            time.sleep(0.02)
        return (images,)


class TestFail(Node):
    """Causes a fault: always, or only on a server with the flag `faulty`."""

    INPUTS: ClassVar[Json] = {
        "fault": ("COMBO", {"options": ["raise", "out_of_memory", "kill_executor", "lose_prompt"]}),
        "always": ("BOOLEAN",),
    }

    @classmethod
    def IS_CHANGED(cls, **_: Any) -> float:
        """Keeps the node out of the cache, since NaN equals nothing."""
        return float("nan")

    def run(self, images: Any, fault: str, always: bool) -> tuple[Any]:
        if not always and not is_set("faulty"):
            return (images,)
        if fault == "raise":
            raise RuntimeError("the test node failed")
        if fault == "out_of_memory":
            raise torch.OutOfMemoryError("Allocation on device")
        if fault == "kill_executor":
            # ComfyUI catches only `Exception`.
            raise SystemExit
        lose_running_prompt()
        return (images,)


def lose_running_prompt() -> None:
    """Deletes the running prompt's history entry before any client can read it."""
    queue = server.PromptServer.instance.prompt_queue
    prompt_id = server.PromptServer.instance.last_prompt_id

    def finish_and_delete(*arguments: Any, **options: Any) -> None:
        del queue.task_done
        with queue.mutex:
            queue.task_done(*arguments, **options)
            queue.delete_history_item(prompt_id)

    queue.task_done = finish_and_delete


class TestLoadModel(Node):
    """Needs a file in `models/checkpoints`, as a loader does, but does not read it."""

    @classmethod
    def INPUT_TYPES(cls) -> Json:
        names = folder_paths.get_filename_list("checkpoints")
        return {"required": {"images": ("IMAGE",), "ckpt_name": (names,)}}

    def run(self, images: Any, ckpt_name: str) -> tuple[Any]:
        return (images,)


class TestSaveVideo(Node):
    """Saves `size` bytes that begin as an MP4 does, and reports them as `SaveVideo` does."""

    OUTPUT_NODE = True
    RETURN_TYPES = ()
    INPUTS: ClassVar[Json] = {
        "filename_prefix": ("STRING",),
        "size": ("INT", {"min": 24, "max": 1 << 30}),
    }

    def run(self, images: Any, filename_prefix: str, size: int) -> Json:
        root = folder_paths.get_output_directory()
        folder, stem, count, subfolder, _ = folder_paths.get_save_image_path(filename_prefix, root)
        name = f"{stem}_{count:05}_.mp4"
        Path(folder, name).write_bytes(b"\0\0\0\x18ftypisom\0\0\2\0isommp41".ljust(size, b"\0"))
        file = {"filename": name, "subfolder": subfolder, "type": "output"}
        return {"ui": {"images": [file], "animated": [True]}}


NODE_CLASS_MAPPINGS = {node.__name__: node for node in Node.__subclasses__()}

# The counterpart of the stand-in's `--without`.
for absent in os.environ.get("ATELIER_TEST_COMFYUI_WITHOUT", "").split():
    NODE_CLASS_MAPPINGS.pop(absent, None)
    nodes.NODE_CLASS_MAPPINGS.pop(absent, None)
