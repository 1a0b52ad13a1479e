"""The exchanges that the stand-in is held to. Each case leaves the queue empty."""

import asyncio
import io
import json
import uuid
from collections.abc import Awaitable, Callable
from typing import Any

from PIL import Image
from standin.nodes import CLASSES

from .client import Client, Json

Case = Callable[[Client], Awaitable[None]]
CASES: list[Case] = []


def case(function: Case) -> Case:
    CASES.append(function)
    return function


def node(class_type: str, **inputs: Any) -> Json:
    return {"class_type": class_type, "inputs": inputs}


def empty(client: Client, **changes: Any) -> Json:
    """The undeclared input `run` is ignored, but it is part of the node's cache key."""
    inputs = {"width": 8, "height": 4, "batch_size": 1, "color": 0x3366CC, "run": client.run}
    return node("EmptyImage", **inputs | changes)


def save(client: Client, source: str, name: str = "a") -> Json:
    return node("SaveImage", images=[source, 0], filename_prefix=f"{client.run}/{name}")


def through(client: Client, class_type: str, **inputs: Any) -> Json:
    """Returns EmptyImage → `class_type` → SaveImage."""
    middle = node(class_type, images=["1", 0], **inputs)
    return {"1": empty(client), "2": middle, "3": save(client, "2")}


def gradient(mode: str) -> bytes:
    """Returns a PNG that has every level in every channel."""
    levels = Image.frombytes("L", (32, 8), bytes(range(256)))
    flipped = levels.transpose(Image.Transpose.FLIP_TOP_BOTTOM)
    file = io.BytesIO()
    Image.merge("RGBA", [levels, flipped, levels, flipped]).convert(mode).save(file, "PNG")
    return file.getvalue()


@case
async def the_server_describes_itself(client: Client) -> None:
    _, stats = await client.send("GET", "/system_stats")
    device, system = stats["devices"][0], stats["system"]
    client.note(version=system["comfyui_version"], argv="argv" in system, device=sorted(device))
    for path in ["/health", "/queue", "/api/prompt", "/models/checkpoints", "/models/nope"]:
        await client.get(path)
    for path in ["/features", "/embeddings", "/object_info/Nope"]:
        await client.get(path)
    await client.get(f"/history/{uuid.UUID(int=0)}")
    _, classes = await client.send("GET", "/object_info")
    # `LoadImage` is left out, since it lists what earlier runs have uploaded.
    for name in sorted(CLASSES.keys() - {"LoadImage"}):
        keys = ["input", "input_order", "output", "name", "output_node", "python_module"]
        client.note(object_info={key: classes[name][key] for key in keys})


@case
async def a_prompt_reports_progress_and_previews(client: Client) -> None:
    extra_data = {"extra_pnginfo": {"workflow": {}}, "api_key_comfy_org": "secret"}
    await client.execute(through(client, "TestSleep", seconds=0, steps=2), extra_data=extra_data)


@case
async def a_repeated_prompt_is_cached_until_its_prefix_changes(client: Client) -> None:
    for name in "aab":
        await client.execute({"1": empty(client, batch_size=2), "2": save(client, "1", name)})
    # Another prompt in between evicts the cached nodes.
    await client.execute({"1": empty(client, color=1), "2": save(client, "1")})
    await client.execute({"1": empty(client, batch_size=2), "2": save(client, "1")})


@case
async def a_prompt_id_is_not_deduplicated(client: Client) -> None:
    prompt_id = str(uuid.uuid4())
    for color in [1, 2]:
        graph = {"1": empty(client, color=color), "2": save(client, "1")}
        await client.execute(graph, prompt_id=prompt_id)
    await client.post("/history", {"delete": [prompt_id]})
    await client.get(f"/history/{prompt_id}")
    await client.get(f"/view?filename=a_00002_.png&subfolder={client.run}&type=output")


