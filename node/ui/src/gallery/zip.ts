/** Downloads images as zip files of PNGs with their embedded parameters. */

import { downloadZip } from "client-zip";
import { getPicture } from "../api";
import type { Tile } from "../draw/gallery-state";
import { bytes } from "../format";
import { t } from "../texts";
import { saveFile } from "../viewer/save-file";
import { fileName, timestamp, uniqueNamer } from "./file-name";
import { CONCURRENT_REQUESTS, chunks, failuresOf, runTask, Task } from "./task";
import { tileKey } from "./tiles";

/** The browser holds a whole part until it is saved. */
export const PART_BYTES = 256 * 1_024 * 1_024;

export function downloadImages(tiles: Tile[]): Promise<void> {
  const parts = splitIntoParts(tiles);
  const label = t.value.galleryDownloading(parts.length, bytes(PART_BYTES));
  const task = new Task(label, tiles.length);
  const [nameOf, stem] = [uniqueNamer(), `atelier_${timestamp(Date.now())}`];
  return runTask(task, async () => {
    let saved = 0;
    for (const [index, part] of parts.entries()) {
      const failedBefore = task.failures.length;
      const zip = await task.unlessCancelled(downloadZip(files(part, task, nameOf)).blob());
      if (!zip) break;
      const fetched = part.length - (task.failures.length - failedBefore);
      const suffix = parts.length > 1 ? `_part-${index + 1}-of-${parts.length}` : "";
      if (fetched > 0) saveFile(zip, `${stem}${suffix}.zip`);
      saved += fetched;
    }
    return t.value.galleryDownloaded(saved);
  });
}

function splitIntoParts(tiles: Tile[]): Tile[][] {
  const parts: Tile[][] = [];
  let size = Infinity;
  for (const tile of tiles) {
    if (size + tile.picture.bytes > PART_BYTES) {
      parts.push([]);
      size = 0;
    }
    parts.at(-1)?.push(tile);
    size += tile.picture.bytes;
  }
  return parts;
}

/** Yields the images of one part, then a list of those that could not be fetched. */
async function* files(tiles: Tile[], task: Task, nameOf: (tile: Tile) => string) {
  const failedBefore = task.failures.length;
  for (const group of chunks(tiles, CONCURRENT_REQUESTS)) {
    if (task.isCancelled) return;
    const images = await Promise.all(group.map((tile) => fetchImage(tile, task)));
    for (const [index, tile] of group.entries()) {
      const input = images[index];
      if (input) yield { name: nameOf(tile), input, lastModified: new Date(tile.job.finished_ms) };
    }
  }
  const missing = task.failures
    .slice(failedBefore)
    .map(({ tile, reason }) => `${fileName(tile)}\t${tileKey(tile)}\t${reason}\n`);
  if (missing.length > 0) yield { name: "MISSING.txt", input: missing.join("") };
}

async function fetchImage(tile: Tile, task: Task): Promise<Blob | null> {
  try {
    return await getPicture(tile.picture.url);
  } catch (error) {
    task.failures.push(...failuresOf([tile], error));
    return null;
  } finally {
    task.done.value += 1;
  }
}
