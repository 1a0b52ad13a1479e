import datetime
import math
import pickle

import httpx
import pytest

import atelier_client as atelier
from layout import SMALL


def test_a_tenant_sees_only_its_own_usage(cluster, client):
    client.generate("a cat", **SMALL)
    with cluster.client(api_key=cluster.cli("key", "create", "shop", "--role", "generate")) as shop:
        shop.generate("a cat", count=2, **SMALL)
        usage = shop.usage(since="7d")
        assert [(it.day, it.tenant, it.jobs, it.images) for it in usage.rows] == [
            (None, "shop", 1, 2)
        ]
        since = datetime.date.fromisoformat(usage.since)
        [row] = shop.usage(since=since, until=usage.until, tenant="shop", daily=True).rows
        assert usage.since <= row.day <= usage.until
        with pytest.raises(atelier.InvalidRequestError):
            shop.usage(since="yesterday")


def test_a_waiting_job_has_its_reason_and_counts_for_scaling(cluster, connect):
    client = connect()
    with cluster.paused(), cluster.client(api_key=cluster.admin_key) as admin:
        job = client.submit("a cat", **SMALL)
        assert client.get(job).waiting_reason == "paused"
        assert admin.scaling().drain_s > 0
        with pytest.raises(atelier.WaitTimeoutError, match="the queue is paused") as raised:
            client.wait(job, timeout=3)
        assert raised.value.job.waiting_reason == "paused"
    assert client.wait(job).waiting_reason is None


def test_a_daily_limit_fails_at_once(cluster):
    key = cluster.cli("key", "create", "trial", "--role", "generate", "--images-per-day", "1")
    client = cluster.client(api_key=key, retry_timeout=0)
    # The limit starts again at midnight, which this test may cross once.
    with client, pytest.raises(atelier.KeyLimitError) as raised:
        _ = [client.submit("a cat", **SMALL) for _ in range(3)]
    assert raised.value.status == 429
    assert 0 < raised.value.retry_after <= 86_400


@pytest.mark.parametrize("caught", ["KeyLimitError", "InvalidRequestError"])
def test_a_job_above_the_daily_limit_is_both_errors_and_is_not_retried(cluster, relay, caught):
    name = caught.lower()
    key = cluster.cli("key", "create", name, "--role", "generate", "--images-per-day", "1")
    proxy = relay()
    client = cluster.client(proxy.url, api_key=key, retry_timeout=math.inf)
    with client, pytest.raises(getattr(atelier, caught), match="may request 1 a day") as raised:
        client.submit("a cat", count=2, **SMALL)

    assert len(proxy.sent("/jobs")) == 1
    error = pickle.loads(pickle.dumps(raised.value))
    assert isinstance(error, getattr(atelier, caught))
    assert 0 < error.retry_after <= 86_400


def test_an_older_node_is_named_as_the_cause(cluster, relay):
    body = {"error": {"code": "not_found", "message": "", "details": [{"code": "path_not_found"}]}}
    older = relay("/usage", lambda _: httpx.Response(404, json=body))
    with pytest.raises(atelier.ConfigurationError, match="upgrade"):
        cluster.client(older.url, retry_timeout=math.inf).usage()


def test_a_stale_signal_is_returned_only_if_no_node_has_a_current_one(cluster, relay):
    def signal(**fields):
        def fault(forward):
            response = forward()
            response.read()
            return httpx.Response(200, json=response.json() | fields)

        return relay("/scaling", fault).url

    stale, current = signal(stale=True, slots_needed=0), signal(stale=False, slots_needed=7)
    with cluster.client([stale, current], api_key=cluster.admin_key) as client:
        assert client.scaling().slots_needed == 7
    only_stale = cluster.client([stale], api_key=cluster.admin_key)
    with only_stale, pytest.warns(atelier.AtelierWarning, match="do not scale"):
        assert only_stale.scaling().stale
