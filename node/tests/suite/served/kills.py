"""Kills servers and their nodes in mid-stream, and compares each response with the servers' output.

Greedy decoding of a continued prompt may round differently from an uninterrupted run. So each
response is compared with what its own attempts produced.
"""

import sys
from collections import Counter
from itertools import pairwise

from harness import SETTINGS, ask, connect, start_cluster
from llama import ATTEMPTS, QUESTION, Attempt, Server

KILLS = Counter(server=45, node=5)
KILLS_PER_REQUEST = 5
REQUESTS_MAX = 40
TOKENS = 14


def main() -> None:
    ports = SETTINGS["ports"]
    Server(2, ports[0], ports[2])
    Server(3, ports[1], ports[3])
    start_cluster("chat")
    ask("configure")
    uninterrupted, _ = stream([])
    assert "fruits" in uninterrupted, uninterrupted

    remaining, texts = KILLS.copy(), []
    while remaining:
        assert len(texts) < REQUESTS_MAX, f"too few kills were in mid-stream: {remaining} remain"
        # A second dead node would leave no quorum.
        plan = ["node"] * min(remaining["node"], 1) + ["server"] * remaining["server"]
        text, landed = stream(plan[:KILLS_PER_REQUEST])
        remaining -= Counter(landed)
        texts.append(text)
        ask("start")
    same = texts.count(uninterrupted)
    print(f"{len(texts)} responses, {same} equal to the uninterrupted one", file=sys.stderr)
    # A server that ignored the prefix would repeat its opening.
    assert all(text.count(uninterrupted[:8]) == 1 for text in texts), texts


def stream(plan: list[str]) -> tuple[str, list[str]]:
    """Returns one response's text, and those planned kills that another attempt had to continue."""
    ATTEMPTS.clear()
    text, chunks, kills = "", [], {}
    request = {
        "model": "chat",
        "messages": QUESTION,
        "temperature": 0,
        "max_tokens": TOKENS,
        "stream": True,
    }
    for chunk in connect(1).chat.completions.create(**request):
        chunks.append(chunk)
        text += chunk.choices[0].delta.content or ""
        index = len(ATTEMPTS) - 1
        if plan and index not in kills and len(text) > len(ATTEMPTS[index].prefix()):
            kills[index] = plan.pop()
            kill(kills[index], ATTEMPTS[index].server)

    assert len({chunk.id for chunk in chunks}) == 1, chunks
    assert sum(bool(chunk.choices[0].delta.role) for chunk in chunks) == 1, chunks
    assert [chunk for chunk in chunks if chunk.choices[0].finish_reason] == chunks[-1:], chunks
    check_text(text, ATTEMPTS)
    return text, [kind for index, kind in kills.items() if index + 1 < len(ATTEMPTS)]


def kill(kind: str, server: Server) -> None:
    if kind == "node":
        ask(f"kill {server.node}")
    else:
        server.kill()
        server.start()


def check_text(text: str, attempts: list[Attempt]) -> None:
    """Checks that each attempt continued the one before, and that the client got each part once."""
    history = [(attempt.prefix(), attempt.text()) for attempt in attempts]
    assert history[0][0] == "", history
    for (prefix, produced), (next_prefix, _) in pairwise(history):
        assert next_prefix.startswith(prefix) and produced.startswith(next_prefix), history
    # A kill after the last token can leave trailing whitespace unsent.
    assert text.rstrip() == history[-1][1].rstrip(), (text, history)


main()
