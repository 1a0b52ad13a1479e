/** Handing pictures over before the order that names them. */

import { artifactUrl, getPicture, uploadPicture } from "../api";
import type { Order } from "../wire";
import { prepare } from "./picture-file";
import type { Source } from "./source";
import { keepsSize } from "./source-options";

/** A peer drops what no job names within ten minutes; orders may wait for a person to try again. */
const FRESH_MS = 8 * 60_000;

const uploads = new WeakMap<Blob, { digest: Promise<string>; atMs: number }>();

/** Uploads an image, unless that has happened lately or is under way. */
export function digestOf(blob: Blob): Promise<string> {
  const known = uploads.get(blob);
  if (known && Date.now() - known.atMs < FRESH_MS) return known.digest;
  const digest = uploadPicture(blob).then((it) => it.digest);
  uploads.set(blob, { digest, atMs: Date.now() });
  digest.catch(() => uploads.delete(blob));
  return digest;
}

/** Asks the node what a file selects. The result is white on black. */
export async function readMask(file: Blob): Promise<Blob> {
  const prepared = await prepare(file);
  const digest = await digestOf((prepared.original ?? prepared).blob);
  return getPicture(`${artifactUrl(digest)}?as=mask`);
}

/** The parts of an order that name the picture and its mask. */
export async function uploaded(source: Source, order: Partial<Order> = {}): Promise<Pick<Order, "image" | "mask">> {
  const isWhole = keepsSize(order, source.mask !== null);
  const image = await digestOf(((isWhole && source.original) || source).blob);
  return source.mask ? { image, mask: await digestOf(source.mask.blob) } : { image };
}

/** The part of a request that names the control image. */
export async function uploadedControl(control: Source): Promise<Pick<Order, "control_image">> {
  return { control_image: await digestOf(control.blob) };
}

/** An order was refused, perhaps for a picture that a peer has dropped: the next try hands it over again. */
export function forgetUploads(source: Source): void {
  uploads.delete(source.blob);
  if (source.original) uploads.delete(source.original.blob);
  if (source.mask) uploads.delete(source.mask.blob);
}
