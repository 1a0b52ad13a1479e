"""Cancels unfinished jobs when SIGTERM ends the program, which skips `atexit` and `finally`."""

import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from ._runtime import cancel_all, unpatched

# Long enough for a submission in flight, and then for cancelling its job.
_CLEANUP_S_MAX = 25.0
_POLL_S = 0.02

_holders: set[object] = set()


@contextmanager
def cancelling_on_sigterm() -> Iterator[None]:
    """Handles SIGTERM within the block, unless the application handles or ignores it."""
    holder = object()
    if threading.current_thread() is threading.main_thread():
        _holders.add(holder)
        _replace_handler(signal.SIG_DFL, _terminate)
    try:
        yield
    finally:
        _holders.discard(holder)
        if not _holders:
            _replace_handler(_terminate, signal.SIG_DFL)


def _replace_handler(old: object, new: signal.Handlers | Callable[[int, object], None]) -> None:
    if signal.getsignal(signal.SIGTERM) is old:
        # Only the main thread of the main interpreter may. A handler that stays acts as none.
        with suppress(ValueError):
            signal.signal(signal.SIGTERM, new)


def _terminate(number: int, _: object) -> None:
    # A later handler may call the one that it replaced. Then that one decides what happens.
    if signal.getsignal(number) is not _terminate:
        return
    # A second SIGTERM ends the program at once.
    signal.signal(number, signal.SIG_DFL)
    try:
        # The interrupted code may hold a lock that the cleanup needs, hence the deadline.
        tasks, deadline = cancel_all(), time.monotonic() + _CLEANUP_S_MAX
        while time.monotonic() < deadline and not all(it.finished.done() for it in tasks):
            # Under gevent the handler may interrupt the scheduler, which cannot yield.
            unpatched("time", "sleep")(_POLL_S)
    finally:
        signal.raise_signal(number)
        # The first process of a container is not ended by a signal that it does not handle.
        os._exit(128 + number)
