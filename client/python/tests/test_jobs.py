import asyncio
import inspect
import pickle
import re
import time
import warnings
from types import SimpleNamespace

import pytest

import atelier_client as atelier
from atelier_client._progress import step_bar
from layout import SMALL, eventually


def test_a_job_reports_its_options_and_64_bit_seeds(connect):
    options = {**SMALL, "seed": 2**64 - 2, "count": 2, "loras": {"ink": 0.5}, "sampler": "lcm"}
    job = connect().generate("猫\u2028a cat", guidance=None, raw_prompt=True, **options)
    assert {name: getattr(job, name) for name in options} == options
    assert (job.prompt, job.phase, job.tenant) == ("猫\u2028a cat", "succeeded", "app")
    assert [image.seed for image in job.images] == [2**64 - 2, 2**64 - 1]
    assert job.images[0].pil().tobytes() != job.images[1].pil().tobytes()


def test_watch_reports_the_position_steps_and_previews(cluster, connect):
    client = connect()
    with cluster.paused():
        job = client.submit("a cat", steps=50, count=16)
        events = client.watch(job, previews=True)
        first = next(events)
    assert (first.type, first.job.position) == ("queued", 1)
    step = next(event for event in events if event.preview)
    assert (step.type, step.progress.steps, step.preview.pil().format) == ("step", 50, "PNG")
    assert client.cancel(job).phase == "cancelled"
    assert list(events)[-1].type == "cancelled"


def test_a_timeout_leaves_the_job_running(cluster, connect):
    client = connect()
    with cluster.paused():
        with pytest.raises(atelier.WaitTimeoutError) as raised:
            client.generate("a cat", timeout=0.05, **SMALL)
        with pytest.raises(TimeoutError):
            list(client.watch(raised.value.job_id, timeout=0.05))
    job = client.wait(raised.value.job_id)
    with pytest.raises(atelier.ConflictError):
        client.cancel(job)


def test_a_job_without_images_raises_with_its_state(cluster, client):
    with cluster.paused():
        with pytest.raises(atelier.JobCancelledError):
            client.wait(client.cancel(client.submit("a cat")))
        with pytest.raises(atelier.JobFailedError, match="deadline") as raised:
            client.generate("a cat", deadline_s=1)
    job = pickle.loads(pickle.dumps(raised.value)).job
    assert (job.phase, job.error_code) == ("failed", "deadline_missed")


def test_list_pages_lazily_and_filters(cluster, connect, relay, tag, monkeypatch):
    monkeypatch.setattr("atelier_client._async_client._PAGE_JOBS", 2)
    proxy = relay()
    client = connect(proxy.url)
    with cluster.paused():
        ids = [client.cancel(client.submit(tag)).id for _ in range(5)]
    proxy.requests.clear()
    jobs = client.list(search=tag.upper())
    assert (next(jobs).id, len(proxy.requests)) == (ids[-1], 1)
    assert [job.id for job in jobs] == ids[-2::-1]
    assert len(list(client.list(search=tag, phase=["failed", "cancelled"], tenant="app"))) == 5
    assert not list(client.list(search=tag, phase="succeeded"))
    assert not list(client.list(search=tag, node=3))
    with pytest.raises(TypeError, match="remove node"):
        list(client.list(kept=True, node=3))


def test_a_kept_job_outlives_delete_and_purge(cluster, client):
    kept, other = client.map(["a cat", "a dog"], **SMALL)
    client.keep(kept)
    unknown = [atelier.new_job_id() for _ in range(1000)]
    result = client.delete([kept, *unknown, other.id])
    assert (result.deleted, result.kept, len(result.missing)) == ([other.id], [kept.id], 1000)
    with pytest.raises(atelier.NotFoundError):
        client.wait(other)

    eventually(lambda: client.get(kept).archive == "archived")
    cluster.cli("job", "purge", "--phase", "succeeded", "--yes")
    assert kept.id not in [job.id for job in client.list()]
    assert kept.id in [job.id for job in client.list(kept=True)]
    assert kept.id in [job.id for job in client.list(purged=True)]
    assert client.wait(kept.id).images[0].bytes == kept.images[0].bytes
    assert kept.images[0].object is None
    assert re.fullmatch(rf"results/.*{kept.id}.*\.png", client.get(kept).images[0].object)


def test_each_warning_is_reported_once_at_the_callers_line(cluster, client):
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("ignore")
        warnings.simplefilter("always", atelier.AtelierWarning)
        with cluster.paused():
            line = inspect.currentframe().f_lineno
            job = client.submit("a (red:1.2) cat" + " and a dog" * 300, **SMALL)
        list(client.watch(job))
        job = client.wait(job.id)
    assert [it.message.code for it in caught] == [it.code for it in job.warnings]
    assert [(it.filename, it.lineno - line) for it in caught] == [(__file__, 1), (__file__, 2)]


def test_warnings_of_async_calls_and_map_point_at_the_caller(cluster, client):
    async def main():
        async with cluster.client(kind=atelier.AsyncClient) as other:
            await other.generate("a (red:1.2) cat", **SMALL)
        # As in a notebook, an event loop is running.
        list(client.map(["a (red:1.2) cat"], **SMALL))

    with pytest.warns(atelier.AtelierWarning) as caught:
        asyncio.run(main())
    assert [it.filename for it in caught if it.category is atelier.AtelierWarning] == [__file__] * 2


def test_the_bar_counts_the_steps_of_all_images(client, capsys):
    client.generate("a cat", steps=12, count=3, progress=True)
    counts = [int(done) for done in re.findall(r"(\d+)/36", capsys.readouterr().err)]
    assert counts == sorted(counts)
    assert counts[-1] == 36


def test_the_bar_advances_between_images_and_holds_after_a_restart(capsys):
    job = SimpleNamespace(phase="running", position=0, steps=4, count=2)
    steps = [("denoise", 0, 4), ("decode", 0, 1), ("denoise", 1, 2), ("denoise", 0, 3)]
    shown = []
    with step_bar(True) as show:
        for step in steps:
            show(atelier.Event("step", job, atelier.Progress(*step, steps=4, node=1, token=1)))
            shown.append(re.findall(r"\d/8", capsys.readouterr().err)[-1])
    assert shown == ["4/8", "4/8", "6/8", "6/8"]


def test_ids_begin_with_the_time(monkeypatch):
    monkeypatch.setattr(time, "time_ns", lambda: (32**9 + 31) * 1_000_000)
    first, second = atelier.new_job_id(), atelier.new_job_id()
    assert first[:10] == second[:10] == "100000000Z"
    assert first != second


@pytest.mark.parametrize("name", ["phase", "tenant", "search"])
def test_an_empty_filter_is_refused(client, name):
    with pytest.raises(ValueError, match=name):
        next(client.list(**{name: ""}))
