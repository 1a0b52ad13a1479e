/**
 * The form's options for sampling, the input image, ControlNet and upscaling, and their conversion
 * to and from the API's fields of the same names. Pure.
 */

import type { Texts } from "../texts/en";
import type { Job, Order, Takes } from "../wire";
import { fills, MARGINS, outpaints } from "./source-options";
import {
  defaultOf,
  labelOf,
  type OptionName,
  optionNames,
  parameter,
  plainOptions,
  rangeOf,
} from "./table";

type ControlName = "control" | "upscale_control";
/** `upscale_by` is "", "factor" or "size". */
export type AdvancedField = OptionName | `${ControlName}_scale` | "upscale_by";

/** Every field as typed. An empty field is left out of the request. */
export interface Advanced extends Record<AdvancedField, string> {
  /** Upscales the input image itself, without a first pass. */
  upscale_only: boolean;
  /** Replaces `strength` in outpainting and ControlNet inpainting, which start from noise. */
  fill_strength: string;
}

/** Returns the fields of a request without options. */
export function noAdvanced(): Advanced {
  const initial = (name: OptionName) => [name, parameter(name).choices ? defaultOf(name) : ""];
  return {
    ...Object.fromEntries(optionNames().map(initial)),
    // The cluster decides the default noise.
    noise: "",
    control_scale: "",
    upscale_by: "",
    upscale: "2",
    upscale_control_scale: "",
    upscale_only: false,
    fill_strength: "1",
  };
}

/** The fields whose choices depend on the cluster, and where it lists them. */
export const LISTS = {
  sampler: "samplers",
  scheduler: "schedulers",
  control: "controlnets",
  upscale_control: "controlnets",
} as const;

export type ListName = keyof typeof LISTS;

export type AdvancedFaults = Partial<Record<keyof Advanced | "control_image", string>>;

/** What the fields are checked against. */
export interface Context {
  source: boolean;
  mask?: boolean;
  controlImage?: boolean;
  /** Absent until the node has responded. The server then does the checking. */
  takes?: Takes | undefined;
}

/** Splits `NAME` or `NAME:SCALE`. */
export function splitControl(text = ""): [name: string, scale: string] {
  const [name = "", scale = ""] = text.split(/:(?=[^:]*$)/);
  return [name, scale];
}

/** Copies the fields of a job or of a request. */
export function advancedOf(from: Job | Order, hasSource: boolean): Advanced {
  const fields = noAdvanced();
  for (const name of optionNames()) fields[name] = String(from[name] ?? fields[name]);
  [fields.control, fields.control_scale] = splitControl(from.control);
  [fields.upscale_control, fields.upscale_control_scale] = splitControl(from.upscale_control);
  if (from.upscale) fields.upscale_by = "factor";
  else if (from.upscale_width) fields.upscale_by = "size";
  // An imported request has no mask yet.
  if (from.strength && fills(from, true)) fields.fill_strength = String(from.strength);
  const changesSource = from.strength !== undefined || from.denoise || outpaints(from);
  const hasFirstPass = !hasSource || changesSource || from.mask || from.control;
  fields.upscale_only = fields.upscale_by !== "" && !hasFirstPass;
  return fields;
}

/** Copies the fields of a job. Its absent `noise` is philox, whatever the cluster's default is. */
export function advancedOfJob(job: Job): Advanced {
  return { ...advancedOf(job, job.image !== undefined), noise: job.noise ?? defaultOf("noise") };
}

export function isUpscaleOnly(fields: Advanced, hasSource: boolean): boolean {
  return hasSource && fields.upscale_by !== "" && fields.upscale_only;
}

/** Returns 2, or the largest factor below it that fits. It is 1 if the image cannot grow. */
export function upscaleFactorFor(width: number, height: number): number {
  const fits = Math.floor((rangeOf("upscale_width").most / Math.max(width, height)) * 100) / 100;
  return Math.max(1, Math.min(2, fits));
}

/** Converts the fields that are in use. With faults, the request must not be sent. */
export function readAdvanced(
  fields: Advanced,
  t: Texts,
  context: Context,
): { order: Partial<Order>; faults: AdvancedFaults } {
  const reader = new Reader(fields, t, context);
  reader.sampling();
  if (context.source && !isUpscaleOnly(fields, true)) reader.inputImage();
  if (fields.control !== "") reader.control();
  if (fields.upscale_by !== "") reader.upscaling();
  // The API's enumerations are checked against the cluster's lists, not at compile time.
  return { order: reader.order as Partial<Order>, faults: reader.faults };
}

