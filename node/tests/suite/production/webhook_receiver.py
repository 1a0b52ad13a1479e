"""Verifies webhooks with the reference library, and prints each request as a line of JSON.

The first line is its port. The last segment of a request's path decides the response.
"""

import collections
import contextlib
import json
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from standardwebhooks import Webhook, WebhookVerificationError

verifier, lock, attempts = Webhook(sys.argv[1]), threading.Lock(), collections.Counter()


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        length = int(self.headers["content-length"])
        body = self.rfile.read(length)
        if len(body) < length:
            return  # The sender was killed.
        try:
            event = verifier.verify(body, dict(self.headers))
        except WebhookVerificationError:
            event = None
        # Such as "503,0,204": the statuses of a job's attempts, where 0 closes the connection.
        statuses, name = self.path.split("/")[-1].split(","), self.headers["webhook-id"]
        with lock:
            status = int(statuses[min(attempts[name], len(statuses) - 1)])
            attempts[name] += 1
            print(json.dumps({"id": name, "status": status, "event": event}), flush=True)
        if status:
            with contextlib.suppress(OSError):
                self.send_response_only(status)
                self.send_header("location", "/hooks/204")
                self.send_header("retry-after", "3600" if status == 429 else "0")
                self.end_headers()
                while status == 200:
                    self.wfile.write(b"an endless body" * 1000)


server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
print(server.server_port, flush=True)
server.serve_forever()
