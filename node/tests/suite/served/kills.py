"""Kills servers and their nodes in mid-stream, and compares each response with the servers' output.

Greedy decoding of a continued prompt may round differently from an uninterrupted run. So each
response is compared with what its own attempts produced.
"""

import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from threading import Event

import openai
from harness import SETTINGS, ask, until
from llama import ATTEMPTS, QUESTION, Attempt, Server
from proxies import restart, start_proxy

KILLS = Counter(server=45, node=5)
KILLS_PER_REQUEST = 5
REQUESTS_MAX = 40
REQUEST = {"model": "served", "messages": QUESTION, "temperature": 0, "max_tokens": 14}


def main() -> None:
    ports = SETTINGS["ports"]
    Server(1, ports[0], ports[2])
    Server(2, ports[1], ports[3])
    restart(2, 1)
    client = start_proxy("nginx")
    uninterrupted, _ = stream(client, Counter())
    assert "fruits" in uninterrupted, uninterrupted

    remaining, texts = KILLS.copy(), []
    while remaining:
        assert len(texts) < REQUESTS_MAX, f"too few kills were in mid-stream: {remaining} remain"
        text, landed = stream(client, remaining)
        remaining -= Counter(landed)
        texts.append(text)
    same = texts.count(uninterrupted)
    print(f"{len(texts)} responses, {same} equal to the uninterrupted one", file=sys.stderr)
    # A server that ignored the prefix would repeat its opening.
    assert all(text.count(uninterrupted[:8]) == 1 for text in texts), texts
    survives_a_rolling_restart([client, start_proxy("haproxy")])


def survives_a_rolling_restart(clients: list[openai.OpenAI]) -> None:
    """Log probabilities forbid a continuation, so each response must finish where it began."""
    ATTEMPTS.clear()
    done = Event()

    def load(client: openai.OpenAI, streams: bool) -> int:
        count = 0
        while not done.is_set():
            response = client.chat.completions.create(**REQUEST, logprobs=True, stream=streams)
            last = list(response)[-1] if streams else response
            assert last.choices[0].finish_reason == "length", last
            count += 1
        return count

    with ThreadPoolExecutor(4) as pool:
        try:
            counts = pool.map(load, clients * 2, [True, True, False, False])
            until(lambda: len(ATTEMPTS) > 4, "the load")
            restart(2, 3, 1)
        finally:
            done.set()
    assert sum(counts) == len(ATTEMPTS), "a request ran twice"
    print(f"{len(ATTEMPTS)} responses during the rolling restart", file=sys.stderr)


def stream(client: openai.OpenAI, wanted: Counter) -> tuple[str, list[str]]:
    """Returns one response's text, and the kills after which another attempt had to continue."""
    ATTEMPTS.clear()
    text, chunks, kills, dead = "", [], {}, None
    response = client.chat.completions.create(**REQUEST, stream=True)
    origin = int(response.response.headers["x-served-by"])
    for chunk in response:
        chunks.append(chunk)
        text += chunk.choices[0].delta.content or ""
        index, server = len(ATTEMPTS) - 1, ATTEMPTS[-1].server
        has_written = index not in kills and len(text) > len(ATTEMPTS[index].prefix())
        if not (wanted and has_written and len(kills) < KILLS_PER_REQUEST):
            continue
        # The client's node has the connection, and a second dead node would leave no quorum.
        if wanted["node"] and server.node != origin and not dead:
            kills[index], dead = "node", server.node
            ask(f"kill {dead}")
        else:
            kills[index] = "server"
            server.kill()
            server.start()
    if dead:
        ask(f"start {dead}")

    assert len({chunk.id for chunk in chunks}) == 1, chunks
    assert sum(bool(chunk.choices[0].delta.role) for chunk in chunks) == 1, chunks
    assert [chunk for chunk in chunks if chunk.choices[0].finish_reason] == chunks[-1:], chunks
    check_text(text, ATTEMPTS)
    return text, [kind for index, kind in kills.items() if index + 1 < len(ATTEMPTS)]


def check_text(text: str, attempts: list[Attempt]) -> None:
    """Checks that each attempt continued the one before, and that the client got each part once."""
    history = [(attempt.prefix(), attempt.text()) for attempt in attempts]
    assert history[0][0] == "", history
    for (prefix, produced), (next_prefix, _) in pairwise(history):
        assert next_prefix.startswith(prefix) and produced.startswith(next_prefix), history
    # A kill after the last token can leave trailing whitespace unsent.
    assert text.rstrip() == history[-1][1].rstrip(), (text, history)


main()
