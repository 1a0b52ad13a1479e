/** Computes which cells of the grid are on screen, and holds them there when the list changes. */

import type { RefObject } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type { Tile } from "../draw/gallery-state";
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
}

export function useGridWindow(grid: GridRef, tiles: Tile[]) {
  const layout = useLayout(grid);
  const { columns, rowHeight, screenRows } = layout;
  // An image in the top row on screen. Its index is -1 while the top of the grid is visible.
  const anchor = useRef({ index: -1, top: 0, tiles }).current;
  const [, rerender] = useState({});
  if (anchor.tiles !== tiles) anchor.index = relocate(anchor.index, anchor.tiles, tiles);
  anchor.tiles = tiles;
  const row = Math.max(0, Math.floor(anchor.index / columns));
  // Read before the DOM changes, because a shorter grid clamps the scroll position.
  const target = row * rowHeight === anchor.top ? null : scrollY + row * rowHeight - anchor.top;
  useLayoutEffect(() => {
    anchor.top = row * rowHeight;
    if (target !== null) scrollTo(0, target);
    const follow = () => {
      const offset = -(grid.current?.getBoundingClientRect().top ?? 0);
      const topRow = offset <= 0 ? -1 : Math.floor(offset / rowHeight);
      if (topRow === Math.floor(anchor.index / columns)) return;
      anchor.index = Math.max(-1, topRow * columns);
      anchor.top = Math.max(0, topRow) * rowHeight;
      rerender({});
    };
    follow();
    addEventListener("scroll", follow);
    return () => removeEventListener("scroll", follow);
  });
  const start = Math.max(0, row - OVERSCAN_ROWS) * columns;
  return { layout, start, end: (row + screenRows + 1 + OVERSCAN_ROWS) * columns };
}

/** Finds an image in a changed list or, if it has left, the next one that remains. */
export function relocate(index: number, before: Tile[], after: Tile[]): number {
  const [old, current] = [before[index], after[index]];
  if (!old || (current && tileKey(current) === tileKey(old))) return index;
  const starts = new Map(after.map((tile, at) => [tile.job.id, at - tile.index]));
  const next = before.slice(index).find(({ job }) => starts.has(job.id));
  return next ? (starts.get(next.job.id) ?? 0) + next.index : after.length - 1;
}

function useLayout(grid: GridRef): Layout {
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
