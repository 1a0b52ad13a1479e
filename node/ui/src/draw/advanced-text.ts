/** Sampling, ControlNet and upscaling as the pairs of a PNG's `parameters` text. Pure. */

import type { Job } from "../wire";
import { type Advanced, advancedOfJob, NO_ADVANCED, splitControl } from "./advanced";

/** The names that stable-diffusion-webui uses, by the API's. */
const SAMPLERS = new Map([
  ["euler", "Euler"],
  ["res_multistep", "Res Multistep"],
  ["dpmpp_2m", "DPM++ 2M"],
  ["dpmpp_2m_sde", "DPM++ 2M SDE"],
  ["euler_ancestral", "Euler a"],
  ["lcm", "LCM"],
]);
const SCHEDULERS = new Map([
  ["linear", "Linear"],
  ["simple", "Simple"],
  ["beta", "Beta"],
  ["beta57", "Beta57"],
  ["sgm_uniform", "SGM Uniform"],
]);
const PREPROCESSORS = new Map([
  ["none", "None"],
  ["canny", "Canny"],
]);

/** Returns the display name of a sampler or schedule. */
export function displayName(name: string): string {
  return SAMPLERS.get(name) ?? SCHEDULERS.get(name) ?? name;
}

type Pairs = Record<string, string | undefined>;

export interface Imported {
  fields: Advanced;
  /** The pairs that could not be applied, as `Key: value`. */
  unsupported: string[];
}

/** Reads the pairs. Numbers are copied unchecked: the form reports one that is out of range. */
export function importAdvanced(pairs: Pairs): Imported {
  const unsupported: string[] = [];
  const named = (key: string, names: Map<string, string>, fallback: string) => {
    // ComfyUI's `_gpu` variant differs only in where it generates its noise.
    const text = pairs[key]?.toLowerCase().replace(/_gpu$/, "") ?? "";
    if (text === "" || text.startsWith("use same ")) return fallback;
    if (text === "automatic" && names === SCHEDULERS) return "linear";
    const found = [...names].find(([name, shown]) => text === name || text === shown.toLowerCase());
    if (!found) unsupported.push(`${key}: ${pairs[key]}`);
    return found?.[0] ?? fallback;
  };
  const [control, control_scale] = splitControl(pairs.ControlNet);
  const fields: Advanced = {
    ...NO_ADVANCED,
    sampler: named("Sampler", SAMPLERS, "euler"),
    scheduler: named("Schedule type", SCHEDULERS, "linear"),
    shift: pairs.Shift ?? "",
    noise: pairs.RNG === "CPU" ? "torch" : "philox",
    control,
    control_scale,
    control_start: pairs["ControlNet start"] ?? "",
    control_end: pairs["ControlNet end"] ?? "",
    control_preprocess: named("ControlNet preprocessor", PREPROCESSORS, "none"),
    canny_low: pairs["Canny low"] ?? "",
    canny_high: pairs["Canny high"] ?? "",
  };
  // The webui's ControlNet extension writes its units in a format of its own.
  unsupported.push(...Object.keys(pairs).filter((key) => /^ControlNet \d+$/.test(key)));
  const size = /^(\d+)x(\d+)$/.exec(pairs["Hires resize"] ?? "");
  if (size && size[0] !== "0x0") {
    fields.upscale_by = "size";
    [, fields.upscale_width = "", fields.upscale_height = ""] = size;
  } else if (pairs["Hires upscale"]) {
    fields.upscale_by = "factor";
    fields.upscale = pairs["Hires upscale"];
  } else {
    return { fields, unsupported };
  }
  fields.upscale_strength = pairs["Hires denoising strength"] ?? pairs["Denoising strength"] ?? "";
  fields.upscale_only = pairs["Denoising strength"] === "0" && "Hires denoising strength" in pairs;
  fields.upscale_steps = (Number(pairs["Hires steps"]) ? pairs["Hires steps"] : pairs.Steps) ?? "";
  fields.upscale_sampler = named("Hires sampler", SAMPLERS, fields.sampler);
  fields.upscale_scheduler = named("Hires schedule type", SCHEDULERS, fields.scheduler);
  [fields.upscale_control, fields.upscale_control_scale] = splitControl(pairs["Hires ControlNet"]);
  return { fields, unsupported };
}

/** Whether the image was generated from an input image. */
export function needsInputImage(pairs: Pairs): boolean {
  const isHires = Object.keys(pairs).some((key) => key.startsWith("Hires"));
  return "Hires denoising strength" in pairs || ("Denoising strength" in pairs && !isHires);
}

/** Whether the image's hires fix was a separate img2img job, which the form cannot request. */
export function isOfTwoJobs(pairs: Pairs): boolean {
  const isResized = pairs["Hires upscaler"] === "Lanczos" && "Hires resize" in pairs;
  return isResized && !("Hires sampler" in pairs);
}

/** Returns a job's pairs from `RNG` on, as `Key: value`. `size` is that of its images. */
export function advancedPairs(job: Job, size: { width: number; height: number }): string[] {
  const fields = advancedOfJob(job);
  const pairs: Record<string, string | number | undefined> = {
    RNG: job.noise === "torch" ? "CPU" : undefined,
    "Denoising strength": fields.upscale_only ? 0 : job.strength,
    Shift: job.shift,
    ControlNet: job.control,
    "ControlNet start": job.control_start,
    "ControlNet end": job.control_end,
    "ControlNet preprocessor": job.control_preprocess,
    "Canny low": job.canny_low,
    "Canny high": job.canny_high,
  };
  const upscale = fields.upscale_by !== "" && {
    "Hires resize": `${size.width}x${size.height}`,
    [job.image ? "Hires denoising strength" : "Denoising strength"]: job.upscale_strength,
    "Hires steps": job.upscale_steps,
    "Hires sampler": displayName(fields.upscale_sampler),
    "Hires schedule type": displayName(fields.upscale_scheduler),
    "Hires ControlNet": job.upscale_control,
  };
  const quoted = (text: string) => (/[,:"\n]/.test(text) ? JSON.stringify(text) : text);
  return [...Object.entries(pairs), ...Object.entries(upscale || {})]
    .filter(([, value]) => value !== undefined)
    .map(([key, value]) => `${key}: ${quoted(String(value))}`);
}
