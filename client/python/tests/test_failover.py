import io
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from PIL import Image

import atelier_client as atelier
from layout import SMALL, eventually
from relay import bad_gateway, first_event, lose_response, truncate


@pytest.fixture
def kill(cluster):
    """Kills node 1, which is every client's first choice."""
    killed = []
    yield lambda: killed.append(cluster.command("kill", "1"))
    if killed:
        cluster.command("start", "1")


def test_generate_survives_the_death_of_its_node(cluster, connect, kill, tag):
    client, idle = connect(cluster.http), connect(cluster.http)
    earlier = idle.generate("a dog", download=False, **SMALL)
    with ThreadPoolExecutor() as pool, cluster.paused():
        call = pool.submit(client.generate, tag, **SMALL)
        eventually(lambda: cluster.jobs(tag))
        kill()
    assert [job.id for job in cluster.jobs(tag)] == [call.result().id]
    assert call.result().images[0].pil().size == earlier.images[0].pil().size == (64, 64)


def test_map_survives_the_death_of_its_node(cluster, connect, kill, tag):
    def items():
        for seed in range(12):
            if seed == 6:
                kill()
            yield {"prompt": tag, "seed": seed}

    jobs = list(connect(cluster.http).map(items(), concurrency=4, **SMALL))
    assert [job.seed for job in jobs] == list(range(12))
    assert {job.id for job in cluster.jobs(tag)} == {job.id for job in jobs}


def test_a_watch_through_nginx_never_goes_backwards(client, kill):
    steps = []
    for event in client.watch(client.submit("a cat", steps=50, count=2)):
        if event.type == "step" and event.progress.stage == "denoise":
            steps.append((event.progress.token, event.progress.image, event.progress.step))
            if len(steps) == 1:
                kill()
    assert event.type == "completed"
    assert steps and steps == sorted(set(steps))


@pytest.mark.parametrize("fault", [lose_response, bad_gateway, truncate])
def test_every_call_survives_a_broken_response(cluster, relay, tag, fault):
    def via(path):
        # nginx gives each attempt another request id.
        relays.append(relay(path, fault, cluster.proxy))
        return cluster.client([relays[-1].url, cluster.proxy])

    relays = []
    job = via("/events").wait(via("/jobs").submit(tag, **SMALL))
    assert via("/images/0").wait(job).images[0].bytes == job.images[0].bytes
    upload = via("/artifacts").upload(job.images[0])
    with cluster.paused():
        second = via("/jobs").submit(tag, image=upload, mask=Image.new("L", (64, 64), 255))
        assert via("/cancel").cancel(second).phase == "cancelled"
    assert [it.id for it in cluster.jobs(tag)] == [second.id, job.id]
    assert all(it.sent(it.on) for it in relays)


def test_an_unknown_outcome_names_the_job(cluster, client, relay, tag):
    broken = cluster.client(relay("/jobs", lose_response).url, retry_timeout=0)
    with pytest.raises(atelier.UnknownOutcomeError) as raised:
        broken.generate(tag, **SMALL)
    job = client.generate(tag, id=raised.value.job_id, **SMALL)
    assert [it.id for it in cluster.jobs(tag)] == [job.id]
    assert job.id in str(raised.value)


def test_an_outage_after_acceptance_names_the_job(cluster, relay, tag):
    broken = cluster.client(relay("/events", bad_gateway).url, retry_timeout=0)
    with pytest.raises(atelier.UnavailableError, match="502") as raised:
        broken.generate(tag, **SMALL)
    assert [job.id for job in cluster.jobs(tag)] == [raised.value.job_id]


@pytest.mark.parametrize("name", ["id", "idempotency_key"])
def test_a_named_job_runs_once_even_after_its_deletion(cluster, client, tag, name):
    options = {**SMALL, name: atelier.new_job_id()}
    job = client.generate(tag, **options)
    assert client.generate(tag, **options).id == job.id
    with pytest.raises(atelier.ConflictError):
        client.submit("a dog", **options)
    client.delete(job)
    with pytest.raises(atelier.NotFoundError, match="was deleted") as raised:
        client.submit(tag, **options)
    assert raised.value.job_id == job.id
    assert not cluster.jobs(tag)


def test_a_deleted_job_that_an_older_node_reports_as_queued_is_not_found(cluster, relay):
    job_id = atelier.new_job_id()
    responses = [httpx.Response(202, json={"id": job_id, "phase": "queued", "submitted_ms": 0})]
    older = relay("/jobs", lambda forward: responses.pop() if responses else forward())
    with pytest.raises(atelier.NotFoundError, match="was deleted") as raised:
        cluster.client(older.url).submit("a cat", idempotency_key="again")
    assert raised.value.job_id == job_id


@pytest.mark.parametrize("state", ["frozen", "cut off", "stopping"])
def test_a_watch_leaves_a_node_that_is(cluster, client, relay, monkeypatch, state):
    def stream(response):
        yield first_event(response)
        if state == "stopping":
            yield b'event: lost\ndata: {"code": "unavailable", "message": "stopping"}\n\n'
        while not done.wait(0.05):
            if state != "frozen":
                yield b": alive\n\n"

    def fault(forward):
        response = forward()
        return httpx.Response(200, headers=response.headers, content=stream(response))

    limits = {"frozen": "_retry._READ_TIMEOUT_S", "cut off": "_watch._QUIET_S_MAX"}
    if state in limits:
        monkeypatch.setattr(f"atelier_client.{limits[state]}", 1)
    done, first, second = threading.Event(), relay("/events", fault), relay()
    with ThreadPoolExecutor() as pool, cluster.paused():
        events = cluster.client([first.url, second.url]).watch(client.submit("a cat", **SMALL))
        call = pool.submit(lambda: [event.type for event in events])
        eventually(lambda: any("Last-Event-ID" in it.headers for it in second.requests))
    done.set()
    assert (call.result().count("queued"), call.result()[-1]) == (1, "completed")


def noise():
    file = io.BytesIO()
    Image.frombytes("RGB", (200, 200), os.urandom(120_000)).save(file, "PNG")
    return file.getvalue()


def test_an_upload_may_take_any_time_while_its_node_responds(cluster, relay, monkeypatch):
    def slowly(forward):
        time.sleep(7)
        return forward()

    monkeypatch.setattr("atelier_client._retry._READ_TIMEOUT_S", 5)
    slow = relay("/artifacts", slowly)
    assert cluster.client([slow.url]).upload(noise()).digest
    assert len(slow.sent("/artifacts")) == 1


def test_an_upload_leaves_a_frozen_node(cluster, relay, monkeypatch):
    def freeze(forward):
        done.wait()
        return forward()

    monkeypatch.setattr("atelier_client._retry._READ_TIMEOUT_S", 1)
    done, frozen, other = threading.Event(), relay("/", freeze), relay()
    assert cluster.client([frozen.url, other.url]).upload(noise()).digest
    done.set()


@pytest.mark.parametrize("status", [404, 503])
def test_a_watch_leaves_a_node_that_is_behind(cluster, client, relay, status):
    error = {"error": {"code": "unavailable", "message": "behind", "details": []}}
    behind = relay("/events", lambda _: httpx.Response(status, json=error))
    with cluster.paused():
        job = client.submit("a cat")
        assert next(cluster.client([behind.url, cluster.proxy]).watch(job)).type == "queued"
        client.cancel(job)
