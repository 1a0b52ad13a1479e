/** The strip of recent images. It is one tab stop, within which the arrow keys move. */

import { useEffect } from "preact/hooks";
import { THUMBNAIL_SIDE, tileKey } from "../gallery/tiles";
import { useImageUrl } from "../parts/image-url";
import { Problem } from "../parts/problem";
import { whileVisible } from "../parts/visible";
import { FileLabel, nameOf, placeholderText } from "../pools/file-label";
import { captionOf, isConvertible } from "../pools/files";
import { t, whyOf } from "../texts";
import { arrowStep, sameImage } from "../viewer/navigation";
import { currentGrid, currentImage, livePreview, picked } from "./current-image";
import { problem, refresh, type Tile, tiles } from "./gallery-state";

/** How often the results of other clients are fetched. */
const REFRESH_MS = 15_000;
const IMAGES_MAX = 48;

export function RecentImages() {
  useEffect(() => whileVisible(() => void refresh(), REFRESH_MS), []);
  const recent = tiles.value.slice(0, IMAGES_MAX);
  const current =
    livePreview.value || currentGrid.value
      ? -1
      : recent.findIndex((tile) => sameImage(tile, currentImage.value));
  const error = problem.value;
  return (
    <section class="recent-images" aria-label={t.value.recentImages}>
      {error && recent.length === 0 && (
        <Problem
          text={t.value.failedToLoad(whyOf(error))}
          error={error}
          retry={() => void refresh()}
        />
      )}
      <ul onKeyDown={step}>
        {recent.map((tile, at) => (
          <li key={tileKey(tile)}>
            <RecentImage
              tile={tile}
              isCurrent={at === current}
              isTabStop={at === Math.max(current, 0)}
            />
          </li>
        ))}
      </ul>
      <a href="#/gallery">{t.value.recentAll}</a>
    </section>
  );
}

interface Props {
  tile: Tile;
  isCurrent: boolean;
  isTabStop: boolean;
}

function RecentImage({ tile, isCurrent, isTabStop }: Props) {
  const hasThumbnail = isConvertible(tile.picture);
  const { src, onError } = useImageUrl(hasThumbnail ? tile.picture.url : "", THUMBNAIL_SIDE);
  return (
    <button
      type="button"
      title={captionOf(tile.job)}
      aria-label={nameOf(
        t.value.recentShow(captionOf(tile.job), tile.picture.seed),
        placeholderText(tile.picture),
      )}
      aria-current={isCurrent}
      tabIndex={isTabStop ? 0 : -1}
      onClick={() => (picked.value = tile)}
    >
      {hasThumbnail ? (
        <img src={src} alt="" loading="lazy" decoding="async" onError={onError} />
      ) : (
        <FileLabel file={tile.picture} />
      )}
    </button>
  );
}

function step(event: KeyboardEvent & { currentTarget: HTMLElement }): void {
  if (arrowStep(event) === 0) return;
  event.preventDefault();
  const buttons = [...event.currentTarget.querySelectorAll("button")];
  const next = buttons[buttons.indexOf(event.target as HTMLButtonElement) + arrowStep(event)];
  next?.focus();
  next?.click();
}
