"""The usage of tenants, the scaling signal and pools, with the fields of the OpenAPI document."""

from dataclasses import dataclass


@dataclass(frozen=True, kw_only=True)
class UsageRow:
    """The totals of a tenant's jobs that delivered output."""

    day: str | None = None
    """The date in UTC; `None` unless the request was `daily`."""
    tenant: str
    """Empty for the sum of the tenants beyond the 4,096 that a day records by name."""
    jobs: int
    images: int
    megapixel_steps: float
    engine_seconds: float
    tokens: int


@dataclass(frozen=True)
class Usage:
    """The usage from the date `since` to the date `until`, inclusive and in UTC."""

    since: str
    until: str
    rows: list[UsageRow]


@dataclass(frozen=True, kw_only=True)
class Scaling:
    """How many slots would finish a queue's backlog within `drain_s` seconds."""

    slots_needed: int
    ephemeral_slots_needed: int
    """What the permanent workers do not provide, plus the slots of unusable workers."""
    slots: int
    ephemeral_workers: int
    jobs_waiting: int
    jobs_running: int
    backlog_s: float | None = None
    """The estimated engine time of those jobs; `None` until a job has been measured."""
    drain_s: int
    stale: bool = False
    """Whether every node that responded is cut off or behind. Do not scale on such a signal."""
    oldest_wait_s: int = 0
    """How long the oldest job that could start has waited."""
    unusable_workers: int = 0
    """The ephemeral workers that are drained or out of rotation."""
    pool: str | None = None
    """The pool that it is about; `None` for the image queue."""


@dataclass(frozen=True, kw_only=True)
class Pool:
    """A named queue whose jobs run on other image servers."""

    name: str
    protocol: str
    """`comfyui` or `openai-images`."""
    tenants: list[str]
    """The tenants that may use it, or `*`. A key with the role `generate` sees only its own."""
    queued: int
    delayed: int
    """The queued jobs that wait after a failed attempt."""
    leased: int
    """The running jobs."""
    oldest_ms: int
    jobs_max: int
    workers: int
    """Including those that are not ready."""
    slots: int
