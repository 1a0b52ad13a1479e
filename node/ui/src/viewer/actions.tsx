/** The buttons under an image. */

import { useState } from "preact/hooks";
import { may } from "../access";
import { type ApiError, getPicture } from "../api";
import { upscaleFactorFor } from "../draw/advanced";
import { Keep } from "../draw/archive";
import type { Tile } from "../draw/gallery-state";
import { infotext } from "../draw/parameters";
import { takes } from "../draw/takes";
import { DeleteButton } from "../gallery/delete";
import { fileName } from "../gallery/file-name";
import { CopyButton, canCopyPictures, copyPicture, copyText } from "../parts/copy";
import { Icon } from "../parts/icon";
import { IconButton } from "../parts/icon-button";
import { captionOf, elementOf, isConvertible } from "../pools/files";
import { WorkflowButton } from "../pools/workflow";
import { t, whyOf } from "../texts";
import { compare, marked } from "./compare-state";
import { sameImage } from "./navigation";
import type { Size } from "./parameter-rows";
import { saveFile } from "./save-file";
import { inpaint, reuseParameters, sendToControl, sendToInput, vary } from "./to-form";
import { UpscaleDialog } from "./upscale-dialog";

interface Props {
  tile: Tile;
  /** Undefined until the image has loaded. */
  size: Size | undefined;
}

export function Actions({ tile, size }: Props) {
  const { job, picture, index } = tile;
  const { width, height } = size ?? job;
  return (
    <>
      {may("generate") && isConvertible(picture) && <FormActions tile={tile} size={size} />}
      <div class="action-group">
        {elementOf(picture) === "img" && <CompareButton tile={tile} />}
        <DownloadButton tile={tile} />
        {canCopyPictures && picture.media_type === "image/png" && (
          <CopyButton
            icon="copyImage"
            label={t.value.copyPicture}
            copy={() => copyPicture(picture.url)}
          />
        )}
        {!job.pool && (
          <CopyButton
            icon="copyText"
            label={t.value.copyParameters}
            copy={() => copyText(infotext(job, index, width, height, job.model ?? ""))}
          />
        )}
        <WorkflowButton job={job} />
        {may("generate") && <Keep job={job} />}
      </div>
      {may("generate") && <DeleteButton tiles={[tile]} />}
      <p class="hint" role="status">
        {sameImage(tile, marked.value) && t.value.compareMarked}
      </p>
    </>
  );
}

function FormActions({ tile, size }: Props) {
  const { image, controlnets, upscale } = takes.value;
  const texts = t.value;
  // The form submits to the built-in engine, where a pool's parameters would give another image.
  const isOwn = !tile.job.pool;
  const button = (text: string, label: string, act: (tile: Tile) => Promise<void>) => (
    <button type="button" aria-label={label} title={label} onClick={() => void act(tile)}>
      {text}
    </button>
  );
  return (
    <div class="action-group">
      {isOwn && button(texts.reuseShort, texts.again, reuseParameters)}
      {isOwn && button(texts.vary, texts.varyHint, vary)}
      {image && button(texts.inpaint, texts.inpaintHint, inpaint)}
      {image && button(texts.inputShort, texts.beginFromThis, sendToInput)}
      {controlnets.length > 0 && button(texts.controlShort, texts.sendToControl, sendToControl)}
      {upscale && isOwn && <UpscaleButton tile={tile} size={size} />}
    </div>
  );
}

function UpscaleButton({ tile, size }: Props) {
  const [isOpen, setOpen] = useState(false);
  const canGrow = size && upscaleFactorFor(size.width, size.height) > 1;
  return (
    <>
      <button type="button" disabled={!canGrow} onClick={() => setOpen(true)}>
        {t.value.upscaleThis}
      </button>
      {isOpen && size && <UpscaleDialog tile={tile} size={size} onClose={() => setOpen(false)} />}
    </>
  );
}

/** Marks a first image. On any other image, it then opens the comparison. */
function CompareButton({ tile }: { tile: Tile }) {
  const first = marked.value;
  const isMarked = sameImage(tile, first);
  const other = isMarked ? null : first;
  const click = () => {
    if (other) compare(other, tile);
    else marked.value = isMarked ? null : tile;
  };
  const label = other ? t.value.compareWithMarked : t.value.compareMark;
  return (
    <button
      type="button"
      class={other ? "icon main" : "icon"}
      aria-label={label}
      aria-pressed={isMarked}
      title={other ? `${label}: ${captionOf(other.job)}` : label}
      onClick={click}
    >
      <Icon name="compare" />
    </button>
  );
}

/** Fetches with the API key, because a signed link expires while the image is on screen. */
function DownloadButton({ tile }: { tile: Tile }) {
  const [error, setError] = useState<ApiError | null>(null);
  const download = () => {
    setError(null);
    getPicture(tile.picture.url).then((blob) => saveFile(blob, fileName(tile)), setError);
  };
  return (
    <>
      <IconButton icon="download" label={t.value.download} act={download} />
      {error && (
        <span class="fault" role="alert">
          {t.value.viewerDownloadFailed(whyOf(error))}
        </span>
      )}
    </>
  );
}
