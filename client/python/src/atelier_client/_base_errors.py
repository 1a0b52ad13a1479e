"""The exceptions of `_models` and the modules below it, which cannot import `_errors`."""

from collections.abc import Mapping, Sequence
from typing import Any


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


class InvalidRequestError(AtelierError, ValueError):
    """The request has an invalid value."""
