/** Decides what the Generate page shows: the picked image, a grid, a live preview, or the newest result. */

import { computed, effect, signal } from "@preact/signals";
import { tilesOf } from "../gallery/tiles";
import { shownGrid, shownKey } from "../grid/store";
import { sameImage } from "../viewer/navigation";
import { type Batch, groupBatches, isActive, leadingJob, succeededJobs } from "./batch";
import { type Tile, tiles } from "./gallery-state";
import { deletedJobs, tracked } from "./jobs";
import { submissions } from "./submission";

export const batches = signal<Batch[]>([]);
effect(() => {
  batches.value = groupBatches(tracked.value.values(), submissions.value, batches.peek());
});

/** The oldest running batch, or else the oldest that waits. */
export const activeBatch = computed(() => {
  const active = batches.value.filter(isActive);
  return active.findLast((batch) => leadingJob(batch)?.job?.phase === "running") ?? active.at(-1);
});

/** The image that the user chose. Null while the page follows new results. */
export const picked = signal<Tile | null>(null);

effect(() => {
  if (picked.value && deletedJobs.value.has(picked.value.job.id)) picked.value = null;
});

/** The grid that takes the place of the current image. */
export const currentGrid = computed(() => (picked.value ? undefined : shownGrid.value));

/** The job and preview to show in place of the current image. */
export const livePreview = computed(() => {
  const live = activeBatch.value?.jobs.find((one) => one.preview && !one.gone);
  return !picked.value && live?.job && live.preview ? { job: live.job, src: live.preview } : null;
});

const newestOwnJob = computed(
  () => batches.value.flatMap(succeededJobs).sort((a, b) => b.finished_ms - a.finished_ms)[0],
);

/** Other clients' results do not replace one from this browser. */
export const currentImage = computed(() => {
  const tile = picked.value ?? (newestOwnJob.value && tilesOf(newestOwnJob.value)[0]);
  return tile ? refreshed(tile) : tiles.value[0];
});

/** Prefers the copy among the recent images, which knows whether the job was kept since. */
export function refreshed(tile: Tile): Tile {
  return tiles.value.find((recent) => sameImage(recent, tile)) ?? tile;
}

/** Follows new results again, and scrolls to them if they are below the form. */
export function showNewResults(): void {
  picked.value = null;
  shownKey.value = "";
  const results = document.getElementById("results");
  const formBottom = document.querySelector(".order")?.getBoundingClientRect().bottom ?? 0;
  if (results && results.getBoundingClientRect().top >= formBottom) results.scrollIntoView();
}
