"""Runs every case against a server that has the test nodes and the checkpoint `toy.safetensors`.

`check` compares the exchanges with `recorded.jsonl`, and `record` rewrites that file.
"""

import argparse
import asyncio
import difflib
import sys
from pathlib import Path

import aiohttp

from .cases import CASES, a_dead_executor_leaves_the_routes_healthy
from .client import Client

RECORDING = Path(__file__).with_name("recorded.jsonl")
CASE_TIMEOUT_S = 120


async def run_cases(url: str, may_kill: bool) -> list[str]:
    lines: list[str] = []
    for case in CASES + [a_dead_executor_leaves_the_routes_healthy] * may_kill:
        async with aiohttp.ClientSession() as session:
            client = Client(session, url)
            client.note(case=case.__name__)
            try:
                await asyncio.wait_for(case(client), CASE_TIMEOUT_S)
            except Exception:
                print(*client.lines, sep="\n", file=sys.stderr)
                raise
            lines += client.lines
    return lines


def main() -> None:
    parser = argparse.ArgumentParser(prog="exchanges", description=__doc__)
    parser.add_argument("action", choices=["check", "record"])
    parser.add_argument("url")
    parser.add_argument(
        "--keep-alive", action="store_true", help="omit the last case, which kills the executor"
    )
    flags = parser.parse_args()
    lines = asyncio.run(run_cases(flags.url.rstrip("/"), not flags.keep_alive))
    if flags.action == "record":
        RECORDING.write_text("".join(f"{line}\n" for line in lines))
        return
    recorded = RECORDING.read_text().splitlines()
    if flags.keep_alive:
        del recorded[max(at for at, line in enumerate(recorded) if line.startswith('{"case"')) :]
    difference = list(difflib.unified_diff(recorded, lines, "recorded", flags.url, lineterm=""))
    sys.exit("\n".join(difference) or None)


main()
