"""Progress bars."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any

from ._models import Event, Job

if TYPE_CHECKING:
    from tqdm import tqdm

_WAITING = {
    "no_worker": " (no worker is ready)",
    "paused": " (the queue is paused)",
    "storage": " (the storage is full or unavailable)",
    "unhealthy_worker": " (no healthy worker is ready)",
}


def waiting_note(job: Job) -> str:
    """Returns what a job waits for, in parentheses; empty if it only waits for its turn."""
    return _WAITING.get(job.waiting_reason or "", "") if job.phase == "queued" else ""


@contextmanager
def step_bar(enabled: bool) -> Iterator[Callable[[Event], None]]:
    """Yields a function that shows a job's events, counting the steps of all its images."""
    if not enabled:
        yield lambda _: None
        return
    with _bar("step", None) as bar:
        yield partial(_show, bar)


@contextmanager
def job_bar(enabled: bool, total: int | None) -> Iterator[Callable[[], object]]:
    """Yields a function that counts one finished job."""
    if not enabled:
        yield lambda: None
        return
    with _bar("job", total) as bar:
        yield bar.update


def _bar(unit: str, total: int | None) -> tqdm[Any]:
    # In a notebook without ipywidgets, this import warns.
    from tqdm.auto import tqdm

    return tqdm(unit=unit, total=total)


def _show(bar: tqdm[Any], event: Event) -> None:
    job, progress, done = event.job, event.progress, 0
    if progress and progress.stage.startswith("node:") and job.phase == "running":
        # Each node counts its own steps, and most have none.
        bar.total, bar.n = progress.steps or None, progress.step
        bar.set_description_str(progress.stage.replace(":", " ", 1))
        return
    if progress and progress.stage == "denoise":
        # With an input image or an upscale, this differs from the job's steps.
        bar.total = progress.steps * job.count
        done = progress.steps * progress.image + progress.step
    bar.total = bar.total or job.steps * job.count
    if job.phase == "succeeded":
        done = int(bar.total)
    # After the loss of a worker, steps since the last checkpoint are repeated.
    bar.update(max(0, done - bar.n))
    state = f"queued at position {job.position}" if job.position else job.phase
    state += waiting_note(job)
    bar.set_description_str(state)
