/** The viewer and the comparison as dialogs. */

import { useEffect, useLayoutEffect, useRef } from "preact/hooks";
import type { Tile } from "../draw/gallery-state";
import { deletedJobs } from "../draw/jobs";
import { opened } from "../draw/picture";
import { Dialog } from "../parts/dialog";
import { Icon } from "../parts/icon";
import { captionOf } from "../pools/files";
import { t } from "../texts";
import { compared } from "./compare-state";
import { Comparison } from "./comparison";
import { arrowStep, sameImage } from "./navigation";
import { Viewer } from "./viewer";

/** Shows the `opened` image, steps through `tiles`, and hosts the comparison. */
export function ViewerDialog({ tiles }: { tiles: readonly Tile[] }) {
  // The next page must not open with this page's dialogs.
  useLayoutEffect(() => closeDialogs, []);
  return (
    <>
      {opened.value && <OpenImage tile={opened.value} tiles={tiles} />}
      {compared.value && (
        <Dialog title={t.value.compareTitle} onClose={() => (compared.value = null)}>
          <Comparison pair={compared.value} />
        </Dialog>
      )}
    </>
  );
}

function closeDialogs(): void {
  opened.value = null;
  compared.value = null;
}

function OpenImage({ tile, tiles }: { tile: Tile; tiles: readonly Tile[] }) {
  const at = tiles.findIndex((other) => sameImage(other, tile));
  const neighbour = (step: number) => (at < 0 ? undefined : tiles[at + step]);
  useLeaveDeleted(tile, tiles, at);
  useLayoutEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      const isCovered = document.querySelectorAll("dialog[open]").length > 1;
      const to = !isCovered && arrowStep(event) !== 0 && neighbour(arrowStep(event));
      if (to) opened.value = to;
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  });
  return (
    <Dialog title={captionOf(tile.job)} onClose={closeDialogs}>
      <div class="viewer">
        <StepButton name="previous" to={neighbour(-1)} />
        <StepButton name="next" to={neighbour(1)} />
        <Viewer tile={tiles[at] ?? tile} />
      </div>
    </Dialog>
  );
}

/** When the open image is deleted, opens the nearest remaining one, or closes the dialog. */
function useLeaveDeleted(tile: Tile, tiles: readonly Tile[], at: number): void {
  const before = useRef({ tiles, at });
  if (at >= 0) before.current = { tiles, at };
  const deleted = deletedJobs.value;
  useEffect(() => {
    if (!deleted.has(tile.job.id)) return;
    const remaining = ({ job }: Tile) => !deleted.has(job.id);
    const { tiles, at } = before.current;
    const nearest = tiles.slice(at).find(remaining) ?? tiles.findLast(remaining);
    opened.value = at < 0 ? null : (nearest ?? null);
  }, [deleted, tile]);
}

function StepButton({ name, to }: { name: "previous" | "next"; to: Tile | undefined }) {
  return (
    <button
      type="button"
      class={`icon ${name}`}
      aria-label={t.value[name]}
      title={t.value[name]}
      disabled={!to}
      onClick={() => (opened.value = to ?? null)}
    >
      <Icon name={name} />
    </button>
  );
}
