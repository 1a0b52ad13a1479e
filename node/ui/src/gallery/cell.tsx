/** One image of the grid, with its checkbox, star, prompt and expiry. */

import { useEffect, useState } from "preact/hooks";
import type { Tile } from "../draw/gallery-state";
import { opened } from "../draw/picture";
import { useImageUrl } from "../parts/image-url";
import { FileLabel, nameOf, placeholderText } from "../pools/file-label";
import { captionOf, isConvertible } from "../pools/files";
import { t } from "../texts";
import { Expiry } from "./expiry";
import { placeOf } from "./rows";
import { StarButton } from "./star";
import { selected, selectedKeys, selectRange, toggle } from "./state";
import { THUMBNAIL_SIDE, tileKey } from "./tiles";
import type { Layout } from "./window";

/** A cell that scrolls past in less time requests no thumbnail. */
const SETTLE_MS = 100;

interface Props {
  tile: Tile;
  position: number;
  /** -1: unknown. */
  total: number;
  layout: Layout;
  isActive: boolean;
  isSelected: boolean;
  onFocus: (position: number) => void;
}

export function Cell({ tile, position, total, layout, isActive, isSelected, onFocus }: Props) {
  const { job, picture } = tile;
  const thumbnail = useThumbnail(isConvertible(picture) ? picture.url : "");
  return (
    <li
      class={isSelected ? "gallery-cell selected" : "gallery-cell"}
      style={placement(position, layout)}
      aria-posinset={position + 1}
      aria-setsize={total}
      onFocusIn={() => onFocus(position)}
    >
      <button
        type="button"
        tabIndex={isActive ? 0 : -1}
        title={captionOf(job)}
        aria-label={nameOf(
          t.value.openPicture(captionOf(job)),
          placeholderText(picture, thumbnail.isLost),
        )}
        onClick={(event) => onImageClick(event, tile)}
      >
        {isConvertible(picture) ? <Thumbnail {...thumbnail} /> : <FileLabel file={picture} />}
      </button>
      <label>
        <input
          type="checkbox"
          tabIndex={-1}
          checked={isSelected}
          aria-label={t.value.gallerySelectImage(captionOf(job), picture.seed)}
          onClick={(event) => onCheck(event, event.currentTarget, tile)}
        />
      </label>
      <StarButton job={job} isCompact />
      <p>{captionOf(job)}</p>
      <Expiry job={job} />
    </li>
  );
}

function placement(position: number, { columns, rowHeight, rows }: Layout) {
  const { top, column } = placeOf(rows, position);
  return {
    top: `${top}px`,
    left: `${(column * 100) / columns}%`,
    width: `${100 / columns}%`,
    height: `${rowHeight}px`,
  };
}

function onImageClick(event: MouseEvent, tile: Tile): void {
  const isTap = event instanceof PointerEvent && event.pointerType === "touch";
  if (event.shiftKey) selectRange(tile);
  else if (event.ctrlKey || event.metaKey || (isTap && selected.value.length > 0)) toggle(tile);
  else opened.value = tile;
}

function onCheck(event: MouseEvent, checkbox: HTMLInputElement, tile: Tile): void {
  if (event.shiftKey) selectRange(tile);
  else toggle(tile);
  // The browser has unchecked a selected image, even if it ends a range and so stays selected.
  checkbox.checked = selectedKeys.value.has(tileKey(tile));
}

function useThumbnail(url: string) {
  const [isSettled, setSettled] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(true), SETTLE_MS);
    return () => clearTimeout(timer);
  }, []);
  const { src, isLost, onError } = useImageUrl(isSettled ? url : "", THUMBNAIL_SIDE);
  return { src, isLost: isSettled && isLost, onError };
}

function Thumbnail({ src, isLost, onError }: ReturnType<typeof useThumbnail>) {
  if (isLost) return <span class="hint">{t.value.pictureGone}</span>;
  return src ? <img src={src} alt="" decoding="async" draggable={false} onError={onError} /> : null;
}
