"""What the server takes and returns, with the names and meanings of its OpenAPI document."""

import base64
import dataclasses
import html
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Literal, TypedDict, TypeVar

from ._base_errors import AtelierError
from ._image import Image
from ._inputs import ImageInput
from ._outputs import Outputs

T = TypeVar("T")

Phase = Literal["queued", "running", "succeeded", "failed", "cancelled", "unknown"]
EventType = Literal[
    "queued", "started", "step", "retrying", "restarted", "completed", "failed", "cancelled"
]


@dataclass(frozen=True)
class JobWarning:
    """A part of the request that was not applied as sent."""

    code: str
    field: str
    message: str


@dataclass(frozen=True)
class FailedAttempt:
    """An execution of a job that ended with an error."""

    node: int
    token: int
    error: str
    failed_ms: int


@dataclass(frozen=True, kw_only=True)
class LeaseRecord:
    """One lease of a job. Times are milliseconds since 1970, or 0 until they are recorded."""

    number: int
    """Which lease of the job it is, from 1."""
    node: int
    token: int
    started_ms: int
    ended_ms: int
    cause: str
    """Why it ended, such as `worker_silent` or `succeeded`; empty while it runs."""
    resumed_image: int
    """The images that were finished in the checkpoint from which it continued."""
    resumed_step: int
    """The finished steps of the next image."""


@dataclass(frozen=True, kw_only=True)
class WorkflowInfo:
    """The workflow of a job."""

    nodes: int
    summary: str
    """The start of its longest prompt."""
    inputs: list[str]
    """The stored names of its input files."""
    client_id: str


@dataclass(frozen=True, kw_only=True, eq=False, repr=False)
class Job:
    """A snapshot of a job. Times are milliseconds since 1970, or 0 for never."""

    id: str
    phase: Phase
    images: list[Image]
    """Of a workflow, its files that are PNG, JPEG or WebP."""
    warnings: list[JobWarning]
    error: str
    error_code: str | None = None
    """`deadline_missed` if the job failed at or after its deadline."""
    position: int
    """1 for the next job in the queue; 0 if it is not queued."""
    waiting_reason: Literal["no_worker", "paused", "storage", "unhealthy_worker"] | None = None
    """Why a queued job cannot start; `None` if it only waits for its turn."""
    archive: Literal["none", "pending", "archived"]
    """Whether the job is kept, and whether its images are in object storage yet."""
    engine_ms: int | None = None
    """The time that its successful attempt spent in the engine, without the wait in the queue."""
    model: str | None
    tenant: str
    priority: int
    node: int
    attempt: int
    failed_attempts: list[FailedAttempt]
    lease_history: list[LeaseRecord] = field(default_factory=list)
    """Its last eight leases; empty while its first lease runs, or if that has ended the job."""
    retry_of: str
    token: int
    log_index: int
    submitted_ms: int
    finished_ms: int
    retry_at_ms: int
    deadline_ms: int
    max_runtime_s: int
    webhook: str | None = None
    webhook_state: Literal["waiting", "pending", "delivered", "failed"] | None = None
    """`waiting` until the job ends, then `pending` while the delivery is attempted."""
    webhook_error: str | None = None
    """Why the latest attempt failed, such as `http_503`, `timeout` or `unreachable`."""
    pool: str | None = None
    workflow: WorkflowInfo | None = None
    """Set for a workflow, whose `prompt` is empty and whose size, steps and seed are 0."""
    outputs: Outputs | None = None
    """What a workflow has produced. Only `run_workflow` and `wait` read it."""

    prompt: str
    seed: int
    count: int
    width: int
    height: int
    steps: int
    prompt_escaped: str | None = None
    """What to submit to get `prompt` again, if that differs from it."""
    negative_prompt: str | None = None
    negative_prompt_escaped: str | None = None
    guidance: float | None = None
    loras: dict[str, float] = field(default_factory=dict)
    lora_digests: dict[str, str] = field(default_factory=dict)
    sampler: str | None = None
    scheduler: str | None = None
    shift: float | None = None
    noise: str | None = None
    image: str | None = None
    """The digest of the input image. The results are in `images`."""
    mask: str | None = None
    strength: float | None = None
    denoise: float | None = None
    mask_mode: str | None = None
    mask_channel: str | None = None
    mask_blur: int | None = None
    mask_area: str | None = None
    mask_padding: int | None = None
    outpaint_left: int | None = None
    outpaint_top: int | None = None
    outpaint_right: int | None = None
    outpaint_bottom: int | None = None
    result_width: int | None = None
    """Of the images, if the input image keeps its size; `width` is then what the model sees."""
    result_height: int | None = None
    control: str | None = None
    control_image: str | None = None
    control_start: float | None = None
    control_end: float | None = None
    control_preprocess: str | None = None
    controlnet_digests: dict[str, str] = field(default_factory=dict)
    canny_low: int | None = None
    canny_high: int | None = None
    upscale: float | None = None
    upscale_width: int | None = None
    upscale_height: int | None = None
    upscale_strength: float | None = None
    upscale_steps: int | None = None
    upscale_sampler: str | None = None
    upscale_scheduler: str | None = None
    upscale_control: str | None = None

    @property
    def finished(self) -> bool:
        """Whether the job has succeeded, failed or been cancelled."""
        return self.phase in ("succeeded", "failed", "cancelled")

    def __repr__(self) -> str:
        if self.workflow:
            return f"Job(id={self.id!r}, phase={self.phase!r}, pool={self.pool!r})"
        return (
            f"Job(id={self.id!r}, phase={self.phase!r}, prompt={self.prompt!r}, seed={self.seed})"
        )

    def _repr_html_(self) -> str:
        images = " ".join(
            f'<img alt="{html.escape(self.prompt)}" '
            f'src="data:image/png;base64,{base64.b64encode(image._repr_png_()).decode()}">'
            for image in self.images
        )
        prompt = self.workflow.summary if self.workflow else self.prompt
        origin = f"pool {self.pool}" if self.workflow else f"seed {self.seed}"
        caption = f"{prompt}\n{self.id}, {origin}, {self.phase}\n{self.error}".strip()
        # Notebooks typeset text between dollar signs, except in <pre>.
        return f"<div>{images}<pre>{html.escape(caption)}</pre></div>"


