"""Responses that outlast the proxies' timeout, and the shutdown of their nodes."""

import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection

import openai
from espeak import Speech, abandoned, espeak, held, released
from harness import SETTINGS, TIMEOUT_S, listen, until
from proxies import restart, start_proxy


def main() -> None:
    for port in SETTINGS["ports"][:2]:
        listen(port, Speech)
    restart(2, 1)
    nginx, haproxy = start_proxy("nginx"), start_proxy("haproxy")
    assert speak(nginx, "Long.", instructions="x" * 7_000_000) == espeak("Long.")
    for proxy in ("nginx", "haproxy"):
        cancels_on_disconnect(proxy)
    each_runs_once([nginx, haproxy], lambda: time.sleep(SETTINGS["response_s"]))
    # Four requests fill both workers. Node 1 also has their clients.
    for node in (2, 1):
        each_runs_once([nginx, haproxy] * 2, lambda node=node: restart_while_held(node))


def cancels_on_disconnect(proxy: str) -> None:
    text, connection = f"Hold {proxy}.", HTTPConnection(SETTINGS[proxy]["listen"])
    body = json.dumps({"model": "served", "input": text, "voice": "en"})
    connection.request(
        "POST", "/v1/audio/speech", body, {"Authorization": f"Bearer {SETTINGS['key']}"}
    )
    until(lambda: text in held, "the request runs")
    connection.close()
    until(lambda: text in abandoned, f"the cancellation through {proxy}")


def restart_while_held(node: int) -> None:
    threading.Timer(6, released.set).start()
    restart(node)


def each_runs_once(clients: list[openai.OpenAI], meanwhile) -> None:
    held.clear()
    released.clear()
    texts = [f"Hold {number}." for number in range(len(clients))]
    with ThreadPoolExecutor(len(texts)) as pool:
        try:
            responses = pool.map(speak, clients, texts)
            until(lambda: len(held) >= len(texts), "every request runs")
            meanwhile()
        finally:
            released.set()
    assert list(responses) == [espeak(text) for text in texts]
    assert sorted(held) == texts, held


def speak(client: openai.OpenAI, text: str, **options: str) -> bytes:
    timeout = SETTINGS["response_s"] + TIMEOUT_S
    request = {"model": "served", "input": text, "voice": "en", **options}
    return client.audio.speech.create(**request, timeout=timeout).content


main()
