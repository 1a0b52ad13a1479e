"""Controls `production-layout`: three nodes with TLS and keys, object storage and nginx."""

import json
import os
import subprocess
import time
from contextlib import contextmanager
from pathlib import Path

from atelier_client import Client

ROOT = Path(__file__).resolve().parents[3]
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
SMALL = {"width": 64, "height": 64, "steps": 2}


class Cluster:
    def __init__(self, process):
        self._process = process
        layout = json.loads(process.stdout.readline())
        self.http, self.grpc, self.proxy = layout["http"], layout["grpc"], layout["proxy"]
        self.ca, self.key, self.admin_key = (
            layout["ca"],
            layout["generate_key"],
            layout["admin_key"],
        )

    def client(self, urls=None, kind=Client, **options):
        return kind(urls or self.http, **{"api_key": self.key, "ca": self.ca, **options})

    def environment(self):
        urls = ",".join(self.http)
        return {"ATELIER_URL": urls, "ATELIER_API_KEY": self.key, "ATELIER_CA": self.ca}

    def jobs(self, tag):
        with self.client() as client:
            return list(client.list(search=tag))

    def command(self, *words):
        print(json.dumps(words), file=self._process.stdin, flush=True)
        return json.loads(self._process.stdout.readline())

    def cli(self, *arguments):
        result = self.command("cli", *arguments)
        assert result["code"] == 0, result["text"]
        return result["out"].strip()

    @contextmanager
    def paused(self):
        self.cli("queue", "pause")
        try:
            yield
        finally:
            self.cli("queue", "resume")


@contextmanager
def start():
    built = TARGET / "debug/production-layout"
    given = Path(os.environ.get("ATELIER_PROGRAMS", built.parent)) / built.name
    program = given if given.exists() else built
    with subprocess.Popen(
        program, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        yield Cluster(process)


def eventually(condition):
    deadline = time.monotonic() + 120
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.05)
    return result
