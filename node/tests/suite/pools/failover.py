"""Two of ComfyUI's kinds of client follow the same prompts, while `clients.rs` kills the leader.

Arguments: the URL for the WebSocket, the URL for polling, and workflows that save one color each.
It prints a line when the first prompt has started.
"""

import asyncio
import io
import json
import sys

import aiohttp
from PIL import Image

LISTEN_URL, POLL_URL, *WORKFLOWS = sys.argv[1:]
# Progress and previews may be missed or repeated. These may not.
ONCE = ["execution_start", "executed", "execution_success", "end"]


async def get(session, url):
    async with session.get(url) as response:
        assert response.status == 200, f"{url}: {response.status} {await response.text()}"
        return await response.json()


async def listen(session, socket, colors):
    """As Open WebUI does, reads the history as soon as a prompt's last event arrives."""
    seen = {prompt_id: [] for prompt_id in colors}
    async for frame in socket:
        if frame.type != aiohttp.WSMsgType.TEXT:
            continue
        event = frame.json()
        kind, data = event["type"], event["data"]
        assert kind not in ("execution_error", "execution_interrupted"), event
        kind = "end" if kind == "executing" and data["node"] is None else kind
        if kind not in ONCE:
            continue
        prompt_id = data["prompt_id"]
        seen[prompt_id].append(kind)
        if kind == "execution_start" and sum(map(bool, seen.values())) == 1:
            print("started", flush=True)
        if kind == "end":
            history = await get(session, f"{LISTEN_URL}/history/{prompt_id}")
            await check_result(session, LISTEN_URL, history[prompt_id], colors[prompt_id])
        if all("end" in kinds for kinds in seen.values()):
            break
    assert all(kinds == ONCE for kinds in seen.values()), seen


async def poll(session, prompt_id, color):
    """As n8n does, fails if the prompt is in neither the queue nor the history."""
    while True:
        queue = await get(session, f"{POLL_URL}/queue")
        if all(item[1] != prompt_id for item in queue["queue_running"] + queue["queue_pending"]):
            break
        await asyncio.sleep(0.05)
    history = await get(session, f"{POLL_URL}/history/{prompt_id}")
    assert prompt_id in history, f"{prompt_id} is in neither the queue nor the history"
    await check_result(session, POLL_URL, history[prompt_id], color)


async def check_result(session, url, entry, color):
    assert entry["status"]["status_str"] == "success", entry
    [file] = entry["outputs"]["9"]["images"]
    async with session.get(f"{url}/view", params=file) as response:
        assert response.status == 200, await response.text()
        image = Image.open(io.BytesIO(await response.read()))
    assert image.getpixel((0, 0)) == tuple(color.to_bytes(3, "big"))


async def main():
    async with aiohttp.ClientSession() as session:
        socket = await session.ws_connect(f"{LISTEN_URL}/ws?clientId=failover")
        assert (await socket.receive_json())["data"]["sid"] == "failover"
        colors = {}
        for workflow in map(json.loads, WORKFLOWS):
            body = {"prompt": workflow, "client_id": "failover"}
            async with session.post(f"{LISTEN_URL}/prompt", json=body) as response:
                assert response.status == 200, await response.text()
                colors[(await response.json())["prompt_id"]] = workflow["1"]["inputs"]["color"]
        polls = [poll(session, prompt_id, color) for prompt_id, color in colors.items()]
        await asyncio.gather(listen(session, socket, colors), *polls)


asyncio.run(asyncio.wait_for(main(), 180))
