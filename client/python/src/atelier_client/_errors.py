"""The exceptions of the package. Stored pickles find each of them in this module."""

from ._base_errors import AtelierError as AtelierError
from ._base_errors import InvalidRequestError as InvalidRequestError
from ._models import Job


class ConfigurationError(AtelierError, ValueError):
    """A URL, the CA or the form of the API key is wrong."""


class AuthenticationError(AtelierError):
    """The API key is missing, unknown, revoked or expired."""


class PermissionDeniedError(AtelierError):
    """The key's role does not allow the request."""


class NotFoundError(AtelierError):
    """The job, image or model version does not exist, or belongs to another tenant."""


class ConflictError(AtelierError):
    """The state does not allow the request, or its id or key was used with other options."""


class QueueFullError(AtelierError):
    """The queue, the tenant's quota or the node stayed full. Retry after `retry_after`."""


class KeyLimitError(QueueFullError):
    """The API key has reached its jobs per minute or images per day. Retry after `retry_after`."""


class JobAboveKeyLimitError(KeyLimitError, InvalidRequestError):
    """The job alone exceeds the key's images per day. Programs catch it by either base class."""


class UnavailableError(AtelierError):
    """No node served the request. If `job_id` is set, that job was accepted: `wait` for it."""


class UnknownOutcomeError(AtelierError):
    """The request may have been applied. Repeat it; for a submission, pass `id=error.job_id`."""


class WaitTimeoutError(AtelierError, TimeoutError):
    """The job did not finish within `timeout`. It continues: `wait` for it or `cancel` it."""

    job: Job | None = None
    """Its last known state, if `wait` or `generate` has seen one."""


class WebhookVerificationError(AtelierError):
    """A delivery is malformed, is not signed with the secret, or was not signed recently."""


class JobError(AtelierError):
    """The job ended without images. `job` is its final state."""

    job: Job


class JobFailedError(JobError):
    """The job used up its attempts or missed its deadline."""


class JobCancelledError(JobError):
    """The job was cancelled."""
