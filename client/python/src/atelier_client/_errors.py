"""The exceptions of the package."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ._models import Job


class AtelierError(Exception):
    """The base class of this package's errors. All of them can be pickled.

    Attributes:
        status: The HTTP status, if there was a response.
        code: The server's stable name for the kind of error, such as `invalid_argument`.
        details: The parts of the message, each with a stable `code` and its `args`.
        retry_after: The seconds that the server asked the client to wait.
        job_id: The job that the call was about, if it exists or may exist.
    """

    def __init__(
        self,
        message: str,
        *,
        status: int | None = None,
        code: str | None = None,
        details: Sequence[Mapping[str, Any]] = (),
        retry_after: float | None = None,
        job_id: str | None = None,
    ) -> None:
        super().__init__(message)
        self.status = status
        self.code = code
        self.details = details
        self.retry_after = retry_after
        self.job_id = job_id


class ConfigurationError(AtelierError, ValueError):
    """A URL, the CA or the form of the API key is wrong."""


class AuthenticationError(AtelierError):
    """The API key is missing, unknown, revoked or expired."""


class PermissionDeniedError(AtelierError):
    """The key's role does not allow the request."""


class InvalidRequestError(AtelierError, ValueError):
    """The request has an invalid value."""


class NotFoundError(AtelierError):
    """The job, image or model version does not exist, or belongs to another tenant."""


class ConflictError(AtelierError):
    """The state does not allow the request, or its id or key was used with other options."""


class QueueFullError(AtelierError):
    """The queue, the tenant's quota or the node stayed full. Retry after `retry_after`."""


class KeyLimitError(QueueFullError):
    """The API key has reached its jobs per minute or images per day. Retry after `retry_after`."""


class UnavailableError(AtelierError):
    """No node served the request. If `job_id` is set, that job was accepted: `wait` for it."""


class UnknownOutcomeError(AtelierError):
    """The request may have been applied. Repeat it; for a submission, pass `id=error.job_id`."""


class WaitTimeoutError(AtelierError, TimeoutError):
    """The job did not finish within `timeout`. It continues: `wait` for it or `cancel` it."""


class WebhookVerificationError(AtelierError):
    """A delivery is malformed, is not signed with the secret, or was not signed recently."""


class JobError(AtelierError):
    """The job ended without images. `job` is its final state."""

    job: Job


class JobFailedError(JobError):
    """The job used up its attempts or missed its deadline."""


class JobCancelledError(JobError):
    """The job was cancelled."""
