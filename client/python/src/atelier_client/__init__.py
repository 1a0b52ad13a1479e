"""The Python client of Atelier. Start with `Client` or `AsyncClient`."""

from ._async_client import AsyncClient
from ._client import Client
from ._errors import (
    AtelierError,
    AuthenticationError,
    ConfigurationError,
    ConflictError,
    InvalidRequestError,
    JobCancelledError,
    JobError,
    JobFailedError,
    KeyLimitError,
    NotFoundError,
    PermissionDeniedError,
    QueueFullError,
    UnavailableError,
    UnknownOutcomeError,
    WaitTimeoutError,
    WebhookVerificationError,
)
from ._fleet import Pool, Scaling, Usage, UsageRow
from ._image import Image
from ._imports import ImportedParameters
from ._inputs import ImageInput
from ._models import (
    Capabilities,
    DeletedJobs,
    Event,
    FailedAttempt,
    Job,
    JobWarning,
    LeaseRecord,
    Options,
    Phase,
    Progress,
    Request,
    Upload,
    WorkflowInfo,
    WorkflowOptions,
)
from ._outputs import OutputFile, Outputs
from ._request import new_job_id
from ._warnings import AtelierWarning
from ._webhooks import WebhookEvent, verify_webhook

__version__ = "0.5.0"

__all__ = [
    "AsyncClient",
    "AtelierError",
    "AtelierWarning",
    "AuthenticationError",
    "Capabilities",
    "Client",
    "ConfigurationError",
    "ConflictError",
    "DeletedJobs",
    "Event",
    "FailedAttempt",
    "Image",
    "ImageInput",
    "ImportedParameters",
    "InvalidRequestError",
    "Job",
    "JobCancelledError",
    "JobError",
    "JobFailedError",
    "JobWarning",
    "KeyLimitError",
    "LeaseRecord",
    "NotFoundError",
    "Options",
    "OutputFile",
    "Outputs",
    "PermissionDeniedError",
    "Phase",
    "Pool",
    "Progress",
    "QueueFullError",
    "Request",
    "Scaling",
    "UnavailableError",
    "UnknownOutcomeError",
    "Upload",
    "Usage",
    "UsageRow",
    "WaitTimeoutError",
    "WebhookEvent",
    "WebhookVerificationError",
    "WorkflowInfo",
    "WorkflowOptions",
    "new_job_id",
    "verify_webhook",
]