@dataclass(frozen=True)
class Progress:
    """The position within an attempt. `image` counts from 0, and `step` from 1 for each image."""

    stage: str
    """`encode`, `denoise` or `decode`; of a workflow, `node:ID`."""
    image: int
    step: int
    steps: int
    node: int
    token: int


@dataclass(frozen=True)
class Event:
    """A change of a job. `job.position` is its place in the queue."""

    type: EventType
    job: Job
    progress: Progress | None = None
    preview: Image | None = None


@dataclass(frozen=True)
class Upload:
    """An input image that the cluster has. `Upload(job.image)` refers to a job's input.

    One that `upload` returned also holds the image's bytes, to upload them again if they expire.
    """

    digest: str


@dataclass(frozen=True)
class DeletedJobs:
    """The ids of the jobs that were deleted, and of the others by reason."""

    deleted: list[str]
    kept: list[str]
    unfinished: list[str]
    missing: list[str]


@dataclass(frozen=True, kw_only=True)
class Capabilities:
    """The names that a job may use, and the defaults of the active model."""

    model: str | None = None
    """`None`, like `width`, `height` and `steps`, until a node has loaded a model."""
    width: int | None = None
    height: int | None = None
    steps: int | None = None
    guidance: bool = False
    """Whether the model uses guidance by default."""
    loras: list[str] = field(default_factory=list)
    controlnets: list[str] = field(default_factory=list)
    samplers: list[str] = field(default_factory=list)
    """The first is the default, as in `schedulers`."""
    schedulers: list[str] = field(default_factory=list)


class Options(TypedDict, total=False):
    """The keyword arguments of `generate`, `submit` and `map`. `None` selects the default."""

    seed: int | None
    """0 to 2**64 - 1; by default a hash of the idempotency key or id. Image i uses seed + i."""
    count: int | None
    width: int | None
    height: int | None
    steps: int | None
    guidance: float | None
    negative_prompt: str | None
    raw_prompt: bool | None
    """Turns off prompt syntax, such as LoRA tags."""
    loras: Mapping[str, float] | None
    """Weights by name."""
    model_version: str | None
    """A model version, or an `openai-images` pool."""
    sampler: str | None
    scheduler: str | None
    shift: float | None
    noise: Literal["philox", "torch"] | None

    image: ImageInput | Upload | None
    mask: ImageInput | Upload | None
    """Light areas are regenerated; with transparency, opaque areas are."""
    strength: float | None
    denoise: float | None
    """Instead of `strength`, as in ComfyUI: all `steps` run, on this share of the schedule."""
    mask_mode: Literal["hard", "soft"] | None
    """Whether grey is rounded or blends. By default a feather or a gradient blends."""
    mask_channel: Literal["opacity", "transparency", "red", "green", "blue"] | None
    """What selects in the mask; `transparency` is ComfyUI's and OpenAI's erased area."""
    mask_blur: int | None
    """In pixels, like `mask_padding` and the margins of outpainting."""
    mask_area: Literal["whole", "masked"] | None
    """`masked` generates only the area around the mask, and keeps the input image's size."""
    mask_padding: int | None
    outpaint_left: int | None
    outpaint_top: int | None
    outpaint_right: int | None
    outpaint_bottom: int | None

    control: str | None
    """A ControlNet, as NAME or NAME:SCALE."""
    control_image: ImageInput | Upload | None
    control_start: float | None
    control_end: float | None
    control_preprocess: Literal["none", "canny"] | None
    canny_low: int | None
    canny_high: int | None

    upscale: float | None
    upscale_width: int | None
    upscale_height: int | None
    upscale_strength: float | None
    upscale_steps: int | None
    upscale_sampler: str | None
    upscale_scheduler: str | None
    upscale_control: str | None

    priority: int | None
    """0 to 9; higher runs first."""
    tenant: str | None
    deadline_s: int | None
    max_runtime_s: int | None
    keep: bool | None
    """Keeps the job, so that it does not expire. With object storage, it is copied there."""
    webhook: str | None
    """A URL under `webhooks.allow` that gets a POST when the job ends. See `verify_webhook`."""
    id: str | None
    """A ULID, as from `new_job_id`. Repeating the request with it returns the same job."""
    idempotency_key: str | None
    """The same as `id`, with a name of your choice."""


class Request(Options):
    """An item of `map`: a prompt with options of its own."""

    prompt: str


class WorkflowOptions(TypedDict, total=False):
    """The keyword arguments of `run_workflow` and `submit_workflow`. Most are as in `Options`."""

    pool: str | None
    """By default the setting `comfy.pool`, or else the only ComfyUI pool."""
    priority: int | None
    tenant: str | None
    deadline_s: int | None
    max_runtime_s: int | None
    keep: bool | None
    webhook: str | None
    id: str | None
    idempotency_key: str | None


def parse(model: type[T], data: Mapping[str, Any], **parsed: Any) -> T:
    """Builds a dataclass, ignoring the fields that a newer server has added."""
    assert dataclasses.is_dataclass(model)
    known = {it.name: data[it.name] for it in dataclasses.fields(model) if it.name in data}
    try:
        return model(**known | parsed)
    except TypeError as error:
        raise AtelierError(f"unexpected response ({error}); check the server's version") from None
