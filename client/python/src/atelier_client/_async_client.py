"""The public operations. `Client` runs the same code, so it may await only its `Runner`."""

import builtins
import re
from collections.abc import AsyncGenerator, Awaitable, Iterable, Mapping
from datetime import date
from functools import partial
from time import monotonic
from typing import Any, Literal, TypeVar, overload
from urllib.parse import quote

from typing_extensions import Self, Unpack

from ._batch import Batch
from ._config import CA, authorization, base_urls, tls_context
from ._errors import ConfigurationError, InvalidRequestError
from ._fleet import Pool, Scaling, Usage, UsageRow
from ._imports import ImportedParameters, from_response, request_body
from ._inputs import ImageInput, read_image
from ._jobs import Jobs, within
from ._models import (
    Capabilities,
    DeletedJobs,
    Event,
    Job,
    Options,
    Phase,
    Request,
    Upload,
    WorkflowOptions,
    parse,
)
from ._reporter import Reporter
from ._request import check_size, id_of, prepare, remember_content
from ._retry import Nodes
from ._runtime import Runner, clean_up
from ._sigterm import cancelling_on_sigterm
from ._transport import Transport
from ._warnings import AtelierWarning, in_thread, warn
from ._workflow import Inputs, Workflow, prepare_workflow

T = TypeVar("T")

_PAGE_JOBS = 100
_DELETE_JOBS_MAX = 1000


