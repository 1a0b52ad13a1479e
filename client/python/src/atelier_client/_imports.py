"""The parameters of an existing image, as the arguments of a new job."""

import base64
import json
from dataclasses import dataclass
from typing import Any

from ._errors import InvalidRequestError
from ._inputs import ImageInput, read_image
from ._models import JobWarning, Options, parse
from ._request import check_size
from ._warnings import AtelierWarning, warn


@dataclass(frozen=True, kw_only=True)
class ImportedParameters:
    """How an image was generated. `client.generate(it.prompt, **it.options)` repeats it."""

    prompt: str
    """In the prompt syntax, so do not send it with `raw_prompt`."""
    options: Options
    needs: list[str]
    """The options to add, since a file lacks their images: `image`, `mask`, `control_image`."""
    warnings: list[JobWarning]
    """Why the result may differ from the image."""


def request_body(image: ImageInput) -> bytes:
    """Returns the body of `POST /parameters`."""
    content = read_image("image", image, for_workflow=True)
    return check_size(json.dumps({"image": base64.b64encode(content).decode()}).encode())


def from_response(data: dict[str, Any]) -> ImportedParameters:
    """Converts the response, and issues its warnings."""
    if "request" not in data:
        if data.get("warnings"):
            raise InvalidRequestError(data["warnings"][0]["message"])
        raise InvalidRequestError(
            "the image has no generation parameters; pass the file that the tool saved, since "
            "editors and websites remove the metadata"
        )
    options = data["request"]
    prompt = options.pop("prompt")
    if "loras" in options:
        weights: dict[str, float] = {}
        for lora in options["loras"]:
            weights[lora["name"]] = weights.get(lora["name"], 0) + lora["weight"]
        options["loras"] = weights
    warnings = [parse(JobWarning, it) for it in data["warnings"]]
    for it in warnings:
        warn(AtelierWarning(it.message, it.code, it.field))
    return ImportedParameters(
        prompt=prompt, options=options, needs=data["needs"], warnings=warnings
    )
