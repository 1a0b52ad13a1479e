/** Paints a grid as one labelled PNG. */

import { getPicture } from "../api";
import type { Cell } from "./cells";
import { carryLabel } from "./generated-label";
import type { Grid } from "./store";

/** Safari on iOS has no canvas above 16.7 million pixels. This leaves room for the labels. */
const IMAGES_PIXELS_MAX = 12_000_000;
const IMAGES_SIDE_MAX = 8_192;

interface Box {
  x: number;
  y: number;
  width: number;
  height: number;
}

/** `missing` is written into the cells without an image. Throws if an image cannot be fetched. */
export async function paintSheet(
  grid: Grid,
  cells: Cell[],
  caption: string,
  missing: string,
): Promise<Blob> {
  const files = await Promise.all(cells.map(({ tile }) => tile && getPicture(tile.picture.url)));
  const first = await createImageBitmap(files.find((file) => file) ?? new Blob());
  const { font, title, header, label, cell, width, height } = layOut(grid, first);
  first.close();
  const canvas = Object.assign(document.createElement("canvas"), { width, height });
  const context = canvas.getContext("2d");
  if (!context) throw new Error("no canvas");
  context.fillStyle = "white";
  context.fillRect(0, 0, width, height);
  context.fillStyle = "black";
  context.font = `${font}px system-ui, sans-serif`;
  context.textAlign = "center";
  context.textBaseline = "middle";
  context.imageSmoothingQuality = "high";
  write(context, caption, title, font);
  for (const [at, text] of grid.columns.entries()) write(context, text, header(at), font);
  for (const [at, text] of grid.rows.entries()) write(context, text, label(at), font);
  // One at a time, because 64 decoded images can take a gigabyte.
  for (const [at, file] of files.entries()) {
    if (file) await paint(context, file, cell(at));
    else write(context, missing, cell(at), font);
  }
  const png = await new Promise<Blob | null>((resolve) => canvas.toBlob(resolve));
  if (!png) throw new Error("the canvas is too large");
  return carryLabel(files, png);
}

/** Cells have the size of `image`, or less if the sheet would be too large. */
function layOut({ columns, rows }: Grid, image: { width: number; height: number }) {
  const [across, down] = [columns.length * image.width, rows.length * image.height];
  const scale = Math.min(
    1,
    Math.sqrt(IMAGES_PIXELS_MAX / (across * down)),
    IMAGES_SIDE_MAX / Math.max(across, down),
  );
  const size = { width: Math.floor(image.width * scale), height: Math.floor(image.height * scale) };
  const font = Math.max(13, Math.round(Math.min(size.width, size.height) / 20));
  const gap = Math.round(font / 3);
  const [left, top] = [rows[0] ? 9 * font : gap, 6 * font];
  const x = (column: number) => left + column * (size.width + gap);
  const y = (row: number) => top + row * (size.height + gap);
  return {
    font,
    width: x(columns.length),
    height: y(rows.length),
    title: { x: gap, y: gap, width: x(columns.length) - 2 * gap, height: 3 * font },
    header: (at: number): Box => ({ ...size, x: x(at), y: top - 2.6 * font, height: 2.6 * font }),
    label: (at: number): Box => ({ ...size, x: gap, y: y(at), width: left - 2 * gap }),
    cell: (at: number): Box => ({
      ...size,
      x: x(at % columns.length),
      y: y(Math.floor(at / columns.length)),
    }),
  };
}

async function paint(context: CanvasRenderingContext2D, file: Blob, box: Box): Promise<void> {
  const image = await createImageBitmap(file);
  context.drawImage(image, box.x, box.y, box.width, box.height);
  image.close();
}

/** Centres a text in a box, on as many lines as fit. */
function write(context: CanvasRenderingContext2D, text: string, box: Box, font: number): void {
  const lineHeight = 1.25 * font;
  const linesMax = Math.max(1, Math.floor(box.height / lineHeight));
  const lines = wrap(text, (line) => context.measureText(line).width <= box.width);
  const shown = lines.slice(0, linesMax);
  if (lines.length > linesMax) shown.push(`${shown.pop()}…`);
  for (const [at, line] of shown.entries()) {
    const y = box.y + box.height / 2 + (at - (shown.length - 1) / 2) * lineHeight;
    context.fillText(line, box.x + box.width / 2, y, box.width);
  }
}

function wrap(text: string, fits: (line: string) => boolean): string[] {
  const lines: string[] = [];
  let line = "";
  for (const word of text.replace(/\s+/g, " ").match(/ ?(?:\p{sc=Han}|[^ \p{sc=Han}]+)/gu) ?? []) {
    if (line !== "" && !fits(line + word)) {
      lines.push(line);
      line = word.trimStart();
    } else line += word;
  }
  return [...lines, line];
}
