"""Speech from a small server that runs espeak-ng, and a backlog that blocks no other queue."""

import json
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

from harness import SETTINGS, TIMEOUT_S, Handler, ask, connect, listen, refusal, start_cluster

BACKLOG = 5
holding, released = threading.Event(), threading.Event()


def main() -> None:
    listen(SETTINGS["ports"][0], Speech)
    start_cluster("busy", "idle")
    assert speak("busy", "Hello, world.") == espeak("Hello, world.")
    error = refusal(lambda: speak("idle", "Hello.", voice="absent"))
    assert (error.status_code, error.body) == (400, {"message": "unknown voice"}), error

    texts = [f"Hold {number}." for number in range(1 + BACKLOG)]
    with ThreadPoolExecutor(len(texts)) as pool:
        try:
            held = [pool.submit(speak, "busy", text) for text in texts]
            assert holding.wait(TIMEOUT_S)
            ask(f"queued {BACKLOG}")
            ask("image")
            assert speak("idle", "Not blocked.") == espeak("Not blocked.")
            assert not any(request.done() for request in held)
        finally:
            released.set()
    assert [request.result() for request in held] == [espeak(text) for text in texts]


def speak(model: str, text: str, voice: str = "en") -> bytes:
    request = {"model": model, "input": text, "voice": voice, "response_format": "wav"}
    response = connect(1).audio.speech.create(**request)
    assert response.response.headers["Content-Type"] == "audio/wav"
    return response.content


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
        assert self.path == "/v1/audio/speech", self.path
        request = json.loads(self.body())
        if request["voice"] != "en":
            return self.respond(400, "application/json", b'{"error": {"message": "unknown voice"}}')
        if request["input"].startswith("Hold"):
            holding.set()
            released.wait()
        self.respond(200, "audio/wav", espeak(request["input"]))

    def respond(self, status: int, content_type: str, body: bytes) -> None:
        self.send_response(status)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


main()
