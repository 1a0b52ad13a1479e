/** File names for downloads, valid on Windows, macOS and Linux. */

import type { Tile } from "../draw/gallery-state";
import { captionOf, extensionOf } from "../pools/files";

/** At four bytes a character, a name stays below the usual limit of 255 bytes. */
const PROMPT_CHARS_MAX = 48;

/**
 * Returns a name such as `2026-03-14_092653_a-red-fox_7.png`: local time, prompt and seed.
 * A workflow's file has its index instead of a seed.
 */
export function fileName({ job, picture, index }: Tile): string {
  const words =
    captionOf(job)
      .normalize("NFC")
      .match(/[\p{L}\p{N}][\p{L}\p{N}\p{M}]*/gu) ?? [];
  const prompt = [...words.join("-")].slice(0, PROMPT_CHARS_MAX).join("").replace(/-$/, "");
  const number = job.workflow ? index : picture.seed;
  return `${timestamp(job.finished_ms)}_${prompt || "image"}_${number}.${extensionOf(picture)}`;
}

/** Returns a `fileName` that numbers repeated names, also those that differ only in case. */
export function uniqueNamer(): (tile: Tile) => string {
  const uses = new Map<string, number>();
  return (tile) => {
    const name = fileName(tile);
    const folded = name.toLowerCase().toUpperCase();
    const use = (uses.get(folded) ?? 0) + 1;
    uses.set(folded, use);
    return use === 1 ? name : name.replace(/\.\w+$/, `-${use}$&`);
  };
}

export function timestamp(ms: number): string {
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  return local.toISOString().slice(0, 19).replace("T", "_").replaceAll(":", "");
}
