/**
 * The sampling, ControlNet and upscaling fields of the form, and their conversion to and from the
 * API's fields of the same names. Pure.
 */

import type { Texts } from "../texts/en";
import type { Job, Order, Takes } from "../wire";

/** Every field as typed. An empty field is left out of the request. */
export const ADVANCED_DEFAULTS = {
  sampler: "euler",
  scheduler: "linear",
  shift: "",
  noise: "",
  control: "",
  control_scale: "",
  control_start: "",
  control_end: "",
  control_preprocess: "none",
  canny_low: "",
  canny_high: "",
  /** "", "factor" or "size". */
  upscale_by: "",
  upscale: "2",
  upscale_width: "",
  upscale_height: "",
  upscale_strength: "",
  upscale_steps: "",
  upscale_sampler: "dpmpp_2m_sde",
  upscale_scheduler: "beta",
  upscale_control: "",
  upscale_control_scale: "",
};

export type AdvancedField = keyof typeof ADVANCED_DEFAULTS;

export interface Advanced extends Record<AdvancedField, string> {
  /** Upscales the input image itself, without a first pass. */
  upscale_only: boolean;
}

export const NO_ADVANCED: Advanced = { ...ADVANCED_DEFAULTS, upscale_only: false };
export const ADVANCED_FIELDS = Object.keys(ADVANCED_DEFAULTS) as AdvancedField[];

export const UPSCALE_SIDE_MAX = 2_048;

interface Range {
  least: number;
  most: number;
  /** The increment of the input. With 1 or more, only integers are valid. */
  step: number;
  /** What the server uses for an empty field. */
  fallback?: number;
}

const SCALE = { least: 0.01, most: 4, step: 0.05, fallback: 1 };
const UPSCALED_SIDE = { least: 64, most: UPSCALE_SIDE_MAX, step: 16 };

const ranges = {
  shift: { least: 0.1, most: 20, step: 0.1 },
  control_scale: SCALE,
  control_start: { least: 0, most: 1, step: 0.05, fallback: 0 },
  control_end: { least: 0.01, most: 1, step: 0.05, fallback: 1 },
  canny_low: { least: 1, most: 255, step: 1, fallback: 100 },
  canny_high: { least: 1, most: 255, step: 1, fallback: 200 },
  upscale: { least: 1, most: 4, step: 0.25 },
  upscale_width: UPSCALED_SIDE,
  upscale_height: UPSCALED_SIDE,
  upscale_strength: { least: 0.05, most: 1, step: 0.01, fallback: 0.33 },
  upscale_steps: { least: 1, most: 50, step: 1, fallback: 5 },
  upscale_control_scale: SCALE,
};

export type NumberName = keyof typeof ranges;
export const RANGES: Record<NumberName, Range> = ranges;

/** The fields whose choices the cluster lists, and where. */
export const CHOICES = {
  sampler: "samplers",
  scheduler: "schedulers",
  control: "controlnets",
  upscale_sampler: "samplers",
  upscale_scheduler: "schedulers",
  upscale_control: "controlnets",
} as const;

export type ChoiceName = keyof typeof CHOICES;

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
  const values: Partial<Record<AdvancedField, string | number>> = from;
  const fields = { ...NO_ADVANCED };
  for (const name of ADVANCED_FIELDS) fields[name] = String(values[name] ?? fields[name]);
  [fields.control, fields.control_scale] = splitControl(from.control);
  [fields.upscale_control, fields.upscale_control_scale] = splitControl(from.upscale_control);
  if (from.upscale) fields.upscale_by = "factor";
  else if (from.upscale_width) fields.upscale_by = "size";
  const hasFirstPass = !hasSource || from.strength !== undefined || from.mask || from.control;
  fields.upscale_only = fields.upscale_by !== "" && !hasFirstPass;
  return fields;
}

/** Copies the fields of a job. Its absent `noise` is philox, whatever the cluster's default is. */
export function advancedOfJob(job: Job): Advanced {
  return { ...advancedOf(job, job.image !== undefined), noise: job.noise ?? "philox" };
}

export function isUpscaleOnly(fields: Advanced, hasSource: boolean): boolean {
  return hasSource && fields.upscale_by !== "" && fields.upscale_only;
}

/** Returns 2, or the largest factor below it that fits. It is 1 if the image cannot grow. */
export function upscaleFactorFor(width: number, height: number): number {
  const fits = Math.floor((UPSCALE_SIDE_MAX / Math.max(width, height)) * 100) / 100;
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
  if (fields.control !== "") reader.control();
  if (fields.upscale_by !== "") reader.upscaling();
  // The API's enumerations are checked against the cluster's lists, not at compile time.
  return { order: reader.order as Partial<Order>, faults: reader.faults };
}

class Reader {
  readonly order: Partial<Record<AdvancedField, string | number>> = {};
  readonly faults: AdvancedFaults = {};

  constructor(
    private readonly fields: Advanced,
    private readonly t: Texts,
    private readonly context: Context,
  ) {}

  sampling(): void {
    if (!isUpscaleOnly(this.fields, this.context.source)) {
      this.choice("sampler");
      this.choice("scheduler");
    }
    this.numbers("shift");
    const { noise } = this.fields;
    // An older node does not know the field, and always uses philox.
    const isImplied = noise === "philox" && this.context.takes?.noise === "";
    if (noise !== "" && !isImplied) this.order.noise = noise;
  }

  control(): void {
    const { source, mask, controlImage } = this.context;
    this.controlNet("control");
    if (!controlImage && !(source && mask)) this.faults.control_image = this.t.faultControlImage;
    this.numbers("control_start", "control_end");
    if (!controlImage) return;
    this.order.control_preprocess = this.fields.control_preprocess;
    if (this.fields.control_preprocess === "canny") this.numbers("canny_low", "canny_high");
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
    this.numbers("upscale_strength", "upscale_steps");
    this.choice("upscale_sampler");
    this.choice("upscale_scheduler");
    if (fields.upscale_control !== "") this.controlNet("upscale_control");
  }

  private choice(name: ChoiceName): void {
    const value = this.fields[name];
    if (value === ADVANCED_DEFAULTS[name]) return;
    this.order[name] = value;
    if (this.context.takes?.[CHOICES[name]].includes(value) === false) {
      this.faults[name] = this.t.faultUnavailable(this.t[name], value);
    }
  }

  private controlNet(name: "control" | "upscale_control"): void {
    this.choice(name);
    const scale = `${name}_scale` as const;
    if (this.fields[scale].trim() !== "") this.order[name] += `:${this.number(scale)}`;
  }

  /** Reads optional numbers. */
  private numbers(...names: NumberName[]): void {
    for (const name of names) {
      const value = this.fields[name].trim() === "" ? undefined : this.number(name);
      if (value !== undefined) this.order[name] = value;
    }
  }

  /** Returns a valid number, or records a fault. */
  private number(name: NumberName): number | undefined {
    const { least, most, step } = RANGES[name];
    const value = Number(this.fields[name]);
    if (value >= least && value <= most && (step < 1 || Number.isInteger(value))) return value;
    const fault = step < 1 ? this.t.faultNumber : this.t.faultRange;
    this.faults[name] = fault(this.t[name], least, most);
    return undefined;
  }
}
