/** Finding an image in a list, and stepping through the list. Pure. */

import type { Tile } from "../draw/gallery-state";

export function sameImage(a: Tile, b: Tile | null | undefined): boolean {
  return a.job.id === b?.job.id && a.index === b.index;
}

/** Returns -1 for the left arrow key, 1 for the right one, and 0 for any other key or shortcut. */
export function arrowStep({ key, altKey, ctrlKey, metaKey }: KeyboardEvent): number {
  if (altKey || ctrlKey || metaKey) return 0;
  return Number(key === "ArrowRight") - Number(key === "ArrowLeft");
}
