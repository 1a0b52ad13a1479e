"""Custom nodes that cause faults in a real ComfyUI. The stand-in's `nodes.py` mirrors them.

Two flags steer them, so that one workflow can behave differently on two servers: `hold` keeps
`TestSleep` from ending, and `faulty` arms a conditional `TestFail`. A flag is set while the file of
its name in the `input` folder is not empty, so an upload can set or clear it.
"""

import io
import itertools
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


def to_pillow(images: Any) -> list[Image.Image]:
    return [Image.fromarray(it) for it in (images * 255).clamp(0, 255).byte().cpu().numpy()]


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
    """Saves `size` bytes that begin as an MP4 does, and reports them as `SaveVideo` does.

    Each further MiB begins with its offset, so that a misplaced piece shows. The file is sparse.
    """

    OUTPUT_NODE = True
    RETURN_TYPES = ()
    INPUTS: ClassVar[Json] = {
        "filename_prefix": ("STRING",),
        "size": ("INT", {"min": 24, "max": 1 << 31}),
    }

    def run(self, images: Any, filename_prefix: str, size: int) -> Json:
        root = folder_paths.get_output_directory()
        folder, stem, count, subfolder, _ = folder_paths.get_save_image_path(filename_prefix, root)
        name = f"{stem}_{count:05}_.mp4"
        with Path(folder, name).open("wb") as video:
            video.write(b"\0\0\0\x18ftypisom\0\0\2\0isommp41")
            for offset in range(1 << 20, size, 1 << 20):
                video.seek(offset)
                video.write(offset.to_bytes(8, "big"))
            video.truncate(size)
        file = {"filename": name, "subfolder": subfolder, "type": "output"}
        return {"ui": {"images": [file], "animated": [True]}}


class TestSaveWithoutFolders(Node):
    """Succeeds without a file if its prefix names a missing folder, as WAS Node Suite's saver."""

    OUTPUT_NODE = True
    RETURN_TYPES = ()
    INPUTS: ClassVar[Json] = {"filename_prefix": ("STRING",)}

    def run(self, images: Any, filename_prefix: str) -> Json:
        subfolder, _, stem = filename_prefix.rpartition("/")
        folder = Path(folder_paths.get_output_directory(), subfolder)
        names = (f"{stem}_{number:04}.png" for number in itertools.count(1))
        free = (name for name in names if not (folder / name).exists())
        files = []
        for image, name in zip(to_pillow(images) if folder.is_dir() else [], free):
            image.save(folder / name)
            files.append({"filename": name, "subfolder": subfolder, "type": "output"})
        return {"ui": {"images": files}}


class SaveImageWebsocket(Node):
    """Sends each image as a PNG preview. `--base-directory` hides ComfyUI's node of this name."""

    OUTPUT_NODE = True
    RETURN_TYPES = ()
    IS_CHANGED = TestFail.IS_CHANGED

    def run(self, images: Any) -> Json:
        progress = comfy.utils.ProgressBar(len(images))
        for index, image in enumerate(to_pillow(images)):
            progress.update_absolute(index, preview=("PNG", image, None))
        return {}


class TestSendWithMarker(Node):
    """Sends each image after a `progress` event without a prompt id, as SwarmUI's save node."""

    OUTPUT_NODE = True
    RETURN_TYPES = ()
    IS_CHANGED = TestFail.IS_CHANGED

    def run(self, images: Any) -> Json:
        instance = server.PromptServer.instance
        for image in to_pillow(images):
            png = io.BytesIO()
            image.save(png, "PNG")
            instance.send_sync("progress", {"value": 12345, "max": 12345}, instance.client_id)
            # The event type 1 is an image, and its format 2 is PNG.
            instance.send_sync(1, b"\0\0\0\2" + png.getvalue(), instance.client_id)
        return {}


NODE_CLASS_MAPPINGS = {node.__name__: node for node in Node.__subclasses__()}

# The counterpart of the stand-in's `--without`.
for absent in os.environ.get("ATELIER_TEST_COMFYUI_WITHOUT", "").split():
    NODE_CLASS_MAPPINGS.pop(absent, None)
    nodes.NODE_CLASS_MAPPINGS.pop(absent, None)
