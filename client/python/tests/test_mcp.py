"""POST /mcp in the production layout, with MCP's own clients and against its specification."""

import base64
import io
import json
import os
import re
import shutil
import ssl
import subprocess
import time
from pathlib import Path

import httpx
import pytest
from PIL import Image

from layout import SMALL, TARGET, eventually

CLIENTS = Path(__file__).parent / "clients"
MODERN, HANDSHAKE = "2026-07-28", "2025-11-25"
VERSION = "io.modelcontextprotocol/protocolVersion"
META = {VERSION: MODERN, "io.modelcontextprotocol/clientCapabilities": {}}


@pytest.fixture
def http(cluster):
    with httpx.Client(verify=ssl.create_default_context(cafile=cluster.ca), timeout=120) as http:
        yield http


@pytest.fixture
def post(cluster, http):
    def post(method, headers=(), key=cluster.key, **params):
        mirrored = {"mcp-protocol-version": MODERN, "mcp-method": method}
        mirrored |= {"mcp-name": params.get("name", ""), "authorization": f"Bearer {key}"}
        message = {"jsonrpc": "2.0", "id": 1, "method": method, "params": {"_meta": META, **params}}
        return http.post(f"{cluster.proxy}/mcp", json=message, headers=mirrored | dict(headers))

    return post


@pytest.fixture
def tool(post):
    def tool(name, key=None, **arguments):
        options = {"key": key} if key else {}
        return post("tools/call", name=name, arguments=arguments, **options).json()["result"]

    return tool


@pytest.fixture(params=["python", "typescript 2", "typescript 1"])
def agent(request, cluster, npm_folder):
    """Starts one of MCP's clients, and returns a function that waits for its result."""
    shutil.copy(CLIENTS / "call_tool.mjs", npm_folder)
    program = {
        "python": [TARGET / "tmp/python/mcp/bin/python3", CLIENTS / "call_tool.py"],
        "typescript 2": ["node", npm_folder / "call_tool.mjs", "2"],
        "typescript 1": ["node", npm_folder / "call_tool.mjs", "1"],
    }[request.param]
    trust = {"SSL_CERT_FILE": cluster.ca, "NODE_EXTRA_CA_CERTS": cluster.ca}

    def start(arguments, *flags):
        process = subprocess.Popen(
            [*program, f"{cluster.proxy}/mcp", json.dumps({"wait_s": 200, **arguments}), *flags],
            env={**os.environ, **cluster.environment(), **trust},
            stdout=subprocess.PIPE,
        )

        def finish():
            result = json.loads(process.communicate()[0])
            assert result["version"] == (HANDSHAKE if request.param == "typescript 1" else MODERN)
            return result

        return finish

    return start


def text_of(result):
    return result["content"][0]["text"]


def sizes_of(result, http):
    """Returns the sizes of the preview and of the linked image, which needs no key."""
    assert not result["isError"], result
    preview = Image.open(io.BytesIO(base64.b64decode(result["content"][1]["data"])))
    full = http.get(re.search(r"https://\S+", text_of(result))[0]).raise_for_status()
    assert preview.format == "JPEG"
    return preview.size, Image.open(io.BytesIO(full.content)).size


def test_a_client_gets_its_image_while_the_worker_is_killed(cluster, agent, http, tag):
    finish = agent({"prompt": tag, "width": 640, "height": 320, "steps": 50})
    [job] = eventually(lambda: [it for it in cluster.jobs(tag) if it.phase == "running"])
    cluster.command("kill", str(job.node))
    try:
        assert sizes_of(finish(), http) == ((512, 256), (640, 320))
    finally:
        cluster.command("start", str(job.node))
    [done] = cluster.jobs(tag)
    assert done.node != job.node


def test_progress_rises_and_names_the_job(cluster, agent, tag):
    with cluster.paused():
        finish = agent({"prompt": tag, "width": 256, "height": 256, "steps": 30}, "progress")
        [job] = eventually(lambda: cluster.jobs(tag))
    result = finish()

    values, messages = zip(*result["progress"], strict=True)
    assert list(values) == sorted(set(values)) and all(job.id in it for it in messages)
    assert set(re.findall(r"running, step \d+ of (\d+)", " ".join(messages))) == {"30"}
    assert "warning: the job has 30 steps" in text_of(result)


def test_a_job_that_outlasts_its_call_is_fetched_by_its_tenant_alone(cluster, tool, http, tag):
    with cluster.paused():
        waiting = tool("generate_image", prompt=tag, seed=7, wait_s=0, **SMALL)
    assert not waiting["isError"] and "queued (paused)" in text_of(waiting)
    job_id = text_of(waiting).split()[-1]

    fetched = tool("get_image", job_id=job_id, wait_s=100)
    assert sizes_of(fetched, http) == ((64, 64), (64, 64)) and "seed: 7" in text_of(fetched)
    assert tool("get_image", job_id=job_id, wait_s=0)["content"][1] == fetched["content"][1]
    stranger = cluster.cli("key", "create", "stranger", "--role", "generate")
    assert tool("get_image", key=stranger, job_id=job_id)["isError"]


