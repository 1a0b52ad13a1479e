/** Arranges tiles in rows. Each day begins a new row, below its heading. Pure. */

import type { Tile } from "../draw/gallery-state";

export const HEADING_HEIGHT = 36;

export interface Row {
  /** The position of its first tile. */
  start: number;
  length: number;
  top: number;
  /** The local midnight of its day, if it is that day's first row. */
  dayMs?: number;
}

export interface Rows {
  all: Row[];
  /** The index of each tile's row. */
  indexOf: number[];
  height: number;
}

/** `tiles` are sorted with the newest first. */
export function arrange(tiles: Tile[], columns: number, rowHeight: number): Rows {
  const rows: Rows = { all: [], indexOf: [], height: 0 };
  let dayMs = Infinity;
  for (const [start, { job }] of tiles.entries()) {
    const last = rows.all.at(-1);
    const isNewDay = job.finished_ms < dayMs;
    if (last && last.length < columns && !isNewDay) last.length += 1;
    else {
      if (isNewDay) dayMs = new Date(job.finished_ms).setHours(0, 0, 0, 0);
      const top = rows.height + (isNewDay ? HEADING_HEIGHT : 0);
      rows.all.push({ start, length: 1, top, ...(isNewDay && { dayMs }) });
      rows.height = top + rowHeight;
    }
    rows.indexOf.push(rows.all.length - 1);
  }
  return rows;
}

export function placeOf({ all, indexOf }: Rows, position: number): { top: number; column: number } {
  const { top = 0, start = 0 } = all[indexOf[position] ?? 0] ?? {};
  return { top, column: position - start };
}

/** Returns the tile `count` rows below another, or the nearest one that exists. */
export function below(rows: Rows, position: number, count: number): number {
  const index = (rows.indexOf[position] ?? 0) + count;
  const row = rows.all[index];
  if (!row) return index < 0 ? 0 : rows.indexOf.length - 1;
  return row.start + Math.min(placeOf(rows, position).column, row.length - 1);
}
