/** Plans and performs the deletion of images. The server deletes whole jobs only. */

import type { Tile } from "../draw/gallery-state";
import { t } from "../texts";
import type { Job } from "../wire";
import { deleteJobs } from "./requests";
import { chunks, type Failure, failuresOf, type Report } from "./task";
import { imageCount, isKept, jobsOf, tileKey, tilesOf } from "./tiles";

/** The API's limit for one request. */
const REQUEST_JOBS_MAX = 1_000;

export interface Plan {
  /** The jobs whose images are all selected. */
  whole: Job[];
  /** Also those with unselected images. */
  all: Job[];
  unselectedImages: number;
  keptImages: number;
}

export function planDeletion(tiles: Tile[]): Plan {
  const unkept = tiles.filter(({ job }) => !isKept(job));
  const [all, keys] = [jobsOf(unkept), new Set(unkept.map(tileKey))];
  return {
    whole: all.filter((job) => tilesOf(job).every((tile) => keys.has(tileKey(tile)))),
    all,
    unselectedImages: imageCount(all) - unkept.length,
    keptImages: tiles.length - unkept.length,
  };
}

/** Returns the report, and the ids of the jobs that the cluster no longer has. */
export async function deleteAll(jobs: Job[]): Promise<Report & { gone: string[] }> {
  const deleted: Job[] = [];
  const missing: Job[] = [];
  const failures: Failure[] = [];
  for (const group of requestGroups(jobs)) {
    const among = (ids: string[]) => group.filter((job) => ids.includes(job.id));
    const refused = (ids: string[], reason: string) =>
      among(ids)
        .flatMap(tilesOf)
        .map((tile) => ({ tile, reason }));
    try {
      const reply = await deleteJobs(group.map((job) => job.id));
      deleted.push(...among(reply.deleted));
      missing.push(...among(reply.missing));
      failures.push(...refused(reply.kept, t.value.galleryKeptNotDeleted));
      failures.push(...refused(reply.unfinished, t.value.galleryUnfinished));
    } catch (error) {
      failures.push(...failuresOf(group.flatMap(tilesOf), error));
    }
  }
  const summary = [t.value.galleryDeleted(imageCount(deleted))];
  if (missing.length > 0) summary.push(t.value.galleryAlreadyGone(imageCount(missing)));
  const gone = [...deleted, ...missing].map((job) => job.id);
  return { summary: summary.join(" "), failures, gone };
}

/** One tenant a request, because a single forbidden job fails the whole request. */
function* requestGroups(jobs: Job[]): Generator<Job[]> {
  for (const tenant of new Set(jobs.map((job) => job.tenant))) {
    const owned = jobs.filter((job) => job.tenant === tenant);
    yield* chunks(owned, REQUEST_JOBS_MAX);
  }
}
