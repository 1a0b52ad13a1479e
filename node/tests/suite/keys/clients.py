"""Uses a closed cluster over TLS with unmodified openai, webuiapi and tritonclient.

Arguments: a node's HTTP address, its gRPC address and the CA file. GENERATE_KEY, VIEW_KEY and
WRONG_KEY are in the environment.
"""

import io
import os
import ssl
import sys
import urllib.error
import urllib.request

import numpy
import openai
import tritonclient.grpc
import tritonclient.http
import webuiapi
from PIL import Image
from tritonclient.utils import InferenceServerException

HTTP, GRPC, CA = sys.argv[1:]
KEY = os.environ["GENERATE_KEY"]
# Each credential that must not generate, and its HTTP status.
REFUSED = [(None, 401), (os.environ["WRONG_KEY"], 401), (os.environ["VIEW_KEY"], 403)]
MODEL = "z-image-turbo"
os.environ["SSL_CERT_FILE"] = os.environ["REQUESTS_CA_BUNDLE"] = CA


def refused(kind, call, *arguments):
    try:
        call(*arguments)
    except kind as error:
        return error
    raise AssertionError(f"expected {kind.__name__}")


def size(data):
    return Image.open(io.BytesIO(data)).size


def with_openai():
    def generate(key):
        client = openai.OpenAI(base_url=f"https://{HTTP}/v1", api_key=key or "none")
        return client.images.generate(prompt="a cat", size="64x64", response_format="url")

    url = generate(KEY).data[0].url
    with urllib.request.urlopen(url) as response:
        assert size(response.read()) == (64, 64)
    assert refused(urllib.error.HTTPError, urllib.request.urlopen, url.split("?")[0]).code == 401
    for key, status in REFUSED:
        error = refused(openai.APIStatusError, generate, key)
        assert error.status_code == status and error.body["message"], error


def with_webuiapi():
    def connect(key):
        return webuiapi.WebUIApi(baseurl=f"https://{HTTP}/sdapi/v1", username="app", password=key)

    def generate(key):
        return connect(key).txt2img(prompt="a cat", steps=2, width=64, height=64).image

    api = connect(KEY)
    edited = api.img2img(images=[generate(KEY)], prompt="a dog", steps=2, width=64, height=64)
    assert edited.image.size == (64, 64)
    assert api.get_progress()["progress"] == 0
    assert api.get_samplers() and api.util_get_current_model()
    for key, status in REFUSED:
        error = refused(RuntimeError, generate, key)
        assert error.args[0] == status, error


def with_triton(module, client, statuses):
    def generate(key):
        prompt = module.InferInput("prompt", [1], "BYTES")
        prompt.set_data_from_numpy(numpy.array(["a cat"], dtype=object))
        headers = {"authorization": f"Bearer {key}"} if key else None
        return client.infer(MODEL, [prompt], headers=headers).as_numpy("image")[0]

    assert client.is_server_live() and client.is_server_ready(), "probes need no key"
    assert client.is_model_ready(MODEL, headers={"authorization": f"Bearer {KEY}"})
    assert size(generate(KEY)) == (128, 128)
    for key, status in REFUSED:
        error = refused(InferenceServerException, generate, key)
        assert error.status() == statuses[status], error


def with_triton_http():
    client = tritonclient.http.InferenceServerClient(
        HTTP, ssl=True, ssl_context_factory=lambda **_: ssl.create_default_context(cafile=CA)
    )
    with_triton(tritonclient.http, client, {401: "401", 403: "403"})


def with_triton_grpc():
    client = tritonclient.grpc.InferenceServerClient(GRPC, ssl=True, root_certificates=CA)
    statuses = {401: "StatusCode.UNAUTHENTICATED", 403: "StatusCode.PERMISSION_DENIED"}
    with_triton(tritonclient.grpc, client, statuses)


with_openai()
with_webuiapi()
with_triton_http()
with_triton_grpc()
