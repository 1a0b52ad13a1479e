"""Issues Python warnings in the caller's thread, and at the caller's line."""

import asyncio
import inspect
import warnings
from collections.abc import Callable
from contextvars import ContextVar, copy_context
from typing import Any, TypeVar

from ._runtime import Runner

T = TypeVar("T")

_deferred: "ContextVar[list[AtelierWarning] | None]" = ContextVar("deferred", default=None)


class AtelierWarning(UserWarning):
    """A job runs, but not exactly as requested. `code` is stable; `field` names the option."""

    def __init__(self, message: str, code: str = "", field: str = "", job_id: str = "") -> None:
        super().__init__(message)
        self.code = code
        self.field = field
        self.job_id = job_id


async def in_thread(runner: Runner, function: Callable[..., T], *args: Any) -> T:
    """Calls a function that may block, and then issues its warnings in the caller's thread."""
    deferred: list[AtelierWarning] = []

    def call() -> T:
        _deferred.set(deferred)
        return function(*args)

    if runner.is_blocking:
        # Under gevent, a file that reads from a socket works only in the caller's thread.
        result = copy_context().run(call)
    else:
        result = await runner.run(asyncio.to_thread(call))
    for warning in deferred:
        warn(warning)
    return result


def warn(warning: AtelierWarning) -> None:
    """Issues a warning at the line of the user's code that called the package."""
    if (deferred := _deferred.get()) is not None:
        deferred.append(warning)
        return
    frame, level = inspect.currentframe(), 1
    while frame and frame.f_globals.get("__package__") in (__package__, "asyncio"):
        frame, level = frame.f_back, level + 1
    warnings.warn(warning, stacklevel=level)
