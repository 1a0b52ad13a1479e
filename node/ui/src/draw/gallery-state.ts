/** The recent images that the Generate page shows. The full list is in gallery/library.ts. */

import { computed, signal } from "@preact/signals";
import { type ApiError, listJobs } from "../api";
import { asApiError } from "../gallery/requests";
import { library } from "../gallery/state";
import { newestFirst, tilesOf } from "../gallery/tiles";
import type { Job, Picture } from "../wire";

const RECENT_JOBS = 24;

export interface Tile {
  job: Job;
  picture: Picture;
  index: number;
}

export const problem = signal<ApiError | null>(null);
const jobs = signal<Job[]>([]);
export const tiles = computed(() => jobs.value.flatMap(tilesOf));

/** Adds jobs that have succeeded, or updates them. */
export function addToGallery(...changed: Job[]): void {
  jobs.value = mostRecent([...jobs.peek(), ...changed]);
  library.peek().update(changed);
}

export function removeFromGallery(ids: ReadonlySet<string>): void {
  jobs.value = jobs.peek().filter((job) => !ids.has(job.id));
  library.peek().remove(ids);
}

/** Reads the newest jobs. Local changes made during the request take precedence. */
export async function refresh(): Promise<void> {
  const before = jobs.peek();
  try {
    const list = await listJobs(["succeeded"], RECENT_JOBS);
    const added = jobs.peek().filter((job) => !before.includes(job));
    const removed = before.filter((job) => !jobs.peek().includes(job)).map((job) => job.id);
    jobs.value = mostRecent([...list.jobs.filter((job) => !removed.includes(job.id)), ...added]);
    problem.value = null;
  } catch (error) {
    problem.value = asApiError(error);
  }
}

function mostRecent(all: Job[]): Job[] {
  const unique = new Map(all.map((job) => [job.id, job]));
  return [...unique.values()].sort(newestFirst).slice(0, RECENT_JOBS);
}
