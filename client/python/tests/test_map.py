import gc
import itertools
import weakref
from concurrent.futures import ThreadPoolExecutor

import pytest

import atelier_client as atelier
from layout import SMALL, eventually


def test_an_endless_input_is_read_lazily_and_results_are_released(connect):
    seeds = itertools.count()
    items = ({"prompt": "a cat", "seed": seed, "priority": seed % 10} for seed in seeds)
    results = connect().map(items, concurrency=3, seed=99, **SMALL)
    first = weakref.ref(next(results))
    assert [next(results).seed for _ in range(4)] == [1, 2, 3, 4]
    assert next(seeds) == 7
    gc.collect()
    assert first() is None
    results.close()


def test_errors_can_be_returned_in_place(connect, tmp_path, capsys):
    faults = [{"steps": 99}, {"sed": 1}, {"image": tmp_path / "missing.png"}]
    items = [*({"prompt": "a cat", **fault} for fault in faults), None, "a dog"]
    results = connect().map(items, return_exceptions=True, progress=True, **SMALL)
    expected = [atelier.InvalidRequestError, TypeError, FileNotFoundError, TypeError, atelier.Job]
    assert [type(result) for result in results] == expected
    assert "5/5" in capsys.readouterr().err


@pytest.mark.parametrize("end", ["error", "iterator", "client"])
def test_an_early_end_cancels_the_jobs_without_a_name(cluster, connect, tag, end):
    client, named = connect(), atelier.new_job_id()
    done = client.generate("a dog", **SMALL)
    items = [{"prompt": "a dog", "id": done.id}, "", tag, tag, {"prompt": tag, "id": named}]
    with cluster.paused():
        results = client.map(items, **SMALL)
        assert next(results).id == done.id
        eventually(lambda: len(cluster.jobs(tag)) == 3)
        if end == "error":
            with pytest.raises(atelier.InvalidRequestError):
                next(results)
        else:
            (results if end == "iterator" else client).close()
        assert [job.id for job in cluster.jobs(tag) if job.phase != "cancelled"] == [named]
        results.close()
        cluster.cli("job", "cancel", named)


def test_map_waits_for_a_full_quota_and_submit_reports_it(cluster, relay, tag):
    proxy = relay()
    client = cluster.client(proxy.url, retry_timeout=0)
    cluster.cli("queue", "limits", "--tenant-jobs-max", "2")
    try:
        with ThreadPoolExecutor() as pool, cluster.paused():
            call = pool.submit(list, client.map([tag] * 3, **SMALL))
            eventually(lambda: len(proxy.sent("/jobs")) > 3)
            with pytest.raises(atelier.QueueFullError) as raised:
                client.submit(tag)
    finally:
        cluster.cli("queue", "limits", "--tenant-jobs-max", "0")
    assert raised.value.retry_after > 0
    assert len(call.result()) == len(cluster.jobs(tag)) == 3


@pytest.mark.parametrize(
    ("items", "options", "message"),
    [
        ("a cat", {}, "use generate"),
        ({"prompt": "a cat"}, {}, "use generate"),
        ([], {"concurrency": 0}, "expected 1 to"),
        ([], {"idempotency_key": "x"}, "in each item"),
        ([], {"step": 2}, "did you mean 'steps'"),
    ],
)
def test_misuse_is_refused_before_iteration(client, items, options, message):
    with pytest.raises((TypeError, ValueError), match=message):
        client.map(items, **options)
