"""The life of a job: submit, follow, download, and cancel if abandoned.

Runs on the background loop.
"""

import asyncio
import base64
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator
from contextlib import aclosing, contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Any, TypeVar, cast

from . import _errors as errors
from ._image import Download, Image
from ._models import (
    Event,
    EventType,
    FailedAttempt,
    Job,
    JobWarning,
    LeaseRecord,
    Progress,
    WorkflowInfo,
    parse,
)
from ._outputs import parse_outputs
from ._progress import step_bar, waiting_note
from ._request import Submission
from ._retry import logger
from ._transport import Transport
from ._watch import RawEvents, Watch
from ._workflow import WorkflowSubmission

T = TypeVar("T")

# Long enough to get past one frozen node.
_ABANDON_TIMEOUT_S = 15.0
# How often one submission uploads an expired image again.
_REUPLOADS_MAX = 16
_IMAGE_TYPES = ("image/png", "image/jpeg", "image/webp")


class Jobs:
    def __init__(self, transport: Transport) -> None:
        self._transport = transport

    async def generate(
        self,
        submission: Submission | WorkflowSubmission,
        wait: Callable[[str], Awaitable[Job]],
        *,
        waits_if_full: bool,
    ) -> Job:
        """Submits a job and waits for it. If that is cancelled, so is the job."""
        try:
            return await wait((await self.submit(submission, waits_if_full=waits_if_full)).id)
        except asyncio.CancelledError:
            if not submission.is_named and self._transport.nodes.is_verified:
                await self._abandon(submission.id)
            raise

    async def _abandon(self, job_id: str) -> None:
        try:
            with suppress(errors.NotFoundError, errors.ConflictError):
                await asyncio.wait_for(self.call("POST", job_id, "/cancel"), _ABANDON_TIMEOUT_S)
        except (errors.AtelierError, asyncio.TimeoutError) as error:
            logger.warning("could not cancel job %s: %r", job_id, error)

    async def submit(
        self, submission: Submission | WorkflowSubmission, *, waits_if_full: bool = False
    ) -> Job:
        """Submits a job, and again after uploading each image that the node reports as missing."""
        if isinstance(submission, WorkflowSubmission):
            return await self._submit_workflow(submission)
        for _ in range(_REUPLOADS_MAX):
            try:
                return await self._submit(submission, waits_if_full)
            except errors.NotFoundError as error:
                missing = _argument(error, "input_image_not_found", "digest")
                if missing not in submission.uploads:
                    raise
            content = submission.uploads[missing]
            stored = await self._transport.request(
                "POST", "/artifacts", content=content, waits_if_full=waits_if_full
            )
            submission = submission.with_digest(missing, stored["digest"])
        return await self._submit(submission, waits_if_full)

    async def _submit_workflow(self, workflow: WorkflowSubmission) -> Job:
        tenant = {"tenant": workflow.fields["tenant"]} if "tenant" in workflow.fields else {}
        names, missing, reuploads = [""] * len(workflow.inputs), "", 0
        while True:
            for index, file in enumerate(workflow.inputs):
                if names[index] == missing:
                    params = {"name": file.file_name, **tenant}
                    stored = await self._transport.request(
                        "POST", "/inputs", content=file.content, params=params
                    )
                    names[index] = stored["name"]
            submission = await asyncio.to_thread(workflow.encode, names)
            try:
                return await self._submit(submission, False, "/workflows")
            except errors.NotFoundError as error:
                missing = _argument(error, "workflow_input_not_found", "name")
                reuploads += 1
                if missing not in names or reuploads > _REUPLOADS_MAX + len(names):
                    raise

    async def _submit(
        self, submission: Submission, waits_if_full: bool, path: str = "/jobs"
    ) -> Job:
        headers = {
            "Content-Type": b"application/json",
            "Idempotency-Key": submission.idempotency_key.encode(),
        }
        try:
            data = await self._transport.request(
                "POST",
                path,
                content=submission.body,
                headers=headers,
                waits_if_full=waits_if_full,
            )
        except errors.UnknownOutcomeError as error:
            error.job_id = submission.id
            error.args = (f"{error}\nrepeat the call with id={submission.id!r}",)
            raise
        except errors.NotFoundError as error:
            error.job_id = _argument(error, "key_job_deleted", "job") or None
            raise
        if data["submitted_ms"]:
            return self.parse(data)
        # The node returned only the id: it is behind, or it is of 0.3.0 and the job is gone.
        try:
            return await self.call("GET", data["id"])
        except errors.NotFoundError as error:
            error.args = (f"job {data['id']} has run and was deleted; use a new id or key",)
            raise

    async def wait(
        self, job_id: str, *, progress: bool, timeout: float | None, download: bool
    ) -> Job:
        job = await self._follow(job_id, progress, timeout)
        if job.phase != "succeeded":
            kind = errors.JobFailedError if job.phase == "failed" else errors.JobCancelledError
            error = kind(f"job {job.id} {job.phase}: {job.error}", job_id=job.id)
            error.job = job
            raise error
        if job.workflow:
            job = await self._with_outputs(job, download)
        if download:
            for image in job.images:
                await image.aread()
        return job

    async def _with_outputs(self, job: Job, download: bool) -> Job:
        with _about(job.id):
            data = await self._transport.request("GET", f"/jobs/{job.id}")
            manifest = await self._transport.request("GET", f"/jobs/{job.id}/outputs")
        source = partial(
            self._source, job.id, route="outputs" if "packed" in manifest else "images"
        )
        outputs = parse_outputs(job.id, manifest, data["images"], source)
        if download:
            for file in outputs.files:
                await file.aread()
        # They share their downloads with the files.
        images = (it for it in outputs.files if it.media_type in _IMAGE_TYPES)
        return replace(
            job, outputs=outputs, images=[Image(it.aread, 0, it.digest) for it in images]
        )

    async def _follow(self, job_id: str, progress: bool, timeout: float | None) -> Job:
        latest: Job | None = None

        async def until_finished() -> Job:
            nonlocal latest
            with step_bar(progress) as show:
                raw = Watch(self._transport, job_id, previews=False).polled_events()
                async with aclosing(self._parse_events(job_id, raw)) as events:
                    async for event in events:
                        latest = event.job
                        show(event)
            return event.job

        try:
            return await within(timeout, job_id, until_finished)
        except errors.WaitTimeoutError as error:
            if latest:
                error.job = latest
                error.args = (f"{error}{waiting_note(latest)}",)
            raise

    def watch(self, job_id: str, *, previews: bool) -> AsyncGenerator[Event, None]:
        return self._parse_events(job_id, Watch(self._transport, job_id, previews).events())

    async def _parse_events(self, job_id: str, events: RawEvents) -> AsyncGenerator[Event, None]:
        with _about(job_id):
            async with aclosing(events):
                async for name, data in events:
                    yield self._parse_event(name, data)

    async def call(self, method: str, job_id: str, action: str = "") -> Job:
        with _about(job_id):
            return self.parse(await self._transport.request(method, f"/jobs/{job_id}{action}"))

    def _source(self, job_id: str, index: int, media_type: str, route: str = "images") -> Download:
        # The URL in the response is not used, because its signature expires.
        return partial(self._download, job_id, f"/jobs/{job_id}/{route}/{index}", media_type)

    async def _download(
        self, job_id: str, path: str, media_type: str, part: range | None = None
    ) -> bytes:
        headers = {"Range": f"bytes={part[0]}-{part[-1]}"} if part else {}
        # Without the subtype, a file of JSON stays bytes.
        expect = media_type[: media_type.index("/") + 1]
        with _about(job_id):
            content: bytes = await self._transport.request("GET", path, expect, headers=headers)
            if part and len(content) != len(part):
                raise errors.ConfigurationError(
                    "a proxy ignores Range; use the file's bytes instead"
                )
        return content

    def parse(self, data: Any) -> Job:
        return parse_job(data, self._source)

    def _parse_event(self, name: str, data: Any) -> Event:
        job, preview = self.parse(data["job"]), None
        progress = parse(Progress, data["progress"]) if data.get("progress") else None
        if progress and data.get("preview"):
            png = base64.b64decode(data["preview"].partition(",")[2])
            preview = Image(png, (job.seed + progress.image) % 2**64)
        return Event(cast(EventType, name), job, progress, preview)


