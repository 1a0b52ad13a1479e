"""A program written against the client of 0.2.0. If it fails, fix the client and not this file.

It takes an admin key as its argument, and the cluster and a new tenant's key from the environment.
"""

import asyncio
import os
import pickle
import sys
import warnings
from pathlib import Path

import pytest

import atelier_client as atelier

SMALL = atelier.Options(width=64, height=64, steps=2)


def generate_and_edit(client):
    job = client.generate("a cat", seed=7, count=2, loras={"ink": 0.5}, progress=True, **SMALL)
    assert isinstance(job, atelier.Job)
    assert (job.phase, job.finished, job.error, job.failed_attempts) == ("succeeded", True, "", [])
    assert (job.prompt, job.width, job.steps, job.loras) == ("a cat", 64, 2, {"ink": 0.5})
    assert [image.seed for image in job.images] == [7, 8]
    image = job.images[0]
    assert isinstance(image, atelier.Image)
    assert image.pil().size == (64, 64)
    assert image.save("cat.png").read_bytes() == image.bytes
    assert image.save(Path("cat.jpg"), quality=90).read_bytes().startswith(b"\xff\xd8")
    assert pickle.loads(pickle.dumps(job)).images[0].bytes == image.bytes

    upload = client.upload("cat.png")
    assert client.upload(image.bytes) == upload
    mask: atelier.ImageInput = image.pil().convert("L")
    edit = client.generate("a dog", image=upload, mask=mask, strength=0.5, download=False, **SMALL)
    assert (atelier.Upload(edit.image), edit.strength) == (upload, 0.5)
    assert edit.images[0].bytes != image.bytes


def follow_and_cancel(client):
    job_id = atelier.new_job_id()
    job = client.submit("a fish", id=job_id, steps=50, count=16)
    assert (job.id, job.finished) == (job_id, False)
    with pytest.raises(atelier.WaitTimeoutError) as raised:
        client.wait(job, timeout=0.01)
    assert raised.value.job_id == job_id

    events = client.watch(job, previews=True)
    step = next(event for event in events if event.preview)
    assert client.cancel(job_id).phase == "cancelled"
    assert isinstance(step, atelier.Event)
    assert isinstance(step.progress, atelier.Progress)
    assert (step.type, step.job.id, step.progress.steps) == ("step", job_id, 50)
    assert step.preview.pil().format == "PNG"
    assert list(events)[-1].type == "cancelled"
    with pytest.raises(atelier.JobCancelledError) as raised:
        client.wait(job)
    assert raised.value.job.phase == "cancelled"


def map_and_manage(client):
    owl = atelier.Request(prompt="an owl", seed=1, idempotency_key="owl")
    items = [owl, {"prompt": "a cow", "sampler": "unknown"}, "a bird"]
    kept, error, other = client.map(items, concurrency=2, return_exceptions=True, **SMALL)
    assert isinstance(error, atelier.InvalidRequestError)
    assert client.submit(**owl, **SMALL).id == kept.id
    assert [job.id for job in client.list(phase="succeeded", search="owl")] == [kept.id]
    with pytest.raises(atelier.ConflictError):
        client.cancel(kept)

    client.keep(kept)
    assert client.get(kept.id).archive in ("pending", "archived")
    assert client.delete([kept, other.id]) == atelier.DeletedJobs([other.id], [kept.id], [], [])
    with pytest.raises(atelier.NotFoundError) as raised:
        client.get(other)
    assert (raised.value.status, raised.value.code) == (404, "not_found")


async def use_asyncio():
    async with atelier.AsyncClient() as client:
        with pytest.warns(atelier.AtelierWarning) as caught:
            job = await client.generate("a (red:1.2) cat", **SMALL)
        warning = caught.pop(atelier.AtelierWarning).message
        assert warning.job_id == job.id
        assert job.warnings == [atelier.JobWarning(warning.code, "prompt", job.warnings[0].message)]

        [job] = [job async for job in client.map(["a boat"], **SMALL)]
        assert [event.type async for event in client.watch(job)] == ["completed"]
        assert [it.id async for it in client.list(search="boat")] == [job.id]
        assert (await job.images[0].aread()).startswith(b"\x89PNG")
        assert (await job.images[0].asave("boat.webp")).read_bytes().startswith(b"RIFF")


def read_totals(client, admin_key):
    usage = client.usage(since="7d")
    [row] = usage.rows
    assert isinstance(usage, atelier.Usage)
    assert isinstance(row, atelier.UsageRow)
    assert (row.day, row.jobs, row.images, row.tokens) == (None, 6, 7, 0)
    with pytest.raises(atelier.PermissionDeniedError):
        client.scaling()

    urls, ca = os.environ["ATELIER_URL"].split(","), os.environ["ATELIER_CA"]
    admin = atelier.Client(urls, api_key=admin_key, ca=ca, retry_timeout=60)
    scaling = admin.scaling()
    assert isinstance(scaling, atelier.Scaling)
    assert scaling.slots_needed >= scaling.ephemeral_slots_needed
    admin.close()


def check_error_classes():
    assert issubclass(atelier.KeyLimitError, atelier.QueueFullError)
    assert issubclass(atelier.JobFailedError, atelier.JobError)
    assert issubclass(atelier.WaitTimeoutError, TimeoutError)
    for error in (
        atelier.AuthenticationError,
        atelier.ConfigurationError,
        atelier.UnavailableError,
        atelier.UnknownOutcomeError,
    ):
        assert issubclass(error, atelier.AtelierError)


warnings.simplefilter("error", atelier.AtelierWarning)
with atelier.Client() as client:
    generate_and_edit(client)
    follow_and_cancel(client)
    map_and_manage(client)
    asyncio.run(use_asyncio())
    read_totals(client, sys.argv[1])
check_error_classes()
