"""Verifies and parses the delivery of a webhook, as Standard Webhooks specifies."""

import base64
import hmac
import json
import re
import time
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Protocol

from ._errors import AtelierError, ConfigurationError, WebhookVerificationError
from ._jobs import parse_job
from ._models import Job

_TOLERANCE_S = 300
# The shortest key that the specification allows.
_KEY_BYTES_MIN = 24


class Headers(Protocol):
    """A dict, or the headers of a web framework, which need not be a `Mapping`."""

    def items(self) -> Iterable[tuple[Any, Any]]: ...


@dataclass(frozen=True, kw_only=True)
class WebhookEvent:
    """A verified delivery."""

    id: str
    """Detects duplicates. With nodes of 0.3.0, compare `timestamp` too."""
    type: str
    """`job.succeeded`, `job.failed` or `job.cancelled`."""
    timestamp: datetime
    """When the job ended."""
    job: Job
    """To download its images, pass it to `Client.wait`."""
    data: dict[str, Any] = field(repr=False)
    """The job's JSON, which also has the URLs of its images."""


def verify_webhook(body: bytes | str, headers: Headers, secret: str) -> WebhookEvent:
    """Checks a delivery's signature and age, and returns its event. It sends no request.

    Args:
        body: The request's body, exactly as received.
        headers: The request's headers, with names in any case.
        secret: The tenant's secret, from `Client.webhook_secret`.

    Raises:
        WebhookVerificationError: The delivery is malformed, has no valid signature, or was signed
            more than five minutes before or after now. Respond with 400.
        ConfigurationError: The secret is empty or malformed.
    """
    key = _key(secret)
    if not isinstance(body, str | bytes | bytearray | memoryview):
        raise TypeError(f"body: expected the unparsed bytes or text, got {type(body).__name__}")
    if not hasattr(headers, "items"):
        raise TypeError(f"headers: expected a mapping, got {type(headers).__name__}")
    event_id, sent_s, signatures = (
        _header(headers, f"webhook-{name}") for name in ("id", "timestamp", "signature")
    )
    if not re.fullmatch(rb"[0-9]{1,18}", sent_s):
        raise WebhookVerificationError("webhook-timestamp: expected whole seconds since 1970")
    content = _bytes(body)
    digest = hmac.digest(key, b".".join((event_id, sent_s, content)), "sha256")
    expected = b"v1," + base64.b64encode(digest)
    if not any(hmac.compare_digest(expected, it) for it in signatures.split()):
        raise WebhookVerificationError(
            "no signature matches; pass the body unchanged, and the secret of the job's tenant"
        )
    if abs(time.time() - int(sent_s)) > _TOLERANCE_S:
        raise WebhookVerificationError(
            "webhook-timestamp is more than five minutes from now: a replay, or a clock is wrong"
        )
    return _event(event_id, content)


def _key(secret: object) -> bytes:
    if isinstance(secret, str):
        with suppress(ValueError):
            key = base64.b64decode(secret.strip().removeprefix("whsec_"), validate=True)
            if len(key) >= _KEY_BYTES_MIN:
                return key
    raise ConfigurationError(
        "secret: expected a string of whsec_ and base64, as `atelier webhook secret` prints it"
    )


def _header(headers: Headers, name: str) -> bytes:
    values = (it for key, it in headers.items() if it and _bytes(key).lower() == name.encode())
    if value := b" ".join(map(_bytes, values)).strip():
        return value
    raise WebhookVerificationError(f"the header {name} is missing")


def _bytes(value: object) -> bytes:
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)
    return str(value).encode(errors="surrogatepass")


def _event(event_id: bytes, content: bytes) -> WebhookEvent:
    try:
        event = json.loads(content)
        return WebhookEvent(
            id=event_id.decode(),
            type=event["type"],
            # Python 3.10 does not read the Z.
            timestamp=datetime.fromisoformat(event["timestamp"].replace("Z", "+00:00")),
            job=parse_job(event["data"], lambda *_: _needs_client),
            data=event["data"],
        )
    except (AtelierError, AttributeError, KeyError, RecursionError, TypeError, ValueError) as error:
        raise WebhookVerificationError("the body is signed, but is not a job's event") from error


async def _needs_client() -> bytes:
    raise AtelierError("a webhook has no image bytes; call client.wait(event.job)")
