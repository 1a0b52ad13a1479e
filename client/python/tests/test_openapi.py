"""Holds the client to the server's OpenAPI document, in both directions."""

import dataclasses
import json
import re
import types
from collections import defaultdict
from typing import Literal, Union, get_args, get_origin, get_type_hints

import httpx
import pytest

import atelier_client as atelier
from atelier_client._models import EventType
from layout import ROOT, SMALL, eventually
from relay import first_event

DOCUMENT = json.loads((ROOT / "node/http/tests/golden/openapi.json").read_bytes())
SCHEMAS = DOCUMENT["components"]["schemas"]
TYPES = {
    "string": str,
    "integer": int,
    "number": float,
    "boolean": bool,
    "array": list,
    "object": dict,
    "null": type(None),
}
STANDARD_HEADERS = re.compile("host|accept.*|connection|user-agent|authorization|content-.*")
JOB_ROUTES = re.compile("/api/v1/(jobs|kept|artifacts|events|capabilities|usage|webhooks)")

UNUSED_ROUTES = {
    "delete /api/v1/jobs/{id}",  # The same as /cancel.
    "post /api/v1/jobs/{id}/retry",  # The client cannot choose the new job's id.
    "get /api/v1/events",  # Each job has its own stream.
    "get /api/v1/artifacts/{digest}",  # Has no metadata.
    "post /api/v1/artifacts/{digest}/edges",  # A preview for forms.
    "get /api/v1/jobs/{id}/workflow",  # The caller has it.
    "get /api/v1/jobs/{id}/outputs",  # Needs a pool; see test_workflows.py.
    "get /api/v1/jobs/{id}/outputs/{index}",  # The same.
}
# Reads are linearizable, images are converted locally, the tenant is in the body, and a list reads
# every page.
UNUSED_PARAMETERS = {"stale", "format", "quality", "thumbnail", "x-tenant", "served_model", "count"}
UNUSED_PARAMETERS |= {"words"}  # The gallery's search.


def test_routes_and_parameters(cluster, client, relay, monkeypatch):
    for job in client.map(["a cat"] * 2, keep=True, **SMALL):
        eventually(lambda job=job: client.get(job).archive == "archived")
    monkeypatch.setattr("atelier_client._async_client._PAGE_JOBS", 1)
    first, second = relay("/events", first_event_only), relay()
    call_everything(cluster, cluster.client([first.url, second.url]), job)

    used = defaultdict(set)
    for request in first.requests + second.requests:
        path = re.sub("/[0-9A-Z]{26}", "/{id}", request.url.path).replace("/0", "/{index}")
        headers = {name for name in request.headers if not STANDARD_HEADERS.fullmatch(name)}
        used[f"{request.method.lower()} {path}"] |= {*request.url.params, *headers}
    documented = {
        f"{method} {path}": {
            it["name"].lower() for it in operation.get("parameters", []) if it["in"] != "path"
        }
        for path, operations in DOCUMENT["paths"].items()
        for method, operation in operations.items()
        if JOB_ROUTES.match(path)
    }
    assert documented.keys() - used.keys() == UNUSED_ROUTES
    assert used == {route: documented[route] - UNUSED_PARAMETERS for route in used}


def first_event_only(forward):
    response = forward()
    return httpx.Response(200, headers=response.headers, content=first_event(response))


def call_everything(cluster, client, finished):
    with cluster.paused():
        job = client.submit("a cat", image=client.upload(finished.images[0]))
        assert client.keep(client.keep(job), undo=True).archive == "none"
        for event in client.watch(job, previews=True):
            client.cancel(event.job)
    client.delete(job)
    client.webhook_secret(tenant="app")
    with pytest.raises(atelier.ConflictError, match="without a webhook"):
        client.redeliver_webhook(finished)
    client.get(finished).images[0].pil()
    list(client.list(phase="failed", tenant="app", node=1, search="cat", pool="studio"))
    list(client.list(kept=True, pool="studio"))
    client.usage(until="2999-01-01", tenant="app")
    for jobs in (client.list(), client.list(kept=True, tenant="app", search="cat")):
        assert next(jobs).id != next(jobs).id


