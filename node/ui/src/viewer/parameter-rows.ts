/** A job's parameters as labelled text, for the viewer and the comparison. Pure. */

import { advancedOfJob, RANGES } from "../draw/advanced";
import { displayName } from "../draw/advanced-text";
import { model } from "../format";
import type { Texts } from "../texts/en";
import type { Job, Takes } from "../wire";

export interface Row {
  label: string;
  value: string;
  /** If set, the value is a digest: of an image of this kind, or of a file of weights. */
  kind?: "input" | "mask" | "control" | "weights" | undefined;
}

export interface Size {
  width: number;
  height: number;
}

/** A job, or one of its images. */
export interface Subject {
  job: Job;
  seed?: string | undefined;
  /** Measured from the image, since a job does not state a default or upscaled size. */
  size?: Size | undefined;
}

type Entry = [label: string, value: string | number | false | null | undefined, kind?: Row["kind"]];

export function parameterRows(subject: Subject, t: Texts, takes: Takes): Row[] {
  const { job } = subject;
  const entries: Entry[] = [
    [t.prompt, job.prompt],
    [t.negative, job.negative_prompt],
    [t.loras, loraList(job)],
    [t.viewerModel, job.model && versionName(job.model, takes)],
    ...sampling(subject, t, takes),
    [t.begun, job.image, "input"],
    [t.mask, job.mask, "mask"],
    [t.strength, job.strength],
    ...controlNet(job, t),
    ...upscaling(job, t),
    ...weights("LoRA", job.lora_digests, t),
    ...weights("ControlNet", job.controlnet_digests, t),
  ];
  return entries.flatMap(([label, value, kind]) =>
    value ? [{ label, value: String(value), kind }] : [],
  );
}

/** Pairs the rows whose values differ. A row that one side lacks is undefined there. */
export function differingRows(a: Row[], b: Row[]): [string, Row | undefined, Row | undefined][] {
  return [...new Set([...a, ...b].map((row) => row.label))].flatMap((label) => {
    const [left, right] = [a, b].map((rows) => rows.find((row) => row.label === label));
    return left?.value === right?.value ? [] : [[label, left, right]];
  });
}

export function loraList(job: Job): string {
  return (job.loras ?? []).map(({ name, weight = 1 }) => `${name} × ${weight}`).join(", ");
}

/** Returns a model version's name, if it has one, and its label with a shortened digest. */
export function versionName(label: string, takes: Takes): string {
  const { name, hash } = model(label);
  const short = hash ? `${name}@${hash}` : name;
  const given = takes.version_names[label];
  return given ? `${given} (${short})` : short;
}

function sampling({ job, seed, size }: Subject, t: Texts, takes: Takes): Entry[] {
  const fields = advancedOfJob(job);
  const hasFirstPass = !fields.upscale_only;
  const defaultSteps = (job.model === takes.model && takes.steps) || t.stepsDefault;
  const requested = fields.upscale_by === "" && (sizeText(job) || t.stepsDefault);
  return [
    [t.seed, seed ?? job.seed],
    [t.count, seed === undefined && job.count > 1 && job.count],
    [t.size, size ? sizeText(size) : requested],
    [t.steps, hasFirstPass && (job.steps || defaultSteps)],
    [t.guidance, job.guidance],
    [t.sampler, hasFirstPass && displayName(fields.sampler)],
    [t.scheduler, hasFirstPass && displayName(fields.scheduler)],
    [t.shift, job.shift],
    [t.noise, fields.noise],
  ];
}

function controlNet(job: Job, t: Texts): Entry[] {
  if (!job.control) return [];
  const low = job.canny_low ?? RANGES.canny_low.fallback;
  const high = job.canny_high ?? RANGES.canny_high.fallback;
  return [
    ["ControlNet", job.control],
    [t.controlImage, job.control_image, "control"],
    [t.controlRange, `${job.control_start ?? 0}–${job.control_end ?? 1}`],
    [t.control_preprocess, job.control_preprocess === "canny" && `${t.canny}, ${low}–${high}`],
  ];
}

function upscaling(job: Job, t: Texts): Entry[] {
  const fields = advancedOfJob(job);
  if (fields.upscale_by === "") return [];
  return [
    [t.sizeBeforeUpscaling, sizeText(job)],
    [t.upscale, job.upscale],
    [t.upscale_width, job.upscale_width],
    [t.upscale_height, job.upscale_height],
    [t.upscale_strength, job.upscale_strength ?? RANGES.upscale_strength.fallback],
    [t.upscale_steps, job.upscale_steps ?? RANGES.upscale_steps.fallback],
    [t.upscale_sampler, displayName(fields.upscale_sampler)],
    [t.upscale_scheduler, displayName(fields.upscale_scheduler)],
    [t.upscale_control, job.upscale_control],
  ];
}

function weights(type: string, digests: Record<string, string> | undefined, t: Texts): Entry[] {
  return Object.entries(digests ?? {}).map(([name, digest]) => [
    t.viewerDigest(`${type} ${name}`),
    digest,
    "weights",
  ]);
}

function sizeText({ width, height }: Size): string {
  return width > 0 ? `${width} × ${height}` : "";
}
