"""Tests deploy/autoscale.py against local HTTP servers, and with workers that the test ends."""

import http.server
import json
import signal
import ssl
import sys
import threading
import unittest
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).parents[2] / "deploy"))
import autoscale


class Signal(unittest.TestCase):
    def node(self, **scaling):
        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                self.send_response(200)
                self.end_headers()
                self.wfile.write(json.dumps(scaling).encode())

        server = http.server.HTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}"

    @mock.patch.dict("os.environ", no_proxy="*")
    def test_a_stale_signal_is_skipped(self):
        stale, context = (
            self.node(ephemeral_slots_needed=0, stale=True),
            ssl.create_default_context(),
        )
        current, old = (
            self.node(ephemeral_slots_needed=3, stale=False),
            self.node(ephemeral_slots_needed=2),
        )
        self.assertEqual(autoscale.slots_needed([stale, self.node(), current], context), 3)
        self.assertEqual(autoscale.slots_needed([stale, old], context), 2)
        self.assertIsNone(autoscale.slots_needed([stale, stale], context))

    @mock.patch.dict("os.environ", no_proxy="*")
    def test_a_node_that_ignores_the_pool_is_skipped(self):
        nodes = [self.node(ephemeral_slots_needed=9), self.node(ephemeral_slots_needed=2, pool="a")]
        self.assertEqual(autoscale.slots_needed(nodes, ssl.create_default_context(), "a"), 2)


class BackOff(unittest.TestCase):
    def setUp(self):
        self.now, self.fleet = 0, autoscale.Fleet(["worker"])
        for patch in (
            mock.patch("time.monotonic", lambda: self.now),
            mock.patch("subprocess.Popen", lambda *_, **__: mock.Mock(poll=lambda: None)),
        ):
            patch.start()
            self.addCleanup(patch.stop)

    def pause_after(self, code, lifetime_s=1):
        """Runs two workers that exit with a code. Returns how long no other can start."""
        while self.fleet.count() < 2:
            self.fleet.start()
        self.now += lifetime_s
        self.fleet.count()
        for worker in self.fleet.running:
            worker.poll = lambda: code
        exited = self.now
        while self.fleet.count() == 0:
            self.fleet.start()
            self.now += 0 if self.fleet.running else 1
        return self.now - exited

    def test_the_pause_doubles_until_a_worker_lasts(self):
        self.assertEqual([self.pause_after(1) for _ in range(7)], [30, 60, 120, 240, 480, 900, 900])
        self.assertEqual(self.pause_after(1, autoscale.STARTUP_S), 0)
        self.assertEqual(self.pause_after(1), 30)

    def test_a_killed_worker_is_replaced_at_once(self):
        self.assertEqual(self.pause_after(-signal.SIGKILL), 0)

    def test_a_worker_that_was_stopped_causes_no_pause(self):
        self.fleet.start()
        self.fleet.stop()
        self.fleet.leaving[0].poll = lambda: 0
        self.fleet.count()
        self.fleet.start()
        self.assertEqual(self.fleet.count(), 1)


if __name__ == "__main__":
    unittest.main()
