"""What ComfyUI's clients rely on, through three nodes with two servers.

Arguments: the name of a case, and the URLs of the nodes.
"""

import asyncio
import io
import json
import re
import sys

import aiohttp
from PIL import Image

CASE, FIRST, SECOND, THIRD = sys.argv[1:]
RED, BLUE = (255, 0, 0), (0, 0, 255)


def png(color):
    buffer = io.BytesIO()
    Image.new("RGBA" if len(color) == 4 else "RGB", (32, 32), color).save(buffer, "PNG")
    return buffer.getvalue()


def pixel(content):
    return Image.open(io.BytesIO(content)).getpixel((0, 0))


def chain(*nodes):
    """Returns a graph in which each node takes the images of the one before."""
    graph = {}
    for number, (name, inputs) in enumerate(nodes, 1):
        link = {"images": [str(number - 1), 0]} if number > 1 else {}
        graph[str(number)] = {"class_type": name, "inputs": inputs | link}
    return graph


def empty(color=0, count=1):
    return "EmptyImage", {"width": 32, "height": 32, "batch_size": count, "color": color}


def sleep(seconds):
    return "TestSleep", {"seconds": seconds, "steps": 2}


SAVE = "SaveImage", {"filename_prefix": "orders/portrait"}


class Client:
    def __init__(self, session):
        self.session = session

    async def send(self, url, status=200, **options):
        method = "POST" if "json" in options or "data" in options else "GET"
        async with self.session.request(method, url, **options) as response:
            body = await response.read()
        assert response.status == status, f"{url}: {response.status} {body[:500]}"
        return json.loads(body) if response.content_type == "application/json" else body

    async def upload(self, node, name, content, route="image", status=200, **fields):
        form = aiohttp.FormData(fields, quote_fields=False)
        form.add_field("image", content, filename=name)
        return await self.send(f"{node}/upload/{route}", status, data=form)

    async def submit(self, node, graph, **more):
        return (await self.send(f"{node}/prompt", json={"prompt": graph, **more}))["prompt_id"]

    async def until(self, prompt_id, *statuses):
        while (job := await self.send(f"{THIRD}/api/jobs/{prompt_id}"))["status"] not in statuses:
            assert job["status"] in ("pending", "in_progress"), job
            await asyncio.sleep(0.05)
        return job

    async def files(self, prompt_id):
        outputs = (await self.until(prompt_id, "completed"))["outputs"]
        return [file for output in outputs.values() for file in output["images"]]

    async def loaded(self, node, name, **more):
        """Returns the color of the image that a workflow gets for a name."""
        prompt_id = await self.submit(node, chain(("LoadImage", {"image": name}), SAVE), **more)
        [file] = await self.files(prompt_id)
        return pixel(await self.send(f"{THIRD}/view", params=file))


async def names(client):
    reply = await client.upload(FIRST, "客户 1.png", png(RED))
    assert reply == {"name": "客户 1.png", "subfolder": "", "type": "input"}
    assert await client.upload(SECOND, "客户 1.png", png(RED)) == reply
    assert (await client.upload(SECOND, "客户 1.png", png(BLUE)))["name"] == "客户 1 (1).png"
    assert await client.loaded(THIRD, "客户 1.png", prompt_id="first") == RED

    await client.upload(FIRST, "客户 1.png", png(BLUE), overwrite="true")
    assert await client.loaded(SECOND, "客户 1.png") == BLUE
    assert await client.loaded(SECOND, "客户 1.png", prompt_id="first") == RED, "a retry"
    choices = (await client.send(f"{SECOND}/object_info/LoadImage"))["LoadImage"]["input"]
    assert "客户 1.png" in choices["required"]["image"][0]

    face = await client.upload(FIRST, "a.png", png(RED), subfolder="user7", type="temp")
    assert await client.loaded(SECOND, "user7/a.png [temp]") == RED
    await client.upload(FIRST, "a.png", png(RED), status=400, subfolder="../other")
    await client.send(f"{THIRD}/view?filename=a.png&type=input", 404)

    original = json.dumps({"filename": "a.png", "subfolder": "user7", "type": face["type"]})
    await client.upload(SECOND, "m.png", png((0, 0, 0, 9)), "mask", original_ref=original)
    for channel, expected in [("rgba", (*RED, 9)), ("rgb", RED), ("a", (0, 0, 0, 9))]:
        image = await client.send(f"{THIRD}/view?filename=m.png&type=input&channel={channel}")
        assert pixel(image) == expected, channel


