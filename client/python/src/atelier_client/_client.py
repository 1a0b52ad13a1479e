"""The blocking client, which runs the methods of `AsyncClient` in the calling thread."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Iterable
from functools import wraps
from typing import Any, Concatenate, Literal, ParamSpec, TypeVar, overload

from typing_extensions import Self, Unpack

from ._async_client import AsyncClient
from ._config import CA
from ._models import Job, Options, Request
from ._runtime import complete
from ._tracebacks import shortened

P = ParamSpec("P")
T = TypeVar("T")


class _BlockingCore(AsyncClient):
    _blocking = True


def _call(
    method: Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Client, P], T]:
    @wraps(method)
    def call(self: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        try:
            return complete(method(self._core, *args, **kwargs))
        except Exception as error:
            raise shortened(error)  # noqa: B904

    return call


def _generator(
    method: Callable[Concatenate[AsyncClient, P], AsyncGenerator[T, None]],
) -> Callable[Concatenate[Client, P], Generator[T, None, None]]:
    @wraps(method)
    def call(self: Client, /, *args: P.args, **kwargs: P.kwargs) -> Generator[T, None, None]:
        return _iterate(method(self._core, *args, **kwargs))

    return call


def _iterate(items: AsyncGenerator[T, None]) -> Generator[T, None, None]:
    try:
        while True:
            yield complete(items.asend(None))
    except StopAsyncIteration:
        return
    except Exception as error:
        raise shortened(error)  # noqa: B904
    finally:
        complete(items.aclose())


class Client:
    """A client of one cluster, which moves to another node when one fails. It is thread-safe.

    Args:
        urls: The HTTP URLs of nodes or proxies, in order of preference, as a list or separated by
            commas. The default is `ATELIER_URL`, or else `http://127.0.0.1:7860`.
        api_key: The default is `ATELIER_API_KEY`.
        ca: The path of the cluster's CA certificate, or a TLS context. The default is
            `ATELIER_CA`, or else the public CAs.
        retry_timeout: For how many seconds a request is retried while no node serves it.
    """

    def __init__(
        self,
        urls: str | Iterable[str] | None = None,
        *,
        api_key: str | None = None,
        ca: CA | None = None,
        retry_timeout: float = 60,
    ) -> None:
        self._core = _BlockingCore(urls, api_key=api_key, ca=ca, retry_timeout=retry_timeout)

    generate = _call(AsyncClient.generate)
    submit = _call(AsyncClient.submit)
    run_workflow = _call(AsyncClient.run_workflow)
    submit_workflow = _call(AsyncClient.submit_workflow)
    wait = _call(AsyncClient.wait)
    watch = _generator(AsyncClient.watch)
    get = _call(AsyncClient.get)
    cancel = _call(AsyncClient.cancel)
    keep = _call(AsyncClient.keep)
    delete = _call(AsyncClient.delete)
    webhook_secret = _call(AsyncClient.webhook_secret)
    redeliver_webhook = _call(AsyncClient.redeliver_webhook)
    list = _generator(AsyncClient.list)
    upload = _call(AsyncClient.upload)
    import_parameters = _call(AsyncClient.import_parameters)
    capabilities = _call(AsyncClient.capabilities)
    usage = _call(AsyncClient.usage)
    scaling = _call(AsyncClient.scaling)
    pools = _call(AsyncClient.pools)
    add_pool = _call(AsyncClient.add_pool)
    remove_pool = _call(AsyncClient.remove_pool)
    close = _call(AsyncClient.close)

    @overload
    def map(
        self,
        items: Iterable[str | Request],
        *,
        concurrency: int = 16,
        progress: bool = False,
        download: bool = True,
        return_exceptions: Literal[False] = False,
        **options: Unpack[Options],
    ) -> Generator[Job, None, None]: ...

    @overload
    def map(
        self,
        items: Iterable[str | Request],
        *,
        concurrency: int = 16,
        progress: bool = False,
        download: bool = True,
        return_exceptions: bool,
        **options: Unpack[Options],
    ) -> Generator[Job | Exception, None, None]: ...

    def map(
        self,
        items: Iterable[str | Request],
        *,
        concurrency: int = 16,
        progress: bool = False,
        download: bool = True,
        return_exceptions: bool = False,
        **options: Unpack[Options],
    ) -> Generator[Job | Exception, None, None]:
        """Generates one job for each item, and yields the jobs in order.

        Nothing is submitted until the result is iterated. An error, Ctrl-C or closing the iterator
        cancels the unfinished jobs, except those with an `id` or `idempotency_key`.

        Args:
            items: Prompts, or dicts with a `prompt` and options that override `options`.
            concurrency: How many items are read ahead, and so how many jobs exist unconsumed.
            progress: Shows a bar that counts jobs.
            download: Whether images are downloaded at once, or on first use.
            return_exceptions: Yields an item's error in its place instead of raising it.
        """
        results = self._core.map(
            items,
            concurrency=concurrency,
            progress=progress,
            download=download,
            return_exceptions=return_exceptions,
            **options,
        )
        return _iterate(results)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return repr(self._core)
