"""Runs many jobs through a window of fixed size, and yields their results in order."""

from collections import deque
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterable, Mapping
from dataclasses import dataclass
from itertools import islice
from operator import length_hint
from typing import Any

from ._errors import AtelierError, AuthenticationError, ConfigurationError, PermissionDeniedError
from ._hints import check_names
from ._models import Job, Options, Request
from ._progress import job_bar
from ._reporter import Reporter
from ._request import Submission, encode_options, prepare
from ._runtime import Runner, Task
from ._sigterm import cancelling_on_sigterm
from ._warnings import in_thread

# Each job of the window holds its inputs and images in memory.
_CONCURRENCY_MAX = 512
# These would fail every later item too.
_FATAL = (AuthenticationError, ConfigurationError, PermissionDeniedError)


@dataclass
class Batch:
    runner: Runner
    reporter: Reporter
    generate: Callable[[Submission], Coroutine[Any, Any, Job]]
    items: Iterable[str | Request]
    options: Options
    concurrency: int

    def __post_init__(self) -> None:
        if isinstance(self.items, str | bytes | Mapping):
            raise TypeError("map takes an iterable of prompts or dicts; for one job, use generate")
        if hasattr(self.items, "columns"):
            raise TypeError("a data frame yields its column names; pass its rows as dicts")
        if not 1 <= self.concurrency <= _CONCURRENCY_MAX:
            raise ValueError(f"concurrency {self.concurrency}: expected 1 to {_CONCURRENCY_MAX}")
        if self.options.get("id") or self.options.get("idempotency_key"):
            raise TypeError("id and idempotency_key name one job; set them in each item")
        check_names(self.options)

    async def results(
        self, progress: bool, return_exceptions: bool
    ) -> AsyncGenerator[Job | Exception, None]:
        shared = await in_thread(self.runner, encode_options, self.options)
        items = iter(self.items)
        window: deque[Task[Job] | Exception] = deque()
        try:
            bar = job_bar(progress, length_hint(self.items) or None)
            with cancelling_on_sigterm(), bar as count:
                while True:
                    for item in islice(items, self.concurrency - len(window)):
                        window.append(await self._start(item, shared))
                    if not window:
                        return
                    result = await self._result(window[0])
                    window.popleft()
                    if isinstance(result, Job):
                        self.reporter.report(result)
                    elif not return_exceptions or isinstance(result, _FATAL):
                        raise result
                    count()
                    yield result
        finally:
            await self.runner.stop(it for it in window if isinstance(it, Task))

    async def _start(self, item: str | Request, shared: dict[str, Any]) -> Task[Job] | Exception:
        options = dict(item) if isinstance(item, Mapping) else {"prompt": item}
        prompt = options.pop("prompt", None)
        try:
            # Encoded before the next item is read, since a generator may reuse its image or file.
            submission = await in_thread(self.runner, prepare, prompt, options, shared)
        except (AtelierError, OSError, TypeError, ValueError) as error:
            return error
        return self.runner.start(self.generate(submission))

    async def _result(self, entry: Task[Job] | Exception) -> Job | Exception:
        if isinstance(entry, Exception):
            return entry
        await self.runner.wait(entry)
        try:
            return entry.result()
        except AtelierError as error:
            return error
