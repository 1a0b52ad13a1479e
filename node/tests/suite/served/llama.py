"""A llama.cpp server behind a proxy that records what it was asked and what it produced."""

import atexit
import json
import subprocess
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException

from harness import SETTINGS, TIMEOUT_S, Handler, listen

QUESTION = [{"role": "user", "content": "List three fruits."}]


@dataclass
class Attempt:
    """One request to a server."""

    server: "Server"
    request: dict
    response: bytes = b""
    closed_by_worker: bool = False

    def prefix(self) -> str:
        """Returns the text that the server was asked to continue."""
        last = self.request["messages"][-1]
        return last["content"] if last["role"] == "assistant" else ""

    def text(self) -> str:
        """Returns the prefix and the text that the server has streamed after it."""
        events = self.response.split(b"\n\n")[:-1]
        chunks = [json.loads(event[6:]) for event in events if event.startswith(b"data: {")]
        deltas = [choice["delta"] for chunk in chunks for choice in chunk["choices"]]
        return self.prefix() + "".join(delta.get("content") or "" for delta in deltas)


ATTEMPTS: list[Attempt] = []


class Server:
    def __init__(self, node: int, proxy_port: int, port: int) -> None:
        self.node, self.port = node, port
        self.start()
        atexit.register(self.kill)
        listen(proxy_port, type("ServerProxy", (Proxy,), {"upstream": self}))

    def start(self) -> None:
        command = [*SETTINGS["llama"], "--port", str(self.port), "--verbosity", "1"]
        self.process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL
        )

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


class Proxy(Handler):
    """Forwards bytes as they arrive. When either connection breaks, it closes the other."""

    upstream: Server

    def do_GET(self) -> None:
        self.forward(b"", Attempt(self.upstream, {}))

    def do_POST(self) -> None:
        body = self.body()
        attempt = Attempt(self.upstream, json.loads(body))
        # The worker's probes are about something else.
        if b"fruit" in body:
            ATTEMPTS.append(attempt)
        self.forward(body, attempt)

    def forward(self, body: bytes, attempt: Attempt) -> None:
        connection = HTTPConnection("127.0.0.1", self.upstream.port, timeout=TIMEOUT_S)
        try:
            connection.request(self.command, self.path, body, {"Content-Type": "application/json"})
            response = connection.getresponse()
            self.send_response(response.status)
            self.send_header("Content-Type", response.headers["Content-Type"])
            self.send_header("Transfer-Encoding", "chunked")
            self.end_headers()
            while data := response.read1():
                attempt.response += data
                self.send_chunk(data, attempt)
            self.send_chunk(b"", attempt)
        except (OSError, HTTPException):
            self.close_connection = True
        finally:
            connection.close()

    def send_chunk(self, data: bytes, attempt: Attempt) -> None:
        try:
            self.wfile.write(b"%x\r\n%s\r\n" % (len(data), data))
        except OSError:
            attempt.closed_by_worker = True
            raise
