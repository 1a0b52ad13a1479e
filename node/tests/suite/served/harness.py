"""The scripts' connection to the test that runs them, their client and their HTTP servers."""

import json
import sys
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import openai

SETTINGS = json.loads(sys.argv[1])
TIMEOUT_S = 120


def ask(request: str) -> str:
    """Asks the test to act on the cluster, and returns its reply."""
    print(request, flush=True)
    return input()


def connect(node: int, key: str = "unused") -> openai.OpenAI:
    """Returns a client that never retries, so that a lost request fails the test."""
    url = f"http://{SETTINGS['nodes'][node - 1]}/v1"
    return openai.OpenAI(base_url=url, api_key=key, max_retries=0, timeout=TIMEOUT_S)


def start_cluster(*models: str) -> None:
    """Starts the nodes, and waits until node 1 lists the models."""
    ask("start")
    client = connect(1)
    until(lambda: set(models) <= {model.id for model in client.models.list()}, f"{models} listed")


def until(condition: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for: {what}"
        time.sleep(0.02)


def refusal(request: Callable[[], object]) -> openai.APIStatusError:
    try:
        response = request()
    except openai.APIStatusError as error:
        return error
    raise AssertionError(f"the request succeeded: {response}")


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def body(self) -> bytes:
        return self.rfile.read(int(self.headers.get("Content-Length", 0)))

    def handle(self) -> None:
        try:
            super().handle()
        except ConnectionError:
            pass

    def log_message(self, *_: object) -> None:
        pass


def listen(port: int, handler: type[Handler]) -> ThreadingHTTPServer:
    server = ThreadingHTTPServer(("127.0.0.1", port), handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server