async def results(client):
    prompts = [await client.submit(FIRST, chain(empty(color), SAVE)) for color in (1, 2)]
    for color, prompt_id in enumerate(prompts, 1):
        [file] = await client.files(prompt_id)
        assert file["subfolder"] == "orders"
        assert re.fullmatch(r"portrait_\d+_.png", file["filename"])
        assert pixel(await client.send(f"{SECOND}/view", params=file)) == (0, 0, color)
        assert await client.loaded(SECOND, f"orders/{file['filename']} [output]") == (0, 0, color)

    frames = await client.files(await client.submit(FIRST, chain(empty(3, 81), SAVE)))
    assert len({file["filename"] for file in frames}) == 81
    assert await client.loaded(THIRD, f"orders/{frames[80]['filename']} [output]") == (0, 0, 3)

    # Each MiB of the video begins with its offset. The range crosses the end of the second part.
    video = "TestSaveVideo", {"filename_prefix": "film", "size": 70 << 20}
    [file] = await client.files(await client.submit(FIRST, chain(empty(), video)))
    whole = await client.send(f"{SECOND}/view", params=file)
    assert len(whole) == 70 << 20 and whole[69 << 20 :][:8] == (69 << 20).to_bytes(8, "big")
    start, end = 63 << 20, (65 << 20) + 8
    wanted = {"Range": f"bytes={start}-{end - 1}"}
    assert await client.send(f"{THIRD}/view", 206, params=file, headers=wanted) == whole[start:end]


async def refusals(client):
    async def errors(graph):
        reply = await client.send(f"{FIRST}/prompt", 400, json={"prompt": graph})
        found = reply["node_errors"].items()
        return reply["error"]["type"], {node: it["errors"][0]["type"] for node, it in found}

    failed = "prompt_outputs_failed_validation"
    misspelt = "TestLoadModel", {"ckpt_name": "tyo.safetensors"}
    assert await errors(chain(empty(), misspelt, SAVE)) == (failed, {"2": "value_not_in_list"})
    assert await errors(chain(empty(count=0), SAVE)) == (failed, {"1": "value_smaller_than_min"})
    assert await errors(chain(empty())) == ("prompt_no_outputs", {})

    partly = chain(empty(), SAVE) | {"7": chain(empty(count=0))["1"]}
    partly["8"] = {"class_type": "PreviewImage", "inputs": {"images": ["7", 0]}}
    reply = await client.send(f"{FIRST}/prompt", json={"prompt": partly, "client_id": 7})
    assert reply["node_errors"]["7"]["dependent_outputs"] == ["8"]
    assert len(await client.files(reply["prompt_id"])) == 1


async def socket(client):
    async with client.session.ws_connect(f"{SECOND}/ws?clientId=app") as events:
        saver = "SaveImageWebsocket", {}
        graphs = [chain(empty(at), sleep(seconds), saver) for at, seconds in enumerate((2, 0, 0))]
        prompts = [await client.submit(FIRST, graph, client_id="app") for graph in graphs]

        current, node, images = None, None, {}
        while len(images) < len(prompts) or current:
            message = await events.receive()
            if message.type == aiohttp.WSMsgType.BINARY:
                if node == "3":
                    images[current] = pixel(message.data[8:])
                continue
            kind, data = message.json()["type"], message.json()["data"]
            if kind == "execution_start":
                assert current is None, "a prompt begins before the last has ended"
                current = data["prompt_id"]
            assert data.get("prompt_id", current) == current
            if kind == "executing":
                node = data["node"]
                current = current if node else None
    assert images == {prompt_id: (0, 0, at) for at, prompt_id in enumerate(prompts)}


async def stops(client):
    graphs = [chain(empty(color), sleep(100), SAVE) for color in range(3)]
    prompts = [await client.submit(FIRST, graph) for graph in graphs]
    await client.until(prompts[1], "in_progress")

    await client.send(f"{SECOND}/interrupt", data=b"")
    jobs = (await client.send(f"{THIRD}/api/jobs?sort_order=asc"))["jobs"]
    assert [job["id"] for job in jobs] == prompts
    assert [job["status"] == "cancelled" for job in jobs] == [True, False, False]

    for cancelled in (True, False):
        reply = await client.send(f"{THIRD}/api/jobs/{prompts[1]}/cancel", data=b"")
        assert reply == {"cancelled": cancelled}
    page = await client.send(f"{FIRST}/api/jobs?status=cancelled,failed&limit=1")
    assert [job["id"] for job in page["jobs"]] == [prompts[1]] and page["pagination"]["has_more"]


async def main():
    case = {it.__name__: it for it in (names, results, refusals, socket, stops)}[CASE]
    async with aiohttp.ClientSession() as session:
        client = Client(session)
        while (await client.send(f"{FIRST}/api/v1/pools"))["pools"][0]["slots"] < 2:
            await asyncio.sleep(0.05)
        await case(client)


asyncio.run(asyncio.wait_for(main(), 180))
