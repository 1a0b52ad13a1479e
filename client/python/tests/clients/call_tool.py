"""Calls generate_image with MCP's Python client: call_tool.py URL ARGUMENTS [progress]"""

import asyncio
import json
import os
import sys

from mcp import Client
from mcp.client.streamable_http import streamable_http_client
from mcp.shared._httpx_utils import create_mcp_http_client


async def main(url, arguments, wants_progress=""):
    progress = []

    async def note(value, _total, message):
        progress.append([value, message])

    headers = {"Authorization": f"Bearer {os.environ['ATELIER_API_KEY']}"}
    async with (
        create_mcp_http_client(headers=headers) as http,
        Client(streamable_http_client(url, http_client=http)) as client,
    ):
        await client.list_tools()
        callback = note if wants_progress else None
        result = await client.call_tool(
            "generate_image", json.loads(arguments), progress_callback=callback
        )
        result = result.model_dump(mode="json", by_alias=True)
        print(json.dumps({**result, "progress": progress, "version": client.protocol_version}))


asyncio.run(main(*sys.argv[1:]))