@case
async def outputs_are_previews_text_and_video(client: Client) -> None:
    video = node("TestSaveVideo", images=["1", 0], filename_prefix=f"{client.run}/v", size=100)
    for output in [node("PreviewImage", images=["1", 0]), video]:
        await client.execute({"1": empty(client), "2": output})
    text = node("PrimitiveString", value=f"text of {client.run}")
    await client.execute({"1": text, "2": node("PreviewAny", source=["1", 0])})


@case
async def only_the_targets_of_a_partial_execution_run(client: Client) -> None:
    graph = {"1": empty(client), "2": save(client, "1"), "3": save(client, "1", "b")}
    await client.execute(graph, partial_execution_targets=["3"])


@case
async def an_upload_is_renamed_unless_it_overwrites(client: Client) -> None:
    for mode in ["RGB", "RGB", "L"]:
        await client.upload("a.png", gradient(mode), subfolder=client.run)
    await client.upload("a.png", gradient("RGBA"), subfolder=client.run, overwrite="true")
    for query in ["a.png&type=input", "a (1).png&type=input", "a.png", "a.png&type=nope"]:
        await client.get(f"/view?subfolder={client.run}&filename={query}")


@case
async def an_upload_is_named_by_its_type_and_subfolder(client: Client) -> None:
    subfolder = f"{client.run}/deep"
    for kind, mode in [("output", "RGB"), ("temp", "RGBA"), ("input", "RGB")]:
        await client.upload("a.png", gradient(mode), subfolder=subfolder, type=kind)
        await client.get(f"/view?filename=a.png [{kind}]&subfolder={subfolder}")
        load = node("LoadImage", image=f"{subfolder}/a.png [{kind}]")
        await client.execute({"1": load, "2": save(client, "1")})
    for overwrite in ["false", "True", "1"]:
        await client.upload("a.png", gradient("L"), subfolder=subfolder, overwrite=overwrite)


@case
async def a_mask_becomes_the_alpha_channel_of_its_original(client: Client) -> None:
    await client.upload("a.png", gradient("L"), subfolder=client.run)
    for name in ["a.png", "absent.png"]:
        original = json.dumps({"filename": name, "subfolder": client.run, "type": "input"})
        fields = {"subfolder": client.run, "original_ref": original}
        await client.upload(f"masked-{name}", gradient("RGBA"), "mask", **fields)
        await client.get(f"/view?filename=masked-{name}&subfolder={client.run}&type=input")


@case
async def a_view_can_be_a_channel_or_a_preview(client: Client) -> None:
    for mode in ["RGBA", "RGB"]:
        await client.upload(f"{mode}.png", gradient(mode), subfolder=client.run)
        query = f"filename={mode}.png&subfolder={client.run}&type=input"
        for channel in ["rgb", "a", "rgba"]:
            await client.get(f"/view?{query}&channel={channel}")
        for preview in ["", "jpeg;50", "webp;50&channel=rgb", "jpeg&channel=a"]:
            await client.view_preview(f"{query}&preview={preview}")


@case
async def a_view_has_a_length_and_ranges(client: Client) -> None:
    inputs = {"filename_prefix": f"{client.run}/v", "size": (2 << 20) + 4}
    await client.execute(
        {"1": empty(client), "2": node("TestSaveVideo", images=["1", 0], **inputs)}
    )
    query = f"filename=v_00001_.mp4&subfolder={client.run}"
    await client.view_part(query)
    for part in ["1048576-1048583", "2097150-", "-4", "9999999-"]:
        await client.view_part(query, Range=f"bytes={part}")


@case
async def a_counter_follows_the_highest_number_of_its_prefix(client: Client) -> None:
    names = ["a_00007_.mp4", "a_20.png", "a_b_00050_.png", "ab_00060_.png", "a_99999_.png"]
    for color, name in enumerate(names):
        await client.upload(name, b"old", subfolder=client.run, type="output")
        await client.execute({"1": empty(client, color=color), "2": save(client, "1")})
    await client.execute({"1": empty(client), "2": save(client, "1", "./x//y")})


