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
import { captionOf, elementOf, isConvertible } from "../pools/files";
import { WorkflowButton } from "../pools/workflow";
import { t, whyOf } from "../texts";
import { compare, marked } from "./compare-state";
import { sameImage } from "./navigation";
import type { Size } from "./parameter-rows";
import { saveFile } from "./save-file";
import { reuseParameters, sendToControl, sendToInput, sendToUpscale } from "./to-form";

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
      <div class="buttons">
        {may("generate") && isConvertible(picture) && <FormActions tile={tile} size={size} />}
        {elementOf(picture) === "img" && <CompareButton tile={tile} />}
      </div>
      <div class="buttons">
        <DownloadButton tile={tile} />
        <WorkflowButton job={job} />
        {may("generate") && <Keep job={job} />}
        {may("generate") && <DeleteButton tiles={[tile]} />}
        {canCopyPictures && picture.media_type === "image/png" && (
          <CopyButton label={t.value.copyPicture} copy={() => copyPicture(picture.url)} />
        )}
        {!job.pool && (
          <CopyButton
            label={t.value.copyParameters}
            copy={() => copyText(infotext(job, index, width, height, job.model ?? ""))}
          />
        )}
      </div>
    </>
  );
}

function FormActions({ tile, size }: Props) {
  const { image, controlnets, upscale } = takes.value;
  const factor = size ? upscaleFactorFor(size.width, size.height) : 1;
  // The form submits to the built-in engine, where a pool's parameters would give another image.
  const isOwn = !tile.job.pool;
  return (
    <>
      {isOwn && (
        <button type="button" onClick={() => void reuseParameters(tile)}>
          {t.value.again}
        </button>
      )}
      {image && (
        <button type="button" onClick={() => void sendToInput(tile)}>
          {t.value.beginFromThis}
        </button>
      )}
      {controlnets.length > 0 && (
        <button type="button" onClick={() => void sendToControl(tile)}>
          {t.value.sendToControl}
        </button>
      )}
      {upscale && isOwn && (
        <button
          type="button"
          disabled={factor === 1}
          onClick={() => void sendToUpscale(tile, factor)}
        >
          {t.value.upscaleThis}
        </button>
      )}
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
  return (
    <>
      <button
        type="button"
        class={other ? "main" : ""}
        aria-pressed={isMarked}
        title={other ? captionOf(other.job) : undefined}
        onClick={click}
      >
        {other ? t.value.compareWithMarked : t.value.compareMark}
      </button>
      <span class="hint" role="status">
        {isMarked && t.value.compareMarked}
      </span>
    </>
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
      <button type="button" onClick={download}>
        {t.value.download}
      </button>
      {error && (
        <span class="fault" role="alert">
          {t.value.viewerDownloadFailed(whyOf(error))}
        </span>
      )}
    </>
  );
}
