"""Reports the warnings that the server has attached to a job."""

import threading
from collections import OrderedDict

from ._models import Job, JobWarning
from ._warnings import AtelierWarning, warn

# Beyond this the oldest is forgotten, and may be reported again.
_REMEMBERED_MAX = 10_000


class Reporter:
    """Reports each warning of a job once, however many responses repeat it."""

    def __init__(self) -> None:
        self._reported: OrderedDict[tuple[str, JobWarning], None] = OrderedDict()
        self._lock = threading.Lock()

    def report(self, job: Job) -> Job:
        for it in job.warnings:
            with self._lock:
                if (job.id, it) in self._reported:
                    continue
                self._reported[job.id, it] = None
                if len(self._reported) > _REMEMBERED_MAX:
                    self._reported.popitem(last=False)
            warn(AtelierWarning(it.message, it.code, it.field, job.id))
        return job
