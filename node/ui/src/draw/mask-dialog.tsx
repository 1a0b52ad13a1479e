/**
 * The mask painter, for a mouse, a pen, fingers or the keyboard. Each stroke applies at once, so
 * closing the dialog in any way loses nothing.
 */

import { useEffect, useRef, useState } from "preact/hooks";
import { Dialog } from "../parts/dialog";
import { t } from "../texts";
import { change, form } from "./form-state";
import { ImageInput } from "./image-input";
import { type Act, diameterOf, isMask, MASK_SIDE_MAX, type Point, percentOf } from "./mask";
import { layerOf, MaskCanvas } from "./mask-canvas";
import { MaskStage, useViewport, type Viewport } from "./mask-stage";
import { CENTER, FITTED, ZOOM_MAX, ZOOM_STEP, zoomAt } from "./mask-view";
import { fitted } from "./picture-file";
import { paintMask, type Source, settled, source as current } from "./source";
import { blurredWidth, outpaints } from "./source-options";
import { parameter, rangeOf } from "./table";
import { readMask } from "./uploads";

/** The brush's size is in hundredths of the image's shorter side, before zooming. */
const SIZE_DEFAULT = 15;
const SIZE_MAX = 60;

type Tool = "paint" | "erase" | "pan";

export function MaskDialog({ source, onClose }: { source: Source; onClose: () => void }) {
  const [tool, setTool] = useState<Tool>("paint");
  const [brush, setBrush] = useState(SIZE_DEFAULT);
  const image = source.original ?? source;
  const size = fitted(image.width, image.height, MASK_SIDE_MAX);
  const viewport = useViewport(image, FITTED);
  const editor = useEditor(source);
  const diameter = diameterOf(brush / viewport.view.zoom, size.width, size.height);
  const painter = {
    diameter,
    pans: tool === "pan",
    begin: (point: Point) =>
      editor.painting?.act({ kind: "stroke", erases: tool === "erase", diameter, points: [point] }),
    extend: (points: Point[]) => editor.painting?.extend(points),
    end: editor.save,
    abandon: () => {
      editor.painting?.undo();
      editor.save();
    },
  };
  const isOnlyMargins = !isMask(editor.share) && outpaints(form.value);
  return (
    <Dialog title={t.value.maskTitle} wide onClose={onClose}>
      <div class="mask-tools">
        <Tools tool={tool} choose={setTool} />
        <ZoomButtons viewport={viewport} />
      </div>
      <MaskStage
        image={image}
        name={source.name}
        size={size}
        canvas={editor.canvas}
        isReady={editor.painting !== null}
        viewport={viewport}
        feather={(Number(form.value.mask_blur) || 0) / blurredWidth(form.value, source)}
        painter={painter}
      />
      <div class="mask-tools">
        <Slider label={t.value.brushSize} least={1} most={SIZE_MAX} value={brush} set={setBrush} />
        {parameter("mask_blur").available && (
          <Slider
            label={t.value.mask_blur}
            {...rangeOf("mask_blur")}
            value={Number(form.value.mask_blur) || 0}
            set={(value) => change({ mask_blur: value > 0 ? String(value) : "" })}
          />
        )}
      </div>
      <div class="mask-tools">
        <WholeMask editor={editor} />
        <button type="button" class="main" onClick={onClose}>
          {t.value.maskDone}
        </button>
      </div>
      <p role="status">
        {isOnlyMargins ? t.value.maskOnlyMargins : t.value.maskShare(percentOf(editor.share))}
      </p>
      <p class="hint" id="mask-hint">
        <span class="for-keys">{`${t.value.maskHint} ${t.value.maskViewHint}`}</span>
        <span class="for-touch">{t.value.maskTouchHint}</span>
      </p>
    </Dialog>
  );
}

type Editor = ReturnType<typeof useEditor>;

