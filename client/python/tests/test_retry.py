import httpx
import pytest

import atelier_client as atelier
from atelier_client._failures import from_response
from atelier_client._retry import Attempts, Nodes


@pytest.fixture
def nodes(monkeypatch):
    monkeypatch.setattr("atelier_client._retry.monotonic", lambda: 0)
    return Nodes(["a", "b"], retry_timeout=60, is_verified=True)


def response(status, retry_after):
    return from_response(httpx.Response(status, headers={"Retry-After": retry_after}))


def test_other_nodes_are_tried_before_waiting_for_retry_after(nodes):
    attempts = Attempts(nodes)
    assert attempts.failed(response(503, "8")) == 0
    assert attempts.url == Attempts(nodes).url == "b"
    assert 8 <= attempts.failed(httpx.ConnectError("refused")) <= 10


@pytest.mark.parametrize("header", ["100", "Fri, 01 Jan 2100 00:00:00 GMT"])
def test_only_map_waits_for_capacity_beyond_the_timeout(nodes, header):
    assert Attempts(nodes, waits_if_full=True).failed(response(429, header)) >= 100
    with pytest.raises(atelier.QueueFullError):
        Attempts(nodes).failed(response(429, header))


def key_limit(code, seconds):
    body = {
        "error": {"code": "rate_limited", "message": "limit reached", "details": [{"code": code}]}
    }
    return from_response(httpx.Response(429, json=body, headers={"Retry-After": seconds}))


@pytest.mark.parametrize("waits_if_full", [False, True])
def test_a_keys_minute_is_waited_for_but_not_its_day(nodes, waits_if_full):
    attempts = Attempts(nodes, waits_if_full=waits_if_full)
    assert 55 <= attempts.failed(key_limit("key_jobs_limit", "55")) <= 56
    with pytest.raises(atelier.KeyLimitError, match="limit reached"):
        attempts.failed(key_limit("key_images_limit", "86400"))


@pytest.mark.parametrize(
    ("first", "last", "expected"),
    [
        (httpx.ConnectError(""), httpx.ConnectTimeout(""), atelier.UnavailableError),
        (httpx.ConnectError(""), response(429, "1"), atelier.QueueFullError),
        (httpx.ReadTimeout(""), httpx.ConnectError(""), atelier.UnknownOutcomeError),
        (response(504, "soon"), response(429, "1"), atelier.UnknownOutcomeError),
        (
            httpx.ReadError(""),
            atelier.AuthenticationError("", status=401),
            atelier.UnknownOutcomeError,
        ),
    ],
)
def test_a_write_that_may_have_arrived_has_an_unknown_outcome(nodes, first, last, expected):
    nodes.retry_timeout = 0
    attempts = Attempts(nodes, writes=True)
    attempts.failed(first)
    with pytest.raises(expected):
        attempts.failed(last)


def test_a_request_that_times_out_everywhere_gets_more_time(nodes):
    attempts, timeouts = Attempts(nodes), []
    for _ in range(3):
        timeouts.append(attempts.timeout.read)
        attempts.failed(httpx.ReadTimeout(""))
    assert timeouts == [10, 10, 20]
