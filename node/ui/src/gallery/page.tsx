/** The Gallery page: views, search, retention, the grid and the actions. */

import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import { Problem } from "../parts/problem";
import { whileVisible } from "../parts/visible";
import { t, whyOf } from "../texts";
import { ViewerDialog } from "../viewer/dialog";
import { Actions } from "./actions";
import { followAddress, showFilter } from "./address";
import { Retention } from "./expiry";
import { Grid } from "./grid";
import { canStar, library } from "./state";
import "./gallery.css";

const POLL_MS = 3_000;
const SEARCH_DELAY_MS = 300;
const DAMAGED_IDS_SHOWN = 5;

export function GalleryPage() {
  const current = library.value;
  const tiles = current.tiles.value;
  useLayoutEffect(followAddress, []);
  useEffect(() => whileVisible(() => void current.poll(), POLL_MS), [current]);
  return (
    <div class="gallery">
      <div class="gallery-head">
        <h1>{t.value.galleryTitle}</h1>
        <span class="hint">
          {tiles.length > 0 && t.value.galleryCount(tiles.length, current.hasMore.value)}
        </span>
        {canStar.value && <Views />}
        <Search />
      </div>
      <Retention />
      <Grid key={`${current.view} ${current.search}`} library={current} />
      <p class="empty" role="status">
        {endText()}
      </p>
      {current.isPaused.value && (
        <p class="empty">
          <button type="button" onClick={() => void current.searchOlder()}>
            {t.value.gallerySearchOlder}
          </button>
        </p>
      )}
      <Actions>
        <Problems />
      </Actions>
      <ViewerDialog tiles={tiles} />
    </div>
  );
}

function Views() {
  const { view, search } = library.value;
  return (
    <div class="joined">
      <button type="button" aria-pressed={view === "all"} onClick={() => showFilter("all", search)}>
        {t.value.galleryAll}
      </button>
      <button
        type="button"
        aria-pressed={view === "kept"}
        onClick={() => showFilter("kept", search)}
      >
        {t.value.starred}
      </button>
    </div>
  );
}

function Search() {
  const { search } = library.value;
  const [text, setText] = useState(search);
  useLayoutEffect(() => setText((typed) => (typed.trim() === search ? typed : search)), [search]);
  useEffect(() => {
    const timer = setTimeout(() => showFilter(library.value.view, text.trim()), SEARCH_DELAY_MS);
    return () => clearTimeout(timer);
  }, [text]);
  return (
    <input
      type="search"
      class="search"
      placeholder={t.value.search}
      aria-label={t.value.search}
      value={text}
      onInput={(event) => setText(event.currentTarget.value)}
    />
  );
}

/** The next poll retries, so these have no button. */
function Problems() {
  const { live, kept } = library.value;
  const [liveError, keptError, damaged] = [live.error.value, kept.error.value, kept.damaged.value];
  const ids = damaged.slice(0, DAMAGED_IDS_SHOWN).join(", ");
  return (
    <>
      {liveError && <Problem text={t.value.failedToLoad(whyOf(liveError))} error={liveError} />}
      {keptError && (
        <Problem text={t.value.galleryKeptFailed(whyOf(keptError))} error={keptError} />
      )}
      {damaged.length > 0 && (
        <p class="callout warn" role="alert">
          {t.value.galleryDamaged(damaged.length, ids)}
        </p>
      )}
      {(live.isFull || kept.isFull) && <p class="callout warn">{t.value.galleryFull}</p>}
    </>
  );
}

function endText(): string {
  const { tiles, hasMore, isPaused, search, view, live, kept } = library.value;
  if (isPaused.value) return t.value.gallerySearchPaused;
  if (hasMore.value) return t.value.loading;
  if (tiles.value.length > 0 || live.error.value || kept.error.value) return "";
  if (search) return t.value.galleryNoMatch;
  return view === "kept" ? t.value.noneStarred : t.value.galleryNone;
}
