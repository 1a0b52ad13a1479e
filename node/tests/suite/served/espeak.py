"""A small speech server that runs espeak-ng."""

import json
import select
import subprocess
import threading

from harness import Handler

held: list[str] = []
abandoned: list[str] = []
released = threading.Event()


def espeak(text: str) -> bytes:
    command = ["espeak-ng", "--stdout", "--stdin"]
    audio = subprocess.run(command, input=text.encode(), capture_output=True, check=True).stdout
    assert audio.startswith(b"RIFF") and len(audio) > 10_000
    return audio


class Speech(Handler):
    """Has no list of models. Holds a text that starts with "Hold" until `released` is set."""

    def do_GET(self) -> None:
        self.respond(200 if self.path == "/health" else 404, "application/json", b"{}")

    def do_POST(self) -> None:
        request = json.loads(self.body())
        if self.path != "/v1/audio/speech":
            return self.respond(404, "application/json", b"{}")
        if request["voice"] != "en":
            return self.respond(400, "application/json", b'{"error": {"message": "unknown voice"}}')
        if request["input"].startswith("Hold"):
            held.append(request["input"])
            while not released.wait(0.05):
                if select.select([self.connection], [], [], 0)[0]:
                    return abandoned.append(request["input"])
        self.respond(200, "audio/wav", espeak(request["input"]))

    def respond(self, status: int, content_type: str, body: bytes) -> None:
        self.send_response(status)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
