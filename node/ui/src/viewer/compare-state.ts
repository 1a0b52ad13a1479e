/** Which images are being compared. */

import { effect, signal } from "@preact/signals";
import type { Tile } from "../draw/gallery-state";
import { deletedJobs } from "../draw/jobs";

/** The first image of a comparison, while the user looks for the second. */
export const marked = signal<Tile | null>(null);
export const compared = signal<[Tile, Tile] | null>(null);

effect(() => {
  if (marked.value && deletedJobs.value.has(marked.value.job.id)) marked.value = null;
});

/** Opens the comparison in the page's `ViewerDialog`. */
export function compare(a: Tile, b: Tile): void {
  marked.value = null;
  compared.value = [a, b];
}
