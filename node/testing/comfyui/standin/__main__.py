"""Serves ComfyUI's API on loopback, and prints its URL when it is ready."""

import argparse
import asyncio
from pathlib import Path

from aiohttp import web

from .executor import Executor
from .folders import Folders
from .nodes import CLASSES
from .routes import Routes
from .sockets import Sockets


async def serve(flags: argparse.Namespace) -> None:
    folders, sockets = Folders(flags.base_directory), Sockets()
    for name in flags.model:
        (folders.checkpoints / name).touch()
    for name in flags.without:
        del CLASSES[name]
    executor = Executor(folders, sockets)
    routes = Routes(folders, sockets, executor, flags.report_version)
    runner = web.AppRunner(routes.application(), access_log=None)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", flags.port).start()
    print(f"http://127.0.0.1:{runner.addresses[0][1]}", flush=True)
    await asyncio.gather(executor.run(), sockets.deliver())


parser = argparse.ArgumentParser(prog="standin", description=__doc__)
parser.add_argument("--port", type=int, default=0, help="0 takes a free one")
parser.add_argument("--base-directory", type=Path, required=True)
parser.add_argument("--model", action="append", default=[], help="a checkpoint file to create")
parser.add_argument("--without", action="append", default=[], choices=CLASSES, metavar="CLASS")
parser.add_argument("--report-version", default="0.33.0", help="changes only /system_stats")
asyncio.run(serve(parser.parse_args()))
