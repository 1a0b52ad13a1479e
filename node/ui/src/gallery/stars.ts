/** Adds and removes stars. A star is the API's `keep`, and belongs to a whole job. */

import { batch, signal } from "@preact/signals";
import { call, clusterNow, keepJob } from "../api";
import { picked } from "../draw/current-image";
import { addToGallery } from "../draw/gallery-state";
import { opened } from "../draw/picture";
import { takes } from "../draw/takes";
import { t } from "../texts";
import type { Job } from "../wire";
import { CONCURRENT_REQUESTS, chunks, failuresOf, runTask, Task } from "./task";
import { imageCount, tilesOf } from "./tiles";

const WRITE_TIMEOUT_MS = 40_000;
/** A job this young is unlikely to be the next that retention purges. */
const RECENT_MS = 600_000;

/** The jobs whose star changed last, for pages that hold their own copy of a job. */
export const lastChanged = signal<Job[]>([]);

export function setStar(id: string, isStarred: boolean): Promise<Job> {
  if (isStarred) return keepJob(id);
  const path = `/api/v1/jobs/${encodeURIComponent(id)}/keep`;
  return call(path, { method: "DELETE" }, WRITE_TIMEOUT_MS);
}

/** Updates every place that shows these succeeded jobs. */
export function showChanged(jobs: Job[]): void {
  batch(() => {
    addToGallery(...jobs);
    for (const shown of [opened, picked]) {
      const job = jobs.find(({ id }) => id === shown.value?.job.id);
      if (job && shown.value) shown.value = { ...shown.value, job };
    }
    lastChanged.value = jobs;
  });
}

/** Whether the job is past its retention, so that only its star keeps it. */
export function isOverdue(job: Job): boolean {
  const ageMs = takes.value.retention_age_s * 1_000;
  return job.finished_ms > 0 && job.finished_ms + ageMs <= clusterNow();
}

/** Whether removing the star needs a confirmation. A full cluster purges its oldest jobs first. */
export function mayBePurged(job: Job): boolean {
  return isOverdue(job) || (job.finished_ms > 0 && job.finished_ms + RECENT_MS <= clusterNow());
}

/** Changes the stars of many jobs, with progress and a report. */
export function setStars(jobs: Job[], isStarred: boolean): Promise<void> {
  const task = new Task(isStarred ? t.value.starring : t.value.unstarring, imageCount(jobs));
  const changed: Job[] = [];
  const change = async (job: Job) => {
    try {
      changed.push(await setStar(job.id, isStarred));
    } catch (error) {
      task.failures.push(...failuresOf(tilesOf(job), error));
    }
    task.done.value += imageCount([job]);
  };
  return runTask(task, async () => {
    for (const group of chunks(jobs, CONCURRENT_REQUESTS)) {
      if (!task.isCancelled) await Promise.all(group.map(change));
    }
    showChanged(changed);
    if (isStarred) return t.value.starredCount(imageCount(changed));
    // A job that was archived meanwhile stays starred.
    return t.value.unstarredCount(imageCount(changed.filter((job) => job.archive === "none")));
  });
}
