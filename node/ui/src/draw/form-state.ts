/** The form as it stands, remembered by the browser. */

import { signal } from "@preact/signals";
import { stored } from "../stored";
import { EMPTY, formFrom, type Form } from "./order";
import type { Parameters } from "./parameters";
import { isCustomSize, sizeName } from "./sizes";
import { MARGINS, outpaints } from "./source-options";

/** Seeds that chance draws here are below this: what every tool can write. */
const SEEDS = 4_294_967_294;

export const form = stored<Form>("form", "own", formFrom);
/** The size that was last imported or reused. */
const filledSize = stored("form-size", "own", (raw) => (typeof raw === "string" ? raw : ""));

/** Said aloud when the form was filled by something else than typing. */
export const filledBy = signal("");
/** Why the reused parameters will not reproduce their image. */
export const reuseWarnings = signal<string[]>([]);
/** Counts fillings, so that the prompt is focused after each. */
export const fillings = signal(0);
export const isPainting = signal(false);
/** Set to have the form submit itself once it is shown. */
export const isSubmitWanted = signal(false);
export const openDialog = signal<"history" | "presets" | "grid" | "toy" | null>(null);

export function change(changes: Partial<Form>): void {
  form.value = { ...form.value, ...changes };
}

export function fill(parameters: Parameters, saying: string): void {
  const custom = isCustomSize(parameters);
  change({ guided: false, ...parameters, custom, count: "1" });
  filledSize.value = sizeName(parameters);
  filledBy.value = saying;
  reuseWarnings.value = [];
  fillings.value += 1;
}

/** Lets the size follow a newly chosen image, unless the size was imported or reused. */
export function followImageSize(): void {
  if (sizeName(form.value) !== filledSize.value) change({ width: "", height: "", custom: false });
}

/** Clears the margins, and the strength that went with them. Like a mask, they suit one image. */
export function endOutpainting(): void {
  if (!outpaints(form.value)) return;
  const names = [...MARGINS, "strength", "fill_strength", "denoise"] as const;
  change(Object.fromEntries(names.map((name) => [name, EMPTY[name]])));
}

export function seedByChance(): string {
  const words = crypto.getRandomValues(new Uint32Array(1));
  return String((words[0] ?? 0) % SEEDS);
}
