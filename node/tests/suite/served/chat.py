"""Chat and embeddings on a closed cluster, through nodes that are workers and one that is not."""

import json
from functools import partial

import openai
from harness import SETTINGS, ask, connect, refusal, start_cluster, until
from llama import ATTEMPTS, QUESTION, Server


def main() -> None:
    Server(2, *SETTINGS["ports"][:2])
    start_cluster("chat", "embed")
    key, view_key = ask("close").split()
    assert refusal(lambda: chat(connect(1))).status_code == 401
    assert refusal(lambda: chat(connect(1, view_key))).status_code == 403
    assert not ATTEMPTS, ATTEMPTS

    client = connect(1, key)
    counts_tokens(client)
    passes_on_errors(client)
    explains_a_500(client)
    completes_text(client)
    cancels_on_disconnect(client)
    for node in (1, 2, 3):
        completes(connect(node, key))
    embeds_across_a_restart(client)


def chat(client: openai.OpenAI, **changes: object):
    request = {"model": "chat", "messages": QUESTION, "temperature": 0, "max_tokens": 4}
    return client.chat.completions.create(**request | changes)


def completes(client: openai.OpenAI) -> None:
    assert {"chat", "embed"} <= {model.id for model in client.models.list()}
    response = chat(client)
    produced = json.loads(ATTEMPTS[-1].response)["choices"][0]["message"]["content"]
    assert produced and response.choices[0].message.content == produced, response
    assert response.usage.completion_tokens == 4, response


def counts_tokens(client: openai.OpenAI) -> None:
    """The client does not ask for a stream's usage, and it is counted all the same."""
    tokens = chat(client).usage.total_tokens
    assert list(chat(client, stream=True))

    def totals() -> list[tuple[int, int]]:
        url = f"http://{SETTINGS['nodes'][0]}/api/v1/usage"
        return [(row["jobs"], row["tokens"]) for row in client.get(url, cast_to=object)["rows"]]

    until(lambda: [jobs for jobs, _ in totals()] == [2], "both requests are counted")
    assert totals() == [(2, 2 * tokens)], (totals(), tokens)


def passes_on_errors(client: openai.OpenAI) -> None:
    unknown = refusal(lambda: chat(client, model="absent"))
    assert (unknown.status_code, unknown.code) == (404, "model_not_found"), unknown

    too_long = [{"role": "user", "content": "fruit " * 1000}]
    for stream in (False, True):
        ATTEMPTS.clear()
        error = refusal(partial(chat, client, messages=too_long, stream=stream))
        (attempt,) = ATTEMPTS
        assert error.status_code == 400, error
        assert error.body == json.loads(attempt.response)["error"], error


def explains_a_500(client: openai.OpenAI) -> None:
    """llama.cpp returns 500 for a message without a role, and logs the message."""
    for model in ["embed"] + ["chat"] * 5:
        error = refusal(partial(chat, client, model=model, messages=[{"content": "zebra"}]))
        assert error.status_code == 500 and "zebra" in error.message, error


def completes_text(client: openai.OpenAI) -> None:
    request = {"model": "chat", "prompt": "One, two,", "temperature": 0, "max_tokens": 3}
    whole = client.completions.create(**request).choices[0].text
    chunks = client.completions.create(**request, stream=True)
    assert whole and "".join(chunk.choices[0].text for chunk in chunks) == whole


def cancels_on_disconnect(client: openai.OpenAI) -> None:
    ATTEMPTS.clear()
    with chat(client, stream=True, max_tokens=450, extra_body={"ignore_eos": True}) as stream:
        next(chunk for chunk in stream if chunk.choices[0].delta.content)
    until(lambda: ATTEMPTS[0].closed_by_worker, "the upstream request's cancellation")
    assert b"[DONE]" not in ATTEMPTS[0].response
    # The model's only slot is free, and the cancelled request is not retried.
    chat(client)
    assert [attempt.request["max_tokens"] for attempt in ATTEMPTS] == [450, 4], ATTEMPTS


def embeds_across_a_restart(client: openai.OpenAI) -> None:
    def embed() -> list[list[float]]:
        response = client.embeddings.create(model="embed", input=["a cat", "tax law"])
        return [item.embedding for item in response.data]

    before = embed()
    assert [len(vector) for vector in before] == [576, 576] and before[0] != before[1]
    ask("kill the supervised server")
    assert embed() == before


main()
