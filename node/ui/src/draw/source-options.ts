/** What the options of an input image mean for the form: inpainting, outpainting and denoise. Pure. */

import type { Prepared } from "./picture-file";

export const MARGINS = [
  "outpaint_left",
  "outpaint_top",
  "outpaint_right",
  "outpaint_bottom",
] as const;

export type Margin = (typeof MARGINS)[number];

/** The form's fields, a request or a job. */
type Options = Partial<Record<Margin | "mask_area" | "width" | "height", string | number>>;

interface Image extends Prepared {
  original?: Prepared;
}

/** Returns the pixels that outpainting adds: left, top, right and bottom. */
export function marginsOf(options: Options): [number, number, number, number] {
  const of = (name: Margin) => Math.max(0, Number(options[name]) || 0);
  return [of("outpaint_left"), of("outpaint_top"), of("outpaint_right"), of("outpaint_bottom")];
}

export function outpaints(options: Options): boolean {
  return marginsOf(options).some((margin) => margin > 0);
}

/** Whether the result has the input image's own pixels, so that it must not be reduced. */
export function keepsSize(options: Options, hasMask: boolean): boolean {
  const hasSize = Boolean(options.width || options.height);
  return outpaints(options) || (hasMask && (options.mask_area === "masked" || !hasSize));
}

/** Whether the selected area is generated from noise by default: it has nothing worth keeping. */
export function fills(options: Options & { control?: string }, hasMask: boolean): boolean {
  return outpaints(options) || (hasMask && Boolean(options.control));
}

/** Returns the size of the result of a job that keeps its input's size. */
export function resultSize(options: Options, image: Image): { width: number; height: number } {
  const [left, top, right, bottom] = marginsOf(options);
  const { width, height } = image.original ?? image;
  return { width: left + width + right, height: top + height + bottom };
}

/** Returns the width that an image has when the server blurs its mask. */
export function blurredWidth(
  form: Options & { width: string; height: string },
  image: Image,
): number {
  if (keepsSize(form, true)) return (image.original ?? image).width;
  // The image covers the requested size.
  const scale = Math.max(Number(form.width) / image.width, Number(form.height) / image.height);
  return image.width * (scale || 1);
}
