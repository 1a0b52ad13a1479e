"""Decides which node a call tries next, after what pause, and when it gives up. Does no I/O."""

import logging
import random
from dataclasses import dataclass
from time import monotonic

import httpx

from . import _errors as errors
from ._failures import URL_HINT, from_exception

logger = logging.getLogger("atelier_client")

_CONNECT_TIMEOUT_S = 3.0
# Twice the interval of an event stream's keep-alives.
_READ_TIMEOUT_S = 10.0
_BACKOFF_S = (0.1, 0.2, 0.5, 1.0)
# The period of a key's limit of jobs. Its daily limit of images is not waited for beyond this.
_KEY_LIMIT_WAIT_S_MAX = 60.0
_RETRIED = (errors.UnavailableError, errors.QueueFullError, errors.ConfigurationError)

Failure = errors.AtelierError | httpx.RequestError


@dataclass
class Nodes:
    """What the calls of one client know about its URLs."""

    urls: list[str]
    retry_timeout: float
    preferred: int = 0
    # Until a request has succeeded, a connection failure most likely means a wrong URL.
    is_verified: bool = False


class Attempts:
    """The attempts of one call."""

    def __init__(self, nodes: Nodes, *, writes: bool = False, waits_if_full: bool = False) -> None:
        self._nodes = nodes
        self._index = nodes.preferred
        self._writes = writes
        self._waits_if_full = waits_if_full
        self._may_be_applied = False
        self._may_recover = False
        self.reset()

    def reset(self) -> None:
        """Starts the retry timeout again."""
        self._deadline = monotonic() + self._nodes.retry_timeout
        self._count = 0
        self._timeouts = 0
        self._errors: dict[str, errors.AtelierError] = {}

    @property
    def url(self) -> str:
        return self._nodes.urls[self._index]

    @property
    def timeout(self) -> httpx.Timeout:
        # If every node times out, the request itself may be slow, as with a very large image.
        factor = 1 + self._timeouts // len(self._nodes.urls)
        return httpx.Timeout(_READ_TIMEOUT_S * factor, connect=_CONNECT_TIMEOUT_S * factor)

    def next_node(self) -> None:
        self._index = (self._index + 1) % len(self._nodes.urls)

    def failed(self, failure: Failure) -> float:
        """Returns the seconds to wait before the next attempt, or raises the call's error."""
        error = self._record(failure)
        if not isinstance(error, _RETRIED) or isinstance(error, errors.InvalidRequestError):
            # Access is checked first, so a denial says nothing about an earlier attempt.
            is_unknown = self._may_be_applied and error.status in (401, 403)
            raise self._final_error(error) if is_unknown else error from None
        logger.info("attempt at %s failed: %s", self.url, error)
        if isinstance(error, errors.QueueFullError) and error.code != "busy":
            # All nodes share the queue, so another one would refuse too.
            return self._pause(error, _BACKOFF_S[-1])

        was_preferred = self._index == self._nodes.preferred
        self.next_node()
        if was_preferred:
            self._nodes.preferred = self._index
        self._count += 1
        rounds, within_round = divmod(self._count, len(self._nodes.urls))
        if within_round:
            return 0
        if rounds > 1 and not self._may_recover:
            raise self._final_error(error) from None
        return self._pause(error, _BACKOFF_S[min(rounds, len(_BACKOFF_S)) - 1])

    def _record(self, failure: Failure) -> errors.AtelierError:
        error = from_exception(failure) if isinstance(failure, httpx.RequestError) else failure
        self._errors[self.url] = error
        timed_out = isinstance(failure, httpx.TimeoutException)
        self._timeouts += timed_out
        if not isinstance(error, errors.ConfigurationError):
            self._may_recover |= self._nodes.is_verified or timed_out or error.status is not None
        # Even a 503 proves nothing: a proxy may have sent the request to another node before.
        was_sent = not isinstance(failure, httpx.ConnectError | httpx.ConnectTimeout)
        if self._writes and was_sent and isinstance(error, errors.UnavailableError):
            self._may_be_applied = True
        return error

    def _pause(self, error: errors.AtelierError, backoff: float) -> float:
        requested = max(it.retry_after or 0 for it in self._errors.values())
        pause = max(requested, backoff) * random.uniform(1, 1.25)
        waits = self._waits_if_full and isinstance(error, errors.QueueFullError)
        if isinstance(error, errors.KeyLimitError):
            # The limit ends at a known time, so the jitter need not grow with the wait.
            pause = max(requested, backoff) + random.uniform(0, backoff)
            waits = waits and requested <= _KEY_LIMIT_WAIT_S_MAX
        if waits:
            self._deadline = monotonic() + pause + self._nodes.retry_timeout
        elif monotonic() + pause > self._deadline:
            raise self._final_error(error) from None
        return pause

    def _final_error(self, last: errors.AtelierError) -> errors.AtelierError:
        kind: type[errors.AtelierError] = errors.UnavailableError
        summary = "no node served the request"
        if self._may_be_applied:
            kind, summary = errors.UnknownOutcomeError, "the request may have been applied"
        elif isinstance(last, errors.QueueFullError):
            return last
        elif all(isinstance(it, errors.ConfigurationError) for it in self._errors.values()):
            kind = errors.ConfigurationError
        elif not self._nodes.is_verified and last.status is None:
            summary = f"{summary}; {URL_HINT}"
        causes = "".join(f"\n  {url}: {error}" for url, error in self._errors.items())
        return kind(summary + causes, **vars(last))
