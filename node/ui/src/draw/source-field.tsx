/** The picture to begin from: chosen, dropped or pasted, its strength and its mask. */

import { useEffect, useRef } from "preact/hooks";
import { bytes } from "../format";
import { BlobPicture } from "../parts/blob-picture";
import { Icon } from "../parts/icon";
import { t } from "../texts";
import { isUpscaleOnly } from "./advanced";
import { endOutpainting, form, isPainting } from "./form-state";
import { ImageInput } from "./image-input";
import { percentOf } from "./mask";
import { MaskDialog } from "./mask-dialog";
import type { Faults } from "./order";
import { receiveSource } from "./received";
import { removeSource, source, sourceProblem, type Source } from "./source";
import "./source.css";
import { keepsSize } from "./source-options";
import { SourceOptions } from "./source-sections";

export function SourceField({ faults }: { faults: Faults }) {
  const input = useRef<HTMLInputElement>(null);
  const choose = useRef<HTMLButtonElement>(null);
  const setPaints = (is: boolean) => void (isPainting.value = is);
  useEffect(() => () => setPaints(false), []);
  const chosen = source.value;
  const remove = () => {
    removeSource();
    endOutpainting();
    // The button that had the focus goes with the picture.
    choose.current?.focus();
  };
  const problem = (chosen && faults.source) || sourceProblem.value;
  const isWhole = keepsSize(form.value, Boolean(chosen?.mask));
  return (
    <div class="field source" role="group" aria-labelledby="source-label" data-drop="source">
      <span id="source-label">{t.value.source}</span>
      {chosen && <Chosen source={chosen} alt={t.value.sourceAlt(chosen.name)} isWhole={isWhole} remove={remove} />}
      <div class="buttons">
        <ImageInput input={input} name="source" receive={receiveSource} />
        <button id="source" ref={choose} type="button" aria-describedby="source-fault"
          onClick={() => input.current?.click()}>
          {chosen ? t.value.sourceReplace : t.value.sourceChoose}
        </button>
        {chosen ? (
          <button type="button" onClick={() => setPaints(true)}>
            {chosen.mask ? t.value.maskChange : t.value.maskPaint}
          </button>
        ) : (
          <span class="hint">{t.value.sourceHint}</span>
        )}
      </div>
      <span class="fault" id="source-fault" role={problem ? "alert" : undefined}>{problem}</span>
      {chosen && !isUpscaleOnly(form.value, true) && <SourceOptions source={chosen} faults={faults} />}
      {chosen && isPainting.value && <MaskDialog source={chosen} onClose={() => setPaints(false)} />}
    </div>
  );
}

interface ChosenProps {
  source: Source;
  alt: string;
  /** A large image is sent at its own size. */
  isWhole?: boolean;
  remove: () => void;
}

export function Chosen({ source, alt, isWhole, remove }: ChosenProps) {
  const { blob, name, mask } = source;
  const { width, height, blob: file } = source.original ?? source;
  const isReduced = !isWhole && (width !== source.width || height !== source.height);
  return (
    <div class="chosen">
      <span class="thumb">
        <BlobPicture blob={blob} alt={alt} />
        {mask && <BlobPicture blob={mask.blob} alt="" class="over" />}
      </span>
      <span class="chosen-text">
        <span class="chosen-name" title={name}>{name}</span>
        <span class="hint">{width} × {height}, {bytes(file.size)}</span>
        {isReduced && <span class="hint">{t.value.sourceReduced(`${source.width} × ${source.height}`)}</span>}
        {mask && <span class="hint">{t.value.maskIs(mask.share === null ? null : percentOf(mask.share))}</span>}
      </span>
      <button type="button" class="icon" aria-label={t.value.sourceRemove} title={t.value.sourceRemove}
        onClick={remove}>
        <Icon name="close" />
      </button>
    </div>
  );
}