def parse_job(data: Any, source: Callable[[str, int, str], Download]) -> Job:
    """Builds a job. `source` takes its id, and an image's index and media type."""
    return parse(
        Job,
        data,
        images=[
            Image(
                source(data["id"], index, it["media_type"]),
                it["seed"],
                it["digest"],
                it.get("object"),
            )
            for index, it in enumerate(data["images"])
            if it["media_type"] in _IMAGE_TYPES
        ],
        workflow=parse(WorkflowInfo, data["workflow"]) if data.get("workflow") else None,
        warnings=[parse(JobWarning, it) for it in data["warnings"]],
        failed_attempts=[parse(FailedAttempt, it) for it in data["failed_attempts"]],
        lease_history=[parse(LeaseRecord, it) for it in data.get("lease_history", [])],
        loras={it["name"]: it.get("weight", 1.0) for it in data.get("loras", [])},
    )


async def within(timeout: float | None, job_id: str, wait: Callable[[], Awaitable[T]]) -> T:
    try:
        return await asyncio.wait_for(wait(), timeout)
    except asyncio.TimeoutError:
        message = f"timed out waiting for job {job_id}, which continues; wait again or cancel it"
        raise errors.WaitTimeoutError(message, job_id=job_id) from None


def _argument(error: errors.AtelierError, code: str, name: str) -> str:
    """Returns an argument of the error's detail with this code; empty if it has none."""
    return next((str(it["args"][name]) for it in error.details if it["code"] == code), "")


@contextmanager
def _about(job_id: str) -> Iterator[None]:
    try:
        yield
    except errors.AtelierError as error:
        error.job_id = job_id
        raise
