"""Uses the client that openapi-python-client generated. Arguments: the node's URL, the document."""

import importlib
import io
import json
import pkgutil
import sys
from pathlib import Path

import generated
from generated.api.jobs import download_image, submit_job, upload_image
from generated.models import Job, JobRequest, Phase, Upload
from generated.types import File

url, document = sys.argv[1], json.loads(Path(sys.argv[2]).read_bytes())

modules = list(pkgutil.walk_packages(generated.__path__, "generated."))
for module in modules:
    importlib.import_module(module.name)
functions = [it for it in modules if it.name.startswith("generated.api.") and not it.ispkg]
operations = sum(len(methods) for methods in document["paths"].values())
assert len(functions) == operations, f"{len(functions)} of {operations} operations were generated"

client = generated.Client(url)
request = JobRequest(prompt="a cat", width=64, height=64, steps=1, wait=True)
job = submit_job.sync(client=client, body=request)
assert isinstance(job, Job) and job.phase == Phase.SUCCEEDED, job
image = download_image.sync(job.id, 0, client=client)
assert isinstance(image, File), image
png = image.payload.read()
assert png.startswith(b"\x89PNG"), png[:16]
upload = upload_image.sync(client=client, body=File(io.BytesIO(png)))
assert isinstance(upload, Upload) and (upload.width, upload.height) == (64, 64), upload
print(f"the generated client has {operations} operations, and downloaded a job's image")