@pytest.mark.parametrize(
    ("model", "name", "unused", "added"),
    [
        (atelier.Request, "JobRequest", {"wait"}, {"idempotency_key"}),
        (atelier.Job, "Job", {"events_url", "served_model", "path"}, {"outputs"}),
        (atelier.WorkflowOptions, "WorkflowRequest", {"wait", "workflow"}, {"idempotency_key"}),
        (atelier.WorkflowInfo, "Workflow", {"request_url", "manifest_url"}, set()),
        (atelier.Pool, "Pool", set(), set()),
        (atelier.Event, "JobEvent", set(), {"type"}),
        (atelier.Progress, "Progress", set(), set()),
        (atelier.JobWarning, "Warning", set(), set()),
        (atelier.FailedAttempt, "FailedAttempt", set(), set()),
        (atelier.DeletedJobs, "DeletedJobs", set(), set()),
        (atelier.Scaling, "Scaling", set(), set()),
        (atelier.Usage, "Usage", set(), set()),
        (atelier.UsageRow, "UsageRow", set(), set()),
        (atelier.Upload, "Upload", {"bytes", "media_type", "width", "height"}, set()),
    ],
)
def test_fields_and_types(model, name, unused, added):
    hints, properties = get_type_hints(model), SCHEMAS[name]["properties"]
    assert (properties.keys() - hints.keys(), hints.keys() - properties.keys()) == (unused, added)
    for field in hints.keys() - added - {"loras", "job", "progress", "preview", "workflow"}:
        schema = properties[field]
        schema = SCHEMAS[schema["$ref"].split("/")[-1]] if "$ref" in schema else schema
        # A request may name a sampler that only a later server has.
        if "enum" in schema and model is not atelier.Request:
            assert literals(hints[field]) == set(schema["enum"]) - {None}, field
        else:
            names = [schema["type"]] if isinstance(schema["type"], str) else schema["type"]
            assert {TYPES[it] for it in names} <= classes(hints[field]), field
    if dataclasses.is_dataclass(model):
        required = {
            it.name
            for it in dataclasses.fields(model)
            if it.default is it.default_factory is dataclasses.MISSING
        }
        assert required - added <= set(SCHEMAS[name]["required"])


def test_capabilities_are_documented_and_a_job_can_use_them(client):
    properties = SCHEMAS["Capabilities"]["properties"]
    assert get_type_hints(atelier.Capabilities).keys() <= properties.keys()
    found = client.capabilities()
    assert (found.loras, found.controlnets, found.samplers[0]) == (["ink"], ["union"], "euler")
    job = client.generate("a cat", sampler=found.samplers[1], scheduler=found.schedulers[1])
    assert (job.sampler, job.scheduler) == (found.samplers[1], found.schedulers[1])
    assert (job.width, job.height, job.steps) == (found.width, found.height, found.steps)


def literals(hint):
    if get_origin(hint) is Literal:
        return set(get_args(hint))
    return set().union(*map(literals, get_args(hint)))


def classes(hint):
    if get_origin(hint) in (Union, types.UnionType):
        return set().union(*map(classes, get_args(hint)))
    return {str if get_origin(hint) is Literal else get_origin(hint) or hint}


def test_event_types_are_documented():
    assert set(get_args(EventType)) <= set(
        re.findall(r"\w+", json.dumps(SCHEMAS["JobEventStream"]))
    )


def test_both_clients_have_the_same_methods():
    difference = set(dir(atelier.Client)) ^ set(dir(atelier.AsyncClient))
    assert all(name.startswith("_") for name in difference)


def test_new_fields_new_events_and_returned_urls_are_ignored(cluster, relay):
    def rewrite(forward):
        response = forward()
        content, kind = response.read(), response.headers["Content-Type"]
        if kind != "image/png":
            content = content.replace(b'{"', b'{"new":1,"')
            content = content.replace(b'url":"', b'url":"' + other.url.encode())
            content = content.replace(b"retry: ", b"event: new\ndata: ")
        return httpx.Response(response.status_code, headers={"Content-Type": kind}, content=content)

    other = relay()
    job = cluster.client(relay("", rewrite).url).generate("a cat", **SMALL)
    assert job.images[0].pil().size == (64, 64)
    assert not other.requests