class AsyncClient:
    """The asyncio form of `Client`, with the same arguments and methods."""

    _blocking = False

    def __init__(
        self,
        urls: str | Iterable[str] | None = None,
        *,
        api_key: str | None = None,
        ca: CA | None = None,
        retry_timeout: float = 60,
    ) -> None:
        if not retry_timeout >= 0:
            raise ConfigurationError(f"retry_timeout {retry_timeout}: expected 0 or more seconds")
        nodes = Nodes(base_urls(urls), retry_timeout)
        self._transport = Transport(nodes, authorization(api_key), tls_context(ca))
        self._jobs = Jobs(self._transport)
        self._runner = Runner(blocking=self._blocking)
        self._reporter = Reporter()

    async def generate(
        self,
        prompt: str,
        *,
        progress: bool = False,
        timeout: float | None = None,
        download: bool = True,
        **options: Unpack[Options],
    ) -> Job:
        """Submits a job and returns it with its images, as `submit` and `wait` do.

        Ctrl-C or cancelling the task cancels the job, unless it has an `id` or `idempotency_key`.
        """
        submission = await in_thread(self._runner, prepare, prompt, options, {})
        wait = partial(self._jobs.wait, progress=progress, timeout=timeout, download=download)
        with cancelling_on_sigterm():
            job = await self._runner.run(self._jobs.generate(submission, wait, waits_if_full=False))
        return self._reporter.report(job)

    async def submit(self, prompt: str, **options: Unpack[Options]) -> Job:
        """Returns a new job as soon as it is durable. Retries never create a second one.

        Raises:
            QueueFullError: There was no capacity within `retry_timeout`.
            KeyLimitError: The API key has reached a limit that outlasts `retry_timeout`.
            UnknownOutcomeError: The job may exist. Repeat the call with `id=error.job_id`.
        """
        submission = await in_thread(self._runner, prepare, prompt, options, {})
        return self._reporter.report(await self._runner.run(self._jobs.submit(submission)))

    async def run_workflow(
        self,
        workflow: Workflow,
        *,
        inputs: Inputs | None = None,
        set: Mapping[str, Any] | None = None,
        progress: bool = False,
        timeout: float | None = None,
        download: bool = True,
        **options: Unpack[WorkflowOptions],
    ) -> Job:
        """Submits a workflow and returns it with its `outputs`, as `submit_workflow` and `wait` do.

        Ctrl-C or cancelling the task cancels the job, unless it has an `id` or `idempotency_key`.
        """
        submission = await in_thread(self._runner, prepare_workflow, workflow, inputs, set, options)
        wait = partial(self._jobs.wait, progress=progress, timeout=timeout, download=download)
        running = self._runner.run(self._jobs.generate(submission, wait, waits_if_full=False))
        with cancelling_on_sigterm():
            return self._reporter.report(await _recent("workflows", running))

    async def submit_workflow(
        self,
        workflow: Workflow,
        *,
        inputs: Inputs | None = None,
        set: Mapping[str, Any] | None = None,
        **options: Unpack[WorkflowOptions],
    ) -> Job:
        """Uploads a ComfyUI workflow's inputs, and submits it to a pool as `submit` does a job.

        An address is `NODE.INPUT`, where `NODE` is an id or a unique title.

        Args:
            workflow: A graph in the API format or the body of `POST /prompt`, as a dict, JSON or a
                path; or a PNG that ComfyUI saved.
            inputs: Paths, each for every string input that equals its file name. Or a dict from
                such a string, or an address, to a path, bytes, an open file or an image.
            set: New values by address, each of the type that it replaces.
        """
        submission = await in_thread(self._runner, prepare_workflow, workflow, inputs, set, options)
        submitting = self._runner.run(self._jobs.submit(submission))
        return self._reporter.report(await _recent("workflows", submitting))

    async def wait(
        self,
        job: Job | str,
        *,
        progress: bool = False,
        timeout: float | None = None,
        download: bool = True,
    ) -> Job:
        """Returns the job once it has succeeded. Without `download`, images load on first use.

        Raises:
            JobFailedError, JobCancelledError: The job ended without images.
            WaitTimeoutError: It has not finished after `timeout` seconds, and continues.
        """
        waiting = self._jobs.wait(id_of(job), progress=progress, timeout=timeout, download=download)
        return self._reporter.report(await self._runner.run(waiting))

    async def watch(
        self, job: Job | str, *, previews: bool = False, timeout: float | None = None
    ) -> AsyncGenerator[Event, None]:
        """Yields the job's current state and then its changes, up to the final one.

        A failed or cancelled job is an event, not an error. Leaving early does not affect the job.
        """
        job_id, started = id_of(job), monotonic()
        events = self._jobs.watch(job_id, previews=previews)
        try:
            while True:
                left = None if timeout is None else started + timeout - monotonic()
                event = await self._runner.run(within(left, job_id, lambda: anext(events)))
                self._reporter.report(event.job)
                yield event
                if event.type in ("completed", "failed", "cancelled"):
                    return
        finally:
            clean_up(events.aclose)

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
    ) -> AsyncGenerator[Job, None]: ...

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
    ) -> AsyncGenerator[Job | Exception, None]: ...

    def map(
        self,
        items: Iterable[str | Request],
        *,
        concurrency: int = 16,
        progress: bool = False,
        download: bool = True,
        return_exceptions: bool = False,
        **options: Unpack[Options],
    ) -> AsyncGenerator[Job | Exception, None]:
        """Generates one job for each item, and yields the jobs in order. See `Client.map`."""
        wait = partial(self._jobs.wait, progress=False, timeout=None, download=download)
        generate = partial(self._jobs.generate, wait=wait, waits_if_full=True)
        batch = Batch(self._runner, self._reporter, generate, items, options, concurrency)
        return batch.results(progress, return_exceptions)

    async def get(self, job: Job | str) -> Job:
        """Returns the job's current state."""
        return await self._runner.run(self._jobs.call("GET", id_of(job)))

    async def cancel(self, job: Job | str) -> Job:
        """Cancels a job. Raises `ConflictError` if it has already succeeded or failed."""
        return await self._runner.run(self._jobs.call("POST", id_of(job), "/cancel"))

    async def keep(self, job: Job | str, *, undo: bool = False) -> Job:
        """Keeps a job, so that it does not expire. `undo` works until it is in object storage."""
        method = "DELETE" if undo else "POST"
        return await self._runner.run(self._jobs.call(method, id_of(job), "/keep"))

    async def delete(self, jobs: Job | str | Iterable[Job | str]) -> DeletedJobs:
        """Deletes finished jobs that are not kept, with their images.

        If a response is lost and the request resent, its jobs are reported as `missing`.
        """
        ids = [id_of(job) for job in ([jobs] if isinstance(jobs, Job | str) else jobs)]
        result = DeletedJobs([], [], [], [])
        for start in range(0, len(ids), _DELETE_JOBS_MAX):
            body = {"ids": ids[start : start + _DELETE_JOBS_MAX]}
            response = await self._request("POST", "/jobs/delete", json=body)
            for outcome, collected in vars(result).items():
                collected.extend(response[outcome])
        return result

    async def webhook_secret(self, *, tenant: str | None = None) -> str:
        """Returns the secret for `verify_webhook`. Another tenant's needs the role `admin`."""
        if tenant == "":
            raise ValueError("tenant is empty; leave it out for the key's tenant")
        params = {"tenant": tenant} if tenant else {}
        data = await _recent("webhooks", self._request("GET", "/webhooks/secret", params=params))
        return str(data["secret"])

    async def redeliver_webhook(self, job: Job | str) -> Job:
        """Schedules another delivery. Raises `ConflictError` without a finished job's webhook."""
        calling = self._runner.run(self._jobs.call("POST", id_of(job), "/redeliver"))
        return await _recent("webhooks", calling)

    async def list(
        self,
        *,
        phase: Phase | Iterable[Phase] | None = None,
        tenant: str | None = None,
        node: int | None = None,
        search: str | None = None,
        kept: bool = False,
        purged: bool = False,
        pool: str | None = None,
    ) -> AsyncGenerator[Job, None]:
        """Yields jobs, newest first, and reads further pages as needed.

        `search` is a part of the prompt, in any case. `kept` lists the kept jobs instead, and
        `purged` those of them that are only in object storage; neither takes `phase` or `node`.
        """
        phases = phase if phase is None or isinstance(phase, str) else ",".join(phase)
        filters = {"phase": phases, "tenant": tenant, "node": node, "search": search, "pool": pool}
        if empty := [name for name, it in filters.items() if it == ""]:
            raise ValueError(f"{empty[0]} is empty; leave it out to list all jobs")
        path, params = "/jobs", {name: it for name, it in filters.items() if it is not None}
        if kept or purged:
            if other := ", ".join(name for name in ("phase", "node") if name in params):
                raise TypeError(
                    f"kept jobs are filtered only by tenant, pool and search; remove {other}"
                )
            path, params = "/kept", {**params, "purged": purged}
        while True:
            page = await self._request("GET", path, params={**params, "limit": _PAGE_JOBS})
            for job_id in page.get("damaged", []):
                message = f"kept job {job_id} is not listed: its record in storage is damaged"
                warn(AtelierWarning(message, "kept_job_damaged", job_id=job_id))
            for job in map(self._jobs.parse, page["jobs"]):
                # A node of an earlier version ignores these filters.
                text = job.workflow.summary if job.workflow else job.prompt
                is_wanted = (search or "").lower() in text.lower() and pool in (None, job.pool)
                if is_wanted and tenant in (None, job.tenant) and node in (None, job.node):
                    yield job
            if page["next"] is None:
                return
            params["after"] = page["next"]

    async def upload(self, image: ImageInput) -> Upload:
        """Stores an input image for many jobs. If it expires, they upload it again."""
        content = await in_thread(self._runner, read_image, "image", image)
        data = await self._request("POST", "/artifacts", content=check_size(content))
        return remember_content(parse(Upload, data), content)

    async def import_parameters(self, image: ImageInput) -> ImportedParameters:
        """Reads how an image was generated, and warns of what a job cannot reproduce."""
        body = await in_thread(self._runner, request_body, image)
        headers = {"Content-Type": "application/json"}
        sent = self._request("POST", "/parameters", content=body, headers=headers)
        return from_response(await _recent("/parameters", sent))

    async def capabilities(self) -> Capabilities:
        """Returns the LoRAs, ControlNets and samplers that a job may name, and the defaults."""
        return parse(Capabilities, await self._request("GET", "/capabilities"))

    async def usage(
        self,
        *,
        since: str | date = "30d",
        until: str | date | None = None,
        tenant: str | None = None,
        daily: bool = False,
    ) -> Usage:
        """Returns the totals of each tenant. A key with the role `generate` sees only its own.

        Args:
            since: The first day in UTC, or a number of days that ends today, such as `"7d"`.
            until: The last day. The default is today.
            tenant: Only this tenant.
            daily: Returns a row for each day and tenant.
        """
        if tenant == "":
            raise ValueError("tenant is empty; leave it out for all tenants")
        given = {"since": since, "until": until, "tenant": tenant}
        params = {name: str(it) for name, it in given.items() if it is not None}
        data = await _recent(
            "/usage", self._request("GET", "/usage", params=params | {"daily": daily})
        )
        return parse(Usage, data, rows=[parse(UsageRow, it) for it in data["rows"]])

    async def scaling(self, *, pool: str | None = None) -> Scaling:
        """Returns how many slots the image queue, or a pool, needs. It needs the role `view`.

        If a node's signal is stale, the other URLs are asked. If all are stale, it warns.
        """
        if pool == "":
            raise ValueError("pool is empty; leave it out for the image queue")
        path = f"/scaling?pool={quote(pool, safe='')}" if pool else "/scaling"
        data = await _recent("/scaling", self._request("GET", path))
        if data.get("stale"):
            data = await self._runner.run(self._transport.read_current(path)) or data
        if data.get("pool") != pool:
            raise ConfigurationError("the node reported the image queue; upgrade it to use pools")
        if data.get("stale"):
            message = "every node that responds is cut off or behind; do not scale on this signal"
            warn(AtelierWarning(message, "scaling_stale"))
        return parse(Scaling, data)

    async def pools(self) -> builtins.list[Pool]:
        """Returns the pools by name. A key with the role `generate` sees those that admit it."""
        data = await _recent("pools", self._request("GET", "/pools"))
        return [parse(Pool, it) for it in data["pools"]]

    async def add_pool(
        self, name: str, *, protocol: Literal["comfyui", "openai-images"] = "comfyui"
    ) -> Pool:
        """Creates a pool before its first worker does. It needs the role `admin`."""
        adding = self._request("PUT", _pool_path(name), json={"protocol": protocol})
        return parse(Pool, await _recent("pools", adding))

    async def remove_pool(self, name: str) -> None:
        """Removes a pool. Raises `ConflictError` if it has workers or unfinished jobs."""
        await _recent("pools", self._request("DELETE", _pool_path(name)))

    async def close(self) -> None:
        """Interrupts the calls in progress and closes the connections. Images stay readable."""
        await self._runner.close(self._transport.close)

    async def _request(self, method: str, path: str, **options: Any) -> Any:
        return await self._runner.run(self._transport.request(method, path, **options))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __repr__(self) -> str:
        return f"{'Client' if self._blocking else 'AsyncClient'}({self._transport.nodes.urls})"


async def _recent(what: str, call: Awaitable[T]) -> T:
    """Awaits a call of a route that older nodes lack, which would look like a wrong URL."""
    try:
        return await call
    except ConfigurationError as error:
        if error.status == 404:
            error.args = (f"{error}\nif the URL is right, upgrade the nodes: they lack {what}",)
        raise


def _pool_path(name: str) -> str:
    # Any other name could lead to another route.
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]*", name):
        raise InvalidRequestError(
            f"expected a pool's name of letters, digits and .-_, got {name!r}"
        )
    return f"/pools/{name}"
