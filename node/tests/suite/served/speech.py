"""Speech from a small server that runs espeak-ng, and a backlog that blocks no other queue."""

from concurrent.futures import ThreadPoolExecutor

from espeak import Speech, espeak, held, released
from harness import SETTINGS, ask, connect, listen, refusal, start_cluster, until

BACKLOG = 5


def main() -> None:
    listen(SETTINGS["ports"][0], Speech)
    start_cluster("busy", "idle")
    assert speak("busy", "Hello, world.") == espeak("Hello, world.")
    error = refusal(lambda: speak("idle", "Hello.", voice="absent"))
    assert (error.status_code, error.body) == (400, {"message": "unknown voice"}), error

    texts = [f"Hold {number}." for number in range(1 + BACKLOG)]
    with ThreadPoolExecutor(len(texts)) as pool:
        try:
            pending = [pool.submit(speak, "busy", text) for text in texts]
            until(lambda: held, "the first request")
            ask(f"queued {BACKLOG}")
            ask("image")
            assert speak("idle", "Not blocked.") == espeak("Not blocked.")
            assert not any(request.done() for request in pending)
        finally:
            released.set()
    assert [request.result() for request in pending] == [espeak(text) for text in texts]


def speak(model: str, text: str, voice: str = "en") -> bytes:
    request = {"model": model, "input": text, "voice": voice, "response_format": "wav"}
    response = connect(1).audio.speech.create(**request)
    assert response.response.headers["Content-Type"] == "audio/wav"
    return response.content


main()
