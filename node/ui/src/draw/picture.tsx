/** A small picture that opens large. It is shown whole: how it is composed is what people look for. */

import { signal } from "@preact/signals";
import { useState } from "preact/hooks";
import { artifactUrl } from "../api";
import { THUMBNAIL_SIDE } from "../gallery/tiles";
import { useImageUrl } from "../parts/image-url";
import { FileLabel, nameOf, placeholderText } from "../pools/file-label";
import { captionOf, isConvertible } from "../pools/files";
import { t } from "../texts";
import type { Tile } from "./gallery-state";

/** A banner, or a column, is cut where it would leave the others no room. */
const SHAPE_MIN = 0.4;

/** What is open large. */
export const opened = signal<Tile | null>(null);

export function PictureButton({ tile }: { tile: Tile }) {
  const { job, picture } = tile;
  const { src, isLost, onError } = useImageUrl(isConvertible(picture) ? picture.url : "", THUMBNAIL_SIDE);
  // A job of the model's default size does not name it; the picture does, once it is there.
  const [shape, setShape] = useState(job.width > 0 && job.height > 0 ? job.width / job.height : 1);
  const ratio = Math.min(Math.max(shape, SHAPE_MIN), 1 / SHAPE_MIN);
  const tag = job.archive === "none" ? "" : t.value.starred;
  const name = nameOf(t.value.openPicture(captionOf(job)), placeholderText(picture, isLost), tag);
  return (
    <button type="button" class="tile" aria-label={name} title={captionOf(job)}
      style={{ "--shape": ratio.toFixed(3) }} onClick={() => (opened.value = tile)}>
      {!isConvertible(picture) ? (
        <FileLabel file={picture} />
      ) : isLost ? (
        <span class="hint">{t.value.pictureGone}</span>
      ) : (
        <img src={src} alt="" loading="lazy" decoding="async" onError={onError}
          onLoad={({ currentTarget: { naturalWidth, naturalHeight } }) => setShape(naturalWidth / naturalHeight)} />
      )}
      {tag && <span class="tag strong">{tag}</span>}
    </button>
  );
}

interface SourceProps {
  digest: string;
  prompt: string;
  kind?: "input" | "mask" | "control";
}

/** What a job began from, small; nothing where it is not kept any more. */
export function SourcePicture({ digest, prompt, kind = "input" }: SourceProps) {
  const { src, isLost, onError } = useImageUrl(artifactUrl(digest));
  if (isLost) return null;
  const { title, alt } = {
    input: { title: t.value.begun, alt: t.value.begunAlt },
    mask: { title: t.value.mask, alt: t.value.maskAlt },
    control: { title: t.value.controlImage, alt: t.value.controlImageFor },
  }[kind];
  return (
    <a class="begun" href={src ?? "#/"} target="_blank" rel="noopener" title={title}>
      <img src={src} alt={alt(prompt)} loading="lazy" decoding="async" onError={onError} />
    </a>
  );
}
