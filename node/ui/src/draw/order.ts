/** What is typed into the form, and the order that comes of it. Pure. */

import type { Texts } from "../texts/en";
import type { Order } from "../wire";
import { advancedOf, isUpscaleOnly, noAdvanced, readAdvanced, type Context } from "./advanced";
import { loraFault, withoutLoras } from "./loras";
import { NEGATIVE_BYTES_MAX, PROMPT_BYTES_MAX, type Parameters } from "./parameters";
import { sent } from "./prompt-ends";
import { isCustomSize, isValidSide, sideFault } from "./sizes";
import { defaultOf, rangeOf } from "./table";

/** Every field as typed. An empty seed is one by chance, so a seed that is there is a locked one. */
export interface Form extends Required<Parameters> {
  count: string;
  priority: string;
  /** The sides are typed, whether or not the list of sizes has them. */
  custom: boolean;
}

export const EMPTY: Form = {
  exact_prompt: "", exact_negative: "",
  prompt: "", width: "", height: "", steps: "", seed: "", count: "1", priority: defaultOf("priority"), custom: false,
  negative: "", guidance: "", guided: false, strength: defaultOf("strength"), ...noAdvanced(),
};

/** Reads a form that was remembered, by whatever version of the page. */
export function formFrom(raw: unknown): Form {
  const isField = ([name, value]: [string, unknown]) => typeof value === typeof Reflect.get(EMPTY, name);
  return { ...EMPTY, ...Object.fromEntries(Object.entries(raw ?? {}).filter(isField)) };
}

/** What is wrong with a field, by its name. */
export type Faults = Partial<Record<keyof Form | "source" | "loras" | "control_image", string>>;

/** What an order may have beside the fields that it always has. */
export interface Besides extends Context {
  /** The model uses guidance by default. */
  guidance: boolean;
}

/** Reads the form; with faults it is not to be sent. */
export function orderOf(form: Form, t: Texts, besides: Besides): { order: Order; faults: Faults } {
  const [basic, advanced] = [readBasic(form, t, besides), readAdvanced(form, t, besides)];
  return { order: { ...basic.order, ...advanced.order }, faults: { ...basic.faults, ...advanced.faults } };
}

function readBasic(form: Form, t: Texts, besides: Besides): { order: Order; faults: Faults } {
  const faults: Faults = {};
  const order: Order = { prompt: sent(form.prompt, form.exact_prompt) };
  const long = (text: string, name: string, most: number) => {
    // The bound is of bytes: a Chinese sign has three.
    const bytes = new TextEncoder().encode(text).length;
    return bytes > most ? t.faultPromptLong(name, String(bytes), String(most)) : undefined;
  };
  const text = withoutLoras(order.prompt);
  const fault = text === "" ? t.faultPrompt : long(text, t.prompt, PROMPT_BYTES_MAX);
  if (fault) faults.prompt = fault;
  const loras = loraFault(order.prompt, t);
  if (loras) faults.loras = loras;
  if (form.custom || form.width !== "" || form.height !== "") {
    for (const name of ["width", "height"] as const) {
      const side = whole(form[name]);
      if (side !== null && isValidSide(side)) order[name] = side;
      else faults[name] = sideFault(t[name], t);
    }
  }
  const hasFirstPass = !isUpscaleOnly(form, besides.source);
  for (const name of ["steps", "count", "priority"] as const) {
    const { least, most } = rangeOf(name === "count" ? "images" : name);
    if (form[name].trim() === "" || (name === "steps" && !hasFirstPass)) continue;
    const value = whole(form[name]);
    if (value !== null && value >= least && value <= most) order[name] = value;
    else faults[name] = t.faultRange(t[name], least, most);
  }
  const seed = form.seed.trim();
  if (/^\d{1,20}$/.test(seed)) order.seed = seed;
  else if (seed !== "") faults.seed = t.faultSeed;
  const seedMax = 2n ** 64n - BigInt(order.count ?? 1);
  if (BigInt(order.seed ?? 0) > seedMax) faults.seed = t.faultSeedMax(String(seedMax));
  const number = (name: "strength" | "guidance") => {
    const { least, most } = rangeOf(name);
    const value = form[name].trim() === "" ? undefined : Number(form[name]);
    if (value === undefined || (value >= least && value <= most)) return value;
    faults[name] = t.faultNumber(t[name], least, most);
    return undefined;
  };
  // The server skips the first pass when there is no strength.
  if (besides.source && hasFirstPass) order.strength = number("strength") ?? Number(defaultOf("strength"));
  if (!besides.guidance && !form.guided) return { order, faults };
  const guidance = number("guidance");
  if (guidance !== undefined) order.guidance = guidance;
  const negative = sent(form.negative, form.exact_negative);
  if (negative !== "") order.negative_prompt = negative;
  const tooLong = long(negative, t.negative, NEGATIVE_BYTES_MAX);
  if (tooLong) faults.negative = tooLong;
  return { order, faults };
}

function whole(text: string): number | null {
  return /^\d+$/.test(text.trim()) ? Number(text) : null;
}

/** The form of an order that was refused, to mend it. */
export function formOf(order: Order, hasSource = false): Form {
  const text = (value: number | undefined) => (value === undefined ? "" : String(value));
  const sides = { width: text(order.width), height: text(order.height) };
  return {
    prompt: order.prompt,
    exact_prompt: "",
    exact_negative: "",
    ...sides,
    steps: text(order.steps),
    seed: order.seed ?? "",
    count: text(order.count),
    priority: text(order.priority),
    custom: isCustomSize(sides),
    negative: order.negative_prompt ?? "",
    guidance: text(order.guidance),
    guided: (order.guidance ?? 0) > 0,
    strength: text(order.strength) || defaultOf("strength"),
    ...advancedOf(order, hasSource),
  };
}
