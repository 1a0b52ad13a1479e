"""A proxy in front of a real node, which records requests and injects faults."""

import itertools
import ssl
import threading
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import httpx


class Relay(ThreadingHTTPServer):
    """Requests whose path contains `on` get the response of `fault(forward)`."""

    request_queue_size = 128

    def __init__(self, upstream, ca, on, fault):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.upstream, self.on, self.fault = upstream, on, fault
        self.http = httpx.Client(verify=ssl.create_default_context(cafile=ca), timeout=120)
        self.requests = []
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def sent(self, suffix):
        return [request for request in self.requests if request.url.path.endswith(suffix)]

    def close(self):
        self.shutdown()
        self.server_close()
        self.http.close()


class Handler(BaseHTTPRequestHandler):
    def relay(self):
        relay = self.server
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        url, headers = relay.upstream + self.path, self.headers.items()
        request = httpx.Request(self.command, url, headers=headers, content=body)
        relay.requests.append(request)

        def forward():
            return relay.http.send(request, stream=True)

        with suppress(OSError, httpx.TransportError):
            response = relay.fault(forward) if relay.fault and relay.on in self.path else forward()
            self.send_response_only(response.status_code)
            for name, value in response.headers.items():
                if name not in ("connection", "transfer-encoding"):
                    self.send_header(name, value)
            self.end_headers()
            with closing(response):
                for chunk in response.iter_bytes():
                    self.wfile.write(chunk)

    do_GET = do_POST = do_PUT = do_DELETE = relay


def lose_response(forward):
    forward().read()
    raise ConnectionResetError


def bad_gateway(forward):
    forward().read()
    return httpx.Response(502, html="<h1>Bad Gateway</h1>")


def truncate(forward):
    response = forward()
    return httpx.Response(200, headers=response.headers, content=response.read()[:-20])


def first_event(response):
    """Returns the start of an event stream: the retry interval and one event."""
    with closing(response):
        return "".join(f"{line}\n" for line in itertools.islice(response.iter_lines(), 6)).encode()