@case
async def a_saver_that_creates_no_folder_succeeds_without_a_file(client: Client) -> None:
    saver = node("TestSaveWithoutFolders", images=["1", 0], filename_prefix=f"{client.run}/a")
    await client.execute({"1": empty(client), "2": saver})
    await client.upload("a_0001.png", b"old", subfolder=client.run, type="output")
    await client.execute({"1": empty(client, batch_size=2), "2": saver})


@case
async def images_for_the_socket_are_neither_outputs_nor_cached(client: Client) -> None:
    for class_type in ["SaveImageWebsocket"] * 2 + ["TestSendWithMarker"] * 2:
        sender = node(class_type, images=["1", 0])
        await client.execute({"1": empty(client, batch_size=2), "2": sender})


@case
async def a_loaded_image_keeps_its_pixels_and_mask(client: Client) -> None:
    load = node("LoadImage", image=f"{client.run}/a.png")
    invert, mask = node("ImageInvert", image=["1", 0]), node("MaskToImage", mask=["1", 1])
    for mode in ["RGBA", "RGB"]:
        await client.upload("a.png", gradient(mode), subfolder=client.run, overwrite="true")
        await client.execute({"1": load, "3": save(client, "1")})
        for middle in [invert, mask]:
            await client.execute({"1": load, "2": middle, "3": save(client, "2")})
    other = node("LoadImage", image=f"{client.run}/a_00001_.png [output]")
    await client.execute({"1": other, "2": save(client, "1", "b")})


@case
async def invalid_prompts_are_refused(client: Client) -> None:
    output = save(client, "1")
    for graph in [
        {"1": node("Nope"), "2": output},
        {"1": {"inputs": {}}},
        {"1": empty(client)},
        {"1": empty(client, width=0, height=99999, color="red"), "2": output},
        {"1": node("ImageInvert"), "2": output},
        {"1": node("ImageInvert", image=["2"]), "2": output},
        {"1": node("LoadImage", image="absent.png"), "2": output},
        {"1": node("CheckpointLoaderSimple", ckpt_name="toy.safetensors"), "2": output},
        {"2": output},
        {"1": node("ImageInvert", image=["1", 0]), "2": output},
        through(client, "TestLoadModel", ckpt_name="absent.safetensors"),
        through(client, "TestFail", fault="nope", always=True),
        {"last_node_id": 1, "nodes": [], "links": []},
    ]:
        await client.post("/prompt", {"prompt": graph})
    await client.post("/prompt", {})
    await client.post("/prompt", {"prompt": {}, "prompt_id": str(uuid.UUID(int=0xA)).upper()})


@case
async def a_wrong_model_name_is_refused_with_the_right_ones(client: Client) -> None:
    loader = node("CheckpointLoaderSimple", ckpt_name="tyo.safetensors")
    await client.post(
        "/prompt", {"prompt": {"1": loader, "2": node("PreviewAny", source=["1", 0])}}
    )


@case
async def a_missing_model_succeeds_if_another_output_is_valid(client: Client) -> None:
    graph = through(client, "TestLoadModel", ckpt_name="absent.safetensors")
    await client.execute(graph | {"4": save(client, "1", "b")})
    await client.execute(through(client, "TestLoadModel", ckpt_name="toy.safetensors"))


@case
async def a_failed_prompt_can_have_outputs(client: Client) -> None:
    graph = through(client, "TestFail", fault="raise", always=True)
    await client.execute(graph | {"4": save(client, "1", "b")})
    await client.execute(through(client, "TestFail", fault="out_of_memory", always=True))
    for is_faulty in [True, False]:
        await client.set_flag("faulty", is_faulty)
        await client.execute(through(client, "TestFail", fault="raise", always=False))