class Reader {
  readonly order: Partial<Record<AdvancedField | "strength", string | number | undefined>> = {};
  readonly faults: AdvancedFaults = {};

  constructor(
    private readonly fields: Advanced,
    private readonly t: Texts,
    private readonly context: Context,
  ) {}

  sampling(): void {
    if (!isUpscaleOnly(this.fields, this.context.source)) {
      this.listed("sampler");
      this.listed("scheduler");
    }
    this.plain("sampler");
    const { noise } = this.fields;
    // An older node does not know the field, and always uses philox.
    const isImplied = noise === "philox" && this.context.takes?.noise === "";
    if (noise !== "" && !isImplied) this.order.noise = noise;
  }

  inputImage(): void {
    const { fields } = this;
    const hasMask = Boolean(this.context.mask);
    this.plain("denoise");
    this.optional("denoise");
    if (fields.denoise !== "") this.order.strength = undefined;
    else if (fills(fields, hasMask)) this.order.strength = Number(fields.fill_strength);
    for (const name of MARGINS) this.optional(name);
    if (hasMask) this.optional("mask_mode");
    if (!hasMask && !outpaints(fields)) return;
    this.optional("mask_blur");
    this.optional("mask_area");
    if (fields.mask_area === "masked") this.optional("mask_padding");
  }

  control(): void {
    const { source, mask, controlImage } = this.context;
    this.controlNet("control");
    const inpaints = source && (mask || outpaints(this.fields));
    if (!controlImage && !inpaints) this.faults.control_image = this.t.faultControlImage;
    this.plain("control");
    if (!controlImage) return;
    this.order.control_preprocess = this.fields.control_preprocess;
    if (this.fields.control_preprocess !== "canny") return;
    this.optional("canny_low");
    this.optional("canny_high");
  }

  upscaling(): void {
    const { fields, context, t } = this;
    if (context.takes?.upscale === false) this.faults.upscale_by = t.faultUpscale;
    if (isUpscaleOnly(fields, context.source) && (context.mask || fields.control !== "")) {
      this.faults.upscale_only = t.faultUpscaleOnly;
    }
    const sides = ["upscale_width", "upscale_height"] as const;
    for (const name of fields.upscale_by === "size" ? sides : (["upscale"] as const)) {
      const value = this.number(name);
      if (value !== undefined) this.order[name] = value;
    }
    this.plain("upscale");
    if (fields.upscale_control !== "") this.controlNet("upscale_control");
  }

  private plain(member: OptionName): void {
    for (const name of plainOptions(member)) this.optional(name);
  }

  private optional(name: OptionName): void {
    const text = this.fields[name] ?? "";
    if (text.trim() === "") return;
    if (!parameter(name).choices) {
      const value = this.number(name);
      if (value !== undefined) this.order[name] = value;
    } else if (text !== defaultOf(name)) this.order[name] = text;
  }

  private listed(name: ListName): void {
    const value = this.fields[name];
    if (value === defaultOf(name)) return;
    this.order[name] = value;
    if (this.context.takes?.[LISTS[name]].includes(value) === false) {
      this.faults[name] = this.t.faultUnavailable(this.t[name], value);
    }
  }

  private controlNet(name: ControlName): void {
    this.listed(name);
    const scale = `${name}_scale` as const;
    if (this.fields[scale].trim() !== "") this.order[name] += `:${this.number(name, scale)}`;
  }

  /** Returns a field's number if it is in the option's range, or records a fault. */
  private number(name: OptionName, field: AdvancedField = name): number | undefined {
    const { least, most } = rangeOf(name);
    const isWhole = parameter(name).value_type === "integer";
    const value = Number(this.fields[field]);
    if (value >= least && value <= most && (!isWhole || Number.isInteger(value))) return value;
    const fault = isWhole ? this.t.faultRange : this.t.faultNumber;
    this.faults[field] = fault(labelOf(this.t, field), least, most);
    return undefined;
  }
}
