/** The gallery's filter and selection. Both outlast a visit to another page. */

import { batch, computed, signal } from "@preact/signals";
import type { Tile } from "../draw/gallery-state";
import { takes } from "../draw/takes";
import { Library, type View } from "./library";
import { tileKey } from "./tiles";

export const canStar = computed(() => takes.value.keep);
export const hasStorage = computed(() => takes.value.keep && !takes.value.stars);
export const library = signal(new Library("all", "", hasStorage));
export const selectedKeys = signal<ReadonlySet<string>>(new Set());
/** Actions apply only to images that are still listed. */
export const selected = computed(() => {
  const keys = selectedKeys.value;
  return keys.size > 0 ? library.value.tiles.value.filter((tile) => keys.has(tileKey(tile))) : [];
});
export const isSelectingAll = signal(false);
/** Where a range begins, and the selection that it extends. */
let anchor: { key: string; base: ReadonlySet<string> } | null = null;

export function setFilter(view: View, search: string): void {
  if (view === library.value.view && search === library.value.search) return;
  batch(() => {
    select([]);
    const isNewWord = search && library.value.search;
    library.value.hide();
    library.value = new Library(
      view,
      search,
      hasStorage,
      isNewWord ? library.value.kept : undefined,
    );
  });
}

/** Replaces the selection, and cancels a `selectAll` in progress. */
export function select(tiles: Tile[]): void {
  anchor = null;
  isSelectingAll.value = false;
  selectedKeys.value = new Set(tiles.map(tileKey));
}

export function toggle(tile: Tile): void {
  const [keys, key] = [new Set(selectedKeys.value), tileKey(tile)];
  if (!keys.delete(key)) keys.add(key);
  anchor = { key, base: keys };
  selectedKeys.value = keys;
}

/** Selects from the image that was toggled last, or else from `from`, up to `to`. */
export function selectRange(to: Tile, from = to): void {
  const keys = library.value.tiles.value.map(tileKey);
  if (!anchor || !keys.includes(anchor.key)) {
    anchor = { key: tileKey(from), base: selectedKeys.value };
  }
  const ends = [keys.indexOf(anchor.key), keys.indexOf(tileKey(to))];
  const range = keys.slice(Math.min(...ends), Math.max(...ends) + 1);
  selectedKeys.value = new Set([...anchor.base, ...range]);
}

/** Loads the remaining pages, then selects every image. */
export async function selectAll(): Promise<void> {
  const current = library.value;
  const isWanted = () => isSelectingAll.value && library.value === current;
  isSelectingAll.value = true;
  await current.loadAll(isWanted);
  if (isWanted()) select(current.tiles.value);
}
