"""Translates HTTP responses and connection failures to errors."""

import ssl
import time
from email.utils import parsedate_to_datetime

import httpx

from . import _errors as errors
from ._config import redact

URL_HINT = (
    "check the scheme, the path prefix, and that the port is a running node's HTTP port "
    "(7860 by default), not its gRPC port"
)
_KEY_HINT = "pass a valid api_key or set ATELIER_API_KEY"
_CA_HINT = (
    "pass the cluster's ca.pem as ca or ATELIER_CA, and use a host that the certificate names"
)
_KEY_LIMITS = ("key_jobs_limit", "key_images_limit")
_DAY_S = 86_400

_BY_STATUS: dict[int, type[errors.AtelierError]] = {
    400: errors.InvalidRequestError,
    401: errors.AuthenticationError,
    403: errors.PermissionDeniedError,
    404: errors.NotFoundError,
    408: errors.UnavailableError,
    409: errors.ConflictError,
    413: errors.InvalidRequestError,
    422: errors.ConflictError,
    429: errors.QueueFullError,
}


def from_response(response: httpx.Response) -> errors.AtelierError:
    status = response.status_code
    kind = errors.UnavailableError if status >= 500 else _BY_STATUS.get(status, errors.AtelierError)
    try:
        body = response.json()["error"]
        code, message, details = body["code"], body["message"], body["details"]
        is_native = all(detail["code"] != "path_not_found" for detail in details)
    except (ValueError, LookupError, TypeError):
        code, message, details = None, f"HTTP {status} {response.reason_phrase}", []
        is_native = False
    wait = _retry_after(response.headers.get("Retry-After", ""))
    if not is_native and status < 500 and status not in (408, 413, 429):
        kind, message = errors.ConfigurationError, f"not Atelier's API ({message}); {URL_HINT}"
    elif any(detail["code"] in _KEY_LIMITS for detail in details):
        kind = errors.KeyLimitError
    elif any(detail["code"] == "job_exceeds_key_limit" for detail in details):
        # Handlers of `KeyLimitError` sleep for `retry_after`, so it is the rest of the day in UTC.
        kind, wait = errors.JobAboveKeyLimitError, _DAY_S - time.time() % _DAY_S
    elif code in ("full", "busy"):
        kind = errors.QueueFullError
    elif status == 401:
        message = f"{message}; {_KEY_HINT}"
    return kind(redact(message), status=status, code=code, details=details, retry_after=wait)


def from_exception(error: httpx.RequestError) -> errors.AtelierError:
    cause: BaseException = error
    while not isinstance(cause, ssl.SSLError) and (inner := cause.__cause__ or cause.__context__):
        cause = inner
    if isinstance(cause, ssl.SSLCertVerificationError):
        return errors.ConfigurationError(f"invalid certificate: {cause.verify_message}; {_CA_HINT}")
    return errors.UnavailableError(redact(f"{type(error).__name__} {error}".strip()))


def _retry_after(header: str) -> float | None:
    if header.isdecimal():
        return float(header)
    try:
        return max(0, parsedate_to_datetime(header).timestamp() - time.time())
    except ValueError:
        return None
