/** The grid of thumbnails. It renders the rows near the screen, and is one stop for the Tab key. */

import type { RefObject } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import type { Tile } from "../draw/gallery-state";
import { opened } from "../draw/picture";
import { locale, t } from "../texts";
import { Cell } from "./cell";
import type { Library } from "./library";
import { below, HEADING_HEIGHT } from "./rows";
import { hasStorage, selectedKeys, selectRange, toggle } from "./state";
import { tileKey } from "./tiles";
import { type Layout, relocate, useGridWindow } from "./window";

export function Grid({ library }: { library: Library }) {
  const grid = useRef<HTMLUListElement>(null);
  const tiles = library.tiles.value;
  const { layout, start, end } = useGridWindow(grid, tiles);
  const { active, setActive, onKeyDown } = useActiveCell(grid, tiles, layout);
  useEffect(() => {
    void library.show(start, end);
    return () => library.hide();
  }, [library, start, end, tiles.length, hasStorage.value, library.kept.error.value]);
  // The active cell stays rendered off screen, so that it does not lose the focus.
  const positions = new Set([active, ...Array.from({ length: end - start }, (_, n) => start + n)]);
  const cells = [...positions]
    .sort((a, b) => a - b)
    .map((position) => {
      const tile = tiles[position];
      if (!tile) return null;
      const key = tileKey(tile);
      const state = { isActive: position === active, isSelected: selectedKeys.value.has(key) };
      const place = { position, layout, total: library.hasMore.value ? -1 : tiles.length };
      return <Cell key={key} tile={tile} onFocus={setActive} {...state} {...place} />;
    });
  const days = layout.rows.all.filter((row) => row.start >= start && row.start < end);
  return (
    <div class="gallery-days">
      {days.map(({ dayMs, top }) =>
        dayMs === undefined ? null : (
          <h2 key={dayMs} style={{ top: `${top - HEADING_HEIGHT}px` }}>
            {new Date(dayMs).toLocaleDateString(locale.value, { dateStyle: "full" })}
          </h2>
        ),
      )}
      <ul
        ref={grid}
        class="gallery-grid"
        aria-label={t.value.galleryImages}
        style={{ height: `${layout.rows.height}px` }}
        onKeyDown={onKeyDown}
      >
        {cells}
      </ul>
    </div>
  );
}

/** Tracks the cell that keys act on. It follows its image, and the viewer. */
function useActiveCell(grid: RefObject<HTMLElement | null>, tiles: Tile[], layout: Layout) {
  // The position is -1 until a cell has had the focus.
  const cell = useRef({ position: -1, tiles, needsReveal: false, viewedKey: "" }).current;
  const [, rerender] = useState({});
  cell.position = relocate(cell.position, cell.tiles, tiles);
  cell.tiles = tiles;
  const setActive = (position: number) => {
    cell.position = position;
    rerender({});
  };
  const moveTo = (position: number) => {
    cell.needsReveal = true;
    setActive(position);
  };
  useLayoutEffect(() => {
    if (!cell.needsReveal) return;
    cell.needsReveal = false;
    const button = grid.current?.querySelector<HTMLElement>('button[tabindex="0"]');
    button?.focus({ preventScroll: true });
    button?.parentElement?.scrollIntoView({ block: "nearest" });
  });
  const openKey = opened.value && tileKey(opened.value);
  useEffect(() => {
    cell.viewedKey = openKey ?? cell.viewedKey;
    const viewed = tiles.findIndex((tile) => tileKey(tile) === cell.viewedKey);
    if (viewed >= 0) moveTo(viewed);
  }, [openKey]);
  const active = Math.max(0, cell.position);
  const onKeyDown = (event: KeyboardEvent) => {
    if (!(event.target instanceof Element) || event.target.closest("dialog")) return;
    if (
      ["k", "s"].includes(event.key.toLowerCase()) &&
      !event.ctrlKey &&
      !event.metaKey &&
      !event.altKey
    ) {
      event.target.closest("li")?.querySelector<HTMLElement>('button[name="star"]')?.click();
    } else handleKey(event, tiles, active, layout, moveTo);
  };
  return { active, setActive, onKeyDown };
}

function handleKey(
  event: KeyboardEvent,
  tiles: Tile[],
  active: number,
  { rows, screenRows }: Layout,
  moveTo: (position: number) => void,
): void {
  const page = Math.max(1, screenRows - 1);
  const down = (count: number) => below(rows, active, count) - active;
  const step = {
    " ": 0,
    ArrowLeft: -1,
    ArrowRight: 1,
    ArrowUp: down(-1),
    ArrowDown: down(1),
    PageUp: down(-page),
    PageDown: down(page),
    Home: -Infinity,
    End: Infinity,
  }[event.key];
  if (step === undefined || event.altKey || event.metaKey) return;
  // A checkbox handles the space bar itself.
  if (event.key === " " && event.target instanceof HTMLInputElement) return;
  const position = Math.min(Math.max(active + step, 0), tiles.length - 1);
  const tile = tiles[position];
  if (!tile) return;
  event.preventDefault();
  if (event.shiftKey) selectRange(tile, tiles[active]);
  else if (event.key === " ") toggle(tile);
  moveTo(position);
}