@case
async def a_lost_prompt_is_in_neither_queue_nor_history(client: Client) -> None:
    await client.execute(through(client, "TestFail", fault="lose_prompt", always=True))
    await client.get("/queue")


@case
async def an_interrupt_ends_only_the_running_prompt(client: Client) -> None:
    await client.set_flag("hold", True)
    socket = await client.connect()
    running = await client.submit(through(client, "TestSleep", seconds=0, steps=1))
    await client.listen(socket, "binary")
    pending = await client.submit({"1": empty(client), "2": save(client, "1")})
    await client.post("/interrupt", {"prompt_id": pending})
    await client.post("/queue", {"delete": [running]})
    await client.get("/queue")
    await client.post("/queue", {"delete": [pending]})
    await client.post("/interrupt", {"prompt_id": running})
    await client.finish(socket, running)
    await client.get(f"/history/{pending}")
    await client.set_flag("hold", False)


@case
async def jobs_are_listed_and_cancelled(client: Client) -> None:
    # The workflow's id keeps the jobs of other cases out of the lists.
    extra_data = {"extra_pnginfo": {"workflow": {"id": client.run}}}
    listing = f"/api/jobs?workflow_id={client.run}"
    plain = {"1": empty(client), "2": save(client, "1")}
    completed = await client.execute(plain, extra_data=extra_data)
    failing = through(client, "TestFail", fault="raise", always=True)
    failed = await client.execute(failing, extra_data=extra_data)

    await client.set_flag("hold", True)
    socket = await client.connect()
    sleeping = through(client, "TestSleep", seconds=0, steps=1)
    running = await client.submit(sleeping, extra_data=extra_data)
    await client.listen(socket, "binary")
    # Jobs are ordered by the millisecond of their creation.
    await asyncio.sleep(0.002)
    pending = await client.submit(plain, extra_data=extra_data)
    for query in ["", "&status=pending,in_progress&sort_order=asc", "&limit=1&offset=1"]:
        await client.get(listing + query)
    await client.get(f"/api/jobs/{running}")

    for prompt_id in [completed, uuid.UUID(int=0), pending, running]:
        await client.post(f"/api/jobs/{prompt_id}/cancel", {})
    await client.finish(socket, running)
    await client.set_flag("hold", False)
    for prompt_id in [completed, failed, running, pending]:
        await client.get(f"/api/jobs/{prompt_id}")


@case
async def a_node_without_progress_finishes_despite_an_interrupt(client: Client) -> None:
    await client.set_flag("hold", True)
    socket = await client.connect()
    running = await client.submit(through(client, "TestSleep", seconds=0, steps=0))
    await client.listen(socket, "executing", node="2")
    # No event marks the moment after which the node has really begun.
    await asyncio.sleep(0.1)
    await client.post("/interrupt", {})
    await client.get("/prompt")
    await client.set_flag("hold", False)
    await client.finish(socket, running)


@case
async def closing_one_of_two_sockets_with_one_id_silences_the_other(client: Client) -> None:
    first, second = await client.connect(), await client.connect()
    await first.close()
    # The server forgets the id only after it has answered the close.
    await client.get("/queue")
    await client.until_in_history(await client.submit({"1": empty(client), "2": save(client, "1")}))
    try:
        client.note(second=(await second.receive(timeout=0.2)).data)
    except TimeoutError:
        client.note(second="silent")


async def a_dead_executor_leaves_the_routes_healthy(client: Client) -> None:
    socket = await client.connect()
    running = await client.submit(through(client, "TestFail", fault="kill_executor", always=True))
    await client.listen(socket, "executing", node="2")
    await client.submit({"1": empty(client), "2": save(client, "1")})
    await client.post("/interrupt", {"prompt_id": running})
    await client.post("/queue", {"clear": True})
    await client.get("/queue")
    await client.get(f"/history/{running}")
    client.note(system_stats=(await client.send("GET", "/system_stats"))[0])
