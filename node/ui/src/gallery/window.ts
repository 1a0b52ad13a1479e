/** Computes which cells of the grid are on screen, and holds them there when the list changes. */

import type { RefObject } from "preact";
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import type { Tile } from "../draw/gallery-state";
import { arrange, type Rows } from "./rows";
import { tileKey } from "./tiles";

const CELL_WIDTH_MIN = 190;
const CAPTION_HEIGHT = 42;
/** Rows rendered above and below the screen. */
const OVERSCAN_ROWS = 2;

type GridRef = RefObject<HTMLElement | null>;

export interface Layout {
  columns: number;
  rowHeight: number;
  screenRows: number;
  rows: Rows;
}

export function useGridWindow(grid: GridRef, tiles: Tile[]) {
  const layout = useLayout(grid);
  const { columns, rowHeight, screenRows } = layout;
  const rows = useMemo(() => arrange(tiles, columns, rowHeight), [tiles, columns, rowHeight]);
  // An image in the top row on screen. Its index is -1 while the top of the grid is visible.
  const anchor = useRef({ index: -1, top: 0, tiles }).current;
  const [, rerender] = useState({});
  if (anchor.tiles !== tiles) anchor.index = relocate(anchor.index, anchor.tiles, tiles);
  anchor.tiles = tiles;
  const row = rows.indexOf[anchor.index] ?? -1;
  const top = rows.all[row]?.top ?? 0;
  // Read before the DOM changes, because a shorter grid clamps the scroll position.
  const target = top === anchor.top ? null : scrollY + top - anchor.top;
  useLayoutEffect(() => {
    anchor.top = top;
    if (target !== null) scrollTo(0, target);
    const follow = () => {
      const offset = -(grid.current?.getBoundingClientRect().top ?? 0);
      const topRow = rows.all.findLastIndex((it) => it.top < offset);
      if (topRow === (rows.indexOf[anchor.index] ?? -1)) return;
      anchor.index = rows.all[topRow]?.start ?? -1;
      anchor.top = rows.all[topRow]?.top ?? 0;
      rerender({});
    };
    follow();
    addEventListener("scroll", follow);
    return () => removeEventListener("scroll", follow);
  });
  const start = rows.all[row - OVERSCAN_ROWS]?.start ?? 0;
  const end = (rows.all[row]?.start ?? 0) + (screenRows + 1 + OVERSCAN_ROWS) * columns;
  return { layout: { ...layout, rows }, start, end };
}

/** Finds an image in a changed list or, if it has left, the next one that remains. */
export function relocate(index: number, before: Tile[], after: Tile[]): number {
  const [old, current] = [before[index], after[index]];
  if (!old || (current && tileKey(current) === tileKey(old))) return index;
  const starts = new Map(after.map((tile, at) => [tile.job.id, at - tile.index]));
  const next = before.slice(index).find(({ job }) => starts.has(job.id));
  return next ? (starts.get(next.job.id) ?? 0) + next.index : after.length - 1;
}

function useLayout(grid: GridRef): Omit<Layout, "rows"> {
  const [layout, setLayout] = useState({ columns: 1, rowHeight: CELL_WIDTH_MIN, screenRows: 1 });
  useLayoutEffect(() => {
    const measure = () => {
      const width = grid.current?.clientWidth ?? 0;
      const columns = Math.max(3, Math.floor(width / CELL_WIDTH_MIN));
      const rowHeight = Math.round(width / columns) + CAPTION_HEIGHT;
      setLayout({ columns, rowHeight, screenRows: Math.ceil(innerHeight / rowHeight) });
    };
    measure();
    addEventListener("resize", measure);
    return () => removeEventListener("resize", measure);
  }, [grid]);
  return layout;
}