/** Opens the source's mask on a canvas, and saves each change back to the source. */
function useEditor(source: Source) {
  const canvas = useRef<HTMLCanvasElement>(null);
  const [painting, setPainting] = useState<MaskCanvas | null>(null);
  // An object, so that each change renders the Undo button again.
  const [{ share }, setSaved] = useState({ share: source.mask?.share ?? 0 });
  useEffect(() => {
    // The last stroke of an earlier visit may still be on its way.
    void settled().then(async () => {
      if (!canvas.current) return;
      const opened = await MaskCanvas.open(canvas.current, current.value?.mask ?? null);
      setPainting(opened);
      setSaved({ share: opened.initialShare });
    });
  }, []);
  const save = () => {
    if (!painting) return;
    const saved = painting.mask((share) => setSaved({ share }));
    paintMask(source, saved.then((mask) => (mask && isMask(mask.share) ? mask : null)));
  };
  const act = (one: Act) => {
    painting?.act(one);
    save();
  };
  return { canvas, painting, share, save, act };
}

function Tools({ tool, choose }: { tool: Tool; choose: (tool: Tool) => void }) {
  const labels = { paint: t.value.brushPaint, erase: t.value.brushErase, pan: t.value.maskPan };
  return (
    <fieldset aria-label={t.value.brush}>
      {(["paint", "erase", "pan"] as const).map((it) => (
        <button key={it} type="button" aria-pressed={it === tool} onClick={() => choose(it)}>
          {labels[it]}
        </button>
      ))}
    </fieldset>
  );
}

function ZoomButtons({ viewport: { view, move } }: { viewport: Viewport }) {
  const button = (label: string, text: string, factor: number) => (
    <button
      type="button"
      aria-label={factor === 0 ? `${text} ${label}` : label}
      title={label}
      aria-disabled={view.zoom === (factor > 1 ? ZOOM_MAX : 1)}
      onClick={() => move(zoomAt(CENTER, factor))}
    >
      {text}
    </button>
  );
  return (
    <fieldset class="mask-zoom" aria-label={t.value.maskZoom}>
      {button(t.value.maskZoomOut, "−", 1 / ZOOM_STEP)}
      {button(t.value.maskZoomFit, `${Number(view.zoom.toFixed(1))}×`, 0)}
      {button(t.value.maskZoomIn, "+", ZOOM_STEP)}
    </fieldset>
  );
}

interface SliderProps {
  label: string;
  least: number;
  most: number;
  value: number;
  set: (value: number) => void;
}

function Slider({ label, least, most, value, set }: SliderProps) {
  return (
    <label class="mask-slider">
      <span>{label}</span>
      <input
        type="range"
        min={least}
        max={most}
        value={value}
        onInput={(event) => set(Number(event.currentTarget.value))}
      />
      <span aria-hidden="true">{value}</span>
    </label>
  );
}

/** The changes of the whole mask. */
function WholeMask({ editor: { canvas, painting, save, act } }: { editor: Editor }) {
  const input = useRef<HTMLInputElement>(null);
  const [note, setNote] = useState("");
  const load = async (file: File) => {
    const size = canvas.current;
    if (!size) return;
    const layer = await readMask(file).then((mask) => layerOf(mask, size)).catch(() => null);
    if (!layer) return setNote(t.value.sourceUnreadable(file.name));
    setNote(layer.isStretched ? t.value.maskStretched(file.name) : "");
    act({ kind: "load", image: layer.canvas, isSoft: layer.isSoft });
  };
  const undo = () => {
    painting?.undo();
    setNote("");
    save();
  };
  const labels = { all: t.value.maskAll, none: t.value.maskNone, invert: t.value.maskInvert };
  return (
    <fieldset aria-label={t.value.maskWhole}>
      {(["all", "none", "invert"] as const).map((kind) => (
        <button key={kind} type="button" onClick={() => act({ kind })}>
          {labels[kind]}
        </button>
      ))}
      <ImageInput input={input} name="mask" receive={load} />
      <button type="button" title={t.value.maskLoadHint} onClick={() => input.current?.click()}>
        {t.value.maskLoad}
      </button>
      <button type="button" disabled={!painting?.canUndo} onClick={undo}>
        {t.value.maskUndo}
      </button>
      <span class="fault" role={note ? "alert" : undefined}>
        {note}
      </span>
    </fieldset>
  );
}
