"""Runs the package's I/O on one background event loop.

Blocking and asynchronous callers differ only in how they wait for a `Task`. They therefore share
all logic, and a client works from any thread or event loop, including a notebook's.

The loop has a thread of the operating system even under gevent. In a greenlet, the application
would see it as its own running loop, and Django would refuse every database query.
"""

import asyncio
import atexit
import importlib
import os
import sys
import threading
from collections.abc import Callable, Coroutine, Iterable
from concurrent import futures
from typing import Any, Generic, TypeVar, cast

from ._tracebacks import shortened

T = TypeVar("T")

_THREAD_NAME = "atelier-client"
# By process id, because a forked child does not inherit the loop's thread.
_loops: dict[int, asyncio.AbstractEventLoop] = {}
_unfinished: "dict[Task[Any], Runner]" = {}


class Task(Generic[T]):
    """A coroutine on the background loop. `finished` is set only after it has cleaned up."""

    def __init__(self, coroutine: Coroutine[Any, Any, T]) -> None:
        self.finished: futures.Future[None] = futures.Future()
        self.finished.set_running_or_notify_cancel()
        self.pid = os.getpid()
        self._is_cancelled = False
        _loop().call_soon_threadsafe(self._start, coroutine)

    def _start(self, coroutine: Coroutine[Any, Any, T]) -> None:
        self._task = asyncio.create_task(coroutine)
        self._task.add_done_callback(self._finish)

    def _finish(self, task: asyncio.Task[T]) -> None:
        if not task.cancelled():
            task.exception()  # Otherwise asyncio logs the errors of abandoned tasks.
        self.finished.set_result(None)

    def cancel(self) -> None:
        # A second cancellation would interrupt the cleanup.
        if not self._is_cancelled:
            self._is_cancelled = True
            _loop().call_soon_threadsafe(lambda: self._task.cancel())

    def result(self) -> T:
        if self._task.cancelled():
            raise RuntimeError("the client was closed during the call")
        if error := self._task.exception():
            raise shortened(error)
        return self._task.result()


class Runner:
    """Starts tasks and waits for them. With `blocking`, its coroutines never suspend."""

    def __init__(self, *, blocking: bool) -> None:
        self.is_blocking = blocking
        self._is_closed = False

    async def run(self, coroutine: Coroutine[Any, Any, T]) -> T:
        task = self.start(coroutine)
        try:
            await self.wait(task)
        finally:
            await self.stop([task])
        return task.result()

    def start(self, coroutine: Coroutine[Any, Any, T]) -> Task[T]:
        if self._is_closed:
            coroutine.close()
            raise RuntimeError("the client is closed; iterate over results inside its `with` block")
        task = Task(coroutine)
        _unfinished[task] = self
        task.finished.add_done_callback(lambda _: _unfinished.pop(task))
        return task

    async def wait(self, task: Task[Any]) -> None:
        # On Windows, Ctrl-C does not interrupt the main thread's wait. Other threads wake rarely,
        # since there may be thousands; gevent takes a wait without any timeout for a deadlock.
        timeout = 0.2 if threading.current_thread() is threading.main_thread() else 5
        while not task.finished.done():
            if self.is_blocking:
                futures.wait([task.finished], timeout)
            else:
                await asyncio.wrap_future(task.finished)

    async def stop(self, tasks: Iterable[Task[Any]]) -> None:
        """Cancels tasks and waits for their cleanup."""
        running = [it for it in tasks if it.pid == os.getpid() and not it.finished.done()]
        for task in running:
            task.cancel()
        # The garbage collector may close an iterator where the loop cannot make progress.
        if not sys.is_finalizing() and threading.current_thread().name != _THREAD_NAME:
            for task in running:
                await self.wait(task)

    async def close(self, release: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Refuses new tasks, stops the running ones, and then runs `release`."""
        self._is_closed = True
        await self.stop(task for task, runner in _unfinished.copy().items() if runner is self)
        await self.wait(Task(release()))


def complete(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that waits only through a blocking `Runner`, in the calling thread."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return cast(T, stop.value)
    raise AssertionError("a blocking call was suspended")


def clean_up(close: Callable[[], Coroutine[Any, Any, None]]) -> None:
    """Runs `close` in the background without waiting, which is safe in a finalizer."""
    if not sys.is_finalizing():
        Task(close())


def cancel_all() -> list[Task[Any]]:
    """Cancels the tasks of every client in this process, and returns them."""
    tasks = [it for it in _unfinished.copy() if it.pid == os.getpid()]
    for task in tasks:
        task.cancel()
    return tasks


def unpatched(module: str, name: str) -> Any:
    """Returns an item of the standard library as it was before gevent replaced it."""
    if monkey := sys.modules.get("gevent.monkey"):
        return monkey.get_original(module, name)
    return getattr(importlib.import_module(module), name)


class _ThreadPerCall(futures.ThreadPoolExecutor):
    """Unlike a pool, still resolves host names after the main thread has ended."""

    def submit(self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> futures.Future[T]:
        future: futures.Future[T] = futures.Future()
        future.set_running_or_notify_cancel()

        def call() -> None:
            try:
                future.set_result(fn(*args, **kwargs))
            except BaseException as error:
                future.set_exception(error)

        threading.Thread(target=call, name=_THREAD_NAME, daemon=True).start()
        return future


def _loop() -> asyncio.AbstractEventLoop:
    pid = os.getpid()
    if pid not in _loops:
        started = unpatched("queue", "SimpleQueue")()
        unpatched("_thread", "start_new_thread")(_run_loop, (started.put,))
        if error := started.get():
            raise error
    return _loops[pid]


def _run_loop(report_start: Callable[[Exception | None], None]) -> None:
    try:
        threading.current_thread().name = _THREAD_NAME
        # gevent ties a selector and its sockets to the thread that creates them.
        loop = asyncio.new_event_loop()
        loop.set_default_executor(_ThreadPerCall())
    except Exception as error:
        report_start(error)
        return

    is_first = _loops.setdefault(os.getpid(), loop) is loop
    report_start(None)
    if is_first:
        loop.run_forever()
    loop.close()


@atexit.register
def _stop_at_exit() -> None:
    complete(Runner(blocking=True).stop(_unfinished.copy()))