def test_a_resent_call_does_not_wait_again(cluster, post, tag):
    call = {"name": "generate_image", "arguments": {"prompt": tag, "wait_s": 8, **SMALL}}
    call["_meta"] = {**META, "progressToken": 1}
    with cluster.paused():
        _, resent = [post("tools/call", {"idempotency-key": tag}, **call).text for _ in range(2)]
    assert resent.count("notifications/progress") == 1 and "not ready" in resent
    assert len(cluster.jobs(tag)) == 1


def stream(cluster, http, url, tag):
    params = {"name": "generate_image", "arguments": {"prompt": tag}}
    params["_meta"] = {**META, "progressToken": 1}
    message = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
    headers = {"mcp-protocol-version": MODERN, "mcp-method": "tools/call"}
    headers |= {"mcp-name": "generate_image", "authorization": f"Bearer {cluster.key}"}
    return http.stream("POST", f"{url}/mcp", json=message, headers=headers)


def test_a_stream_that_is_closed_because_its_node_froze_cancels_nothing(cluster, http, tool, tag):
    with cluster.paused():
        with stream(cluster, http, cluster.http[1], tag) as response:
            lines = response.iter_lines()
            assert next(lines) == "event: message"
            cluster.command("freeze", "2")
            time.sleep(16)
        cluster.command("thaw", "2")
        # A node waits 3 s before it cancels.
        time.sleep(8)
    [job] = cluster.jobs(tag)
    assert not tool("get_image", job_id=job.id, wait_s=100)["isError"]


def test_a_disconnect_cancels_the_job(cluster, http, tool, tag):
    with cluster.paused():
        with stream(cluster, http, cluster.proxy, tag) as response:
            assert next(response.iter_lines()) == "event: message"
        eventually(lambda: cluster.jobs(tag)[0].phase == "cancelled")

    [job] = cluster.jobs(tag)
    result = tool("get_image", job_id=job.id)
    assert result["isError"] and text_of(result).endswith(f"job_id: {job.id}")


def test_what_the_agent_can_correct_is_a_tool_error(cluster, tool):
    limited = cluster.cli("key", "create", "agent", "--role", "generate", "--images-per-day", "1")
    assert not tool("generate_image", key=limited, prompt="a cat", **SMALL)["isError"]
    for result, expected in [
        (tool("generate_image", key=limited, prompt="a cat", **SMALL), "images a day"),
        (tool("generate_image"), "prompt"),
        (tool("generate_image", prompt="a cat", width=99999), "width"),
        (tool("generate_image", prompt="a cat", seed=-2), "seed"),
        (tool("generate_image", prompt="a cat", style="vivid"), "style"),
        (tool("generate_image", prompt="a cat", model="dall-e-3"), "dall-e-3"),
        (tool("get_image", job_id="cat"), "job_id: expected"),
        (tool("get_image", job_id="0" * 26, wait_s=601), "wait_s"),
    ]:
        assert result["isError"] and expected in text_of(result), result


def test_the_transport_follows_the_specification(cluster, http, post):
    listed = post("tools/list").json()["result"]
    assert (listed["resultType"], listed["cacheScope"]) == ("complete", "public")
    assert len(json.dumps(listed["tools"])) < 2500
    encoded = {"mcp-name": f"=?base64?{base64.b64encode(b'get_image').decode()}?="}
    assert post("tools/call", encoded, name="get_image").json()["result"]["isError"]

    for response, status, code in [
        (post("tools/list", {"mcp-protocol-version": "1900-01-01"}), 400, -32022),
        (post("tools/list", {"mcp-protocol-version": HANDSHAKE}), 400, -32020),
        (post("tools/list", {"mcp-method": "ping"}), 400, -32020),
        (post("tools/call", {"mcp-name": "other"}, name="get_image"), 400, -32020),
        (post("tools/list", _meta={VERSION: MODERN}), 400, -32602),
        (post("tools/call", name="erase"), 400, -32602),
        (post("prompts/list"), 404, -32601),
    ]:
        assert (response.status_code, response.json()["error"]["code"]) == (status, code)

    url, key = f"{cluster.proxy}/mcp", {"authorization": f"Bearer {cluster.key}"}
    for body, code in [(b"{", -32700), (b"[]", -32600), (b'{"method": "ping", "id": 1}', -32600)]:
        assert http.post(url, content=body, headers=key).json()["error"]["code"] == code
    notification = {"jsonrpc": "2.0", "method": "notifications/initialized"}
    assert http.post(url, json=notification, headers=key).status_code == 202
    assert http.post(url, json=notification).status_code == 401
    assert http.get(url, headers=key).status_code == 405
    assert post("tools/list", {"origin": "https://elsewhere.example"}).status_code == 403
    rebound = {"host": "elsewhere.example", "origin": "https://elsewhere.example"}
    assert post("tools/list", rebound).status_code == 403
