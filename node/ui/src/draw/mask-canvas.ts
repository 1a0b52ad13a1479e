/** Painting on a canvas of the picture's size: what is painted is opaque. */

import { effective, fromLevels, toLevels, type Act, type Point } from "./mask";
import { blobOf, canvasOf } from "./picture-file";
import type { Mask } from "./source";

/** Seen on pictures of any colour; the style makes it half clear. */
const TINT = "#ff2d78";
/** A mask of more pixels takes so long to encode that it waits for a pause between strokes. */
const QUICK_PIXELS_MAX = 1 << 21;
const PAUSE_MS = 400;
/** Acts that can be taken back; older ones become part of what it began with. */
const ACTS_MAX = 200;

/** A mask's file as paint. */
interface Layer {
  canvas: HTMLCanvasElement;
  share: number;
  isSoft: boolean;
  /** The file has another aspect ratio. */
  isStretched: boolean;
}

/** Reads a white-on-black mask at a size. Throws if the file is not an image. */
export async function layerOf(file: Blob, { width, height }: { width: number; height: number }): Promise<Layer> {
  const { canvas, context } = canvasOf(width, height);
  const bitmap = await createImageBitmap(file);
  const isStretched = Math.abs(Math.log((bitmap.width * height) / (bitmap.height * width))) > 0.02;
  // Smoothing would give a black and white mask greys.
  context.imageSmoothingEnabled = false;
  context.drawImage(bitmap, 0, 0, width, height);
  bitmap.close();
  const pixels = context.getImageData(0, 0, width, height);
  const levels = fromLevels(pixels.data);
  context.putImageData(pixels, 0, 0);
  context.globalCompositeOperation = "source-in";
  context.fillStyle = TINT;
  context.fillRect(0, 0, width, height);
  return { canvas, ...levels, isStretched };
}

export class MaskCanvas {
  private acts: Act[] = [];
  /** Counts requests for the mask, so that only the last state is encoded. */
  private version = 0;
  private readonly context: CanvasRenderingContext2D;

  private constructor(
    private readonly canvas: HTMLCanvasElement,
    /** What it began with. */
    private readonly base: CanvasRenderingContext2D,
    private isBaseSoft: boolean,
    readonly initialShare: number,
  ) {
    const context = canvas.getContext("2d", { willReadFrequently: true });
    if (!context) throw new Error("no canvas");
    this.context = context;
    this.redraw();
  }

  static async open(canvas: HTMLCanvasElement, mask: Mask | null): Promise<MaskCanvas> {
    const { context } = canvasOf(canvas.width, canvas.height);
    const layer = mask && (await layerOf(mask.blob, canvas));
    if (layer) context.drawImage(layer.canvas, 0, 0);
    return new MaskCanvas(canvas, context, layer?.isSoft ?? false, layer?.share ?? 0);
  }

  get canUndo(): boolean {
    return this.acts.length > 0;
  }

  act(act: Act): void {
    if (this.acts.length >= ACTS_MAX) {
      const oldest = this.acts.splice(0, 1);
      for (const one of oldest) paint(this.base, one);
      this.isBaseSoft = this.isSoftAfter(oldest);
    }
    this.acts.push(act);
    paint(this.context, act);
  }

  /** Goes on with the stroke that began last. */
  extend(points: Point[]): void {
    const act = this.acts.at(-1);
    if (act?.kind !== "stroke" || points.length === 0) return;
    const from = act.points.at(-1);
    act.points.push(...points);
    paint(this.context, { ...act, points: from ? [from, ...points] : points });
  }

  undo(): void {
    this.acts.pop();
    this.redraw();
  }

  private redraw(): void {
    const { width, height } = this.canvas;
    this.context.clearRect(0, 0, width, height);
    this.context.drawImage(this.base.canvas, 0, 0);
    for (const act of effective(this.acts)) paint(this.context, act);
  }

  private isSoftAfter(acts: Act[]): boolean {
    const [first] = effective(acts);
    if (first?.kind === "load") return first.isSoft;
    return this.isBaseSoft && first?.kind !== "all" && first?.kind !== "none";
  }

  /** Encodes what is painted, after reporting its share. Null if a later call has taken over. */
  async mask(report: (share: number) => void): Promise<{ blob: Blob; share: number } | null> {
    const own = ++this.version;
    const { width, height } = this.canvas;
    if (width * height > QUICK_PIXELS_MAX) await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
    if (own !== this.version) return null;
    const { canvas, context } = canvasOf(width, height);
    const pixels = this.context.getImageData(0, 0, width, height);
    const share = toLevels(pixels.data, this.isSoftAfter(this.acts));
    report(share);
    context.putImageData(pixels, 0, 0);
    const blob = await blobOf(canvas, "image/png");
    return own === this.version ? { blob, share } : null;
  }
}

function paint(context: CanvasRenderingContext2D, act: Act): void {
  const { width, height } = context.canvas;
  context.fillStyle = context.strokeStyle = TINT;
  switch (act.kind) {
    case "none":
      context.clearRect(0, 0, width, height);
      break;
    case "load":
      context.clearRect(0, 0, width, height);
      context.drawImage(act.image, 0, 0);
      break;
    case "all":
      context.fillRect(0, 0, width, height);
      break;
    case "invert":
      // What was clear is filled, and what was opaque is cut out of it.
      context.globalCompositeOperation = "source-out";
      context.fillRect(0, 0, width, height);
      break;
    case "stroke":
      context.globalCompositeOperation = act.erases ? "destination-out" : "source-over";
      stroke(context, act.diameter, act.points);
  }
  context.globalCompositeOperation = "source-over";
}

function stroke(context: CanvasRenderingContext2D, diameter: number, points: Point[]): void {
  const [first, ...rest] = points;
  if (!first) return;
  // A line of no length has no ends either.
  context.beginPath();
  context.arc(first.x, first.y, diameter / 2, 0, 2 * Math.PI);
  context.fill();
  if (rest.length === 0) return;
  context.lineWidth = diameter;
  context.lineCap = context.lineJoin = "round";
  context.beginPath();
  context.moveTo(first.x, first.y);
  for (const point of rest) context.lineTo(point.x, point.y);
  context.stroke();
}
