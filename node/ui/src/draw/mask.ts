/** What painting a mask computes. Pure. On the canvas what is painted is opaque, and the rest is clear. */

/** The longest side of a mask; Safari on phones has no larger canvas. The node scales a mask to its image. */
export const MASK_SIDE_MAX = 4096;

/** One thing that was done, so that it can be taken back. */
export type Act =
  | { kind: "stroke"; erases: boolean; diameter: number; points: Point[] }
  | { kind: "load"; image: CanvasImageSource; isSoft: boolean }
  | { kind: "all" | "none" | "invert" };

export interface Point {
  x: number;
  y: number;
}

export interface Box {
  left: number;
  top: number;
  width: number;
  height: number;
}

/** Where a picture of that size is in a box that it is shown in as large as it fits. */
export function shownIn(box: Box, width: number, height: number): Box & { scale: number } {
  const scale = Math.min(box.width / width, box.height / height);
  const [across, down] = [width * scale, height * scale];
  return {
    left: box.left + (box.width - across) / 2,
    top: box.top + (box.height - down) / 2,
    width: across,
    height: down,
    scale,
  };
}

/** A brush's diameter in the picture's pixels; its size is in hundredths of the shorter side. */
export function diameterOf(size: number, width: number, height: number): number {
  return Math.max(1, (Math.min(width, height) * size) / 100);
}

/** Everything before the last act that leaves nothing of what was is of no effect. */
export function effective(acts: Act[]): Act[] {
  const last = acts.findLastIndex(({ kind }) => kind === "all" || kind === "none" || kind === "load");
  return last < 0 ? acts : acts.slice(last);
}

/**
 * Makes painted pixels white and others black, and returns how much is painted, from 0 to 1. Only a soft mask keeps
 * greys: the edges of strokes would otherwise make every mask a soft one.
 */
export function toLevels(rgba: Uint8ClampedArray, isSoft: boolean): number {
  let painted = 0;
  for (let at = 0; at < rgba.length; at += 4) {
    const alpha = rgba[at + 3] ?? 0;
    const level = isSoft ? alpha : alpha >= 128 ? 255 : 0;
    rgba[at] = rgba[at + 1] = rgba[at + 2] = level;
    rgba[at + 3] = 255;
    painted += level;
  }
  return painted / ((rgba.length / 4) * 255);
}

/**
 * Turns the levels of a mask into opacity, and returns how much is selected and whether there are greys. The mask is
 * white on black, as the node returns it: only the node decides what a file selects.
 */
export function fromLevels(rgba: Uint8ClampedArray): { share: number; isSoft: boolean } {
  let [selected, isSoft] = [0, false];
  for (let at = 0; at < rgba.length; at += 4) {
    const level = rgba[at] ?? 0;
    rgba[at + 3] = level;
    selected += level;
    isSoft ||= level > 0 && level < 255;
  }
  return { share: selected / ((rgba.length / 4) * 255), isSoft };
}

/** Says whether a mask of that share differs from none: all painted, or nothing, is the whole picture. */
export function isMask(share: number): boolean {
  return share > 0 && share < 1;
}

/** Rounds a share to percent, but never to nothing or everything: a hand is a tiny part of a photograph. */
export function percentOf(share: number): number {
  if (share < 0.01) return Number((share * 100).toPrecision(1));
  return share < 1 ? Math.min(99, Math.round(share * 100)) : 100;
}

/** How much a strength leaves of a picture, as a level from 0, nearly all, to 4, nothing. */
export function levelOf(strength: number): number {
  return [0.3, 0.5, 0.75, 0.95].filter((bound) => strength > bound).length;
}
