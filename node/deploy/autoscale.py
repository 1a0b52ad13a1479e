#!/usr/bin/env python3
"""Keeps as many ephemeral workers running on this machine as the cluster needs.

    ATELIER_API_KEY=... autoscale.py --url https://node-1:7860 --ca ca.pem --max 4 -- \\
        atelierd start --ephemeral --join https://node-1:7861,https://node-2:7861

It reads only /api/v1/scaling, and assumes one slot for each worker. To rent machines instead, replace
Fleet.start and Fleet.stop.
"""

import argparse
import http.client
import json
import os
import signal
import ssl
import subprocess
import sys
import time
import urllib.request

# After a worker has failed, for example because of a wrong token.
RESTART_PAUSE_S = 30


class Fleet:
    """The workers that this script has started, oldest first."""

    def __init__(self, command: list[str]) -> None:
        self.command = command
        self.start_after = 0.0
        self.running: list[subprocess.Popen[bytes]] = []
        self.leaving: list[subprocess.Popen[bytes]] = []

    def count(self) -> int:
        if any(worker.poll() not in (None, -signal.SIGKILL) for worker in self.running):
            self.start_after = time.monotonic() + RESTART_PAUSE_S
        self.running = [worker for worker in self.running if worker.poll() is None]
        self.leaving = [worker for worker in self.leaving if worker.poll() is None]
        return len(self.running)

    def start(self) -> None:
        if time.monotonic() < self.start_after:
            return
        # In its own session, Ctrl-C reaches a worker once, through stop(). Twice would abort it.
        worker = subprocess.Popen(self.command, stdout=sys.stderr, start_new_session=True)
        self.running.append(worker)
        print("started", worker.pid, flush=True)

    def stop(self) -> None:
        worker = self.running.pop()
        worker.terminate()
        self.leaving.append(worker)
        print("stopped", worker.pid, flush=True)


def slots_needed(urls: list[str], context: ssl.SSLContext) -> int | None:
    """Returns the signal from the first node that responds, or None if none does."""
    key = os.environ.get("ATELIER_API_KEY")
    headers = {"Authorization": f"Bearer {key}"} if key else {}
    for url in urls:
        request = urllib.request.Request(url.rstrip("/") + "/api/v1/scaling", headers=headers)
        try:
            with urllib.request.urlopen(request, timeout=5, context=context) as response:
                return int(json.load(response)["ephemeral_slots_needed"])
        except (OSError, ValueError, http.client.HTTPException) as error:
            print(f"cannot read the scaling signal from {url}: {error}", file=sys.stderr)
    return None


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument(
        "--url", action="append", required=True, help="a voter's HTTP URL; repeat it"
    )
    parser.add_argument("--ca", help="the cluster's CA certificate")
    parser.add_argument("--max", type=int, required=True, help="the most workers")
    parser.add_argument("--interval", type=float, default=2, help="seconds between readings")
    parser.add_argument("--cooldown", type=float, default=300, help="seconds that a surplus stays")
    parser.add_argument("command", nargs="+", help="the command that starts one worker")
    arguments = parser.parse_args()
    context = ssl.create_default_context(cafile=arguments.ca)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    fleet, all_needed_at = Fleet(arguments.command), time.monotonic()
    try:
        while True:
            count, needed = fleet.count(), slots_needed(arguments.url, context)
            wanted = count if needed is None else min(needed, arguments.max)
            if wanted >= count:
                all_needed_at = time.monotonic()
            for _ in range(count, wanted):
                fleet.start()
            if time.monotonic() - all_needed_at >= arguments.cooldown:
                for _ in range(wanted, count):
                    fleet.stop()
            time.sleep(arguments.interval)
    except KeyboardInterrupt:
        pass
    finally:
        for _ in range(fleet.count()):
            fleet.stop()
        for worker in fleet.leaving:
            worker.wait()


if __name__ == "__main__":
    main()
