#!/usr/bin/env python3
"""Keeps as many ephemeral workers running on this machine as the cluster needs.

    export ATELIER_API_KEY=... ATELIER_WORKER_TOKEN=atw_...
    autoscale.py --url https://node-1:7860 --url https://node-2:7860 --ca ca.pem --max 4 -- \\
        atelierd worker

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
import urllib.parse
import urllib.request

# A worker that exits sooner has failed to start, for example because of a wrong token or a broken GPU.
STARTUP_S = 300
# The pause after such a failure. It doubles each time, until a worker outlasts STARTUP_S.
PAUSE_S_MIN, PAUSE_S_MAX = 30, 900


class Fleet:
    """The workers that this script has started, oldest first."""

    def __init__(self, command: list[str]) -> None:
        self.command = command
        # Workers need no API key.
        self.environment = {k: v for k, v in os.environ.items() if k != "ATELIER_API_KEY"}
        self.start_after = 0.0
        self.pause_s = PAUSE_S_MIN
        # When each worker that has yet to outlast STARTUP_S was started.
        self.starting: dict[subprocess.Popen[bytes], float] = {}
        self.running: list[subprocess.Popen[bytes]] = []
        self.leaving: list[subprocess.Popen[bytes]] = []

    def count(self) -> int:
        self.back_off()
        self.running = [worker for worker in self.running if worker.poll() is None]
        self.leaving = [worker for worker in self.leaving if worker.poll() is None]
        return len(self.running)

    def back_off(self) -> None:
        """Delays further starts if workers exit soon after theirs."""
        now = time.monotonic()
        for worker, started in list(self.starting.items()):
            code = worker.poll()
            if code is None and now - started < STARTUP_S:
                continue
            del self.starting[worker]
            if code is None:
                self.pause_s = PAUSE_S_MIN
            # SIGKILL is a reclaimed machine. Workers that fail during one pause count once.
            elif code != -signal.SIGKILL and worker in self.running and now >= self.start_after:
                print(f"a worker exited with {code}; pausing for {self.pause_s} s", file=sys.stderr)
                self.start_after = now + self.pause_s
                self.pause_s = min(2 * self.pause_s, PAUSE_S_MAX)

    def start(self) -> None:
        if time.monotonic() < self.start_after:
            return
        # In its own session, Ctrl-C reaches a worker once, through stop(). Twice would abort it.
        worker = subprocess.Popen(
            self.command, env=self.environment, stdout=sys.stderr, start_new_session=True
        )
        self.running.append(worker)
        self.starting[worker] = time.monotonic()
        print("started", worker.pid, flush=True)

    def stop(self) -> None:
        worker = self.running.pop()
        worker.terminate()
        self.leaving.append(worker)
        print("stopped", worker.pid, flush=True)


def slots_needed(urls: list[str], context: ssl.SSLContext, pool: str = "") -> int | None:
    """Returns the signal of the first node that has a current one, or None if none has."""
    key = os.environ.get("ATELIER_API_KEY")
    headers = {"Authorization": f"Bearer {key}"} if key else {}
    path = "/api/v1/scaling" + (f"?pool={urllib.parse.quote(pool)}" if pool else "")
    for url in urls:
        request = urllib.request.Request(url.rstrip("/") + path, headers=headers)
        try:
            with urllib.request.urlopen(request, timeout=5, context=context) as response:
                scaling = json.load(response)
            # An older node ignores the pool, and reports the image queue.
            if (scaling.get("pool") or "") != pool:
                raise ValueError("that node has no pools; upgrade it")
            if not scaling.get("stale"):
                return int(scaling["ephemeral_slots_needed"])
            print(
                f"the signal from {url} is stale: that node is cut off or behind", file=sys.stderr
            )
        except (OSError, ValueError, KeyError, http.client.HTTPException) as error:
            print(f"cannot read the scaling signal from {url}: {error}", file=sys.stderr)
    return None


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--url", action="append", required=True, help="a voter's HTTP URL; repeat it"
    )
    parser.add_argument("--ca", help="the cluster's CA certificate")
    parser.add_argument("--pool", default="", help="scales a pool instead of the image queue")
    parser.add_argument("--max", type=int, required=True, help="the most workers")
    parser.add_argument("--interval", type=float, default=2, help="seconds between readings")
    parser.add_argument("--cooldown", type=float, default=300, help="seconds that a surplus stays")
    parser.add_argument("command", nargs="+", help="starts one worker, such as: atelierd worker")
    arguments = parser.parse_args()
    context = ssl.create_default_context(cafile=arguments.ca)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    fleet, all_needed_at = Fleet(arguments.command), time.monotonic()
    try:
        while True:
            count, needed = fleet.count(), slots_needed(arguments.url, context, arguments.pool)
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
