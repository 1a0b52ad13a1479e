/** Conversions between jobs and tiles. A tile is one image of a job. */

import type { Tile } from "../draw/gallery-state";
import { filesOf } from "../pools/packed";
import type { Job } from "../wire";

/** Sharp in a grid cell at twice the usual pixel density. */
export const THUMBNAIL_SIDE = 384;

export function tilesOf(job: Job): Tile[] {
  return filesOf(job).map((picture, index) => ({ job, picture, index }));
}

export function tileKey({ job, index }: Tile): string {
  return `${job.id}/${index}`;
}

export function jobsOf(tiles: Tile[]): Job[] {
  return [...new Map(tiles.map(({ job }) => [job.id, job])).values()];
}

export function imageCount(jobs: Job[]): number {
  return jobs.reduce((sum, job) => sum + filesOf(job).length, 0);
}

export function isKept(job: Job): boolean {
  return job.archive !== "none";
}

export function newestFirst(a: Job, b: Job): number {
  return b.finished_ms - a.finished_ms || (a.id < b.id ? 1 : -1);
}
